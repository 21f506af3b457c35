//! DELETE requests for one object or many. An object is removed at once, after a grace period, or when its last
//! finalizer is removed.

use jiff::{SignedDuration, Timestamp};
use kagero_store::{Compare, Operation, Revision, Transaction};
use serde_json::{Value, json};

use super::super::cache::pods;
use super::super::kinds::registry::KindInfo;
use super::super::request::status::success;
use super::super::request::time;
use super::super::request::{
    Deletion, Plan, PlannedReply, Precondition, ReplyRevision, Status, Verb,
};
use super::super::schema::json::{is_non_empty_list, non_empty_str, remove};
use super::super::selector::Selector;
use super::super::validate::Causes;
use super::Context;
use super::allocation;
use super::codec;
use super::conditions::mark_evicted;
use super::conversion;
use super::definitions;
use super::deleted_list;
use super::drain;
use super::update::has_finalizers;
use super::webhooks;

/// The maximum number of objects that one request may delete. Deleting a pod rewrites it with a deletion timestamp, so
/// 2,000 pods of 3 KB cause 6 MB of writes. A request for more objects is rejected as a whole, and deletes nothing.
pub(super) const DELETE_COLLECTION_OBJECTS_MAX: usize = 2_000;

/// Kubernetes never deletes these namespaces.
const PROTECTED_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-system"];
/// The finalizer that keeps an owner until its dependents are gone.
pub const FOREGROUND_FINALIZER: &str = "foregroundDeletion";
/// The finalizer that keeps an owner until the owner references in its dependents are removed.
pub const ORPHAN_FINALIZER: &str = "orphan";
/// The grace period of a pod whose spec sets none, in seconds.
const GRACE_SECONDS_DEFAULT: i64 = 30;

impl Deletion {
    /// Parses `meta/v1 DeleteOptions`. The returned boolean is true for a dry run. The caller has already checked the
    /// types of the fields.
    pub fn from_options(options: &Value) -> (Self, bool) {
        let text = |value: &Value| non_empty_str(value).map(str::to_owned);
        let preconditions = &options["preconditions"];
        // `orphanDependents` is the old form of `propagationPolicy`, from when there were only two policies.
        let orphans = options["orphanDependents"].as_bool();
        let legacy_policy = orphans.map(|orphans| if orphans { "Orphan" } else { "Background" });
        let deletion = Self {
            grace_period_seconds: options["gracePeriodSeconds"].as_i64(),
            propagation_policy: text(&options["propagationPolicy"])
                .or_else(|| legacy_policy.map(str::to_owned)),
            precondition: Precondition {
                uid: text(&preconditions["uid"]),
                resource_version: text(&preconditions["resourceVersion"]),
            },
        };
        (deletion, is_non_empty_list(&options["dryRun"]))
    }
}

/// How an object is deleted.
enum Removal {
    /// The object is removed now.
    Now,
    /// The object is replaced by this version, which is marked as being deleted. The object is removed later, when its
    /// grace period has ended and its finalizers are gone.
    Later(Value),
}

pub(super) fn plan(ctx: &Context<'_>, deletion: &Deletion, now: Timestamp) -> Result<Plan, Status> {
    check_propagation_policy(deletion)?;
    let stored = ctx.load_stored()?;
    let name = ctx.name()?;
    check_preconditions(ctx.kind, name, &stored.object, stored.revision, deletion)?;
    if ctx.kind.built_in_kind() == "Namespace" && PROTECTED_NAMESPACES.contains(&name) {
        let why = "this namespace may not be deleted";
        return Err(Status::forbidden(ctx.kind, name, why));
    }
    refuse_if_address_in_use(ctx, name, &stored.object)?;
    super::escalation::check_deletion(ctx, &stored.object)?;
    super::tenant_namespaces::check_deletion(ctx, &stored.object)?;
    // An eviction (a subresource) skips the webhooks here, because they have already admitted the Eviction
    // object.
    if ctx.request.subresource.is_none() {
        webhooks::admit_delete(ctx, &stored.object)?;
    }
    let is_conditional = deletion.precondition.resource_version.is_some();
    match choose_removal(ctx, &stored.object, deletion, now) {
        Removal::Now => {
            let reply = reply_to_removal(ctx, name, &stored.object);
            Ok(ctx.plan_remove(stored, reply, is_conditional))
        }
        Removal::Later(object) => ctx.plan_put(stored, &object, is_conditional),
    }
}

/// Refuses to delete an IPAddress that a Service still uses.
fn refuse_if_address_in_use(ctx: &Context<'_>, name: &str, object: &Value) -> Result<(), Status> {
    let Some(service) = allocation::service_using(ctx.view, ctx.kind, object) else {
        return Ok(());
    };
    let why =
        format!("the Service {service} has this address; it is free when the Service is deleted");
    Err(Status::forbidden(ctx.kind, name, &why))
}

fn reply_to_removal(ctx: &Context<'_>, name: &str, object: &Value) -> PlannedReply {
    if ctx.kind.rules.returns_deleted_object {
        return super::reply(200, codec::encode(object), Some(ReplyRevision::Committed));
    }
    let body = success(ctx.kind, name, object["metadata"]["uid"].as_str());
    super::reply(200, body, None)
}

/// Plans the deletion of all objects that match the request's selectors. If the request is planned again after a
/// conflict, objects that were created after the first plan (`ctx.first_revision`) are skipped.
pub(super) fn plan_collection(ctx: &Context<'_>, now: Timestamp) -> Result<Plan, Status> {
    let Verb::DeleteCollection {
        label_selector,
        field_selector,
        deletion,
    } = &ctx.request.verb
    else {
        return Err(Status::method_not_allowed());
    };
    check_propagation_policy(deletion)?;
    let selector = Selector::parse(ctx.kind, label_selector, field_selector)?;
    // Each object gets its own transaction, and so its own revision. A watch resumes after the last revision that it
    // saw. If several deletions shared that revision, the watch could miss some of them.
    let (mut transactions, mut selected) = (Vec::new(), Vec::new());
    let namespace = ctx.namespace().unwrap_or_default();
    let prefix = ctx.kind.key_prefix(Some(namespace));
    for (key, record) in ctx.view.range(&prefix) {
        let object = super::parse(&record.value)?;
        if record.create_revision > ctx.first_revision {
            continue;
        }
        // The selected fields may have other names in the request's API version, so convert the object first.
        let converted = match ctx.kind.rules.custom {
            Some(custom) if custom.has_conversion_webhook() && !field_selector.is_empty() => {
                match conversion::to_request_version(ctx, custom, object.clone()) {
                    // Go on to the next object, so that one pass collects the webhook calls for all objects.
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
        refuse_if_address_in_use(ctx, name, &object)?;
        super::escalation::check_deletion(ctx, &object)?;
        webhooks::admit_delete(ctx, &object)?;
        selected.push(record);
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
                operations.extend(super::service_endpoints::removal(ctx, &object));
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
    let reply = super::reply(200, deleted_list::body(ctx, &selected)?, None);
    let retry_on_conflict = true;
    Ok(ctx.build_plan(transactions, reply, None, retry_on_conflict))
}

fn check_propagation_policy(deletion: &Deletion) -> Result<(), Status> {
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
    kind: &KindInfo<'_>,
    name: &str,
    object: &Value,
    revision: Revision,
    deletion: &Deletion,
) -> Result<(), Status> {
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
    let revision = revision.to_string();
    let preconditions = &deletion.precondition;
    for (field, expected, actual) in [
        ("UID", &preconditions.uid, uid),
        (
            "ResourceVersion",
            &preconditions.resource_version,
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
    // Events and IPAddresses have no dependents, and no controller would remove the finalizer of a propagation policy
    // from them.
    if !matches!(ctx.kind.built_in_kind(), "Event" | "IPAddress") {
        set_policy_finalizer(&mut marked, effective_policy(ctx, object, deletion));
    }
    if ctx.kind.built_in_kind() == "CustomResourceDefinition" {
        definitions::add_cleanup_finalizer(&mut marked, now);
    }
    if ctx.request.subresource.as_deref() == Some("eviction") {
        mark_evicted(&mut marked, now);
    }
    let is_deleting = !object["metadata"]["deletionTimestamp"].is_null();
    let grace_seconds = if ctx.kind.built_in_kind() == "Pod" {
        let is_kept = drain::keeps(ctx, &mut marked, deletion, now);
        pod_grace_seconds(object, deletion).max(is_kept.into())
    } else {
        0
    };
    if grace_seconds == 0 && !has_finalizers(&marked) {
        return Removal::Now;
    }
    if is_deleting {
        shorten_grace_period(&mut marked, grace_seconds, deletion);
    } else {
        let metadata = &mut marked["metadata"];
        metadata["deletionTimestamp"] =
            time::text(now + SignedDuration::from_secs(grace_seconds)).into();
        metadata["deletionGracePeriodSeconds"] = grace_seconds.into();
        if let Some(generation) = metadata["generation"].as_i64() {
            metadata["generation"] = json!(generation.saturating_add(1));
        }
    }
    if ctx.kind.built_in_kind() == "Namespace" {
        marked["status"]["phase"] = "Terminating".into();
    }
    Removal::Later(marked)
}

/// Returns the propagation policy of the request, or else the default policy of the kind. The default does not
/// apply to an object that has finalizers or is already being deleted.
fn effective_policy<'a>(
    ctx: &Context<'_>,
    object: &Value,
    deletion: &'a Deletion,
) -> Option<&'a str> {
    let metadata = &object["metadata"];
    let has_finalizers_or_is_deleting =
        is_non_empty_list(&metadata["finalizers"]) || !metadata["deletionTimestamp"].is_null();
    let default =
        (ctx.kind.rules.orphans_by_default && !has_finalizers_or_is_deleting).then_some("Orphan");
    let requested = deletion.propagation_policy.as_deref();
    requested.filter(|policy| !policy.is_empty()).or(default)
}

/// Sets the finalizers for a propagation policy. `Background` needs none, because the garbage collector finds the
/// dependents of a deleted owner. Without a policy the existing finalizers stay.
fn set_policy_finalizer(object: &mut Value, policy: Option<&str>) {
    let finalizer = match policy {
        Some("Foreground") => Some(FOREGROUND_FINALIZER),
        Some("Orphan") => Some(ORPHAN_FINALIZER),
        Some("Background") => None,
        _ => return,
    };
    let metadata = &mut object["metadata"];
    let mut finalizers = metadata["finalizers"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    finalizers
        .retain(|finalizer| finalizer != FOREGROUND_FINALIZER && finalizer != ORPHAN_FINALIZER);
    finalizers.extend(finalizer.map(Value::from));
    if finalizers.is_empty() {
        remove(metadata, "finalizers");
    } else {
        metadata["finalizers"] = finalizers.into();
    }
}

/// The pod's grace period in seconds. It is zero if the pod was never bound to a node, or has finished. A unique pod
/// (one that must never run on two machines at once, such as a StatefulSet's) has a grace period even if it has
/// finished. Its containers may still be stopping, so the pod's name must stay in use until its node confirms that all
/// containers are gone.
fn pod_grace_seconds(object: &Value, deletion: &Deletion) -> i64 {
    let is_unbound = non_empty_str(&object["spec"]["nodeName"]).is_none();
    let is_finished = matches!(
        object["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    if is_unbound || is_finished && !is_unique(object) {
        return 0;
    }
    let spec_seconds = object["spec"]["terminationGracePeriodSeconds"].as_i64();
    // A unique pod must wait for its node's confirmation, even if its spec sets a grace period of zero.
    let spec_seconds = spec_seconds.map(|spec_seconds| {
        if is_unique(object) {
            spec_seconds.max(1)
        } else {
            spec_seconds
        }
    });
    let seconds = deletion.grace_period_seconds.or(spec_seconds);
    match seconds.unwrap_or(GRACE_SECONDS_DEFAULT) {
        // As in Kubernetes, a negative period means 1 s.
        ..0 => 1,
        // The limit keeps the deletion timestamp a valid date.
        seconds => seconds.min(i64::from(i32::MAX)),
    }
}

/// Whether the pod must never run on two machines at once. This is [`pods::is_unique`] for a pod in JSON form.
fn is_unique(pod: &Value) -> bool {
    let owners = pod["metadata"]["ownerReferences"].as_array();
    let controller = owners.and_then(|all| all.iter().find(|owner| owner["controller"] == true));
    let text = |field: &Value| field.as_str().unwrap_or_default().to_owned();
    controller.is_some_and(|owner| {
        pods::manages_unique_pods(&text(&owner["apiVersion"]), &text(&owner["kind"]))
    })
}

/// Handles the deletion of an object that is already being deleted. The grace period can get shorter, but never longer.
fn shorten_grace_period(marked: &mut Value, grace_seconds: i64, deletion: &Deletion) {
    let metadata = &mut marked["metadata"];
    let old_seconds = metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
    let may_shorten = deletion.grace_period_seconds.is_some() || grace_seconds == 0;
    if !may_shorten || grace_seconds >= old_seconds {
        return;
    }
    let deadline = metadata["deletionTimestamp"].as_str();
    if let Some(deadline) = deadline.and_then(|deadline| deadline.parse::<Timestamp>().ok()) {
        let shortening = SignedDuration::from_secs(old_seconds.saturating_sub(grace_seconds));
        let earlier_deadline = deadline.checked_sub(shortening).unwrap_or(deadline);
        metadata["deletionTimestamp"] = time::text(earlier_deadline).into();
        metadata["deletionGracePeriodSeconds"] = grace_seconds.into();
    }
}
