//! The metadata that a client writes together with a status. Controllers put annotations there, so that one write
//! changes both. Each kind's `metadata_through_status` names the fields.

use serde_json::Value;

use super::super::request::{Plan, PlanInputs, Status};
use super::super::schema::json::copy_field;
use super::super::validate::{Causes, has_oversized_collection, mistakes};
use super::subresource_steps::refuse_new_errors;
use super::update::{forbid_new_finalizers, put_or_remove};
use super::{Context, StoredObject, admission, registration, unsupported_fields};

/// Copies these fields from the client's object `sent` to `object`, the new version of `current`. The control plane
/// writes only statuses in this way, so a node cannot change a pod's labels.
pub(super) fn copy(ctx: &Context<'_>, object: &mut Value, sent: &Value, current: &Value) {
    if !is_changed(ctx, sent, current) {
        return;
    }
    let mut changed = object.clone();
    for field in ctx.kind.rules.metadata_through_status {
        copy_field(&mut changed["metadata"], &sent["metadata"], field);
    }
    for warning in registration::reset_protected_fields(ctx, &mut changed, Some(current)) {
        ctx.warn(warning);
    }
    super::host_places::record(ctx, &mut changed, Some(current));
    super::alias_places::record(ctx, &mut changed, Some(current));
    super::crossings::mark(ctx, &mut changed, Some(current));
    // Some labels have defaults, such as the one with a Namespace's name. The spec must stay as it is.
    (ctx.kind.rules.set_defaults)(&mut changed);
    object["metadata"] = changed["metadata"].take();
}

/// Validates and stores an object with a new status. Changed metadata must pass the same checks as in an ordinary
/// update, because labels and annotations can grant a pod more rights.
pub(super) fn check_and_store(
    ctx: &Context<'_>,
    stored: StoredObject,
    object: &Value,
    is_conditional: bool,
    inputs: &PlanInputs<'_>,
) -> Result<Plan, Status> {
    let current = &stored.object;
    super::reach::check_global_rules(ctx, object, Some(current))?;
    if may_have_new_errors(ctx, object, current) {
        refuse_new_errors(ctx, current, object)?;
    }
    if !is_changed(ctx, object, current) {
        return ctx.plan_put(stored, object, is_conditional);
    }
    let mut causes = Causes::default();
    forbid_new_finalizers(object, current, &mut causes);
    (ctx.kind.rules.validate_update)(object, current, &mut causes);
    let mut warnings = unsupported_fields::check(ctx.kind, object, Some(current), &mut causes);
    warnings.extend(mistakes::check(
        ctx.kind,
        ctx.request,
        object,
        Some(current),
        &mut causes,
    ));
    if !causes.is_empty() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, &causes));
    }
    let admitted = admission::admit(ctx, object, Some(current), inputs)?;
    let mut plan = put_or_remove(ctx, stored, object, is_conditional)?;
    warnings.extend(admitted.add_to(ctx, &mut plan.transactions));
    plan.reply.warnings = warnings;
    Ok(plan)
}

/// A pod's own rules concern only its spec, which has not changed.
fn may_have_new_errors(ctx: &Context<'_>, object: &Value, current: &Value) -> bool {
    ctx.kind.built_in_kind() != "Pod"
        || object["metadata"] != current["metadata"]
        || has_oversized_collection(&object["status"])
}

fn is_changed(ctx: &Context<'_>, object: &Value, current: &Value) -> bool {
    let differs = |field: &&str| object["metadata"][field] != current["metadata"][field];
    !ctx.request.is_internal() && ctx.kind.rules.metadata_through_status.iter().any(differs)
}
