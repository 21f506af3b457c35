//! PUT requests, which replace an object, and the steps that PATCH shares with them.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::super::request::{Plan, Splice, Stamp, Status};
use super::super::schema::json::{carry, filled_text, is_filled, remove};
use super::super::validate::Causes;
use super::codec;
use super::decode::{Decoded, claimed_revision};
use super::escalation;
use super::unsupported_fields;
use super::{
    Context, Stored, admission, allocation, certificates, claims, definitions, managed_fields,
    pod_range, registration, webhooks,
};

/// Metadata that clients cannot change.
const IMMUTABLE: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generateName",
    "generation",
    "name",
    "namespace",
    "uid",
];

pub(super) fn plan(ctx: &Context<'_>, body: &Value, stamp: &mut Stamp<'_>) -> Result<Plan, Status> {
    let mut decoded = ctx.decode(body)?;
    ctx.match_path(&mut decoded.object)?;
    let stored = ctx.load()?;
    let conditional = expect_current(ctx, &stored, &decoded.object)?;
    must_have_read(ctx, conditional)?;
    replace(ctx, stored, decoded, conditional, stamp)
}

/// Requires a resourceVersion in an update of a custom resource, as proof that the client has read the object.
/// Kubernetes also requires it for a few built-in kinds; Kagero does not.
pub(super) fn must_have_read(ctx: &Context<'_>, conditional: bool) -> Result<(), Status> {
    if conditional || ctx.kind.rules.custom.is_none() || ctx.request.is_own() {
        return Ok(());
    }
    let mut causes = Causes::default();
    let detail = "must be specified for an update";
    causes.invalid("metadata.resourceVersion", &json!(0), detail);
    Err(Status::invalid(ctx.kind, ctx.name()?, &causes))
}

/// Checks that the client's object has the current revision and UID, if it names them; true if it names a revision.
pub(super) fn expect_current(
    ctx: &Context<'_>,
    stored: &Stored,
    object: &Value,
) -> Result<bool, Status> {
    let name = ctx.name()?;
    let uid = &stored.object["metadata"]["uid"];
    if let Some(given) = filled_text(&object["metadata"]["uid"])
        && uid != given
    {
        let uid = uid.as_str().unwrap_or_default();
        let why =
            format!("Precondition failed: UID in precondition: {given}, UID in object meta: {uid}");
        return Err(Status::conflict(ctx.kind, name, &why));
    }
    let claimed = claimed_revision(ctx.kind, name, object)?;
    if claimed.is_some_and(|claimed| claimed != stored.revision.to_string()) {
        return Err(Status::modified(ctx.kind, name));
    }
    Ok(claimed.is_some())
}

/// Replaces the stored object with a decoded one, as far as a client may change it.
pub(super) fn replace(
    ctx: &Context<'_>,
    stored: Stored,
    decoded: Decoded,
    conditional: bool,
    stamp: &mut Stamp<'_>,
) -> Result<Plan, Status> {
    let mut object = decoded.object;
    let rules = &ctx.kind.rules;
    let current = &stored.object;
    let kept = carry_all(ctx, &mut object, current);
    let mut object = webhooks::mutate(ctx, object, current, &mut |patched| {
        let mut object = ctx.decode_patched(patched)?;
        carry_all(ctx, &mut object, current);
        Ok(object)
    })?;
    let mut causes = Causes::default();
    ctx.check_object(&object, Some(current), &mut causes);
    no_new_finalizers(&object, current, &mut causes);
    (rules.validate_update)(&object, current, &mut causes);
    claims::check_expansion(ctx, &object, current, &mut causes);
    let ignored = unsupported_fields::check(ctx.kind, &object, Some(current), &mut causes);
    // For internal writes, ignore errors in fields that a client has stored. They must not keep a node from
    // registering, or a pod from being cleaned up.
    if !causes.is_empty() && !ctx.request.is_own() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, &causes));
    }
    escalation::check(ctx, &object, Some(current))?;
    certificates::check_attest_permission(ctx, &object)?;
    let admitted = admission::admit(ctx, &object, Some(current), stamp)?;
    let allocated = allocation::allocate(ctx, &mut object, Some(current), stamp)?;
    webhooks::validate(ctx, &object, current)?;
    count_generation(ctx, &mut object, current);
    let mut warnings = decoded.warnings;
    warnings.extend(ignored);
    warnings.extend(kept);
    let given = pod_range::give(ctx, &mut object);
    definitions::establish(ctx, &mut object, stamp.now);
    managed_fields::note(ctx, &mut object, current, decoded.managed, stamp.now);
    let mut plan = put_or_remove(ctx, stored, &object, conditional)?;
    super::add_changes(&mut plan.transactions, given);
    // A removed object has already released its addresses and ports.
    if !is_released(&object) {
        allocated.add_to(&mut plan.transactions);
        warnings.extend(admitted.add_to(ctx, &mut plan.transactions));
    }
    plan.reply.warnings = warnings;
    Ok(plan)
}

/// Restores the fields that a client may not change, and adds defaults. Returns warnings about the ignored changes.
fn carry_all(ctx: &Context<'_>, object: &mut Value, current: &Value) -> Vec<String> {
    let rules = &ctx.kind.rules;
    carry_metadata(object, current);
    let kept = registration::keep(ctx, object, Some(current));
    if ctx.kind.subresource("status").is_some() {
        carry(object, current, "status");
    }
    (rules.restore_fields)(object, current);
    (rules.default)(object);
    kept
}

/// Stores the object, or removes it if nothing keeps it any more.
pub(super) fn put_or_remove(
    ctx: &Context<'_>,
    stored: Stored,
    object: &Value,
    conditional: bool,
) -> Result<Plan, Status> {
    if !is_released(object) {
        return ctx.put(stored, object, conditional);
    }
    let reply = super::reply(200, codec::encode(object), Some(Splice::Committed));
    Ok(ctx.remove(stored, reply, conditional))
}

/// Whether the object can be removed now: it is being deleted, and has no grace period and no finalizers left. A
/// namespace also has finalizers in its spec.
fn is_released(object: &Value) -> bool {
    let metadata = &object["metadata"];
    !metadata["deletionTimestamp"].is_null()
        && metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0) == 0
        && !is_held(object)
}

/// Whether a finalizer keeps the object.
pub(super) fn is_held(object: &Value) -> bool {
    is_filled(&object["metadata"]["finalizers"]) || is_filled(&object["spec"]["finalizers"])
}

/// Increases the generation if the spec has changed, or the equivalent part of a kind without a spec.
pub(super) fn count_generation(ctx: &Context<'_>, object: &mut Value, current: &Value) {
    let changed = if let Some(resource) = ctx.kind.rules.custom {
        resource.is_new_generation(object, current)
    } else {
        // Only PodTemplates have a top-level `template`.
        let changed = |part| object.get(part) != current.get(part);
        ctx.kind.rules.generation
            && (changed("spec") || changed("template") || is_annotated(ctx, object, current))
    };
    if changed {
        let generation = current["metadata"]["generation"].as_i64().unwrap_or(0);
        object["metadata"]["generation"] = json!(generation.saturating_add(1));
    }
}

/// Whether the annotations of a Deployment have changed. Kubernetes treats that like a change of the spec, because the
/// ReplicaSets inherit them. The controller's own annotation is ignored.
fn is_annotated(ctx: &Context<'_>, object: &Value, current: &Value) -> bool {
    fn annotations(object: &Value) -> Option<&Map<String, Value>> {
        let annotations = object["metadata"]["annotations"].as_object();
        annotations.filter(|annotations| !annotations.is_empty())
    }
    ctx.kind.kind == "Deployment"
        && !ctx.request.is_own()
        && annotations(object) != annotations(current)
}

fn carry_metadata(object: &mut Value, current: &Value) {
    for field in IMMUTABLE {
        carry(&mut object["metadata"], &current["metadata"], field);
    }
    remove(&mut object["metadata"], "resourceVersion");
}

fn no_new_finalizers(object: &Value, current: &Value, causes: &mut Causes) {
    if current["metadata"]["deletionTimestamp"].is_null() {
        return;
    }
    let list = |object: &Value| -> BTreeSet<String> {
        let finalizers = object["metadata"]["finalizers"].as_array();
        let texts = finalizers.into_iter().flatten().filter_map(Value::as_str);
        texts.map(str::to_owned).collect()
    };
    if !list(object).is_subset(&list(current)) {
        let detail = "no new finalizers can be added if the object is being deleted";
        causes.forbidden("metadata.finalizers", detail);
    }
}
