//! Removes a Service's Endpoints together with the Service, as Kubernetes does. Endpoints have no owner, and a
//! controller could not tell those of a removed Service from those that a user writes before the Service.
//!
//! A client may delete both at once. The controller then creates the Endpoints again, just before or after the Service goes.

use kagero_store::{Compare, Operation};
use serde_json::Value;

use super::Context;
use super::update::has_finalizers;
use crate::{Status, Writer};

/// The controller that writes the Endpoints of Services.
pub const ENDPOINTS_WRITER: Writer = Writer {
    user: "system:kagero:endpoint-controller",
};

/// The operation that removes the Endpoints of `object`, if that is a Service. Endpoints with a finalizer stay.
pub(super) fn removal(ctx: &Context<'_>, object: &Value) -> Option<Operation> {
    if ctx.kind.built_in_kind() != "Service" {
        return None;
    }
    let meta = &object["metadata"];
    let (namespace, name) = (meta["namespace"].as_str()?, meta["name"].as_str()?);
    let key = format!("endpoints/{namespace}/{name}");
    if let Some(record) = ctx.view.get(&key)
        && has_finalizers(&super::parse(&record.value).ok()?)
    {
        return None;
    }
    Some(Operation::Delete { key })
}

/// Lets the controller create Endpoints only while their Service exists.
pub(super) fn require_service(
    ctx: &Context<'_>,
    object: &Value,
) -> Result<Option<Compare>, Status> {
    if ctx.kind.built_in_kind() != "Endpoints" || ctx.request.user != ENDPOINTS_WRITER.user {
        return Ok(None);
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let key = format!("services/{}/{name}", ctx.namespace().unwrap_or_default());
    let gone = || Status::conflict(ctx.kind, name, "their Service is gone");
    let mod_revision = ctx.view.get(&key).ok_or_else(gone)?.mod_revision;
    Ok(Some(Compare { key, mod_revision }))
}
