//! Plans PUT requests, which replace an object. PATCH requests use most of the same steps.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::super::defaults;
use super::super::request::{Plan, PlanInputs, ReplyRevision, Status};
use super::super::schema::always;
use super::super::schema::json::{copy_field, is_non_empty_list, non_empty_str, remove};
use super::super::validate::{Causes, mistakes};
use super::codec;
use super::decode::{Decoded, sent_resource_version};
use super::escalation;
use super::unsupported_fields;
use super::{
    Context, StoredObject, admission, allocation, certificates, claims, create, definitions,
    kind_limits, managed_fields, pod_range, priority, registration, tolerations, webhooks,
};

/// Metadata that clients cannot change.
const IMMUTABLE_METADATA: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generateName",
    "generation",
    "name",
    "namespace",
    "uid",
];
const NO_RESOURCE_VERSION_WARNING: &str = "metadata.resourceVersion: without it this update may overwrite another \
    client's, and Kubernetes refuses it; send the resourceVersion that you have read";

pub(super) fn plan(
    ctx: &Context<'_>,
    body: &Value,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    let mut decoded = ctx.decode(body.clone())?;
    ctx.check_or_fill_name(&mut decoded.object)?;
    let name = ctx.name()?;
    let is_missing = || ctx.view.get(&ctx.kind.key(ctx.namespace(), name)).is_none();
    if ctx.kind.rules.creates_on_update && is_missing() {
        create::check_permission(ctx, name)?;
        // A UID refers to an object that has been deleted. A new one must not take its place.
        check_uid(ctx, &Value::Null, &decoded.object)?;
        return create::create(ctx, decoded, inputs);
    }
    let stored = ctx.load_stored()?;
    let is_conditional = check_preconditions(ctx, &stored, &decoded.object)?;
    require_resource_version(ctx, is_conditional)?;
    replace(ctx, stored, decoded, is_conditional, inputs)
}

/// Requires a resourceVersion in an update of a custom resource, as proof that the client has read the object.
/// `is_conditional` is true if the client sent a resourceVersion. Kubernetes also requires it for a few built-in kinds.
/// For those the client gets a warning, because programs that were written for Kagero may omit it.
pub(super) fn require_resource_version(
    ctx: &Context<'_>,
    is_conditional: bool,
) -> Result<(), Status> {
    if is_conditional || ctx.request.is_internal() {
        return Ok(());
    }
    if ctx.kind.rules.custom.is_none() {
        if ctx.kind.rules.expects_resource_version {
            ctx.warn(NO_RESOURCE_VERSION_WARNING.to_owned());
        }
        return Ok(());
    }
    let mut causes = Causes::default();
    let detail = "must be specified for an update";
    causes.invalid("metadata.resourceVersion", &json!(0), detail);
    Err(Status::invalid(ctx.kind, ctx.name()?, &causes))
}

/// Checks that the UID and the resourceVersion in the client's object match the stored object. The client may omit
/// both. Returns true if the client sent a resourceVersion, which makes the update conditional.
pub(super) fn check_preconditions(
    ctx: &Context<'_>,
    stored: &StoredObject,
    object: &Value,
) -> Result<bool, Status> {
    check_uid(ctx, &stored.object["metadata"]["uid"], object)?;
    let name = ctx.name()?;
    let sent_version = sent_resource_version(ctx.kind, name, object)?;
    if sent_version.is_some_and(|sent_version| sent_version != stored.revision.to_string()) {
        return Err(Status::modified(ctx.kind, name));
    }
    Ok(sent_version.is_some())
}

/// Checks that the client's object has no UID, or `stored_uid`.
fn check_uid(ctx: &Context<'_>, stored_uid: &Value, object: &Value) -> Result<(), Status> {
    let given_uid = non_empty_str(&object["metadata"]["uid"]);
    let Some(given_uid) = given_uid.filter(|given_uid| stored_uid != given_uid) else {
        return Ok(());
    };
    let uid = stored_uid.as_str().unwrap_or_default();
    let why =
        format!("Precondition failed: UID in precondition: {given_uid}, UID in object meta: {uid}");
    Err(Status::conflict(ctx.kind, ctx.name()?, &why))
}

/// Replaces the stored object with the client's object. Fields that a client may not change keep their stored values.
pub(super) fn replace(
    ctx: &Context<'_>,
    stored: StoredObject,
    decoded: Decoded,
    is_conditional: bool,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    let mut object = decoded.object;
    let rules = &ctx.kind.rules;
    let current = &stored.object;
    let reset_warnings = reset_protected(ctx, &mut object, current);
    let sent_spec = has_owners(ctx, current).then(|| object["spec"].clone());
    (rules.restore_fields)(&mut object, current);
    // As in Kubernetes, a field that the client omits loses its owner, even if it keeps its value.
    let as_sent = sent_spec
        .filter(|spec| *spec != object["spec"])
        .map(|spec| {
            let mut as_sent = object.clone();
            as_sent["spec"] = spec;
            set_defaults(ctx, &mut as_sent, current);
            as_sent
        });
    set_defaults(ctx, &mut object, current);
    let written = as_sent.as_ref().unwrap_or(&object);
    let owners =
        managed_fields::after_update(ctx, written, current, decoded.managed_fields, inputs.now);
    let mut object = webhooks::mutate(ctx, object, current, &mut |patched| {
        let mut object = ctx.decode_patched(patched)?;
        reset_protected(ctx, &mut object, current);
        (rules.restore_fields)(&mut object, current);
        set_defaults(ctx, &mut object, current);
        Ok(object)
    })?;
    super::host_places::record(ctx, &mut object, Some(current));
    super::alias_places::record(ctx, &mut object, Some(current));
    super::crossings::mark(ctx, &mut object, Some(current));
    let mut causes = new_errors(ctx, &object, current);
    forbid_new_finalizers(&object, current, &mut causes);
    (rules.validate_update)(&object, current, &mut causes);
    let unsupported_warnings =
        unsupported_fields::check(ctx.kind, &object, Some(current), &mut causes);
    let mistake_warnings =
        mistakes::check(ctx.kind, ctx.request, &object, Some(current), &mut causes);
    // Kagero's own writes ignore validation errors. An invalid field that a client stored earlier must not prevent a
    // node from registering, or a pod from being cleaned up.
    if !causes.is_empty() && !ctx.request.is_internal() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, &causes));
    }
    claims::check_expansion(ctx, &object, current)?;
    priority::check_single_default(ctx, &object, current)?;
    escalation::check(ctx, &object, Some(current))?;
    certificates::check_attest_permission(ctx, &object)?;
    let admission_result = admission::admit(ctx, &object, Some(current), inputs)?;
    let allocations = allocation::allocate(ctx, &mut object, Some(current), inputs)?;
    bump_generation(ctx, &mut object, current);
    webhooks::validate(ctx, &object, current)?;
    let mut warnings = decoded.warnings;
    warnings.extend(unsupported_warnings);
    warnings.extend(mistake_warnings);
    warnings.extend(reset_warnings);
    let pod_range_changes = pod_range::allocate(ctx, &mut object);
    definitions::fill_status(ctx, &mut object, inputs.now);
    super::strangers::warn_of_binding(ctx, &object);
    managed_fields::store(ctx, &mut object, current, owners);
    let mut plan = put_or_remove(ctx, stored, &object, is_conditional)?;
    super::add_changes(&mut plan.transactions, pod_range_changes);
    // If the plan removes the object, the plan already releases the object's IP addresses and ports.
    if !is_removable(&object) {
        allocations.add_to(&mut plan.transactions);
        warnings.extend(admission_result.add_to(ctx, &mut plan.transactions));
    }
    plan.reply.warnings = warnings;
    Ok(plan)
}

fn has_owners(ctx: &Context<'_>, current: &Value) -> bool {
    ctx.kind.rules.custom.is_none() && is_non_empty_list(&current["metadata"]["managedFields"])
}

/// Resets the fields that a client may not change to their stored values. Returns warnings about the ignored changes.
fn reset_protected(ctx: &Context<'_>, object: &mut Value, current: &Value) -> Vec<String> {
    restore_metadata(object, current);
    // Some fields of Nodes and PersistentVolumeClaims may be changed only by the control plane.
    let reset_warnings = registration::reset_protected_fields(ctx, object, Some(current));
    if ctx.kind.subresource("status").is_some() {
        copy_field(object, current, "status");
    }
    reset_warnings
}

fn set_defaults(ctx: &Context<'_>, object: &mut Value, current: &Value) {
    let rules = &ctx.kind.rules;
    tolerations::Defaults::of(ctx, current).keep(object);
    if object["apiVersion"] != current["apiVersion"] {
        // The defaults translate it to the stored version, and only then can the two forms be compared.
        create::set_defaults(ctx, object, current);
    }
    always::keep_stored_form(object, current);
    create::set_defaults(ctx, object, current);
    if let Some(pointer) = rules.pod_spec_pointer.filter(|pointer| *pointer != "/spec")
        && let (Some(template), Some(stored)) =
            (object.pointer_mut(pointer), current.pointer(pointer))
    {
        defaults::pod::keep_host_ports(template, stored);
    }
}

/// Validates the new version of an object. If `current` has all of its errors too, they become warnings: an object that
/// an earlier release accepted can still be updated. The validation of a custom resource does that itself.
fn new_errors(ctx: &Context<'_>, object: &Value, current: &Value) -> Causes {
    let errors_of = |object: &Value| {
        let mut causes = Causes::default();
        ctx.check_object(object, Some(current), &mut causes);
        causes
    };
    let errors = errors_of(object);
    let are_all_listed = errors.iter().count() == errors.count();
    if errors.is_empty()
        || !are_all_listed
        || ctx.kind.rules.custom.is_some()
        || ctx.request.is_internal()
    {
        return errors;
    }
    let old_errors = errors_of(current);
    if !errors
        .iter()
        .all(|error| old_errors.iter().any(|old| old == error))
    {
        return errors;
    }
    ctx.warn(format!(
        "{errors}; correct this: the API refuses it in a new object"
    ));
    // The limits on all objects of a kind hold even if they are exceeded already.
    let mut size_errors = Causes::default();
    kind_limits::check(ctx, object, Some(current), &mut size_errors);
    size_errors
}

/// Stores the object, or removes it if its deletion can now finish (see [`is_removable`]).
pub(super) fn put_or_remove(
    ctx: &Context<'_>,
    stored: StoredObject,
    object: &Value,
    is_conditional: bool,
) -> Result<Plan, Status> {
    if !is_removable(object) {
        return ctx.plan_put(stored, object, is_conditional);
    }
    let reply = super::reply(200, codec::encode(object), Some(ReplyRevision::Committed));
    Ok(ctx.plan_remove(stored, reply, is_conditional))
}

/// Whether the object can be removed now: it is being deleted, and has no grace period and no finalizers left. A
/// namespace also has finalizers in its spec.
fn is_removable(object: &Value) -> bool {
    let metadata = &object["metadata"];
    !metadata["deletionTimestamp"].is_null()
        && metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0) == 0
        && !has_finalizers(object)
}

/// Whether the object has a finalizer, in its metadata or in its spec.
pub(super) fn has_finalizers(object: &Value) -> bool {
    is_non_empty_list(&object["metadata"]["finalizers"])
        || is_non_empty_list(&object["spec"]["finalizers"])
}

/// Increases `metadata.generation` if one of the kind's `generation_fields` has changed. Metadata that the control plane
/// writes does not count, such as the revision in a Deployment's annotations.
pub(super) fn bump_generation(ctx: &Context<'_>, object: &mut Value, current: &Value) {
    fn field<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
        object.pointer(pointer).filter(|value| **value != json!({}))
    }
    let rules = &ctx.kind.rules;
    let differs = |pointer: &&str| {
        let is_bookkeeping = pointer.starts_with("/metadata") && ctx.request.is_internal();
        !is_bookkeeping && field(object, pointer) != field(current, pointer)
    };
    let has_changed = match rules.custom {
        Some(resource) => resource.is_new_generation(object, current),
        None => rules.has_generation && rules.generation_fields.iter().any(differs),
    };
    if has_changed {
        let generation = current["metadata"]["generation"].as_i64().unwrap_or(0);
        object["metadata"]["generation"] = json!(generation.saturating_add(1));
    }
}

fn restore_metadata(object: &mut Value, current: &Value) {
    for field in IMMUTABLE_METADATA {
        copy_field(&mut object["metadata"], &current["metadata"], field);
    }
    remove(&mut object["metadata"], "resourceVersion");
}

pub(super) fn forbid_new_finalizers(object: &Value, current: &Value, causes: &mut Causes) {
    if current["metadata"]["deletionTimestamp"].is_null() {
        return;
    }
    let finalizers_of = |object: &Value| -> BTreeSet<String> {
        let finalizers = object["metadata"]["finalizers"].as_array();
        let names = finalizers.into_iter().flatten().filter_map(Value::as_str);
        names.map(str::to_owned).collect()
    };
    if !finalizers_of(object).is_subset(&finalizers_of(current)) {
        let detail = "no new finalizers can be added if the object is being deleted";
        causes.forbidden("metadata.finalizers", detail);
    }
}
