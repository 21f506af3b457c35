//! Updates `metadata.managedFields`, the record of which field manager owns which field, after a write.

use serde_json::Value;

use super::super::apply::{Form, Managers, Writer};
use super::super::schema::json::remove;
use super::Context;
use super::decode::Managed;

/// Updates the field owners of a changed object. Only objects that were written with server-side apply have owners.
pub(super) fn update(
    ctx: &Context<'_>,
    object: &mut Value,
    current: &Value,
    managed: Managed,
    now: jiff::Timestamp,
) {
    let stored = &current["metadata"]["managedFields"];
    let managers = match managed {
        Managed::Applied(fields) => {
            set_owners(object, fields);
            return;
        }
        _ if stored.is_null() => return,
        // If the client sends `[]`, the stored owners are kept. If it sends `[{}]`, all owners are removed.
        Managed::Sent(fields) if fields.as_array().is_some_and(|list| !list.is_empty()) => {
            Managers::read(&fields)
        }
        _ => Managers::read(stored),
    };
    if managers.is_empty() {
        return;
    }
    let mut managers = managers;
    let api_version = ctx.kind.api_version();
    managers.update(
        current,
        object,
        Form::of(ctx.kind),
        writer(ctx, &api_version, now),
    );
    set_owners(object, managers.to_json());
}

/// Sets `metadata.managedFields`. If `owners` is empty, the field is removed instead.
pub(super) fn set_owners(object: &mut Value, owners: Value) {
    if owners.as_array().is_none_or(Vec::is_empty) {
        remove(&mut object["metadata"], "managedFields");
    } else {
        object["metadata"]["managedFields"] = owners;
    }
}

/// The field manager of the request.
pub(super) fn writer<'a>(
    ctx: &'a Context<'_>,
    api_version: &'a str,
    now: jiff::Timestamp,
) -> Writer<'a> {
    Writer {
        manager: &ctx.request.options.field_manager,
        api_version,
        subresource: ctx.request.subresource.as_deref().unwrap_or_default(),
        now,
    }
}
