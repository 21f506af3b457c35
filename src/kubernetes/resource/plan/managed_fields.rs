//! Updates `metadata.managedFields`, the record of which field manager owns which field, after a write.
//!
//! As in Kubernetes, a writer owns what it has sent, with the defaults of its kind, but not what admission adds. An
//! object without owners gets none until its first server-side apply.

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::decode::ManagedFieldsSource;
use super::{Context, OBJECT_BYTES_MAX, codec};
use crate::apply::{self, Managers, ValueType, Writer};
use crate::request::{BACKUP_USER, MANIFESTS_USER, PatchType, Verb};
use crate::schema::json::{items, min_encoded_bytes, remove};
use crate::schema::{self, document};

/// An object of a built-in kind that has at most this size with its owners is within all limits.
const SMALL_OBJECT_BYTES: usize = 64 << 10;
const DROPPED_WARNING: &str =
    "metadata.managedFields is left out, because the object would be too large with it";

/// The owners of a new object.
pub(super) enum FirstOwners {
    Nobody,
    /// As JSON.
    Creator(Vec<u8>),
    Applied(Value),
    /// Those of the object that a restore brings back.
    Former(Value),
}

impl FirstOwners {
    /// Owners that the client has sent do not count, because all fields are new. Only a restored object keeps them.
    pub(super) fn of(
        ctx: &Context<'_>,
        object: &Value,
        source: ManagedFieldsSource,
        now: Timestamp,
    ) -> Self {
        // A restore acts as the user of manifests to keep a claim's UID.
        let (user, manager) = (&ctx.request.user, &ctx.request.options.field_manager);
        let is_restore = user == BACKUP_USER
            || user == MANIFESTS_USER && BACKUP_USER.rsplit(':').next() == Some(manager);
        match source {
            ManagedFieldsSource::Applied(owners) => return Self::Applied(owners),
            ManagedFieldsSource::Sent(sent) if is_restore => {
                return Self::Former(Managers::read(&sent).to_json());
            }
            _ => {}
        }
        // The control plane's pods and Events are many, and a restored object had no owners if it brings none.
        let is_numerous = matches!(ctx.kind.built_in_kind(), "Pod" | "Event");
        if is_numerous && ctx.request.passes_on_stored_objects() || is_restore {
            return Self::Nobody;
        }
        let unowned: &[&str] = match ctx.kind.subresource("status") {
            // As in Kubernetes, because no update can change that spec.
            Some(_) if ctx.kind.built_in_kind() == "CertificateSigningRequest" => {
                &["spec", "status"]
            }
            Some(_) => &["status"],
            None => &[],
        };
        let (value_type, writer) = (value_type(ctx, object), writer(ctx, object, now));
        apply::creator_json(object, unowned, value_type, writer).map_or(Self::Nobody, Self::Creator)
    }

    /// Encodes the object with these owners. A custom object also gets them itself, because it may be converted.
    pub(super) fn encode(self, ctx: &Context<'_>, object: &mut Value) -> Bytes {
        match self {
            Self::Nobody => {}
            Self::Applied(owners) => set(object, owners),
            Self::Former(owners) => set_if_fitting(ctx, object, owners),
            Self::Creator(json) => {
                if ctx.kind.rules.custom.is_none()
                    && let Some(value) = codec::with_owners(
                        &schema::always::for_store(&codec::encode(object)),
                        &json,
                    )
                    && value.len() <= SMALL_OBJECT_BYTES
                {
                    return value;
                }
                let owners = serde_json::from_slice(&json);
                set_if_fitting(ctx, object, owners.unwrap_or_default());
            }
        }
        codec::encode(object)
    }
}

/// Updates the owners of `object`, which is the new version of `stored`.
pub(super) fn update(
    ctx: &Context<'_>,
    object: &mut Value,
    stored: &Value,
    source: ManagedFieldsSource,
    now: Timestamp,
) {
    let owners = after_update(ctx, object, stored, source, now);
    store(ctx, object, stored, owners);
}

/// The owners after `object` has replaced `stored`.
pub(super) fn after_update(
    ctx: &Context<'_>,
    object: &Value,
    stored: &Value,
    source: ManagedFieldsSource,
    now: Timestamp,
) -> Value {
    let mut managers = match source {
        ManagedFieldsSource::Applied(owners) => return owners,
        // A write to a subresource ignores the owners that the client has sent.
        ManagedFieldsSource::Sent(sent) if ctx.request.subresource.is_none() => {
            let managers = Managers::read(&sent);
            if managers.is_empty() && sent == json!([{}]) {
                return Value::Null;
            }
            managers
        }
        _ => Managers::default(),
    };
    if managers.is_empty() {
        managers = Managers::read(&stored["metadata"]["managedFields"]);
    }
    if !managers.is_empty() {
        let writer = writer(ctx, object, now);
        managers.update(stored, object, value_type(ctx, object), writer);
    }
    managers.to_json()
}

/// Gives `object` the result of [`after_update`]. New times alone are no change, so they cause no write.
pub(super) fn store(ctx: &Context<'_>, object: &mut Value, stored: &Value, owners: Value) {
    let (new, old) = (items(&owners), items(&stored["metadata"]["managedFields"]));
    let is_known = |entry: &Value| {
        let parts = [
            "manager",
            "operation",
            "subresource",
            "apiVersion",
            "fieldsV1",
        ];
        let is_same = |other: &Value| parts.iter().all(|part| other[part] == entry[part]);
        old.iter().any(is_same)
    };
    if new.len() == old.len() && new.iter().all(is_known) {
        set(object, old.into());
        if object == stored {
            return;
        }
    }
    if matches!(ctx.request.verb, Verb::Patch(PatchType::Apply, _)) {
        set(object, owners);
    } else {
        set_if_fitting(ctx, object, owners);
    }
}

/// As in Kubernetes, only an apply fails for the size of the owners. Also, a client must be able to send the object back.
fn set_if_fitting(ctx: &Context<'_>, object: &mut Value, owners: Value) {
    set(object, owners);
    let is_too_large = |object: &Value| {
        document::check(object).is_err()
            || min_encoded_bytes(object) > SMALL_OBJECT_BYTES
                && codec::encode(object).len() > OBJECT_BYTES_MAX
    };
    if !object["metadata"]["managedFields"].is_null() && is_too_large(object) {
        set(object, Value::Null);
        ctx.warn(DROPPED_WARNING.to_owned());
    }
}

fn set(object: &mut Value, owners: Value) {
    if items(&owners).is_empty() {
        remove(&mut object["metadata"], "managedFields");
    } else {
        object["metadata"]["managedFields"] = owners;
    }
}

/// The type of an object that has its defaults. These may have translated it to the version in which it is stored.
pub(super) fn value_type<'a>(ctx: &Context<'a>, object: &Value) -> ValueType<'a> {
    match ctx.kind.rules.custom {
        Some(_) => ValueType::of(ctx.kind),
        None => schema::root(api_version(object), ctx.kind.kind)
            .map_or(ValueType::Any, ValueType::Object),
    }
}

/// The author of the request, who writes `object`.
pub(super) fn writer<'a>(ctx: &'a Context<'_>, object: &'a Value, now: Timestamp) -> Writer<'a> {
    Writer {
        manager: &ctx.request.options.field_manager,
        api_version: api_version(object),
        subresource: ctx.request.subresource.as_deref().unwrap_or_default(),
        now,
    }
}

fn api_version(object: &Value) -> &str {
    object["apiVersion"].as_str().unwrap_or_default()
}
