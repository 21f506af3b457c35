//! The registry rows of the objects that CSI storage drivers use. Kagero only stores them, for drivers and tools that
//! bring their own controllers.

use serde_json::{Value, json};

use super::{AGE, BASE_ROW, Column, NAME, status, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::request::names;
use crate::resource::schema::json::{ensure_object, set_default};
use crate::resource::validate::{kept, storage};

const GROUP: &str = "storage.k8s.io";
const MIGRATION_GROUP: &str = "storagemigration.k8s.io";
const UNSET: &str = "<unset>";

/// The fields that these rows share.
const STORAGE_ROW: Kind = Kind {
    group: GROUP,
    rules: Rules {
        returns_deleted: true,
        no_effect_reason: Some(
            "Kagero only keeps it: nothing acts on it unless a storage driver does",
        ),
        ..Rules::NONE
    },
    ..BASE_ROW
};

pub(super) const CSI_DRIVER: Kind = Kind {
    kind: "CSIDriver",
    plural: "csidrivers",
    singular: "csidriver",
    columns: &[
        NAME,
        bool_column(
            "AttachRequired",
            "Whether its volumes are attached to nodes",
        ),
        bool_column("PodInfoOnMount", "Whether it gets pod details on mount"),
        bool_column("StorageCapacity", "Whether it reports its capacity"),
        text("TokenRequests", "Audiences of the pod tokens that it needs"),
        bool_column(
            "RequiresRepublish",
            "Whether mounts are repeated periodically",
        ),
        text("Modes", "Volume lifecycle modes that it supports"),
        AGE,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let join_texts = |list: &Value, field: Option<&str>| {
            let items = list.as_array().into_iter().flatten();
            let items = items.map(|item| field.map_or(item, |field| &item[field]));
            let items: Vec<&str> = items.filter_map(Value::as_str).collect();
            items.join(",")
        };
        let tokens = match &spec["tokenRequests"] {
            Value::Null => UNSET.to_owned(),
            requests => join_texts(requests, Some("audience")),
        };
        vec![
            name(object),
            json!(spec["attachRequired"] == true),
            json!(spec["podInfoOnMount"] == true),
            json!(spec["storageCapacity"] == true),
            json!(tokens),
            json!(spec["requiresRepublish"] == true),
            json!(join_texts(&spec["volumeLifecycleModes"], None)),
            age(object, now),
        ]
    },
    rules: Rules {
        // The name is used in labels, like a node's name.
        name: names::node_name,
        default: |object| {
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
        ..STORAGE_ROW.rules
    },
    ..STORAGE_ROW
};

pub(super) const CSI_NODE: Kind = Kind {
    kind: "CSINode",
    plural: "csinodes",
    singular: "csinode",
    columns: &[
        NAME,
        Column {
            type_: "integer",
            ..text("Drivers", "How many drivers the node has")
        },
        AGE,
    ],
    cells: |object, now| {
        let drivers = object["spec"]["drivers"].as_array().map_or(0, Vec::len);
        vec![name(object), json!(drivers), age(object, now)]
    },
    ..STORAGE_ROW
};

pub(super) const CSI_STORAGE_CAPACITY: Kind = Kind {
    kind: "CSIStorageCapacity",
    plural: "csistoragecapacities",
    singular: "csistoragecapacity",
    namespaced: true,
    columns: &[
        NAME,
        text("StorageClassName", "The class that has this capacity"),
        text("Capacity", "The available capacity"),
    ],
    cells: |object, _| {
        let class = text_or(&object["storageClassName"], "");
        vec![name(object), class, text_or(&object["capacity"], UNSET)]
    },
    rules: Rules {
        validate: |object, causes| {
            if object["storageClassName"]
                .as_str()
                .is_none_or(str::is_empty)
            {
                causes.required("storageClassName", "");
            }
        },
        ..STORAGE_ROW.rules
    },
    ..STORAGE_ROW
};

pub(super) const VOLUME_ATTACHMENT: Kind = Kind {
    kind: "VolumeAttachment",
    plural: "volumeattachments",
    singular: "volumeattachment",
    subresources: &[status(GROUP, "VolumeAttachment")],
    columns: &[
        NAME,
        text("Attacher", "The driver that attaches it"),
        text("PV", "The volume"),
        text("Node", "The node to attach the volume to"),
        bool_column("Attached", "Whether the volume is attached"),
        AGE,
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
        prepare: |object| object["status"] = json!({"attached": false}),
        validate: storage::attachment,
        validate_update: |new, current, causes| {
            if new["spec"] != current["spec"] {
                causes.invalid("spec", &new["spec"], "field is immutable");
            }
        },
        ..STORAGE_ROW.rules
    },
    ..STORAGE_ROW
};

pub(super) const VOLUME_ATTRIBUTES_CLASS: Kind = Kind {
    kind: "VolumeAttributesClass",
    plural: "volumeattributesclasses",
    singular: "volumeattributesclass",
    short_names: &["vac"],
    columns: &[
        NAME,
        text("DriverName", "The driver that the class is for"),
        AGE,
    ],
    cells: |object, now| {
        let driver = text_or(&object["driverName"], "");
        vec![name(object), driver, age(object, now)]
    },
    rules: Rules {
        validate: kept::required,
        validate_update: |new, current, causes| {
            kept::immutable(new, current, &["driverName", "parameters"], causes);
        },
        ..STORAGE_ROW.rules
    },
    ..STORAGE_ROW
};

pub(super) const STORAGE_VERSION_MIGRATION: Kind = Kind {
    group: MIGRATION_GROUP,
    kind: "StorageVersionMigration",
    plural: "storageversionmigrations",
    singular: "storageversionmigration",
    subresources: &[status(MIGRATION_GROUP, "StorageVersionMigration")],
    rules: Rules {
        generation: true,
        no_effect_reason: Some(
            "Kagero only keeps it: an object gets the storage version when it is next written",
        ),
        validate: kept::required,
        validate_update: |new, current, causes| {
            kept::immutable(new, current, &["spec"], causes);
        },
        ..Rules::NONE
    },
    ..BASE_ROW
};

/// A column that is true or false.
const fn bool_column(name: &'static str, description: &'static str) -> Column {
    Column {
        type_: "boolean",
        ..text(name, description)
    }
}
