//! The API definitions of the objects that storage drivers (CSI) use.

use serde_json::{Value, json};

use super::{AGE_COLUMN, BASE_KIND, Column, NAME_COLUMN, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::schema::json::{ensure_object, set_default};
use crate::validate::kept::{check_immutable, check_required};
use crate::validate::storage;

const GROUP: &str = "storage.k8s.io";
const MIGRATION_GROUP: &str = "storagemigration.k8s.io";
const UNSET: &str = "<unset>";

/// The values shared by the kinds of the group `storage.k8s.io` in this file.
const BASE_STORAGE_KIND: Kind = Kind {
    group: GROUP,
    rules: Rules {
        expects_resource_version: true,
        metadata_through_status: &[],
        returns_deleted_object: true,

        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

pub(super) const CSI_DRIVER: Kind = Kind {
    kind: "CSIDriver",
    plural: "csidrivers",
    singular: "csidriver",
    columns: &[
        NAME_COLUMN,
        bool_column(
            "AttachRequired",
            "Whether its volumes are attached to nodes",
        ),
        bool_column("PodInfoOnMount", "Whether it gets pod details on mount"),
        bool_column("StorageCapacity", "Whether it reports its capacity"),
        text_column("TokenRequests", "Audiences of the pod tokens that it needs"),
        bool_column(
            "RequiresRepublish",
            "Whether mounts are repeated periodically",
        ),
        text_column("Modes", "Volume lifecycle modes that it supports"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        // Joins a list of strings. If the items are objects, `field` names the string to take from each item.
        let join_texts = |list: &Value, field: Option<&str>| {
            let items = list.as_array().into_iter().flatten();
            let items = items.map(|item| field.map_or(item, |field| &item[field]));
            let items: Vec<&str> = items.filter_map(Value::as_str).collect();
            items.join(",")
        };
        let token_audiences = match &spec["tokenRequests"] {
            Value::Null => UNSET.to_owned(),
            requests => join_texts(requests, Some("audience")),
        };
        vec![
            name(object),
            json!(spec["attachRequired"] == true),
            json!(spec["podInfoOnMount"] == true),
            json!(spec["storageCapacity"] == true),
            json!(token_audiences),
            json!(spec["requiresRepublish"] == true),
            json!(join_texts(&spec["volumeLifecycleModes"], None)),
            age(object, now),
        ]
    },
    rules: Rules {
        set_defaults: |object| {
            let spec = ensure_object(object, "spec");
            set_default(spec, "attachRequired", true);
            set_default(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
            for field in [
                "podInfoOnMount",
                "requiresRepublish",
                "seLinuxMount",
                "storageCapacity",
            ] {
                set_default(spec, field, false);
            }
            set_default(spec, "volumeLifecycleModes", json!(["Persistent"]));
        },
        ..BASE_STORAGE_KIND.rules
    },
    ..BASE_STORAGE_KIND
};

pub(super) const CSI_NODE: Kind = Kind {
    kind: "CSINode",
    plural: "csinodes",
    singular: "csinode",
    columns: &[
        NAME_COLUMN,
        Column {
            type_: "integer",
            ..text_column("Drivers", "How many drivers the node has")
        },
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let driver_count = object["spec"]["drivers"].as_array().map_or(0, Vec::len);
        vec![name(object), json!(driver_count), age(object, now)]
    },
    ..BASE_STORAGE_KIND
};

pub(super) const CSI_STORAGE_CAPACITY: Kind = Kind {
    kind: "CSIStorageCapacity",
    plural: "csistoragecapacities",
    singular: "csistoragecapacity",
    namespaced: true,
    columns: &[
        NAME_COLUMN,
        text_column("Created At", "When it was created"),
    ],
    cells: |object, _| {
        vec![
            name(object),
            object["metadata"]["creationTimestamp"].clone(),
        ]
    },
    rules: Rules {
        returns_deleted_object: false,
        no_effect_reason: Some("Kagero only keeps it: the scheduler does not read it"),
        validate: |object, causes| {
            if object["storageClassName"]
                .as_str()
                .is_none_or(str::is_empty)
            {
                causes.required("storageClassName", "");
            }
        },
        ..BASE_STORAGE_KIND.rules
    },
    ..BASE_STORAGE_KIND
};

pub(super) const VOLUME_ATTACHMENT: Kind = Kind {
    kind: "VolumeAttachment",
    plural: "volumeattachments",
    singular: "volumeattachment",
    subresources: &[status_subresource(GROUP, "VolumeAttachment")],
    columns: &[
        NAME_COLUMN,
        text_column("Attacher", "The driver that attaches it"),
        text_column("PV", "The volume"),
        text_column("Node", "The node to attach the volume to"),
        bool_column("Attached", "Whether the volume is attached"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        vec![
            name(object),
            text_or(&spec["attacher"], ""),
            text_or(&spec["source"]["persistentVolumeName"], ""),
            text_or(&spec["nodeName"], ""),
            json!(object["status"]["attached"] == true),
            age(object, now),
        ]
    },
    rules: Rules {
        prepare_for_create: |object| object["status"] = json!({"attached": false}),
        validate: storage::attachment,
        validate_update: |new, current, causes| {
            if new["spec"] != current["spec"] {
                causes.invalid("spec", &new["spec"], "field is immutable");
            }
        },
        ..BASE_STORAGE_KIND.rules
    },
    ..BASE_STORAGE_KIND
};

pub(super) const VOLUME_ATTRIBUTES_CLASS: Kind = Kind {
    kind: "VolumeAttributesClass",
    plural: "volumeattributesclasses",
    singular: "volumeattributesclass",
    short_names: &["vac"],
    columns: &[
        NAME_COLUMN,
        text_column("DriverName", "The driver that the class is for"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let driver = text_or(&object["driverName"], "");
        vec![name(object), driver, age(object, now)]
    },
    rules: Rules {
        expects_resource_version: false,
        validate: check_required,
        validate_update: |new, current, causes| {
            check_immutable(new, current, &["driverName", "parameters"], causes);
        },
        ..BASE_STORAGE_KIND.rules
    },
    ..BASE_STORAGE_KIND
};

pub(super) const STORAGE_VERSION_MIGRATION: Kind = Kind {
    group: MIGRATION_GROUP,
    kind: "StorageVersionMigration",
    plural: "storageversionmigrations",
    singular: "storageversionmigration",
    subresources: &[status_subresource(
        MIGRATION_GROUP,
        "StorageVersionMigration",
    )],
    rules: Rules {
        has_generation: true,
        no_effect_reason: Some(
            "Kagero only keeps it: an object gets the storage version when it is next written",
        ),
        validate: check_required,
        validate_update: |new, current, causes| {
            check_immutable(new, current, &["spec"], causes);
        },
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

/// A column whose cells are true or false.
const fn bool_column(name: &'static str, description: &'static str) -> Column {
    Column {
        type_: "boolean",
        ..text_column(name, description)
    }
}
