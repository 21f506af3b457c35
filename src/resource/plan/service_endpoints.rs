//! Removes a Service's Endpoints together with the Service, as Kubernetes does. Endpoints have no owner, and a
//! controller could not tell those of a removed Service from those that a user writes before the Service.

use kagero_store::Operation;
use serde_json::Value;

use super::Context;
use super::update::has_finalizers;

/// The operation that removes the Endpoints of `object`, if that is a Service. Endpoints with a finalizer stay.
pub(super) fn removal(ctx: &Context<'_>, object: &Value) -> Option<Operation> {
    if ctx.kind.built_in_kind() != "Service" {
        return None;
    }
    let meta = &object["metadata"];
    let (namespace, name) = (meta["namespace"].as_str()?, meta["name"].as_str()?);
    let key = format!("endpoints/{namespace}/{name}");
    let endpoints = super::parse(&ctx.view.get(&key)?.value).ok()?;
    (!has_finalizers(&endpoints)).then_some(Operation::Delete { key })
}
