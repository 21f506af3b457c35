//! Kubernetes' defaults for PersistentVolumes, PersistentVolumeClaims and StorageClasses, and the finalizers that
//! prevent the deletion of a volume or a volume claim while it is in use.

use serde_json::{Value, json};

use crate::cache::storage::{CLAIM_PROTECTION, VOLUME_PROTECTION};
use crate::schema::json::{ensure_object, set_default};

/// Sets the defaults of a PersistentVolume.
pub(crate) fn volume(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "persistentVolumeReclaimPolicy", "Retain");
    set_default(spec, "volumeMode", "Filesystem");
    if spec["hostPath"].is_object() && spec["hostPath"]["type"].is_null() {
        spec["hostPath"]["type"] = json!("");
    }
}

/// Gives a new volume its protection finalizer and its initial status.
pub(crate) fn prepare_new_volume(object: &mut Value) {
    add_finalizer(object, VOLUME_PROTECTION);
    let created_at = &object["metadata"]["creationTimestamp"];
    object["status"] = json!({"phase": "Pending", "lastPhaseTransitionTime": created_at});
}

/// Sets the defaults of a PersistentVolumeClaim, or of the claim template of an ephemeral volume.
pub(crate) fn claim(object: &mut Value) {
    set_default(ensure_object(object, "spec"), "volumeMode", "Filesystem");
}

/// Gives a new claim its protection finalizer, its initial status, and both forms of its data source.
pub(crate) fn prepare_new_claim(object: &mut Value) {
    add_finalizer(object, CLAIM_PROTECTION);
    object["status"] = json!({"phase": "Pending"});
    mirror_data_source(&mut object["spec"]);
}

/// Lets an update name only one form of the data source, if the stored claim has both.
pub(crate) fn keep_data_sources(new: &mut Value, current: &Value) {
    if current["spec"]["dataSource"] == current["spec"]["dataSourceRef"] {
        mirror_data_source(&mut new["spec"]);
    }
}

/// `dataSourceRef` is the newer form of `dataSource`. Each is the default of the other, as far as it can be: the older
/// form names no namespace, and by itself only a claim or a snapshot.
fn mirror_data_source(spec: &mut Value) {
    let (source, reference) = (spec["dataSource"].clone(), spec["dataSourceRef"].clone());
    if source["kind"] == "PersistentVolumeClaim" || source["kind"] == "VolumeSnapshot" {
        set_default(spec, "dataSourceRef", source);
    }
    if reference.is_object() && reference["namespace"].is_null() {
        set_default(spec, "dataSource", reference);
    }
}

/// Sets the defaults of a StorageClass.
pub(crate) fn class(object: &mut Value) {
    set_default(object, "reclaimPolicy", "Delete");
    set_default(object, "volumeBindingMode", "Immediate");
}

fn add_finalizer(object: &mut Value, finalizer: &str) {
    let finalizers = &mut object["metadata"]["finalizers"];
    if finalizers.is_null() {
        *finalizers = json!([]);
    }
    if let Some(finalizers) = finalizers.as_array_mut()
        && !finalizers.iter().any(|other| other == finalizer)
    {
        finalizers.push(finalizer.into());
    }
}
