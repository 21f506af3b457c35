//! Updates `metadata.managedFields`, the record of which field manager owns which field, after a write.

use serde_json::Value;

use super::super::apply::{Managers, ValueType, Writer};
use super::super::schema::json::remove;
use super::Context;
use super::decode::ManagedFieldsSource;

/// Updates the field owners of `object`, which is the new version of `stored`. Field owners are tracked only for
/// objects that have been written with server-side apply.
pub(super) fn update(
    ctx: &Context<'_>,
    object: &mut Value,
    stored: &Value,
    source: ManagedFieldsSource,
    now: jiff::Timestamp,
) {
    let stored_owners = &stored["metadata"]["managedFields"];
    let managers = match source {
        ManagedFieldsSource::Applied(fields) => {
            set_owners(object, fields);
            return;
        }
        _ if stored_owners.is_null() => return,
        // If the client sends `[]`, the stored owners are kept. If it sends `[{}]`, all owners are removed.
        ManagedFieldsSource::Sent(fields)
            if fields.as_array().is_some_and(|list| !list.is_empty()) =>
        {
            Managers::read(&fields)
        }
        _ => Managers::read(stored_owners),
    };
    if managers.is_empty() {
        return;
    }
    let mut managers = managers;
    let api_version = ctx.kind.api_version();
    managers.update(
        stored,
        object,
        ValueType::of(ctx.kind),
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

/// Describes the author of the request for `metadata.managedFields`: its field manager, API version and subresource.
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
