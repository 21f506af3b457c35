//! Common steps of a write to a subresource: decode the body, validate the result, build the reply.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::super::request::{PatchType, Plan, PlanInputs, Status, Verb};
use super::super::schema;
use super::super::validate::{Causes, mistakes};
use super::decode::{self, Decoded, ExpectedType};
use super::update::{bump_generation, check_preconditions, require_resource_version};
use super::{
    Context, StoredObject, admission, apply, kind_limits, managed_fields, patch,
    unsupported_fields, webhooks,
};

/// Decodes the body of a PUT or PATCH as an object of the request's kind. The returned boolean is true if the request
/// requires a specific revision of the stored object.
pub(super) fn decode_body(
    ctx: &Context<'_>,
    stored: &StoredObject,
    now: Timestamp,
) -> Result<(Decoded, bool), Status> {
    // A conditional request requires a specific revision. For a PUT, this is not known yet (`None`): it depends on
    // whether the body has a resourceVersion.
    let (mut decoded, is_conditional) = match &ctx.request.verb {
        Verb::Patch(PatchType::Apply, body) => {
            (apply::merge_config(ctx, stored, body, now)?, Some(false))
        }
        Verb::Update(body) => (ctx.decode(body.clone())?, None),
        Verb::Patch(patch_type, body) => {
            let decoded = patch::apply_and_decode(ctx, stored, *patch_type, body)?;
            (decoded, Some(patch::is_conditional(*patch_type, body)))
        }
        _ => return Err(Status::method_not_allowed()),
    };
    ctx.check_or_fill_name(&mut decoded.object)?;
    let has_resource_version = check_preconditions(ctx, stored, &decoded.object)?;
    if matches!(ctx.request.verb, Verb::Update(_)) {
        require_resource_version(ctx, has_resource_version)?;
    }
    Ok((decoded, is_conditional.unwrap_or(has_resource_version)))
}

/// Validates and stores a pod whose spec was changed through a subresource. `decoded_body` comes from [`decode_body`].
pub(super) fn store_changed_pod(
    ctx: &Context<'_>,
    stored: StoredObject,
    mut object: Value,
    decoded_body: (Decoded, bool),
    causes: &mut Causes,
    inputs: &PlanInputs<'_>,
) -> Result<Plan, Status> {
    let (decoded, is_conditional) = decoded_body;
    let unsupported_warnings =
        unsupported_fields::check(ctx.kind, &object, Some(&stored.object), causes);
    let mistake_warnings =
        mistakes::check(ctx.kind, ctx.request, &object, Some(&stored.object), causes);
    if !causes.is_empty() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, causes));
    }
    // Admission must run again, because a privileged container is just as dangerous when it is added to an existing pod.
    let admitted = admission::admit(ctx, &object, Some(&stored.object), inputs)?;
    bump_generation(ctx, &mut object, &stored.object);
    managed_fields::update(
        ctx,
        &mut object,
        &stored.object,
        decoded.managed_fields,
        inputs.now,
    );
    let mut plan = ctx.plan_put(stored, &object, is_conditional)?;
    plan.reply.warnings = decoded.warnings;
    plan.reply.warnings.extend(unsupported_warnings);
    plan.reply.warnings.extend(mistake_warnings);
    let warnings = admitted.add_to(ctx, &mut plan.transactions);
    plan.reply.warnings.extend(warnings);
    Ok(plan)
}

/// Rejects an invalid object, unless the stored object already had exactly the same validation errors. The control
/// plane's own writes are not checked.
pub(super) fn refuse_new_errors(
    ctx: &Context<'_>,
    stored: &Value,
    object: &Value,
) -> Result<(), Status> {
    if ctx.request.is_internal() {
        return Ok(());
    }
    // The limit on the total size of all objects of this kind is checked separately. Near that limit, `object` and
    // `stored` would both get the size error, so the comparison below would ignore the error.
    let mut size_errors = Causes::default();
    kind_limits::check(ctx, object, Some(stored), &mut size_errors);
    if !size_errors.is_empty() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, &size_errors));
    }
    // For a custom resource, the validation itself ignores old errors if it gets the stored object as `before`. For
    // other kinds, the errors of `object` and `stored` are compared.
    let before = ctx.kind.rules.custom.map(|_| stored);
    let errors_of = |object: &Value| {
        let mut causes = Causes::default();
        ctx.check_object(object, before, &mut causes);
        causes
    };
    let errors = errors_of(object);
    if errors.is_empty() || before.is_none() && errors == errors_of(stored) {
        return Ok(());
    }
    Err(Status::invalid(ctx.kind, ctx.name()?, &errors))
}

/// Decodes a body whose kind differs from the request's kind, such as an Eviction that is posted to a pod.
pub(super) fn decode_as_kind(
    ctx: &Context<'_>,
    body: &Value,
    api_version: &str,
    kind: &str,
) -> Result<Decoded, Status> {
    let expected = ExpectedType { api_version, kind };
    debug_assert!(
        schema::root(api_version, kind).is_some(),
        "{kind} should be in the schema"
    );
    decode::decode(
        body.clone(),
        &expected,
        &ctx.request.options.field_validation,
    )
}

/// Runs the mutating and validating webhooks on an object that is posted to a subresource.
pub(super) fn admit_posted_object(ctx: &Context<'_>, object: Value) -> Result<Value, Status> {
    let [api_version, kind] = ["apiVersion", "kind"].map(|field| object[field].clone());
    webhooks::admit_subresource(ctx, object, &Value::Null, &mut |patched| {
        let expected = ExpectedType {
            api_version: api_version.as_str().unwrap_or_default(),
            kind: kind.as_str().unwrap_or_default(),
        };
        Ok(decode::decode(patched, &expected, "Ignore")?.object)
    })
}

/// Sets the reply `201 Success` for a POST whose body is not stored, such as a Binding or an Eviction.
pub(super) fn set_created_reply(plan: &mut Plan) {
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    plan.reply.code = 201;
    plan.reply.object = body.to_string().into();
    plan.reply.revision_source = None;
}
