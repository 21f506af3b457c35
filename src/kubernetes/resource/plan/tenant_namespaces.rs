//! Refuses to delete a namespace that holds a tenant, or what brings one back.

use serde_json::Value;

use super::Context;
use crate::kept_tenants;
use crate::request::Status;
use crate::schema::json::is_non_empty_list;

pub(super) fn check_deletion(ctx: &Context<'_>, object: &Value) -> Result<(), Status> {
    let metadata = &object["metadata"];
    if ctx.kind.built_in_kind() != "Namespace" || !metadata["deletionTimestamp"].is_null() {
        return Ok(());
    }
    let namespace = metadata["name"].as_str().unwrap_or_default();
    let refuse = |why: &str| Err(Status::forbidden(ctx.kind, namespace, why));
    if namespace == kept_tenants::NAMESPACE {
        let secrets = format!("secrets/{namespace}/");
        return match ctx.view.range(&secrets).next() {
            Some(_) => refuse(
                "it holds the secrets that bring deleted tenants back. Delete all tenants, and run `kagero tenant forget` for each",
            ),
            None => Ok(()),
        };
    }
    let Some(name) = namespace.strip_prefix("tenant-") else {
        return Ok(());
    };
    let Some(record) = ctx.view.get(&format!("tenants.kagero.dev//{name}")) else {
        return Ok(());
    };
    let tenant = &super::parse(&record.value)?["metadata"];
    // The leader gives a Tenant its finalizer only if the namespace is its own.
    let is_own =
        metadata["labels"]["kagero.dev/tenant"] == name || is_non_empty_list(&tenant["finalizers"]);
    if !is_own || !tenant["deletionTimestamp"].is_null() {
        return Ok(());
    }
    refuse(&format!(
        "it holds the state and the secret of the Tenant {name}. To delete both, run `kagero tenant delete {name}`"
    ))
}
