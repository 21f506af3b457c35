//! Writes to subresources: status, scale, binding, finalize. Evictions are in `eviction.rs`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::super::kinds::registry::Row;
use super::super::request::time;
use super::super::request::{PatchType, Plan, Stamp, Status, Verb};
use super::super::schema;
use super::super::schema::json::{carry, filled_text, is_filled};
use super::super::selector;
use super::super::validate::{Causes, non_negative, pod_update};
use super::codec;
use super::decode::{self, Decoded, Wanted};
use super::update::{count_generation, expect_current, must_have_read, put_or_remove};
use super::{
    Job, Stored, admission, apply, certificates, create, eviction, patch, resize,
    unsupported_fields, webhooks,
};

pub(super) fn plan(job: &Job<'_>, name: &str, stamp: &mut Stamp<'_>) -> Result<Plan, Status> {
    match (name, &job.request.verb) {
        ("status", _) => status(job, stamp.now),
        ("approval", _) => certificates::approval(job, stamp.now),
        ("scale", _) => scale(job),
        ("ephemeralcontainers", _) => ephemeral_containers(job, stamp),
        ("resize", _) => resize::plan(job, stamp),
        ("finalize", _) => finalize(job, stamp.now),
        ("binding", Verb::Create(body)) => binding(job, body, stamp),
        ("eviction", Verb::Create(body)) => eviction::plan(job, body, stamp),
        _ => Err(Status::method_not_allowed()),
    }
}

/// The body of a PUT or PATCH as an object of the job's kind, and whether it requires a certain revision.
pub(super) fn body(
    job: &Job<'_>,
    stored: &Stored,
    now: Timestamp,
) -> Result<(Decoded, bool), Status> {
    let (mut decoded, conditional) = match &job.request.verb {
        Verb::Patch(PatchType::Apply, body) => {
            (apply::merged(job, stored, body, now)?, Some(false))
        }
        Verb::Update(body) => (job.decode(body)?, None),
        Verb::Patch(how, body) => {
            let decoded = patch::decoded(job, stored, *how, body)?;
            (decoded, Some(patch::is_conditional(*how, body)))
        }
        _ => return Err(Status::method_not_allowed()),
    };
    job.match_path(&mut decoded.object)?;
    let named = expect_current(job, stored, &decoded.object)?;
    if matches!(job.request.verb, Verb::Update(_)) {
        must_have_read(job, named)?;
    }
    Ok((decoded, conditional.unwrap_or(named)))
}

/// Changes only the status.
fn status(job: &Job<'_>, now: Timestamp) -> Result<Plan, Status> {
    let stored = job.load()?;
    let (decoded, conditional) = body(job, &stored, now)?;
    if job.kind.rules.serve.is_some() {
        let why = "the status can be written in the version in which objects are stored";
        return Err(Status::bad_request(why));
    }
    let mut object = stored.object.clone();
    carry(&mut object, &decoded.object, "status");
    if object.get("status").is_none() {
        // Some kinds always have one.
        (job.kind.rules.default)(&mut object);
    }
    if !job.request.is_own() {
        create::complete_status(job, &mut object);
    }
    certificates::signs(job, &stored.object, &mut object)?;
    let current = &stored.object;
    let mut object = webhooks::admit_part(job, object, current, &mut |patched| {
        let mut object = current.clone();
        carry(&mut object, &job.decode_patched(patched)?, "status");
        Ok(object)
    })?;
    if job.kind.kind == "Pod" && !job.request.is_own() {
        // It follows from the spec, whatever a client says.
        carry(&mut object["status"], &current["status"], "qosClass");
        let mut causes = Causes::default();
        pod_update::addresses(&object, current, &mut causes);
        if !causes.is_empty() {
            return Err(Status::invalid(job.kind, job.name()?, &causes));
        }
    }
    // What the control plane writes itself is not noted: it changes often, and has one writer.
    if !job.request.is_own() {
        apply::note(job, &mut object, current, decoded.managed.of_part(), now);
    }
    refuse_new_faults(job, &stored.object, &object)?;
    let mut plan = job.put(stored, &object, conditional)?;
    plan.reply.warnings = decoded.warnings;
    Ok(plan)
}

/// Only adds containers to a running pod, for somebody who searches for a fault in it.
fn ephemeral_containers(job: &Job<'_>, stamp: &Stamp<'_>) -> Result<Plan, Status> {
    const FIELD: &str = "ephemeralContainers";
    let stored = job.load()?;
    let sent = body(job, &stored, stamp.now)?;
    let mut object = stored.object.clone();
    carry(&mut object["spec"], &sent.0.object["spec"], FIELD);
    (job.kind.rules.default)(&mut object);
    let current = &stored.object;
    let object = webhooks::admit_part(job, object, current, &mut |patched| {
        let mut object = current.clone();
        let patched = job.decode_patched(patched)?;
        carry(&mut object["spec"], &patched["spec"], FIELD);
        (job.kind.rules.default)(&mut object);
        Ok(object)
    })?;
    let mut causes = Causes::default();
    (job.kind.rules.validate)(&object, &mut causes);
    let now = object["spec"][FIELD].as_array();
    for before in stored.object["spec"][FIELD]
        .as_array()
        .into_iter()
        .flatten()
    {
        if !now.is_some_and(|now| now.contains(before)) {
            let name = before["name"].as_str().unwrap_or_default();
            let detail = format!("existing ephemeral containers {name:?} may not be changed");
            causes.forbidden(format!("spec.{FIELD}"), &detail);
        }
    }
    put_spec(job, stored, object, sent, &mut causes, stamp)
}

/// Stores a pod whose spec a subresource has changed, if nothing is wrong with it. `sent` is what [`body`] has returned.
pub(super) fn put_spec(
    job: &Job<'_>,
    stored: Stored,
    mut object: Value,
    sent: (Decoded, bool),
    causes: &mut Causes,
    stamp: &Stamp<'_>,
) -> Result<Plan, Status> {
    let (decoded, conditional) = sent;
    let ignored = unsupported_fields::check(job.kind, &object, Some(&stored.object), causes);
    if !causes.is_empty() {
        return Err(Status::invalid(job.kind, job.name()?, causes));
    }
    // A privileged container that is added later could take over the node like any other one.
    let admitted = admission::admit(job, &object, Some(&stored.object), stamp)?;
    count_generation(job, &mut object, &stored.object);
    let mut plan = job.put(stored, &object, conditional)?;
    plan.reply.warnings = decoded.warnings;
    plan.reply.warnings.extend(ignored);
    let warnings = admitted.join(job, &mut plan.transactions);
    plan.reply.warnings.extend(warnings);
    Ok(plan)
}

/// Refuses what breaks a rule that the stored object keeps. The control plane's own writes are not checked.
pub(super) fn refuse_new_faults(
    job: &Job<'_>,
    stored: &Value,
    object: &Value,
) -> Result<(), Status> {
    if job.request.is_own() {
        return Ok(());
    }
    // A custom resource's rules may compare with the stored object, and tell old faults from new ones themselves.
    let before = job.kind.rules.custom.map(|_| stored);
    let faults = |object: &Value| {
        let mut causes = Causes::default();
        job.check_object(object, before, &mut causes);
        causes
    };
    let now = faults(object);
    if now.is_empty() || before.is_none() && now == faults(stored) {
        return Ok(());
    }
    Err(Status::invalid(job.kind, job.name()?, &now))
}

/// Changes only a namespace's finalizers. When the last is removed, the namespace is deleted.
fn finalize(job: &Job<'_>, now: Timestamp) -> Result<Plan, Status> {
    let stored = job.load()?;
    let (decoded, conditional) = body(job, &stored, now)?;
    let mut object = stored.object.clone();
    carry(&mut object, &decoded.object, "spec");
    let mut plan = put_or_remove(job, stored, &object, conditional)?;
    plan.reply.warnings = decoded.warnings;
    Ok(plan)
}

const SCALE: Wanted<'_> = Wanted {
    api_version: "autoscaling/v1",
    kind: "Scale",
};

/// The `autoscaling/v1 Scale` of an object. It has the object's metadata, including the resourceVersion.
///
/// # Panics
/// If the kind has no subresource `scale`.
pub fn scale_of(kind: &Row<'_>, object: &Value) -> Value {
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
        carry(&mut metadata, &object["metadata"], field);
    }
    if let Some((wanted, found, selector)) = kind.rules.custom.map(|custom| custom.replicas(object))
    {
        return json!({
            "kind": SCALE.kind,
            "apiVersion": SCALE.api_version,
            "metadata": metadata,
            "spec": {"replicas": wanted},
            "status": {"replicas": found, "selector": selector},
        });
    }
    let mut selector = object["spec"]["selector"].clone();
    if kind.kind == "ReplicationController" {
        // Its selector is a plain map.
        selector = json!({ "matchLabels": selector });
    }
    json!({
        "kind": SCALE.kind,
        "apiVersion": SCALE.api_version,
        "metadata": metadata,
        "spec": {"replicas": object["spec"]["replicas"].as_i64().unwrap_or(0)},
        "status": {
            "replicas": object["status"]["replicas"].as_i64().unwrap_or(0),
            "selector": selector::text(&selector),
        },
    })
}

/// Changes only the number of replicas.
fn scale(job: &Job<'_>) -> Result<Plan, Status> {
    let stored = job.load()?;
    let mut current = scale_of(job.kind, &stored.object);
    current["metadata"]["resourceVersion"] = stored.revision.to_string().into();
    let validation = &job.request.options.field_validation;
    let (mut decoded, conditional) = match &job.request.verb {
        Verb::Update(body) => (decode::decode(body, &SCALE, validation)?, None),
        Verb::Patch(how, body) => {
            let patched = patch::apply(SCALE.api_version, SCALE.kind, &current, *how, body)?;
            let decoded = decode::decode(&patched, &SCALE, validation)?;
            (decoded, Some(patch::is_conditional(*how, body)))
        }
        _ => return Err(Status::method_not_allowed()),
    };
    job.match_path(&mut decoded.object)?;
    let named = expect_current(job, &stored, &decoded.object)?;
    let mut causes = Causes::default();
    non_negative(&decoded.object["spec"], "spec", "replicas", &mut causes);
    if !causes.is_empty() {
        let name = job.name()?;
        return Err(Status::invalid_as("autoscaling", SCALE.kind, name, &causes));
    }
    decoded.object = webhooks::admit_part(job, decoded.object, &current, &mut |patched| {
        Ok(decode::decode(patched, &SCALE, "Ignore")?.object)
    })?;
    let mut object = stored.object.clone();
    let wanted = json!(decoded.object["spec"]["replicas"].as_i64().unwrap_or(0));
    match job.kind.rules.custom {
        Some(custom) => {
            custom.set_replicas(&mut object, wanted);
            refuse_new_faults(job, &stored.object, &object)?;
        }
        None => object["spec"]["replicas"] = wanted,
    }
    count_generation(job, &mut object, &stored.object);
    let mut plan = job.put(stored, &object, conditional.unwrap_or(named))?;
    plan.reply.object = codec::encode(&scale_of(job.kind, &object));
    plan.reply.warnings = decoded.warnings;
    Ok(plan)
}

/// Binds a pod to a node. This is possible only once.
fn binding(job: &Job<'_>, body: &Value, stamp: &Stamp<'_>) -> Result<Plan, Status> {
    let mut decoded = typed(job, body, "v1", "Binding")?;
    job.match_path(&mut decoded.object)?;
    decoded.object = posted(job, decoded.object)?;
    let stored = job.load()?;
    let conditional = expect_current(job, &stored, &decoded.object)?;
    let name = job.name()?;
    let target = &decoded.object["target"];
    let mut causes = Causes::default();
    if !matches!(target["kind"].as_str(), None | Some("" | "Node")) {
        causes.not_supported("target.kind", &target["kind"], &["Node", "<empty>"]);
    }
    let Some(node) = filled_text(&target["name"]) else {
        causes.required("target.name", "");
        return Err(Status::invalid_as("", "Binding", name, &causes));
    };
    if !causes.is_empty() {
        return Err(Status::invalid_as("", "Binding", name, &causes));
    }
    let mut object = stored.object.clone();
    if let Some(bound) = filled_text(&object["spec"]["nodeName"]) {
        let why = format!("pod {name} is already assigned to node {bound:?}");
        return Err(Status::conflict(job.kind, name, &why));
    }
    if !object["metadata"]["deletionTimestamp"].is_null() {
        let why = format!("pod {name} is being deleted, cannot be assigned to a host");
        return Err(Status::conflict(job.kind, name, &why));
    }
    if is_filled(&object["spec"]["schedulingGates"]) {
        let why = format!("pod {name} has non-empty .spec.schedulingGates");
        return Err(Status::conflict(job.kind, name, &why));
    }
    object["spec"]["nodeName"] = node.into();
    for (key, value) in decoded.object["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten()
    {
        object["metadata"]["annotations"][key] = value.clone();
    }
    refuse_new_faults(job, &stored.object, &object)?;
    let condition = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": time::text(stamp.now)});
    set_condition(&mut object["status"], condition);
    let mut plan = job.put(stored, &object, conditional)?;
    created(&mut plan);
    Ok(plan)
}

/// Sets a condition in a status, and replaces the one with the same type.
pub(super) fn set_condition(status: &mut Value, condition: Value) {
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    conditions.retain(|other| other["type"] != condition["type"]);
    conditions.push(condition);
    status["conditions"] = conditions.into();
}

pub(super) fn typed(
    job: &Job<'_>,
    body: &Value,
    api_version: &str,
    kind: &str,
) -> Result<Decoded, Status> {
    let wanted = Wanted { api_version, kind };
    debug_assert!(
        schema::root(api_version, kind).is_some(),
        "{kind} is in the schema"
    );
    decode::decode(body, &wanted, &job.request.options.field_validation)
}

/// Lets webhooks change and judge an object that is posted to a subresource.
pub(super) fn posted(job: &Job<'_>, object: Value) -> Result<Value, Status> {
    let [api_version, kind] = ["apiVersion", "kind"].map(|field| object[field].clone());
    webhooks::admit_part(job, object, &Value::Null, &mut |patched| {
        let wanted = Wanted {
            api_version: api_version.as_str().unwrap_or_default(),
            kind: kind.as_str().unwrap_or_default(),
        };
        Ok(decode::decode(patched, &wanted, "Ignore")?.object)
    })
}

/// The answer to a POST that creates no object of its own.
pub(super) fn created(plan: &mut Plan) {
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    plan.reply.code = 201;
    plan.reply.object = body.to_string().into();
    plan.reply.splice = None;
}
