//! Mistakes in the sources of volumes, in a pod or in a PersistentVolume.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::table::Rule::{Between, LabelMap, NotNegative, OneOf, Required, Text, With};
use super::table::{Entry, WHOLE, check_at_most_one, check_exactly_one};
use crate::request::names::{self, NameError};
use crate::schema::json::{items, non_empty_str};
use crate::validate::fields::{is_set, items_with_paths};
use crate::validate::volume::HOST_PATH_TYPES;
use crate::validate::{Causes, check_annotations};

pub(super) const RULES: &[Entry] = &[
    ("EmptyDirVolumeSource", &[("sizeLimit", NotNegative)]),
    ("KeyToPath", &[("key", Required)]),
    (
        "KeyToPath DownwardAPIVolumeFile ServiceAccountTokenProjection",
        &[("path", Required), ("path", Text(file_path_error))],
    ),
    (
        "DownwardAPIVolumeFile",
        &[(WHOLE, With(check_downward_file))],
    ),
    (
        "ProjectedVolumeSource",
        &[(WHOLE, With(check_projected_sources))],
    ),
    (
        "ConfigMapProjection SecretProjection",
        &[("name", Required)],
    ),
    (
        "ServiceAccountTokenProjection",
        &[("expirationSeconds", Between(600, 1 << 32))],
    ),
    (
        "PersistentVolumeClaimTemplate",
        &[
            ("metadata", With(check_claim_metadata)),
            ("metadata.labels", LabelMap),
            ("metadata.annotations", With(check_annotations)),
        ],
    ),
    (
        "NFSVolumeSource",
        &[
            ("server path", Required),
            ("path", Text(absolute_path_error)),
        ],
    ),
    (
        "CSIVolumeSource CSIPersistentVolumeSource",
        &[("driver", Required), ("driver", Text(driver_name_error))],
    ),
    ("HostPathVolumeSource", &[("type", OneOf(&HOST_PATH_TYPES))]),
    (
        "AWSElasticBlockStoreVolumeSource CinderVolumeSource CinderPersistentVolumeSource PortworxVolumeSource",
        &[("volumeID", Required)],
    ),
    ("AzureDiskVolumeSource", &[("diskName diskURI", Required)]),
    (
        "AzureFileVolumeSource AzureFilePersistentVolumeSource",
        &[("secretName shareName", Required)],
    ),
    (
        "CephFSVolumeSource CephFSPersistentVolumeSource",
        &[("monitors", Required)],
    ),
    (
        "FlexVolumeSource FlexPersistentVolumeSource",
        &[("driver", Required)],
    ),
    ("GCEPersistentDiskVolumeSource", &[("pdName", Required)]),
    ("GitRepoVolumeSource", &[("repository", Required)]),
    (
        "GlusterfsVolumeSource GlusterfsPersistentVolumeSource",
        &[("endpoints path", Required)],
    ),
    (
        "ISCSIVolumeSource ISCSIPersistentVolumeSource",
        &[("targetPortal iqn", Required), ("lun", Between(0, 255))],
    ),
    (
        "RBDVolumeSource RBDPersistentVolumeSource",
        &[("monitors image", Required)],
    ),
];

/// The fields of a pod that the downward API offers as files, apart from single labels and annotations.
const DOWNWARD_FIELDS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
/// The longest name of a CSI driver, as in Kubernetes.
const DRIVER_BYTES_MAX: usize = 63;

pub(super) fn no_parent_error(path: &str) -> NameError {
    let has_parent = path.split('/').any(|part| part == "..");
    has_parent.then(|| "must not contain '..'".into())
}

/// Checks a path that must lead to something inside a directory.
pub(super) fn inner_path_error(path: &str) -> NameError {
    if path.starts_with('/') {
        return Some("must be a relative path".into());
    }
    no_parent_error(path)
}

/// Checks the path of a file that the node writes into a volume. Names such as `..data` belong to the node.
fn file_path_error(path: &str) -> NameError {
    let is_reserved = path.starts_with("..");
    inner_path_error(path).or_else(|| is_reserved.then(|| "must not start with '..'".into()))
}

fn absolute_path_error(path: &str) -> NameError {
    (!path.starts_with('/')).then(|| "must be an absolute path".into())
}

/// Checks the name of a CSI driver, which may have capital letters.
pub(super) fn driver_name_error(name: &str) -> NameError {
    if name.len() > DRIVER_BYTES_MAX {
        return Some(format!("must be no more than {DRIVER_BYTES_MAX} bytes"));
    }
    names::dns_subdomain_error(&name.to_lowercase())
}

fn check_downward_file(file: &Value, path: &str, causes: &mut Causes) {
    check_exactly_one(file, path, &["fieldRef", "resourceFieldRef"], causes);
    if file["fieldRef"].is_object() {
        let field = file["fieldRef"]["fieldPath"].as_str().unwrap_or_default();
        let map = field.strip_suffix("']").and_then(|f| f.split_once("['"));
        let is_map_entry = matches!(map, Some(("metadata.annotations" | "metadata.labels", _)));
        if !is_map_entry && !DOWNWARD_FIELDS.contains(&field) {
            let path = format!("{path}.fieldRef.fieldPath");
            causes.not_supported(path, &json!(field), &DOWNWARD_FIELDS);
        }
    }
    let resource = &file["resourceFieldRef"];
    if resource.is_object() && !is_set(&resource["containerName"]) {
        causes.required(format!("{path}.resourceFieldRef.containerName"), "");
    }
}

fn check_projected_sources(volume: &Value, path: &str, causes: &mut Causes) {
    const KINDS: [&str; 6] = [
        "secret",
        "configMap",
        "downwardAPI",
        "serviceAccountToken",
        "clusterTrustBundle",
        "podCertificate",
    ];
    let mut seen = BTreeSet::new();
    for (source_path, source) in items_with_paths(volume, path, "sources") {
        check_at_most_one(source, &source_path, &KINDS, causes);
        let files = KINDS.iter().flat_map(|kind| items(&source[*kind]["items"]));
        for file in files.filter_map(|file| non_empty_str(&file["path"])) {
            if !seen.insert(file) {
                causes.invalid(path, &json!(file), "conflicting duplicate paths");
            }
        }
    }
}

fn check_claim_metadata(metadata: &Value, path: &str, causes: &mut Causes) {
    for (field, value) in metadata.as_object().into_iter().flatten() {
        if is_set(value) && field != "labels" && field != "annotations" {
            let detail = "cannot be set for an ephemeral volume";
            causes.forbidden(format!("{path}.{field}"), detail);
        }
    }
}
