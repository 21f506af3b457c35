//! The steps that writes to different subresources share: decode the body, validate the result, build the reply.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::super::request::{PatchType, Plan, Stamp, Status, Verb};
use super::super::schema;
use super::super::validate::Causes;
use super::decode::{self, Decoded, ExpectedType};
use super::update::{count_generation, expect_current, must_have_read};
use super::{Context, Stored, admission, apply, patch, unsupported_fields, webhooks};

/// The body of a PUT or PATCH as an object of the request's kind, and whether it requires a certain revision.
pub(super) fn body(
    ctx: &Context<'_>,
    stored: &Stored,
    now: Timestamp,
) -> Result<(Decoded, bool), Status> {
    let (mut decoded, conditional) = match &ctx.request.verb {
        Verb::Patch(PatchType::Apply, body) => {
            (apply::merge_config(ctx, stored, body, now)?, Some(false))
        }
        Verb::Update(body) => (ctx.decode(body)?, None),
        Verb::Patch(how, body) => {
            let decoded = patch::decoded(ctx, stored, *how, body)?;
            (decoded, Some(patch::is_conditional(*how, body)))
        }
        _ => return Err(Status::method_not_allowed()),
    };
    ctx.match_path(&mut decoded.object)?;
    let named = expect_current(ctx, stored, &decoded.object)?;
    if matches!(ctx.request.verb, Verb::Update(_)) {
        must_have_read(ctx, named)?;
    }
    Ok((decoded, conditional.unwrap_or(named)))
}

/// Validates and stores a pod whose spec was changed through a subresource. `sent` is the result of [`body`].
pub(super) fn put_spec(
    ctx: &Context<'_>,
    stored: Stored,
    mut object: Value,
    sent: (Decoded, bool),
    causes: &mut Causes,
    stamp: &Stamp<'_>,
) -> Result<Plan, Status> {
    let (decoded, conditional) = sent;
    let ignored = unsupported_fields::check(ctx.kind, &object, Some(&stored.object), causes);
    if !causes.is_empty() {
        return Err(Status::invalid(ctx.kind, ctx.name()?, causes));
    }
    // A privileged container that is added later could take over the node like any other one.
    let admitted = admission::admit(ctx, &object, Some(&stored.object), stamp)?;
    count_generation(ctx, &mut object, &stored.object);
    let mut plan = ctx.put(stored, &object, conditional)?;
    plan.reply.warnings = decoded.warnings;
    plan.reply.warnings.extend(ignored);
    let warnings = admitted.add_to(ctx, &mut plan.transactions);
    plan.reply.warnings.extend(warnings);
    Ok(plan)
}

/// Rejects an object whose validation errors differ from those of the stored object. The control plane's own writes are
/// not checked.
pub(super) fn refuse_new_faults(
    ctx: &Context<'_>,
    stored: &Value,
    object: &Value,
) -> Result<(), Status> {
    if ctx.request.is_own() {
        return Ok(());
    }
    // A custom resource's rules may compare with the stored object, and distinguish old errors from new ones
    // themselves.
    let before = ctx.kind.rules.custom.map(|_| stored);
    let faults = |object: &Value| {
        let mut causes = Causes::default();
        ctx.check_object(object, before, &mut causes);
        causes
    };
    let now = faults(object);
    if now.is_empty() || before.is_none() && now == faults(stored) {
        return Ok(());
    }
    Err(Status::invalid(ctx.kind, ctx.name()?, &now))
}

pub(super) fn typed(
    ctx: &Context<'_>,
    body: &Value,
    api_version: &str,
    kind: &str,
) -> Result<Decoded, Status> {
    let wanted = ExpectedType { api_version, kind };
    debug_assert!(
        schema::root(api_version, kind).is_some(),
        "{kind} is in the schema"
    );
    decode::decode(body, &wanted, &ctx.request.options.field_validation)
}

/// Runs the mutating and validating webhooks on an object that is posted to a subresource.
pub(super) fn posted(ctx: &Context<'_>, object: Value) -> Result<Value, Status> {
    let [api_version, kind] = ["apiVersion", "kind"].map(|field| object[field].clone());
    webhooks::admit_part(ctx, object, &Value::Null, &mut |patched| {
        let wanted = ExpectedType {
            api_version: api_version.as_str().unwrap_or_default(),
            kind: kind.as_str().unwrap_or_default(),
        };
        Ok(decode::decode(patched, &wanted, "Ignore")?.object)
    })
}

/// Sets the reply for a POST that creates no object of its own.
pub(super) fn created(plan: &mut Plan) {
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    plan.reply.code = 201;
    plan.reply.object = body.to_string().into();
    plan.reply.splice = None;
}
