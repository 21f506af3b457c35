//! Parts of the patches that controllers write. `resource::Writer` turns them into requests.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Map, Value, json};

/// The `metadata` for a patch that must fail if the object has changed: the object's `uid` and `resourceVersion`.
pub(crate) fn version_precondition(meta: &ObjectMeta) -> Map<String, Value> {
    let mut map = Map::new();
    map.insert("uid".into(), json!(meta.uid));
    map.insert("resourceVersion".into(), json!(meta.resource_version));
    map
}

/// The owner reference that marks `owner` as the controller of another object.
pub(crate) fn controller_reference(
    api_version: &str,
    kind: &str,
    owner: &ObjectMeta,
) -> OwnerReference {
    OwnerReference {
        api_version: api_version.into(),
        kind: kind.into(),
        name: owner.name.clone().unwrap_or_default(),
        uid: owner.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// A patch that replaces an object's owners, if the object has not changed since it was read.
pub(crate) fn owners_patch(meta: &ObjectMeta, owners: &[OwnerReference]) -> Value {
    let mut metadata = version_precondition(meta);
    let owners = if owners.is_empty() {
        Value::Null
    } else {
        json!(owners)
    };
    metadata.insert("ownerReferences".into(), owners);
    json!({ "metadata": metadata })
}

/// A patch that removes the given finalizers, if the object has not changed since it was read.
pub(crate) fn remove_finalizers_patch(meta: &ObjectMeta, finalizers_to_remove: &[&str]) -> Value {
    let finalizers = meta.finalizers.iter().flatten();
    let remaining: Vec<_> = finalizers
        .filter(|f| !finalizers_to_remove.contains(&f.as_str()))
        .collect();
    let mut metadata = version_precondition(meta);
    let remaining = if remaining.is_empty() {
        Value::Null
    } else {
        json!(remaining)
    };
    metadata.insert("finalizers".into(), remaining);
    json!({ "metadata": metadata })
}

/// A count for a merge patch. 0 becomes null, which removes the field, because Kubernetes omits counts that are 0.
pub(crate) fn omit_zero(count: i32) -> Value {
    if count == 0 {
        Value::Null
    } else {
        json!(count)
    }
}
