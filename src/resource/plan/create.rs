//! POST requests, which create an object.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::super::kinds::registry;
use super::super::request::names;
use super::super::request::time;
use super::super::request::{MANIFESTS, Plan, Splice, Stamp, Status};
use super::super::schema;
use super::super::schema::json::{carry, filled_text, is_filled, remove};
use super::super::validate::ingress::CLASS_ANNOTATION;
use super::super::validate::{self, Causes};
use super::codec;
use super::decode::{Decoded, Managed};
use super::escalation;
use super::unsupported_fields;
use super::{
    Job, account, admission, allocation, certificates, claims, conversion, definitions, pod_range,
    priority, registration, runtime_class, webhooks,
};
use crate::store::{Compare, Operation, Transaction};

/// Attempts to generate a free name before the client must try again, as in Kubernetes.
const GENERATE_ATTEMPTS_MAX: usize = 8;

pub(super) fn plan(job: &Job<'_>, body: &Value, stamp: &mut Stamp<'_>) -> Result<Plan, Status> {
    let mut decoded = job.decode(body)?;
    job.match_namespace(&mut decoded.object)?;
    if filled_text(&decoded.object["metadata"]["resourceVersion"]).is_some() {
        let message = "resourceVersion should not be set on objects to be created";
        return Err(Status::bad_request(message));
    }
    create(job, decoded, stamp)
}

/// Creates a decoded object.
pub(super) fn create(
    job: &Job<'_>,
    decoded: Decoded,
    stamp: &mut Stamp<'_>,
) -> Result<Plan, Status> {
    let mut object = decoded.object;
    name(job, &mut object, stamp);
    let mut compare = namespace_is_open(job, &object)?;
    compare.extend(definitions::is_open(job)?);
    stamp_metadata(job, &mut object, stamp);
    let kept = complete(job, &mut object, stamp)?;
    let mut object = mutated(job, object, stamp)?;
    let mut causes = Causes::default();
    job.check_object(&object, None, &mut causes);
    check_new(job, &object, &mut causes);
    let ignored = unsupported_fields::check(job.kind, &object, None, &mut causes);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if !causes.is_empty() {
        return Err(Status::invalid(job.kind, name, &causes));
    }
    may_create(job, &object, name)?;
    let allocated = allocation::allocate(job, &mut object, None, stamp)?;
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    compare.extend(account_as_read(job, &object));
    let key = job.kind.key(job.namespace(), name);
    if job.view.get(&key).is_some() {
        return Err(Status::already_exists(job.kind, name));
    }
    let admitted = admission::admit(job, &object, None, stamp)?;
    webhooks::validate(job, &object, &Value::Null)?;
    let given = pod_range::give(job, &mut object);
    definitions::establish(job, &mut object, stamp.now);
    if let Managed::Applied(fields) = decoded.managed {
        super::managed_fields::set_owners(&mut object, fields);
    }
    let value = codec::encode(&object);
    super::bounded(value.len(), super::OBJECT_BYTES_MAX)?;
    compare.push(Compare {
        key: key.clone(),
        mod_revision: 0,
    });
    let put = Operation::Put {
        key,
        value: conversion::to_store(job, &object, &value)?,
    };
    let mut transactions = vec![Transaction {
        compare,
        operations: vec![put],
    }];
    super::join(&mut transactions, given);
    allocated.join(&mut transactions);
    let mut reply = super::reply(201, value, Some(Splice::Committed));
    reply.warnings = decoded.warnings;
    reply.warnings.extend(kept);
    reply.warnings.extend(ignored);
    reply.warnings.extend(admitted.join(job, &mut transactions));
    reply.warnings.extend(absent_account(job, &object));
    // If the request is planned again, it may find that the name is taken or the namespace is gone, and returns that
    // error.
    Ok(job.finish(transactions, reply, None, true))
}

/// Fills in what the client has left out. Returns warnings about fields that the client may not set.
fn complete(
    job: &Job<'_>,
    object: &mut Value,
    stamp: &mut Stamp<'_>,
) -> Result<Vec<String>, Status> {
    let kept = registration::keep(job, object, None);
    let rules = &job.kind.rules;
    if !rules.status_on_create {
        remove(object, "status");
    }
    (rules.default)(object);
    admission::set_defaults(job, object)?;
    prepare(job, object);
    fill_in(job, object, stamp)?;
    Ok(kept)
}

/// Sets the initial values of a new object. Its status has zero values until it is first written, as in Kubernetes' Go
/// types.
pub(super) fn prepare(job: &Job<'_>, object: &mut Value) {
    (job.kind.rules.prepare)(object);
    // Objects that the control plane creates keep the status that it gave them.
    if object["status"].is_null() || !job.request.is_own() {
        complete_status(job, object);
    }
}

/// Adds the missing status fields that Kubernetes always returns.
pub(super) fn complete_status(job: &Job<'_>, object: &mut Value) {
    let ty = schema::root(&job.kind.api_version(), job.kind.kind);
    let Some(ty) = ty.and_then(|ty| ty.field("status")?.shape.object()) else {
        return;
    };
    let unset = schema::prune::unset(ty);
    match &mut object["status"] {
        Value::Object(status) => {
            for (name, value) in unset.as_object().into_iter().flatten() {
                status.entry(name).or_insert_with(|| value.clone());
            }
        }
        status => *status = unset,
    }
}

/// Adds the fields that depend on other objects or on the request's sender.
fn fill_in(job: &Job<'_>, object: &mut Value, stamp: &mut Stamp<'_>) -> Result<(), Status> {
    default_ingress_class(job, object);
    account::give(job, object, stamp);
    claims::choose_class(job, object);
    priority::admit(job, object)?;
    runtime_class::admit(job, object)?;
    certificates::admit(job, object)
}

/// Lets webhooks change the object, and applies defaults to the fields that they add.
fn mutated(job: &Job<'_>, object: Value, stamp: &mut Stamp<'_>) -> Result<Value, Status> {
    const STAMPED: [&str; 5] = [
        "name",
        "namespace",
        "uid",
        "creationTimestamp",
        "generation",
    ];
    let stamped = object["metadata"].clone();
    webhooks::mutate(job, object, &Value::Null, &mut |patched| {
        let mut object = job.decode_patched(patched)?;
        for field in STAMPED {
            carry(&mut object["metadata"], &stamped, field);
        }
        complete(job, &mut object, stamp)?;
        Ok(object)
    })
}

/// Checks the rules that apply only to new objects.
fn check_new(job: &Job<'_>, object: &Value, causes: &mut Causes) {
    if job.kind.kind == "Pod" && is_filled(&object["spec"]["ephemeralContainers"]) {
        causes.forbidden("spec.ephemeralContainers", "cannot be set on create");
    }
    if job.kind.kind == "Ingress" {
        validate::ingress::check_create(object, causes);
    }
    if job.kind.group == "events.k8s.io" {
        validate::event::check_create(object, causes);
    }
}

/// Generates a missing name from `generateName`, if possible one that is free.
fn name(job: &Job<'_>, object: &mut Value, stamp: &mut Stamp<'_>) {
    let metadata = &mut object["metadata"];
    if filled_text(&metadata["name"]).is_some() {
        return;
    }
    let Some(base) = filled_text(&metadata["generateName"]).map(str::to_owned) else {
        return;
    };
    let mut drawn = names::generate(&base, stamp.entropy);
    for _ in 1..GENERATE_ATTEMPTS_MAX {
        if job
            .view
            .get(&job.kind.key(job.namespace(), &drawn))
            .is_none()
        {
            break;
        }
        drawn = names::generate(&base, stamp.entropy);
    }
    metadata["name"] = drawn.into();
}

/// Checks that the namespace exists and is not terminating. The returned comparison ensures the same at the commit.
fn namespace_is_open(job: &Job<'_>, object: &Value) -> Result<Vec<Compare>, Status> {
    let Some(namespace) = job.namespace() else {
        return Ok(Vec::new());
    };
    let kind = registry::find("", "v1", "namespaces").expect("namespaces are in the registry");
    let key = kind.key(None, namespace);
    let (Some(record), Some(current)) = (job.view.get(&key), job.namespace_object()?) else {
        return Err(Status::not_found(kind, namespace));
    };
    let terminating = current["status"]["phase"] == "Terminating"
        || !current["metadata"]["deletionTimestamp"].is_null();
    if terminating {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Status::namespace_terminating(job.kind, name, namespace));
    }
    Ok(vec![Compare {
        key,
        mod_revision: record.mod_revision,
    }])
}

/// The ServiceAccount that the object's pods use, if it does not exist. `default` counts as existing: a controller
/// creates it in every namespace, and a pod created just before that must not fail.
fn missing_account<'a>(job: &Job<'_>, object: &'a Value) -> Option<&'a str> {
    let spec = object.pointer(job.kind.rules.pod_spec?)?;
    let account = filled_text(&spec["serviceAccountName"])?;
    let kind = registry::find("", "v1", "serviceaccounts")?;
    let there = account == "default" || job.view.get(&kind.key(job.namespace(), account)).is_some();
    (!there).then_some(account)
}

/// Ensures that the ServiceAccount of the object's pods has not changed at the commit, or is still absent.
fn account_as_read(job: &Job<'_>, object: &Value) -> Option<Compare> {
    let spec = object.pointer(job.kind.rules.pod_spec?)?;
    let account = filled_text(&spec["serviceAccountName"]).filter(|name| *name != "default")?;
    let key = registry::find("", "v1", "serviceaccounts")?.key(job.namespace(), account);
    let mod_revision = job.view.get(&key).map_or(0, |record| record.mod_revision);
    Some(Compare { key, mod_revision })
}

/// Runs the checks that depend on other objects.
fn may_create(job: &Job<'_>, object: &Value, name: &str) -> Result<(), Status> {
    account_exists(job, object, name)?;
    escalation::check(job, object, None)
}

/// Requires that a pod's ServiceAccount exists, like Kubernetes' admission.
fn account_exists(job: &Job<'_>, object: &Value, name: &str) -> Result<(), Status> {
    let Some(account) = missing_account(job, object).filter(|_| job.kind.kind == "Pod") else {
        return Ok(());
    };
    let namespace = job.namespace().unwrap_or_default();
    let why = format!(
        "error looking up service account {namespace}/{account}: serviceaccount {account:?} not found"
    );
    Err(Status::forbidden(job.kind, name, &why))
}

/// A template may be created before the ServiceAccount of its pods. The client gets a warning, because no pods can be
/// created until it exists.
fn absent_account(job: &Job<'_>, object: &Value) -> Option<String> {
    let account = missing_account(job, object)?;
    let path = job.kind.rules.pod_spec?.trim_start_matches('/');
    let path = path.replace('/', ".");
    Some(format!(
        "{path}.serviceAccountName: serviceaccount {account:?} not found; pods are refused until it exists"
    ))
}

/// Gives an Ingress without a class the cluster's default one, like Kubernetes' admission. If several are marked as
/// default, the newest counts.
fn default_ingress_class(job: &Job<'_>, object: &mut Value) {
    const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
    let has_class = !object["spec"]["ingressClassName"].is_null()
        || !object["metadata"]["annotations"][CLASS_ANNOTATION].is_null();
    if job.kind.kind != "Ingress" || has_class {
        return;
    }
    let classes = registry::find("networking.k8s.io", "v1", "ingressclasses");
    let classes = classes
        .expect("classes are in the registry")
        .key_prefix(None);
    let defaults = job.view.range(&classes).filter_map(|(_, record)| {
        let class: Value = serde_json::from_slice(&record.value).ok()?;
        let meta = &class["metadata"];
        let is_default = meta["annotations"][DEFAULT] == "true";
        let text = |field: &str| meta[field].as_str().unwrap_or_default().to_owned();
        is_default.then(|| (text("creationTimestamp"), Reverse(text("name"))))
    });
    if let Some((_, Reverse(name))) = defaults.max() {
        object["spec"]["ingressClassName"] = name.into();
    }
}

/// Sets the metadata that only the server may set.
fn stamp_metadata(job: &Job<'_>, object: &mut Value, stamp: &mut Stamp<'_>) {
    let metadata = &mut object["metadata"];
    for field in [
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "generation",
        "resourceVersion",
    ] {
        remove(metadata, field);
    }
    let chosen = filled_text(&metadata["uid"]).is_some() && job.request.user == MANIFESTS;
    if !chosen {
        metadata["uid"] = names::uid(stamp.entropy).into();
    }
    metadata["creationTimestamp"] = time::text(stamp.now).into();
    if job.kind.rules.generation {
        metadata["generation"] = json!(1);
    }
}
