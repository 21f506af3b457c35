//! The API definitions of PersistentVolumes, PersistentVolumeClaims and StorageClasses: storage that outlives its pods.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, Column, NAME_COLUMN, VERBS, status_subresource, text_column, wide_column};
use crate::cache::storage::{IS_DEFAULT_CLASS, IS_DEFAULT_CLASS_BETA};
use crate::defaults::storage as defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::validate::storage;

const UNSET: &str = "<unset>";

const ACCESS_MODES_COLUMN: Column =
    text_column("Access Modes", "Who may mount it at the same time");
const CLASS_COLUMN: Column = text_column("StorageClass", "Its class");
const ATTRIBUTES_CLASS_COLUMN: Column =
    text_column("VolumeAttributesClass", "Its class of attributes");
const VOLUME_MODE_COLUMN: Column = wide_column("VolumeMode", "File system or block device");

pub(super) const PERSISTENT_VOLUME: Kind = Kind {
    group: "",
    version: "v1",
    kind: "PersistentVolume",
    plural: "persistentvolumes",
    singular: "persistentvolume",
    short_names: &["pv"],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[status_subresource("", "PersistentVolume")],
    columns: &[
        NAME_COLUMN,
        text_column("Capacity", "Its size"),
        ACCESS_MODES_COLUMN,
        text_column("Reclaim Policy", "What happens after its claim is deleted"),
        text_column("Status", "Available, Bound, Released or Failed"),
        text_column("Claim", "The claim that it belongs to"),
        CLASS_COLUMN,
        ATTRIBUTES_CLASS_COLUMN,
        text_column("Reason", "Why it failed"),
        AGE_COLUMN,
        VOLUME_MODE_COLUMN,
    ],
    cells: volume_cells,
    selectable_fields: &[],
    rules: Rules {
        returns_deleted_object: true,
        set_defaults: defaults::volume,
        prepare_for_create: defaults::prepare_new_volume,
        validate: storage::volume,
        validate_update: storage::volume_update,
        ..Rules::DEFAULT
    },
};

pub(super) const PERSISTENT_VOLUME_CLAIM: Kind = Kind {
    group: "",
    version: "v1",
    kind: "PersistentVolumeClaim",
    plural: "persistentvolumeclaims",
    singular: "persistentvolumeclaim",
    short_names: &["pvc"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("", "PersistentVolumeClaim")],
    columns: &[
        NAME_COLUMN,
        text_column("Status", "Pending, Bound or Lost"),
        text_column("Volume", "The volume that belongs to it"),
        text_column("Capacity", "The volume's size"),
        ACCESS_MODES_COLUMN,
        CLASS_COLUMN,
        ATTRIBUTES_CLASS_COLUMN,
        AGE_COLUMN,
        VOLUME_MODE_COLUMN,
    ],
    cells: claim_cells,
    selectable_fields: &[],
    rules: Rules {
        returns_deleted_object: true,
        set_defaults: defaults::claim,
        prepare_for_create: defaults::prepare_new_claim,
        restore_fields: defaults::keep_data_sources,
        validate: storage::claim,
        validate_update: storage::claim_update,
        ..Rules::DEFAULT
    },
};

pub(super) const STORAGE_CLASS: Kind = Kind {
    group: "storage.k8s.io",
    version: "v1",
    kind: "StorageClass",
    plural: "storageclasses",
    singular: "storageclass",
    short_names: &["sc"],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Provisioner", "Who makes its volumes"),
        text_column(
            "ReclaimPolicy",
            "What happens to a volume after its claim is deleted",
        ),
        text_column("VolumeBindingMode", "When a claim gets its volume"),
        Column {
            type_: "boolean",
            ..text_column("AllowVolumeExpansion", "Whether a claim may grow")
        },
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let mut display_name = object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        if is_default_class(object) {
            display_name.push_str(" (default)");
        }
        vec![
            json!(display_name),
            text_or(&object["provisioner"], ""),
            text_or(&object["reclaimPolicy"], "Delete"),
            text_or(&object["volumeBindingMode"], "Immediate"),
            json!(object["allowVolumeExpansion"] == true),
            age(object, now),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        returns_deleted_object: true,
        set_defaults: defaults::class,
        validate: storage::class,
        validate_update: storage::class_update,
        warn: class_warnings,
        ..Rules::DEFAULT
    },
};

/// Names the fields that only the provisioner of a storage driver reads.
fn class_warnings(class: &Value, current: Option<&Value>) -> Vec<String> {
    let is_ignored = |field: &&str| {
        class["provisioner"] == crate::cache::storage::LOCAL_PATH
            && class[*field]
                .as_array()
                .is_some_and(|items| !items.is_empty())
            && current.is_none_or(|current| current[*field] != class[*field])
    };
    let fields = ["allowedTopologies", "mountOptions"]
        .into_iter()
        .filter(is_ignored);
    fields
        .map(|field| format!("{field}: not served by Kagero yet; ignored"))
        .collect()
}

/// Whether this is the default StorageClass, which is used for claims that do not name a class.
fn is_default_class(class: &Value) -> bool {
    let annotations = &class["metadata"]["annotations"];
    [IS_DEFAULT_CLASS, IS_DEFAULT_CLASS_BETA]
        .iter()
        .any(|annotation_key| annotations[*annotation_key] == "true")
}

fn volume_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &object["spec"];
    let claim = &spec["claimRef"];
    let claim = match (claim["namespace"].as_str(), claim["name"].as_str()) {
        (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
        _ => String::new(),
    };
    vec![
        name(object),
        text_or(&spec["capacity"]["storage"], ""),
        json!(access_modes(&spec["accessModes"])),
        text_or(&spec["persistentVolumeReclaimPolicy"], ""),
        phase(object),
        json!(claim),
        text_or(&spec["storageClassName"], ""),
        text_or(&spec["volumeAttributesClassName"], UNSET),
        text_or(&object["status"]["reason"], ""),
        age(object, now),
        text_or(&spec["volumeMode"], UNSET),
    ]
}

fn claim_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let no_capacity = if spec["volumeName"].is_null() {
        ""
    } else {
        "0"
    };
    vec![
        name(object),
        phase(object),
        text_or(&spec["volumeName"], ""),
        text_or(&status["capacity"]["storage"], no_capacity),
        json!(access_modes(&status["accessModes"])),
        text_or(&spec["storageClassName"], ""),
        text_or(&spec["volumeAttributesClassName"], UNSET),
        age(object, now),
        text_or(&spec["volumeMode"], UNSET),
    ]
}

fn phase(object: &Value) -> Value {
    if !object["metadata"]["deletionTimestamp"].is_null() {
        return "Terminating".into();
    }
    text_or(&object["status"]["phase"], "")
}

/// Abbreviates the access modes as kubectl does, for example `RWO,ROX`: in a fixed order and without duplicates.
fn access_modes(modes: &Value) -> String {
    const ABBREVIATIONS: [(&str, &str); 4] = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let modes = modes.as_array().map_or_default(Vec::as_slice);
    let present_modes = ABBREVIATIONS
        .iter()
        .filter(|(long, _)| modes.iter().any(|mode| mode == long));
    let abbreviations: Vec<&str> = present_modes.map(|(_, short)| *short).collect();
    abbreviations.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_and_volumes_have_the_same_cells_as_in_kubernetes() {
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let creation_time = "2026-01-01T00:00:00Z";
        let claim = json!({
            "metadata": {"name": "data", "creationTimestamp": creation_time},
            "spec": {"volumeName": "pvc-1", "storageClassName": "local-path", "volumeMode": "Filesystem"},
            "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]},
        });
        assert_eq!(
            json!(claim_cells(&claim, now)),
            json!([
                "data",
                "Bound",
                "pvc-1",
                "1Gi",
                "RWO",
                "local-path",
                UNSET,
                "60s",
                "Filesystem"
            ])
        );
        let volume = json!({
            "metadata": {"name": "pvc-1", "creationTimestamp": creation_time, "deletionTimestamp": creation_time},
            "spec": {
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteMany", "ReadWriteOnce"],
                "persistentVolumeReclaimPolicy": "Delete",
                "claimRef": {"namespace": "default", "name": "data"},
                "storageClassName": "local-path",
            },
            "status": {"phase": "Bound"},
        });
        assert_eq!(
            json!(volume_cells(&volume, now)),
            json!([
                "pvc-1",
                "1Gi",
                "RWO,RWX",
                "Delete",
                "Terminating",
                "default/data",
                "local-path",
                UNSET,
                "",
                "60s",
                UNSET
            ])
        );
    }
}
