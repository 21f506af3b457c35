//! DELETE requests for one object or many. An object is removed at once, after a grace period, or with its last
//! finalizer.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::super::cache::pods;
use super::super::kinds::registry::Row;
use super::super::request::status::success;
use super::super::request::time;
use super::super::request::{Deletion, Plan, PlannedReply, Precondition, Splice, Status, Verb};
use super::super::schema::json::{is_non_empty_list, non_empty_str, remove};
use super::super::selector::Selector;
use super::super::validate::Causes;
use super::Context;
use super::allocation;
use super::codec;
use super::conditions::mark_evicted;
use super::conversion;
use super::definitions;
use super::update::has_finalizers;
use super::webhooks;
use crate::store::{Compare, Operation, Revision, Transaction};

/// The maximum number of objects in one delete-collection. Pods are first marked as deleted, so 2,000 pods of 3 KB
/// cause 6 MB of writes. A larger request is rejected, so that it never silently deletes only a part.
pub(super) const DELETE_COLLECTION_OBJECTS_MAX: usize = 2_000;

/// Kubernetes never deletes these namespaces.
const PROTECTED_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-system"];
/// The finalizer that keeps an owner until its dependents are gone.
pub const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that keeps an owner until its dependents no longer refer to it.
pub const ORPHAN: &str = "orphan";
/// A pod's grace period if its spec has none, seconds.
const GRACE_SECONDS_DEFAULT: i64 = 30;

impl Deletion {
    /// Parses `meta/v1 DeleteOptions`. The second value says whether it is a dry run. The types have been checked
    /// before.
    pub fn from_options(options: &Value) -> (Self, bool) {
        let text = |value: &Value| non_empty_str(value).map(str::to_owned);
        let given = &options["preconditions"];
        // The old form of `propagationPolicy`, from when there were only two policies.
        let orphans = options["orphanDependents"].as_bool();
        let policy = orphans.map(|orphans| if orphans { "Orphan" } else { "Background" });
        let deletion = Self {
            grace_period_seconds: options["gracePeriodSeconds"].as_i64(),
            propagation_policy: text(&options["propagationPolicy"])
                .or_else(|| policy.map(str::to_owned)),
            precondition: Precondition {
                uid: text(&given["uid"]),
                resource_version: text(&given["resourceVersion"]),
            },
        };
        (deletion, is_non_empty_list(&options["dryRun"]))
    }
}

/// How an object is deleted.
enum Removal {
    /// It is removed now.
    Now,
    /// It is marked as being deleted, and removed when its grace period and its finalizers have ended.
    Later(Value),
}

pub(super) fn plan(ctx: &Context<'_>, deletion: &Deletion, now: Timestamp) -> Result<Plan, Status> {
    check_policy(deletion)?;
    let stored = ctx.load()?;
    let name = ctx.name()?;
    check_preconditions(ctx.kind, name, &stored.object, stored.revision, deletion)?;
    if ctx.kind.kind == "Namespace" && PROTECTED_NAMESPACES.contains(&name) {
        let why = "this namespace may not be deleted";
        return Err(Status::forbidden(ctx.kind, name, why));
    }
    refuse_in_use(ctx, name, &stored.object)?;
    // For an eviction, webhooks were asked about the eviction itself.
    if ctx.request.subresource.is_none() {
        webhooks::admit_delete(ctx, &stored.object)?;
    }
    let is_conditional = deletion.precondition.resource_version.is_some();
    match choose_removal(ctx, &stored.object, deletion, now) {
        Removal::Now => {
            let reply = reply_to_removal(ctx, name, &stored.object);
            Ok(ctx.remove(stored, reply, is_conditional))
        }
        Removal::Later(object) => ctx.put(stored, &object, is_conditional),
    }
}

/// Refuses to delete the IPAddress of a Service.
fn refuse_in_use(ctx: &Context<'_>, name: &str, object: &Value) -> Result<(), Status> {
    let Some(service) = allocation::service_using(ctx.view, ctx.kind, object) else {
        return Ok(());
    };
    let why =
        format!("the Service {service} has this address; it is free when the Service is deleted");
    Err(Status::forbidden(ctx.kind, name, &why))
}

fn reply_to_removal(ctx: &Context<'_>, name: &str, object: &Value) -> PlannedReply {
    if ctx.kind.rules.returns_deleted {
        return super::reply(200, codec::encode(object), Some(Splice::Committed));
    }
    let body = success(ctx.kind, name, object["metadata"]["uid"].as_str());
    super::reply(200, body, None)
}

pub(super) fn plan_collection(ctx: &Context<'_>, now: Timestamp) -> Result<Plan, Status> {
    let Verb::DeleteCollection {
        label_selector,
        field_selector,
        deletion,
    } = &ctx.request.verb
    else {
        return Err(Status::method_not_allowed());
    };
    check_policy(deletion)?;
    let selector = Selector::parse(ctx.kind, label_selector, field_selector)?;
    // One transaction per object. A watch resumes after a revision, so it would miss other objects deleted at the same
    // one.
    let mut transactions = Vec::new();
    let prefix = ctx
        .kind
        .key_prefix(Some(ctx.namespace().unwrap_or_default()));
    for (key, record) in ctx.view.range(&prefix) {
        let object = super::parse(&record.value)?;
        if record.create_revision > ctx.first_revision {
            continue;
        }
        // Its fields may have other names in the version of the request.
        let converted = match ctx.kind.rules.custom {
            Some(custom) if custom.has_converter() && !field_selector.is_empty() => {
                match conversion::to_request_version(ctx, custom, object.clone()) {
                    // Continue, to collect the webhook calls for all objects at once.
                    Err(status) if status.is_awaiting_webhook() => continue,
                    converted => Some(converted?),
                }
            }
            _ => None,
        };
        if !selector.matches(converted.as_ref().unwrap_or(&object)) {
            continue;
        }
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        check_preconditions(ctx.kind, name, &object, record.mod_revision, deletion)?;
        refuse_in_use(ctx, name, &object)?;
        webhooks::admit_delete(ctx, &object)?;
        let key = key.to_owned();
        let mut operations = Vec::new();
        let operation = match choose_removal(ctx, &object, deletion, now) {
            Removal::Later(marked) if marked == object => continue,
            Removal::Later(marked) => Operation::Put {
                key: key.clone(),
                value: codec::encode(&marked),
            },
            Removal::Now => {
                operations.extend(allocation::release(ctx.kind, &object));
                Operation::Delete { key: key.clone() }
            }
        };
        operations.push(operation);
        transactions.push(Transaction {
            compare: vec![Compare {
                key,
                mod_revision: record.mod_revision,
            }],
            operations,
        });
        if transactions.len() > DELETE_COLLECTION_OBJECTS_MAX {
            return Err(Status::too_large(format!(
                "more than {DELETE_COLLECTION_OBJECTS_MAX} objects would be deleted at once; narrow the selectors"
            )));
        }
    }
    let reply = super::reply(200, success(ctx.kind, "", None), None);
    Ok(ctx.finish(transactions, reply, None, true))
}

fn check_policy(deletion: &Deletion) -> Result<(), Status> {
    const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];
    match deletion.propagation_policy.as_deref() {
        None | Some("") => Ok(()),
        Some(policy) if POLICIES.contains(&policy) => Ok(()),
        Some(policy) => {
            let mut causes = Causes::default();
            causes.not_supported("propagationPolicy", &json!(policy), &POLICIES);
            Err(Status::invalid_as(
                "meta.k8s.io",
                "DeleteOptions",
                "",
                &causes,
            ))
        }
    }
}

fn check_preconditions(
    kind: &Row<'_>,
    name: &str,
    object: &Value,
    revision: Revision,
    deletion: &Deletion,
) -> Result<(), Status> {
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
    let revision = revision.to_string();
    let given = &deletion.precondition;
    for (field, expected, actual) in [
        ("UID", &given.uid, uid),
        (
            "ResourceVersion",
            &given.resource_version,
            revision.as_str(),
        ),
    ] {
        if let Some(expected) = expected.as_deref().filter(|expected| *expected != actual) {
            let why = format!(
                "Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"
            );
            return Err(Status::conflict(kind, name, &why));
        }
    }
    Ok(())
}

fn choose_removal(
    ctx: &Context<'_>,
    object: &Value,
    deletion: &Deletion,
    now: Timestamp,
) -> Removal {
    let mut marked = object.clone();
    // No objects depend on these kinds, and no controller would remove the finalizer.
    if !matches!(ctx.kind.kind, "Event" | "IPAddress") {
        set_policy(&mut marked, effective_policy(ctx, object, deletion));
    }
    if ctx.kind.kind == "CustomResourceDefinition" {
        definitions::keep_until_empty(&mut marked, now);
    }
    if ctx.request.subresource.as_deref() == Some("eviction") {
        mark_evicted(&mut marked, now);
    }
    let is_deleting = !object["metadata"]["deletionTimestamp"].is_null();
    let grace = if ctx.kind.kind == "Pod" {
        pod_grace_seconds(object, deletion)
    } else {
        0
    };
    if grace == 0 && !has_finalizers(&marked) {
        return Removal::Now;
    }
    if is_deleting {
        shorten_grace_period(&mut marked, grace, deletion);
    } else {
        let metadata = &mut marked["metadata"];
        metadata["deletionTimestamp"] = time::text(now + SignedDuration::from_secs(grace)).into();
        metadata["deletionGracePeriodSeconds"] = grace.into();
        if let Some(generation) = metadata["generation"].as_i64() {
            metadata["generation"] = json!(generation.saturating_add(1));
        }
    }
    if ctx.kind.kind == "Namespace" {
        marked["status"]["phase"] = "Terminating".into();
    }
    Removal::Later(marked)
}

/// The propagation policy of a deletion, or the kind's own if it names none.
fn effective_policy<'a>(
    ctx: &Context<'_>,
    object: &Value,
    deletion: &'a Deletion,
) -> Option<&'a str> {
    let metadata = &object["metadata"];
    let is_decided =
        is_non_empty_list(&metadata["finalizers"]) || !metadata["deletionTimestamp"].is_null();
    let default = (ctx.kind.rules.orphans_by_default && !is_decided).then_some("Orphan");
    let requested = deletion.propagation_policy.as_deref();
    requested.filter(|policy| !policy.is_empty()).or(default)
}

/// Sets the finalizers for a propagation policy. `Background` needs none, because the garbage collector finds the
/// dependents of a deleted owner. Without a policy the existing finalizers stay.
fn set_policy(object: &mut Value, policy: Option<&str>) {
    let finalizer = match policy {
        Some("Foreground") => Some(FOREGROUND),
        Some("Orphan") => Some(ORPHAN),
        Some("Background") => None,
        _ => return,
    };
    let metadata = &mut object["metadata"];
    let mut finalizers = metadata["finalizers"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    finalizers.retain(|finalizer| finalizer != FOREGROUND && finalizer != ORPHAN);
    finalizers.extend(finalizer.map(Value::from));
    if finalizers.is_empty() {
        remove(metadata, "finalizers");
    } else {
        metadata["finalizers"] = finalizers.into();
    }
}

/// The pod's grace period in seconds. Zero if it never ran anywhere or has finished. But a finished unique pod may
/// still have containers that are being stopped, and its name must stay in use until its node confirms that all are
/// gone.
fn pod_grace_seconds(object: &Value, deletion: &Deletion) -> i64 {
    let is_unbound = non_empty_str(&object["spec"]["nodeName"]).is_none();
    let is_finished = matches!(
        object["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    if is_unbound || is_finished && !is_unique(object) {
        return 0;
    }
    let from_spec = object["spec"]["terminationGracePeriodSeconds"].as_i64();
    // A unique pod always waits for its node, even if its own grace period is zero.
    let from_spec = from_spec.map(|from_spec| {
        if is_unique(object) {
            from_spec.max(1)
        } else {
            from_spec
        }
    });
    let seconds = deletion.grace_period_seconds.or(from_spec);
    match seconds.unwrap_or(GRACE_SECONDS_DEFAULT) {
        // As in Kubernetes, a negative period means 1 s.
        ..0 => 1,
        // The limit keeps the deletion timestamp a valid date.
        seconds => seconds.min(i64::from(i32::MAX)),
    }
}

/// The same as [`pods::is_unique`], for untyped objects.
fn is_unique(pod: &Value) -> bool {
    let owners = pod["metadata"]["ownerReferences"].as_array();
    let controller = owners.and_then(|all| all.iter().find(|owner| owner["controller"] == true));
    let text = |field: &Value| field.as_str().unwrap_or_default().to_owned();
    controller.is_some_and(|owner| {
        pods::manages_unique_pods(&text(&owner["apiVersion"]), &text(&owner["kind"]))
    })
}

/// A further deletion can shorten a grace period, never extend it.
fn shorten_grace_period(marked: &mut Value, grace: i64, deletion: &Deletion) {
    let metadata = &mut marked["metadata"];
    let before = metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
    let is_requested = deletion.grace_period_seconds.is_some() || grace == 0;
    if !is_requested || grace >= before {
        return;
    }
    let end = metadata["deletionTimestamp"].as_str();
    if let Some(end) = end.and_then(|end| end.parse::<Timestamp>().ok()) {
        let sooner = end - SignedDuration::from_secs(before - grace);
        metadata["deletionTimestamp"] = time::text(sooner).into();
        metadata["deletionGracePeriodSeconds"] = grace.into();
    }
}
