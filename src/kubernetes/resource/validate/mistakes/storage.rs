//! Mistakes in PersistentVolumes, claims, and the objects of storage drivers. The sources of volumes are in
//! `volume.rs`.

use serde_json::Value;

use super::table::Rule::{Between, NotNegative, OneOf, Required, Selector, Text, Unique, With};
use super::table::{Entry, WHOLE, check_at_most_one};
use super::volume::driver_name_error;
use crate::request::names::{self, NameError};
use crate::validate::{Causes, affinity};

pub(super) const RULES: &[Entry] = &[
    (
        "PersistentVolumeSpec PersistentVolumeClaimSpec CSIStorageCapacity",
        &[("storageClassName", Text(class_name_error))],
    ),
    ("VolumeNodeAffinity", &[(WHOLE, With(check_node_affinity))]),
    ("PersistentVolumeClaimSpec", &[("selector", Selector)]),
    ("TypedObjectReference", &[("name", Required)]),
    (
        "CSIDriverSpec",
        &[
            (
                "fsGroupPolicy",
                OneOf(&["File", "None", "ReadWriteOnceWithFSType"]),
            ),
            ("volumeLifecycleModes", OneOf(&["Ephemeral", "Persistent"])),
        ],
    ),
    ("CSINodeSpec", &[("drivers", Unique("name"))]),
    (
        "CSINodeDriver",
        &[
            ("name nodeID", Required),
            ("name", Text(driver_name_error)),
            ("allocatable.count", Between(0, i64::MAX)),
        ],
    ),
    (
        "CSIStorageCapacity",
        &[("capacity", NotNegative), ("nodeTopology", Selector)],
    ),
    (
        "VolumeAttachmentSpec",
        &[
            ("attacher", Text(driver_name_error)),
            (
                "nodeName source.persistentVolumeName",
                Text(names::dns_subdomain_error),
            ),
            (
                "source",
                With(|source, path, causes| {
                    let fields = ["inlineVolumeSpec", "persistentVolumeName"];
                    check_at_most_one(source, path, &fields, causes);
                }),
            ),
        ],
    ),
];

/// The empty name means that there is no class.
fn class_name_error(name: &str) -> NameError {
    names::dns_subdomain_error(name).filter(|_| !name.is_empty())
}

fn check_node_affinity(affinity: &Value, path: &str, causes: &mut Causes) {
    let (selector, path) = (&affinity["required"], format!("{path}.required"));
    if selector.is_null() {
        return causes.required(path, "must specify required node constraints");
    }
    affinity::check_node_selector(selector, &path, causes);
}
