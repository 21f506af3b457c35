//! Plans server-side apply requests. The rules for merging and field ownership are in `kubernetes/resource/apply`.

use serde_json::Value;

use super::super::apply::{
    self, BEFORE_FIRST_APPLY, Conflict, FieldSet, LAST_APPLIED_ANNOTATION, Managers, ValueType,
    Writer,
};
use super::super::request::{Plan, PlanInputs, Status};
use super::super::schema::document;
use super::super::schema::json::{non_empty_str, remove};
use super::super::validate::{ANNOTATIONS_BYTES_MAX, Causes};
use super::decode::{Decoded, ManagedFieldsSource, schema_mismatch};
use super::managed_fields::{value_type, writer};
use super::update::{check_preconditions, replace};
use super::{Context, StoredObject, create};

/// The manager of `kubectl apply --server-side`.
const KUBECTL: &str = "kubectl";

/// Merges the applied configuration (`body`) into the stored object, or creates the object if it does not exist.
pub(super) fn plan(
    ctx: &Context<'_>,
    body: &Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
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
    let decoded = merge(ctx, &Value::Null, config, Managers::default(), inputs.now)?;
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
    let current = &stored.object;
    let mut managers = Managers::read(&current["metadata"]["managedFields"]);
    if managers.is_empty() {
        let writer = Writer {
            manager: BEFORE_FIRST_APPLY,
            ..writer(ctx, current, now)
        };
        let mut existing = current.clone();
        keep_writable_part(ctx, &mut existing);
        managers.update(&Value::Null, &existing, value_type(ctx, current), writer);
    }
    merge(ctx, current, config, managers, now)
}

/// Merges a valid configuration into `current`, which is null for a new object.
fn merge(
    ctx: &Context<'_>,
    current: &Value,
    mut config: Value,
    mut managers: Managers,
    now: jiff::Timestamp,
) -> Result<Decoded, Status> {
    let rules = &ctx.kind.rules;
    // Owners are stored in the version in which their objects are.
    if let Some(translate) = rules.translate_sent {
        translate(&mut config);
    }
    let (value_type, writer) = (value_type(ctx, &config), writer(ctx, &config, now));
    let is_kubectl = writer.manager == KUBECTL;
    // What a client-side `kubectl apply` has set passes to the server-side one without a conflict.
    let contested = |written: &FieldSet| match (ctx.request.options.force, is_kubectl) {
        (true, _) => None,
        (false, true) => {
            Some(written.without(&unchanged_since_last_applied(ctx, current, value_type)))
        }
        (false, false) => Some(written.clone()),
    };
    let object = managers.apply_unless_contested(current, &config, value_type, writer, contested);
    let mut object = object.map_err(|conflicts| conflict_error(&conflicts))?;
    if is_kubectl {
        update_last_applied(&mut object, &config);
    }
    if !current.is_null() {
        document::check(&object).map_err(|exceeded| Status::too_large(exceeded.to_string()))?;
    }
    if let Some(translate) = rules.translate_stored {
        translate(&mut object);
    }
    Ok(Decoded {
        object: ctx.decode_patched(object)?,
        warnings: Vec::new(),
        managed_fields: ManagedFieldsSource::Applied(managers.to_json()),
    })
}

/// Keeps the annotation of a client-side `kubectl apply` up to date, so that a later one removes the right fields.
fn update_last_applied(object: &mut Value, config: &Value) {
    if non_empty_str(&object["metadata"]["annotations"][LAST_APPLIED_ANNOTATION]).is_none() {
        return;
    }
    let mut config = config.clone();
    if let Some(annotations) = config["metadata"].get_mut("annotations") {
        remove(annotations, LAST_APPLIED_ANNOTATION);
    }
    let annotations = &mut object["metadata"]["annotations"];
    annotations[LAST_APPLIED_ANNOTATION] = format!("{config}\n").into();
    let pairs = annotations.as_object().into_iter().flatten();
    let sizes = pairs.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len));
    if sizes.sum::<usize>() > ANNOTATIONS_BYTES_MAX {
        remove(annotations, LAST_APPLIED_ANNOTATION);
    }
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
    keep_writable_part(ctx, &mut config);
    Ok(config)
}

/// A request to the subresource `status` ignores the spec. If the kind has that subresource, a request to the object
/// itself ignores the status.
fn keep_writable_part(ctx: &Context<'_>, object: &mut Value) {
    let is_status = matches!(
        ctx.request.subresource.as_deref(),
        Some("status" | "approval")
    );
    if let Some(members) = object.as_object_mut() {
        if is_status {
            members.retain(|name, _| {
                ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str())
            });
        } else if ctx.kind.subresource("status").is_some() {
            members.remove("status");
        }
    }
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
