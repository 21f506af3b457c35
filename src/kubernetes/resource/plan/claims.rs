//! Chooses the StorageClass of a new PersistentVolumeClaim, and checks that the class allows a later resize. This
//! corresponds to Kubernetes' admission plug-ins `DefaultStorageClass` and `PersistentVolumeClaimResize`.

use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::Value;

use super::super::cache::storage::default_class;
use super::super::kinds::registry;
use super::super::request::Status;
use super::super::validate::storage::requested_size;
use super::Context;

const STORAGE_CLASS_KEY_PREFIX: &str = "storageclasses.storage.k8s.io/";

/// Sets the default StorageClass on a new claim whose `storageClassName` is absent. An empty name ("") means that the
/// claim wants no class, so such a claim is left unchanged.
pub(super) fn set_default_storage_class(ctx: &Context<'_>, object: &mut Value) {
    if ctx.kind.built_in_kind() != "PersistentVolumeClaim"
        || !object["spec"]["storageClassName"].is_null()
    {
        return;
    }
    let classes = ctx.view.range(STORAGE_CLASS_KEY_PREFIX);
    let classes = classes.filter_map(|(_, record)| serde_json::from_slice(&record.value).ok());
    let classes: Vec<StorageClass> = classes.collect();
    if let Some(name) = default_class(classes.iter()) {
        object["spec"]["storageClassName"] = name.into();
    }
}

/// Refuses a client's larger request if the claim's StorageClass does not allow expansion.
pub(super) fn check_expansion(
    ctx: &Context<'_>,
    new: &Value,
    current: &Value,
) -> Result<(), Status> {
    if ctx.kind.built_in_kind() != "PersistentVolumeClaim"
        || ctx.request.is_internal()
        || requested_size(new) <= requested_size(current)
    {
        return Ok(());
    }
    let class_name = current["spec"]["storageClassName"].as_str();
    let class_kind = registry::find("storage.k8s.io", "v1", "storageclasses");
    let record = class_kind
        .zip(class_name)
        .and_then(|(kind, name)| ctx.view.get(&kind.key(None, name)));
    let class: Option<Value> = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    if class.is_none_or(|class| class["allowVolumeExpansion"] != true) {
        let detail = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must \
                      support resize";
        return Err(Status::forbidden(ctx.kind, ctx.name()?, detail));
    }
    Ok(())
}
