//! Plans server-side apply requests. The rules for merging and field ownership are in `resource/apply`.

use serde_json::Value;

use super::super::apply::{self, Conflict, FieldSet, Managers, ValueType};
use super::super::request::{Plan, PlanInputs, Status};
use super::super::schema::document;
use super::super::schema::json::{non_empty_str, remove};
use super::super::validate::Causes;
use super::decode::{Decoded, ManagedFieldsSource, schema_mismatch};
use super::managed_fields::writer;
use super::update::{check_preconditions, replace};
use super::{Context, StoredObject, create};

/// Merges the applied configuration (`body`) into the stored object, or creates the object if it does not exist.
pub(super) fn plan(
    ctx: &Context<'_>,
    body: &Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    if ctx.kind.rules.translate_stored.is_some() {
        let why = "apply the configuration in the version in which objects are stored";
        return Err(Status::unsupported_media_type(why));
    }
    let name = ctx.name()?;
    let key = ctx.kind.key(ctx.namespace(), name);
    if ctx.view.get(&key).is_some() {
        let stored = ctx.load_stored()?;
        let decoded = merge_config(ctx, &stored, body, inputs.now)?;
        // If the client sent a resourceVersion, the write may replace only that version of the object.
        let is_conditional = non_empty_str(&body["metadata"]["resourceVersion"]).is_some();
        return replace(ctx, stored, decoded, is_conditional, inputs);
    }
    create::check_permission(ctx, name)?;
    let config = validated_config(ctx, body)?;
    if non_empty_str(&config["metadata"]["uid"]).is_some() {
        return Err(Status::not_found(ctx.kind, name));
    }
    if non_empty_str(&body["metadata"]["name"]).is_none() {
        let mut causes = Causes::default();
        causes.required("metadata.name", "name or generateName is required");
        return Err(Status::invalid(ctx.kind, "", &causes));
    }
    let mut managers = Managers::default();
    let value_type = ValueType::of(ctx.kind);
    let api_version = ctx.kind.api_version();
    let writer = writer(ctx, &api_version, inputs.now);
    let force = true; // A new object has no other managers, so there are no conflicts.
    let object = managers.apply(&Value::Null, &config, value_type, writer, force);
    let decoded = Decoded {
        object: ctx.decode_patched(object.map_err(|conflicts| conflict_error(&conflicts))?)?,
        warnings: Vec::new(),
        managed_fields: ManagedFieldsSource::Applied(managers.to_json()),
    };
    create::create(ctx, decoded, inputs)
}

/// Merges the applied configuration (`body`) into the stored object, and returns the result.
pub(super) fn merge_config(
    ctx: &Context<'_>,
    stored: &StoredObject,
    body: &Value,
    now: jiff::Timestamp,
) -> Result<Decoded, Status> {
    let mut config = validated_config(ctx, body)?;
    check_preconditions(ctx, stored, &config)?;
    remove(&mut config["metadata"], "resourceVersion");
    let (value_type, current) = (ValueType::of(ctx.kind), &stored.object);
    let api_version = ctx.kind.api_version();
    let writer = writer(ctx, &api_version, now);
    let mut managers = Managers::read(&current["metadata"]["managedFields"]);
    if managers.is_empty() {
        // Fields that client-side `kubectl apply` has set count as owned by the server-side manager `kubectl`.
        let last_applied = if writer.manager == "kubectl" {
            unchanged_since_last_applied(ctx, current, value_type)
        } else {
            FieldSet::default()
        };
        let initial_object = with_initial_status(ctx, current);
        managers = Managers::before_first_apply(
            current,
            initial_object.as_ref(),
            &last_applied,
            value_type,
            &api_version,
        );
    }
    let force = ctx.request.options.force;
    let object = managers.apply(current, &config, value_type, writer, force);
    let object = object.map_err(|conflicts| conflict_error(&conflicts))?;
    document::check(&object).map_err(|exceeded| Status::too_large(exceeded.to_string()))?;
    Ok(Decoded {
        object: ctx.decode_patched(object)?,
        warnings: Vec::new(),
        managed_fields: ManagedFieldsSource::Applied(managers.to_json()),
    })
}

/// The fields that client-side `kubectl apply` has set, without those that somebody has changed since.
fn unchanged_since_last_applied(
    ctx: &Context<'_>,
    current: &Value,
    value_type: ValueType<'_>,
) -> FieldSet {
    let fields = apply::last_applied_fields(current, value_type);
    let Some(config) = apply::last_applied(current) else {
        return fields;
    };
    // Decoding makes `0.5` and `500m` equal. An annotation that cannot be decoded tells of no change.
    match ctx.decode_patched(apply::merge(current, &config, value_type)) {
        Ok(reapplied) => fields.without(&apply::changed_fields(current, &reapplied, value_type)),
        Err(_) => fields,
    }
}

/// The object with the status that it had at creation. `None` if its kind has no `status` subresource.
fn with_initial_status(ctx: &Context<'_>, object: &Value) -> Option<Value> {
    ctx.kind.subresource("status")?;
    let mut initial_object = object.clone();
    remove(&mut initial_object, "status");
    create::prepare(ctx, &mut initial_object);
    Some(initial_object)
}

/// Checks the applied configuration and returns it. No defaults are added and no zero values are removed, because the
/// field manager must own exactly the fields that the client sent.
fn validated_config(ctx: &Context<'_>, body: &Value) -> Result<Value, Status> {
    if ctx.request.options.field_manager.is_empty() {
        return Err(Status::bad_request(
            "fieldManager: Required value: is required for apply patch",
        ));
    }
    if body["metadata"]["managedFields"]
        .as_array()
        .is_some_and(|fields| !fields.is_empty())
    {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let mut config = ctx.check_apply_config(body)?;
    ctx.check_or_fill_name(&mut config)?;
    if let Some((path, key)) = apply::find_duplicate_key(&config, ValueType::of(ctx.kind)) {
        let why = format!("{path}: duplicate entries for key {key}");
        return Err(schema_mismatch(ctx, &why));
    }
    // A request to the subresource `status` ignores the spec. If the kind has that subresource, a request to the object
    // itself ignores the status.
    let is_status = ctx.request.subresource.as_deref() == Some("status");
    if let Some(members) = config.as_object_mut() {
        if is_status {
            members.retain(|name, _| {
                ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str())
            });
        } else if ctx.kind.subresource("status").is_some() {
            members.remove("status");
        }
    }
    Ok(config)
}

fn conflict_error(conflicts: &[Conflict]) -> Status {
    let message = if let [single] = conflicts {
        format!(
            "Apply failed with 1 conflict: conflict with {}: {}",
            single.owner, single.field
        )
    } else {
        let mut message = format!("Apply failed with {} conflicts:", conflicts.len());
        let mut owner = "";
        for conflict in conflicts {
            if conflict.owner != owner {
                owner = &conflict.owner;
                message += " conflicts with ";
                message += owner;
                message += ":";
            }
            message += "\n- ";
            message += &conflict.field;
        }
        message
    };
    let causes = conflicts.iter().map(|conflict| {
        (
            format!("conflict with {}", conflict.owner),
            conflict.field.clone(),
        )
    });
    Status::apply_conflict(message, causes)
}
