//! Writes to subresources: status, approval, ephemeral containers, scale, binding and finalize.
//!
//! Evictions are in `eviction.rs`, and the resizing of pods is in `resize.rs`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::super::kinds::registry::KindInfo;
use super::super::request::time;
use super::super::request::{PatchType, Plan, PlanInputs, Status, Verb};
use super::super::schema::json::{copy_field, is_non_empty_list, non_empty_str, remove};
use super::super::selector;
use super::super::validate::{self, Causes, check_non_negative, pod_update};
use super::codec;
use super::conditions::set_condition;
use super::decode::{self, Decoded, ExpectedType};
use super::subresource_steps::{
    admit_posted_object, decode_as_kind, decode_body, refuse_new_errors, set_created_reply,
    store_changed_pod,
};
use super::update::{bump_generation, check_preconditions, put_or_remove};
use super::{
    Context, StoredObject, apply, certificates, create, eviction, managed_fields, patch, resize,
    status_metadata, status_patch, webhooks,
};

pub(super) fn plan(
    ctx: &Context<'_>,
    subresource: &str,
    inputs: &mut PlanInputs<'_>,
) -> Result<Plan, Status> {
    match (subresource, &ctx.request.verb) {
        ("status", _) => plan_status(ctx, inputs),
        ("approval", _) => plan_approval(ctx, inputs),
        ("scale", _) => plan_scale(ctx, inputs.now),
        ("ephemeralcontainers", _) => plan_ephemeral_containers(ctx, inputs),
        ("resize", _) => resize::plan(ctx, inputs),
        ("finalize", _) => plan_finalize(ctx, inputs.now),
        ("binding", Verb::Create(body)) => plan_binding(ctx, body, inputs),
        ("eviction", Verb::Create(body)) => eviction::plan(ctx, body, inputs),
        _ => Err(Status::method_not_allowed()),
    }
}

/// Changes the status, and for most kinds the labels and annotations.
fn plan_status(ctx: &Context<'_>, inputs: &PlanInputs<'_>) -> Result<Plan, Status> {
    if let Some(plan) = status_patch::plan(ctx)? {
        return Ok(plan);
    }
    let now = inputs.now;
    let stored = ctx.load_stored()?;
    let (decoded, is_conditional) = decode_body(ctx, &stored, now)?;
    if ctx.kind.rules.translate_stored.is_some() {
        let why = "the status can be written in the version in which objects are stored";
        return Err(Status::bad_request(why));
    }
    let mut object = stored.object.clone();
    copy_field(&mut object, &decoded.object, "status");
    if object.get("status").is_none() {
        // Some kinds must always have a status. For those kinds, `set_defaults` adds one.
        (ctx.kind.rules.set_defaults)(&mut object);
    }
    if !ctx.request.is_internal() {
        create::complete_status(ctx, &mut object);
    }
    certificates::check_signer_status(ctx, &stored.object, &mut object)?;
    let current = &stored.object;
    status_metadata::copy(ctx, &mut object, &decoded.object, current);
    let mut object = webhooks::admit_subresource(ctx, object, current, &mut |patched| {
        let (mut object, patched) = (current.clone(), ctx.decode_patched(patched)?);
        copy_field(&mut object, &patched, "status");
        status_metadata::copy(ctx, &mut object, &patched, current);
        Ok(object)
    })?;
    if !ctx.request.is_internal() {
        let mut causes = Causes::default();
        match ctx.kind.built_in_kind() {
            "Pod" => {
                // The QoS class follows from the spec, so a client cannot change it.
                copy_field(&mut object["status"], &current["status"], "qosClass");
                pod_update::check_addresses(&object, current, &mut causes);
            }
            kind => validate::status::check(kind, &object, current, &mut causes),
        }
        if !causes.is_empty() {
            return Err(Status::invalid(ctx.kind, ctx.name()?, &causes));
        }
    }
    // The control plane's own status writes do not update `metadata.managedFields`. These writes are frequent, and each
    // status has only one writer.
    if !ctx.request.is_internal() {
        managed_fields::update(ctx, &mut object, current, decoded.managed_fields, now);
    }
    super::node_resources::follow_capacity(ctx, &mut object, current);
    let mut plan = status_metadata::check_and_store(ctx, stored, &object, is_conditional, inputs)?;
    plan.reply.warnings.extend(decoded.warnings);
    Ok(plan)
}

/// Changes the conditions of a CertificateSigningRequest, and its labels and annotations.
fn plan_approval(ctx: &Context<'_>, inputs: &PlanInputs<'_>) -> Result<Plan, Status> {
    let now = inputs.now;
    let stored = ctx.load_stored()?;
    let (decoded, is_conditional) = decode_body(ctx, &stored, now)?;
    let signer = stored.object["spec"]["signerName"].as_str();
    certificates::check_signer_permission(ctx, ctx.name()?, "approve", signer.unwrap_or_default())?;
    let current = &stored.object;
    let changed_as = |source: &Value| {
        let mut object = with_conditions_of(current, source, now);
        status_metadata::copy(ctx, &mut object, source, current);
        object
    };
    let object = changed_as(&decoded.object);
    let mut object = webhooks::admit_subresource(ctx, object, current, &mut |patched| {
        Ok(changed_as(&ctx.decode_patched(patched)?))
    })?;
    certificates::check_conditions_kept(
        ctx,
        &current["status"]["conditions"],
        &object["status"]["conditions"],
        &["Approved", "Denied", "Failed"],
    )?;
    managed_fields::update(ctx, &mut object, current, decoded.managed_fields, now);
    let mut plan = status_metadata::check_and_store(ctx, stored, &object, is_conditional, inputs)?;
    plan.reply.warnings.extend(decoded.warnings);
    Ok(plan)
}

/// A copy of `current` with the conditions of `source`. Missing times in them are set to `now`.
fn with_conditions_of(current: &Value, source: &Value, now: Timestamp) -> Value {
    let mut conditions = source["status"]["conditions"].clone();
    for condition in conditions.as_array_mut().into_iter().flatten() {
        for field in ["lastTransitionTime", "lastUpdateTime"] {
            if condition[field].is_null() {
                condition[field] = time::text(now).into();
            }
        }
    }
    let mut object = current.clone();
    if conditions.is_null() {
        remove(&mut object["status"], "conditions");
    } else {
        object["status"]["conditions"] = conditions;
    }
    object
}

/// Adds ephemeral containers to a running pod, for debugging. Changes nothing else.
fn plan_ephemeral_containers(ctx: &Context<'_>, inputs: &PlanInputs<'_>) -> Result<Plan, Status> {
    const FIELD: &str = "ephemeralContainers";
    let stored = ctx.load_stored()?;
    let (decoded, is_conditional) = decode_body(ctx, &stored, inputs.now)?;
    let mut object = stored.object.clone();
    copy_field(&mut object["spec"], &decoded.object["spec"], FIELD);
    (ctx.kind.rules.set_defaults)(&mut object);
    let current = &stored.object;
    let object = webhooks::admit_subresource(ctx, object, current, &mut |patched| {
        let mut object = current.clone();
        let patched = ctx.decode_patched(patched)?;
        copy_field(&mut object["spec"], &patched["spec"], FIELD);
        (ctx.kind.rules.set_defaults)(&mut object);
        Ok(object)
    })?;
    let mut causes = Causes::default();
    (ctx.kind.rules.validate)(&object, &mut causes);
    let new_containers = object["spec"][FIELD].as_array();
    for existing in stored.object["spec"][FIELD]
        .as_array()
        .into_iter()
        .flatten()
    {
        if !new_containers.is_some_and(|list| list.contains(existing)) {
            let name = existing["name"].as_str().unwrap_or_default();
            let detail = format!("existing ephemeral containers {name:?} may not be changed");
            causes.forbidden(format!("spec.{FIELD}"), &detail);
        }
    }
    store_changed_pod(
        ctx,
        stored,
        object,
        (decoded, is_conditional),
        &mut causes,
        inputs,
    )
}

/// Changes only a namespace's finalizers. A terminating namespace is removed when its last finalizer is removed.
fn plan_finalize(ctx: &Context<'_>, now: Timestamp) -> Result<Plan, Status> {
    let stored = ctx.load_stored()?;
    let (decoded, is_conditional) = decode_body(ctx, &stored, now)?;
    let current = &stored.object;
    let with_spec_of = |source: &Value| {
        let mut object = current.clone();
        copy_field(&mut object, source, "spec");
        object
    };
    let object = with_spec_of(&decoded.object);
    let mut object = webhooks::admit_subresource(ctx, object, current, &mut |patched| {
        Ok(with_spec_of(&ctx.decode_patched(patched)?))
    })?;
    managed_fields::update(ctx, &mut object, current, decoded.managed_fields, now);
    let mut plan = put_or_remove(ctx, stored, &object, is_conditional)?;
    plan.reply.warnings = decoded.warnings;
    Ok(plan)
}

const SCALE: ExpectedType<'_> = ExpectedType {
    api_version: "autoscaling/v1",
    kind: "Scale",
};

/// The `autoscaling/v1 Scale` of an object. It has the object's metadata, including the resourceVersion.
///
/// # Panics
/// If the kind has no subresource `scale`.
pub fn scale_of(kind: &KindInfo<'_>, object: &Value) -> Value {
    assert!(
        kind.subresource("scale").is_some(),
        "{} cannot be scaled",
        kind.kind
    );
    let mut metadata = json!({});
    for field in [
        "name",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
    ] {
        copy_field(&mut metadata, &object["metadata"], field);
    }
    if let Some((desired, observed, selector)) =
        kind.rules.custom.map(|custom| custom.replicas(object))
    {
        return json!({
            "kind": SCALE.kind,
            "apiVersion": SCALE.api_version,
            "metadata": metadata,
            "spec": {"replicas": desired},
            "status": {"replicas": observed, "selector": selector},
        });
    }
    let mut selector = object["spec"]["selector"].clone();
    if kind.built_in_kind() == "ReplicationController" {
        // A ReplicationController's selector is a plain map of labels.
        selector = json!({ "matchLabels": selector });
    }
    json!({
        "kind": SCALE.kind,
        "apiVersion": SCALE.api_version,
        "metadata": metadata,
        "spec": {"replicas": object["spec"]["replicas"].as_i64().unwrap_or(0)},
        "status": {
            "replicas": object["status"]["replicas"].as_i64().unwrap_or(0),
            "selector": selector::selector_text(&selector),
        },
    })
}

/// Changes only the number of replicas.
fn plan_scale(ctx: &Context<'_>, now: Timestamp) -> Result<Plan, Status> {
    let stored = ctx.load_stored()?;
    let mut current = scale_of(ctx.kind, &stored.object);
    current["metadata"]["resourceVersion"] = stored.revision.to_string().into();
    let validation = &ctx.request.options.field_validation;
    // A conditional request requires a specific revision. For a PUT, this is not known yet (`None`): it depends on
    // whether the body has a resourceVersion.
    let (mut decoded, is_conditional) = match &ctx.request.verb {
        Verb::Update(body) => (decode::decode(body.clone(), &SCALE, validation)?, None),
        Verb::Patch(PatchType::Apply, body) => {
            (apply_scale(ctx, &stored, &current, body, now)?, None)
        }
        Verb::Patch(patch_type, body) => {
            let patched = patch::apply_patch(
                SCALE.api_version,
                SCALE.kind,
                current.clone(),
                *patch_type,
                body,
            )?;
            let decoded = decode::decode(patched, &SCALE, validation)?;
            (decoded, Some(patch::is_conditional(*patch_type, body)))
        }
        _ => return Err(Status::method_not_allowed()),
    };
    ctx.check_or_fill_name(&mut decoded.object)?;
    let has_resource_version = check_preconditions(ctx, &stored, &decoded.object)?;
    let mut causes = Causes::default();
    check_non_negative(&decoded.object["spec"], "spec", "replicas", &mut causes);
    if !causes.is_empty() {
        let name = ctx.name()?;
        return Err(Status::invalid_as("autoscaling", SCALE.kind, name, &causes));
    }
    decoded.object = webhooks::admit_subresource(ctx, decoded.object, &current, &mut |patched| {
        Ok(decode::decode(patched, &SCALE, "Ignore")?.object)
    })?;
    let mut object = stored.object.clone();
    let desired = json!(decoded.object["spec"]["replicas"].as_i64().unwrap_or(0));
    set_replicas(ctx, &mut object, desired);
    if ctx.kind.rules.custom.is_some() {
        refuse_new_errors(ctx, &stored.object, &object)?;
    }
    bump_generation(ctx, &mut object, &stored.object);
    managed_fields::update(
        ctx,
        &mut object,
        &stored.object,
        decoded.managed_fields,
        now,
    );
    let mut plan = ctx.plan_put(
        stored,
        &object,
        is_conditional.unwrap_or(has_resource_version),
    )?;
    plan.reply.object = codec::encode(&scale_of(ctx.kind, &object));
    plan.reply.warnings = decoded.warnings;
    Ok(plan)
}

/// Applies a `Scale` as the configuration of an object that has only the replicas, so that they get the same owners.
fn apply_scale(
    ctx: &Context<'_>,
    stored: &StoredObject,
    current: &Value,
    body: &Value,
    now: Timestamp,
) -> Result<Decoded, Status> {
    let mut scale = decode::decode(body.clone(), &SCALE, "Strict")?;
    let mut config = json!({"metadata": {}});
    if let Some(replicas) = body["spec"]["replicas"].as_i64() {
        set_replicas(ctx, &mut config, replicas.into());
    }
    let merged = apply::merge_config(ctx, stored, &config, now)?;
    scale.object["spec"] = scale_of(ctx.kind, &merged.object)["spec"].take();
    copy_field(&mut scale.object, current, "status");
    scale.managed_fields = merged.managed_fields;
    Ok(scale)
}

fn set_replicas(ctx: &Context<'_>, object: &mut Value, replicas: Value) {
    match ctx.kind.rules.custom {
        Some(custom) => custom.set_replicas(object, replicas),
        None => object["spec"]["replicas"] = replicas,
    }
}

/// Binds a pod to a node. A pod that is already bound cannot be bound again.
fn plan_binding(ctx: &Context<'_>, body: &Value, inputs: &PlanInputs<'_>) -> Result<Plan, Status> {
    let mut decoded = decode_as_kind(ctx, body, "v1", "Binding")?;
    ctx.check_or_fill_name(&mut decoded.object)?;
    decoded.object = admit_posted_object(ctx, decoded.object)?;
    let stored = ctx.load_stored()?;
    let is_conditional = check_preconditions(ctx, &stored, &decoded.object)?;
    let name = ctx.name()?;
    let target = &decoded.object["target"];
    let mut causes = Causes::default();
    if !matches!(target["kind"].as_str(), None | Some("" | "Node")) {
        causes.not_supported("target.kind", &target["kind"], &["Node", "<empty>"]);
    }
    let Some(node) = non_empty_str(&target["name"]) else {
        causes.required("target.name", "");
        return Err(Status::invalid_as("", "Binding", name, &causes));
    };
    if !causes.is_empty() {
        return Err(Status::invalid_as("", "Binding", name, &causes));
    }
    let mut object = stored.object.clone();
    if let Some(bound_node) = non_empty_str(&object["spec"]["nodeName"]) {
        let why = format!("pod {name} is already assigned to node {bound_node:?}");
        return Err(Status::conflict(ctx.kind, name, &why));
    }
    if !object["metadata"]["deletionTimestamp"].is_null() {
        let why = format!("pod {name} is being deleted, cannot be assigned to a host");
        return Err(Status::conflict(ctx.kind, name, &why));
    }
    if is_non_empty_list(&object["spec"]["schedulingGates"]) {
        let why = format!("pod {name} has non-empty .spec.schedulingGates");
        return Err(Status::conflict(ctx.kind, name, &why));
    }
    object["spec"]["nodeName"] = node.into();
    for (key, value) in decoded.object["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten()
    {
        object["metadata"]["annotations"][key] = value.clone();
    }
    refuse_new_errors(ctx, &stored.object, &object)?;
    let condition = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": time::text(inputs.now)});
    set_condition(&mut object["status"], condition);
    let mut plan = ctx.plan_put(stored, &object, is_conditional)?;
    set_created_reply(&mut plan);
    Ok(plan)
}
