//! Enforces the LimitRanges, the ResourceQuotas and the PodSecurity level of the request's namespace.
//!
//! The transaction that writes an object also adds the object's usage to `status.used` of each quota. The transaction
//! commits only if the quota has not changed since the write was planned. So two concurrent writes cannot both use the
//! remaining capacity of a quota, even if different nodes planned them. The quota controller subtracts the usage of
//! deleted objects. Its writes also commit only if the quota has not changed. As a result, the usage never exceeds the
//! quota.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LimitRange, PersistentVolumeClaim, PodSpec, ResourceQuota};
use k8s_openapi::api::networking::v1::Ingress;
use kagero_store::{Compare, Operation, Revision, Transaction, View};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::super::admission::limit_range;
use super::super::admission::pod_security::{
    ENFORCE, Level, Policy, Violations, existing_pod_warnings, probe_hosts, required_level,
};
use super::super::admission::quota::{self, Amounts, OwnedObject};
use super::super::cache::addresses::{ADDRESS, asks_for_address};
use super::super::cache::pods::METADATA_SERVICE_ANNOTATION;
use super::super::kinds::registry::{self, kinds};
use super::super::request::{PlanInputs, Request, Status, Verb};
use super::super::schema::json::{find, items};
use super::super::schema::quantity::Quantity;
use super::super::validate::Causes;
use super::{Context, codec, reach};
use crate::grounds::Ground;

/// The maximum number of pods that are checked against a namespace's new PodSecurity level, as in Kubernetes.
const PODS_CHECKED_MAX: usize = 3_000;
/// The maximum stored size of those pods, in bytes. Kubernetes limits the time instead, to one second.
const PODS_CHECKED_BYTES_MAX: usize = 16 << 20;

/// If the quota controller has not computed a quota's usage yet, a write computes the usage from the stored objects.
/// The write may decode at most this many bytes of those objects. A write that needs more is refused until the
/// controller has computed the usage. (Kubernetes refuses every write until then.)
const RECOUNT_BYTES_MAX: usize = 256 << 10;
/// An object that is only counted, and not decoded, uses this many bytes of [`RECOUNT_BYTES_MAX`].
const UNDECODED_OBJECT_COST_BYTES: usize = 32;
/// The limit for this product: (number of a pod's containers) × (bytes of its namespace's LimitRanges). The product
/// measures the work, because each container gets each default and is compared with each limit. A usual LimitRange has
/// less than 2 KB.
const LIMIT_RANGE_WORK_BYTES_MAX: usize = 2 << 20;

/// Applies the defaults of the namespace's LimitRanges to the containers of a new pod.
pub(super) fn set_defaults(ctx: &Context<'_>, object: &mut Value) -> Result<(), Status> {
    if ctx.kind.built_in_kind() == "Pod" {
        for (_, range) in limit_ranges(ctx, object)? {
            limit_range::set_defaults(&range, object);
        }
    }
    Ok(())
}

/// The namespace's LimitRanges. Fails if applying them to all containers of `object` would be too much work.
fn limit_ranges(
    ctx: &Context<'_>,
    object: &Value,
) -> Result<Vec<(StoredRecord, LimitRange)>, Status> {
    let ranges = all_in_namespace::<LimitRange>(ctx, "limitranges")?;
    let bytes: usize = ranges.iter().map(|(stored, _)| stored.value.len()).sum();
    let containers = container_count(object);
    if bytes * containers > LIMIT_RANGE_WORK_BYTES_MAX {
        let why = format!(
            "spec.containers: {containers} containers are too many for the {bytes} bytes of LimitRanges in this \
             namespace; the product may be at most {LIMIT_RANGE_WORK_BYTES_MAX}"
        );
        return Err(forbidden(ctx, object, &why));
    }
    Ok(ranges)
}

/// The number of containers and init containers of a pod. The pod need not be valid.
fn container_count(pod: &Value) -> usize {
    let count = |list: &str| pod["spec"][list].as_array().map_or(0, Vec::len);
    count("containers") + count("initContainers")
}

/// Refuses a pod or a PersistentVolumeClaim that violates one of the namespace's LimitRanges.
fn check_limits(ctx: &Context<'_>, object: &Value) -> Result<(), Status> {
    let check = match ctx.kind.built_in_kind() {
        "Pod" => pod_violations,
        "PersistentVolumeClaim" => claim_violations,
        _ => return Ok(()),
    };
    for (_, range) in limit_ranges(ctx, object)? {
        let violations = check(&range, object)?;
        let why = match violations.as_slice() {
            [] => continue,
            [violation] => violation.clone(),
            violations => format!("[{}]", violations.join(", ")),
        };
        return Err(forbidden(ctx, object, &why));
    }
    Ok(())
}

fn pod_violations(range: &LimitRange, object: &Value) -> Result<Vec<String>, Status> {
    let spec: PodSpec = deserialize(&object["spec"])?;
    Ok(limit_range::pod_violations(range, &spec))
}

fn claim_violations(range: &LimitRange, object: &Value) -> Result<Vec<String>, Status> {
    let claim: PersistentVolumeClaim = deserialize(object)?;
    Ok(limit_range::claim_violations(range, &claim))
}

/// Checks a namespace's PodSecurity labels if they have changed. Returns warnings about existing pods that the new
/// level would reject.
fn check_pod_security_labels(
    ctx: &Context<'_>,
    object: &Value,
    current: Option<&Value>,
    default_level: Level,
) -> Result<Vec<String>, Status> {
    let labels = |object: &Value| object["metadata"]["labels"].clone();
    let is_unchanged = current.is_some_and(|current| labels(current) == labels(object));
    if is_unchanged {
        return Ok(Vec::new());
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let mut causes = Causes::default();
    let new = Policy::of(object, default_level, &mut causes).enforce;
    if !causes.is_empty() {
        return Err(Status::invalid(ctx.kind, name, &causes));
    }
    let Some(current) = current else {
        return Ok(Vec::new());
    };
    let old = Policy::of(current, default_level, &mut Causes::default()).enforce;
    if new == old || new.level < old.level {
        return Ok(Vec::new());
    }
    let pods = format!("pods/{name}/");
    let (total, mut checked, mut bytes) = (ctx.view.range(&pods).count(), 0, 0);
    let pods = ctx.view.range(&pods).take(PODS_CHECKED_MAX);
    let pods = pods.take_while(|(_, record)| {
        bytes += record.value.len();
        bytes <= PODS_CHECKED_BYTES_MAX
    });
    let pods = pods.inspect(|_| checked += 1);
    // Only one pod is decoded at a time, because all of them together may take gigabytes.
    let pods = pods.filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok());
    let mut warnings = existing_pod_warnings(name, new, pods);
    if checked < total {
        warnings.insert(0, format!("new PodSecurity enforce level only checked against the first {checked} of {total} existing pods"));
    }
    Ok(warnings)
}

/// Rejects a pod that violates its namespace's PodSecurity level, and warns about a workload whose pods would be
/// rejected.
fn check_pod_security(
    ctx: &Context<'_>,
    object: &Value,
    current: Option<&Value>,
    default_level: Level,
) -> Result<Option<String>, Status> {
    let (Some(path), Some(name)) = (ctx.kind.rules.pod_spec_pointer, ctx.namespace()) else {
        return Ok(None);
    };
    let spec = find(object, path).unwrap_or(&Value::Null);
    if current
        .is_some_and(|old| find(old, path) == Some(spec) && !gains_metadata_access(object, old))
    {
        return Ok(None);
    }
    let namespace = ctx.namespace_summary()?.unwrap_or(&Value::Null);
    let policy = Policy::of(namespace, default_level, &mut Causes::default());
    // Nothing but the workload itself can be refused: a controller's pods must go on under an existing one.
    let old_spec = current
        .and_then(|old| find(old, path))
        .unwrap_or(&Value::Null);
    let spec = &*if policy.is_default {
        without_stored_debug_containers(spec, old_spec)
    } else {
        Cow::Borrowed(spec)
    };
    if !ctx.request.passes_on_stored_objects()
        && policy.enforce.forbids_probe_hosts()
        && let Some(host) = probe_hosts(spec).difference(&probe_hosts(old_spec)).next()
    {
        let why = format!(
            "violates PodSecurity \"{}\": probe or lifecycle host ({host:?} would be called by the node itself); remove \
             `host`, or allow it: kubectl label --overwrite namespace {name} {ENFORCE}-version=v1.33",
            policy.enforce
        );
        return Err(forbidden(ctx, object, &why).because(Ground::PodSecurity));
    }
    let pod_pointer = path.strip_suffix("/spec").unwrap_or_default();
    let annotations = find(object, &[pod_pointer, "/metadata/annotations"].concat());
    let annotations = annotations.unwrap_or(&Value::Null);
    let is_pod = ctx.kind.built_in_kind() == "Pod";
    let violations_of =
        |rule| Some(Violations::of(rule, spec, annotations)).filter(|v| !v.is_empty());
    let remedy = || {
        let sufficient_level = required_level(spec, annotations);
        format!(
            "to allow it: kubectl label --overwrite namespace {name} {ENFORCE}={sufficient_level}"
        )
    };
    if let Some(violations) = violations_of(policy.enforce)
        && !(policy.is_default && is_administrator_debugging(ctx))
    {
        let why = format!(
            "PodSecurity \"{}\": {violations}; {}",
            policy.enforce,
            remedy()
        );
        if is_pod {
            return Err(
                forbidden(ctx, object, &format!("violates {why}")).because(Ground::PodSecurity)
            );
        }
        return Ok(Some(format!("would violate {why}")));
    }
    if let Some(advised) = policy.advised
        && let Some(violations) = violations_of(advised)
    {
        return Ok(Some(format!(
            "allowed here, but by default `kagero run` refuses what violates PodSecurity \"{advised}\": {violations}; {}",
            remedy()
        )));
    }
    if policy.warn == policy.enforce {
        return Ok(None);
    }
    let warn_violations = violations_of(policy.warn);
    Ok(warn_violations.map(|violations| {
        format!(
            "would violate PodSecurity \"{}\": {violations}",
            policy.warn
        )
    }))
}

/// Whether an administrator adds a debug container. kubectl's default one needs more than `baseline`, and the only
/// other way would be to open the whole namespace.
fn is_administrator_debugging(ctx: &Context<'_>) -> bool {
    let may_do_everything = |user| reach::may_everywhere(ctx, &user, ("*", "*", "*"));
    ctx.request.subresource.as_deref() == Some("ephemeralcontainers")
        && ctx.unprivileged_user().is_none_or(may_do_everything)
}

/// A pod's spec without the debug containers that it had before. Nobody can remove or change those, so an
/// administrator's would block all later changes.
fn without_stored_debug_containers<'a>(spec: &'a Value, old_spec: &Value) -> Cow<'a, Value> {
    const FIELD: &str = "ephemeralContainers";
    let stored: BTreeMap<_, _> = items(&old_spec[FIELD])
        .iter()
        .map(|it| (it["name"].to_string(), it))
        .collect();
    let mut spec = Cow::Borrowed(spec);
    if !stored.is_empty()
        && let Some(Value::Array(containers)) = spec.to_mut().get_mut(FIELD)
    {
        containers.retain(|it| stored.get(&it["name"].to_string()) != Some(&it));
    }
    spec
}

/// Whether a change adds the annotation that lets a pod reach the cloud's metadata service. Such a change must be
/// checked even for an existing pod. The annotation takes effect when the pod's sandbox starts, and the pod's creator
/// can delay that start until the annotation is added.
fn gains_metadata_access(object: &Value, current: &Value) -> bool {
    let annotation =
        |object: &Value| object["metadata"]["annotations"][METADATA_SERVICE_ANNOTATION].clone();
    !annotation(object).is_null() && annotation(object) != annotation(current)
}

/// The quota updates and warnings of an admitted write.
#[derive(Debug, Default)]
pub(super) struct AdmissionEffects {
    /// The updates of the quotas that count the written object.
    quota_updates: Vec<(Compare, Operation)>,
    /// Whether the written object is a ResourceQuota that is new or has a changed spec.
    changes_quota_spec: bool,
    /// Warnings for the client.
    warnings: Vec<String>,
}

impl AdmissionEffects {
    /// Adds the quota updates to the transaction that writes the object. Returns the warnings for the client.
    pub(super) fn add_to(self, ctx: &Context<'_>, transactions: &mut [Transaction]) -> Vec<String> {
        super::add_changes(transactions, self.quota_updates);
        if let Some(transaction) = transactions.first_mut().filter(|_| self.changes_quota_spec) {
            bump_namespace_revision(ctx, transaction);
        }
        self.warnings
    }
}

/// Checks a valid object against the namespace's LimitRanges, quotas and PodSecurity level. `current` is the stored
/// version of the object, if any. Limits and quotas are checked only for writes that can increase the usage: a new
/// object, a changed Service, a changed PersistentVolumeClaim, an Ingress that asks for an address, or a resized pod.
///
/// # Errors
/// 403 if the namespace does not allow the object.
pub(super) fn admit(
    ctx: &Context<'_>,
    object: &Value,
    current: Option<&Value>,
    inputs: &PlanInputs<'_>,
) -> Result<AdmissionEffects, Status> {
    if ctx.kind.built_in_kind() == "Namespace" {
        return Ok(AdmissionEffects {
            warnings: check_pod_security_labels(ctx, object, current, inputs.pod_security)?,
            ..AdmissionEffects::default()
        });
    }
    let is_new = current.is_none();
    let address = &object["metadata"]["annotations"][ADDRESS];
    let gains_address = ctx.kind.built_in_kind() == "Ingress"
        && !address.is_null()
        && current.is_none_or(|old| old["metadata"]["annotations"][ADDRESS] != *address);
    let is_changed = |old: &Value| {
        old["spec"] != object["spec"] || gains_metadata_access(object, old) || gains_address
    };
    let has_changes = current.is_none_or(is_changed);
    // The checks are also skipped if a controller updates an object. Such an update must not fail because of what a
    // client stored earlier.
    let is_template = ctx
        .kind
        .rules
        .pod_spec_pointer
        .is_some_and(|path| path != "/spec");
    let is_guarded = !ctx.request.passes_on_stored_objects() && (gains_address || is_template);
    if !has_changes || (!is_new && ctx.request.is_internal() && !is_guarded) {
        return Ok(AdmissionEffects::default());
    }
    let warnings = check_pod_security(ctx, object, current, inputs.pod_security)?;
    let may_increase_usage = is_new
        || gains_address
        || matches!(
            ctx.kind.built_in_kind(),
            "Service" | "PersistentVolumeClaim"
        )
        || ctx.request.subresource.as_deref() == Some("resize");
    let quota_updates = if may_increase_usage {
        check_limits(ctx, object)?;
        charge_quotas(ctx, object, current, inputs.now)?
    } else {
        Vec::new()
    };
    Ok(AdmissionEffects {
        quota_updates,
        changes_quota_spec: ctx.kind.built_in_kind() == "ResourceQuota",
        warnings: warnings.into_iter().collect(),
    })
}

/// Counts a valid object against the namespace's quotas. `current` is the stored version of the object, if any.
///
/// # Errors
/// 403 if the object exceeds a quota, or lacks a request or limit that a quota requires.
fn charge_quotas(
    ctx: &Context<'_>,
    object: &Value,
    current: Option<&Value>,
    now: Timestamp,
) -> Result<Vec<(Compare, Operation)>, Status> {
    let qualified_plural = ctx.kind.qualified_plural();
    let quotas = all_in_namespace::<ResourceQuota>(ctx, "resourcequotas")?;
    if quotas.is_empty() {
        return Ok(Vec::new());
    }
    let decode_with_usage = |object: &Value| {
        let decoded = decode_for_quota(&qualified_plural, object.to_string().as_bytes())?;
        let used = decoded.usage(&qualified_plural, now);
        Ok::<_, Status>((decoded, used))
    };
    let (new, mut requested) = decode_with_usage(object)?;
    if let Some(current) = current {
        let (_, before) = decode_with_usage(current)?;
        for (name, amount) in &mut requested {
            *amount = amount.saturating_sub(before.get(name).copied().unwrap_or_default());
        }
    }
    if let OwnedObject::Ingress(ingress) = &new {
        charge_address(ctx, ingress, &mut requested)?;
    }
    requested.retain(|_, amount| *amount != Quantity::default());
    let (mut quota_updates, mut recount_bytes) = (Vec::new(), 0);
    for (stored, quota) in quotas {
        let hard = quota::hard_limits(&quota);
        let is_counted = |name: &String| quota::kind_counts_toward(&qualified_plural, name);
        if !hard.keys().any(is_counted) || !quota::is_in_scope(&quota, new.get()) {
            continue;
        }
        let name = quota.metadata.name.as_deref().unwrap_or_default();
        if let OwnedObject::Pod(pod) = &new
            && let Some(why) = quota::missing_resources_error(&hard, pod)
        {
            return Err(forbidden(
                ctx,
                object,
                &format!("failed quota: {name}: {why}"),
            ));
        }
        let mut requested = requested.clone();
        requested.retain(|name, _| hard.contains_key(name));
        if requested.is_empty() {
            continue;
        }
        let mut used = current_usage(ctx, &quota, &hard, now, &mut recount_bytes)?;
        if let Some((ground, why)) = quota::exceeded_error(name, &requested, &used, &hard) {
            return Err(forbidden(ctx, object, &why).because(ground));
        }
        for (name, amount) in &requested {
            let used = used.entry(name.clone()).or_default();
            *used = used.plus(*amount);
        }
        quota_updates.push(stored.quota_status_update(&quota, &used)?);
    }
    Ok(quota_updates)
}

/// Sets what a new address of an Ingress adds: nothing if another Ingress has it, or if it takes the place of one that
/// only this Ingress had.
fn charge_address(
    ctx: &Context<'_>,
    ingress: &Ingress,
    requested: &mut Amounts,
) -> Result<(), Status> {
    let charge = quota::address_usage(ingress);
    if charge.is_empty() {
        return Ok(());
    }
    let (mut others, mut own) = (BTreeSet::new(), None);
    for (_, record) in ctx.view.range(&ctx.kind.key_prefix(ctx.namespace())) {
        if codec::mentions(&record.value, ADDRESS) {
            let stored: Ingress = serde_json::from_slice(&record.value).map_err(decode_error)?;
            if stored.metadata.name != ingress.metadata.name {
                others.extend(quota::shared_address(&stored));
            } else if asks_for_address(&stored.metadata) {
                own = Some(quota::shared_address(&stored));
            }
        }
    }
    let is_shared = |address: Option<String>| address.is_some_and(|it| others.contains(&it));
    let named = Ingress {
        metadata: ingress.metadata.clone(),
        ..Ingress::default()
    };
    let is_free =
        is_shared(quota::shared_address(&named)) || own.is_some_and(|own| !is_shared(own));
    for (name, amount) in charge {
        requested.insert(name, if is_free { Quantity::default() } else { amount });
    }
    Ok(())
}

/// A ResourceQuota or LimitRange as it is stored.
struct StoredRecord {
    key: String,
    value: Bytes,
    revision: Revision,
}

impl StoredRecord {
    /// The write that stores the quota's new status, on the condition that the quota has not changed.
    fn quota_status_update(
        self,
        quota: &ResourceQuota,
        used: &Amounts,
    ) -> Result<(Compare, Operation), Status> {
        let mut object = super::parse(&self.value)?;
        let used = used.iter();
        let used: Value = used
            .map(|(name, amount)| (name.clone(), json!(quota::format_amount(name, *amount))))
            .collect();
        let hard = quota.spec.as_ref().map(|spec| &spec.hard);
        object["status"] = json!({"hard": hard, "used": used});
        let compare = Compare {
            key: self.key.clone(),
            mod_revision: self.revision,
        };
        let put = Operation::Put {
            key: self.key,
            value: codec::encode(&object),
        };
        Ok((compare, put))
    }
}

/// The current usage of each resource in `hard`, the quota's limits. If the quota's status has no value for a resource
/// yet, this function sums the usage of the stored objects. It adds the bytes that it decodes to `recount_bytes`.
fn current_usage(
    ctx: &Context<'_>,
    quota: &ResourceQuota,
    hard: &Amounts,
    now: Timestamp,
    recount_bytes: &mut usize,
) -> Result<Amounts, Status> {
    let status_used = quota
        .status
        .as_ref()
        .and_then(|status| status.used.as_ref());
    let recorded_usage = |name: &String| Quantity::parse(&status_used?.get(name)?.0).ok();
    let mut used = Amounts::new();
    let mut resources_to_recount = Vec::new();
    for name in hard.keys() {
        let amount = recorded_usage(name);
        if amount.is_none() {
            resources_to_recount.push(name);
        }
        used.insert(name.clone(), amount.unwrap_or_default());
    }
    // A kind with `translate_stored` is another version of an existing kind. Skip it, so that no object counts twice.
    for kind in kinds()
        .iter()
        .filter(|kind| kind.namespaced && kind.rules.translate_stored.is_none())
    {
        let qualified_plural = kind.qualified_plural();
        let names = resources_to_recount.iter();
        let names: Vec<_> = names
            .filter(|name| quota::kind_counts_toward(&qualified_plural, name))
            .collect();
        if names.is_empty() {
            continue;
        }
        for (_, record) in ctx.view.range(&kind.key_prefix(ctx.namespace())) {
            let object = decode_for_quota(&qualified_plural, &record.value)?;
            *recount_bytes += match object {
                OwnedObject::Other => UNDECODED_OBJECT_COST_BYTES,
                _ => record.value.len(),
            };
            if *recount_bytes > RECOUNT_BYTES_MAX {
                let name = quota.metadata.name.as_deref().unwrap_or_default();
                let why = format!("status unknown for quota: {name}; try again");
                let retry_after_seconds = 1;
                return Err(Status::too_many_requests(why, retry_after_seconds));
            }
            if !quota::is_in_scope(quota, object.get()) {
                continue;
            }
            let amounts = object.usage(&qualified_plural, now);
            for name in &names {
                let sum = used.entry((**name).clone()).or_default();
                *sum = sum.plus(amounts.get(**name).copied().unwrap_or_default());
            }
        }
    }
    Ok(used)
}

/// Writes the Namespace object again, with the same content, so that it gets a new revision.
///
/// This ensures that a new or changed quota counts every later write. A write that was planned without the quota
/// requires the namespace's old revision. So that write fails to commit, and is planned again with the quota.
fn bump_namespace_revision(ctx: &Context<'_>, transaction: &mut Transaction) {
    let namespaces =
        registry::find("", "v1", "namespaces").expect("namespaces are in the registry");
    let key = namespaces.key(None, ctx.namespace().unwrap_or_default());
    let Some(record) = ctx.view.get(&key) else {
        return;
    };
    let compare = Compare {
        key: key.clone(),
        mod_revision: record.mod_revision,
    };
    if !transaction.compare.contains(&compare) {
        transaction.compare.push(compare);
    }
    transaction.operations.push(Operation::Put {
        key,
        value: record.value.clone(),
    });
}

/// Returns the request's namespace if the request creates an object that counts toward one of the namespace's quotas.
///
/// The caller should run such requests one at a time per namespace. They all update the same quota, so if they were
/// planned on the same state, only one of the plans could be committed.
pub fn charged_namespace<'a>(view: &View, request: &'a Request) -> Option<&'a str> {
    let namespace = request.namespace.as_deref()?;
    if !matches!(request.verb, Verb::Create(_)) || request.subresource.is_some() {
        return None;
    }
    let resource = &request.resource;
    let kind = registry::find(&resource.group, &resource.version, &resource.plural)?;
    let qualified_plural = kind.qualified_plural();
    let is_counted = |value: &[u8]| {
        let quota: Option<ResourceQuota> = serde_json::from_slice(value).ok();
        quota.is_some_and(|quota| {
            let hard = quota::hard_limits(&quota);
            hard.keys()
                .any(|name| quota::kind_counts_toward(&qualified_plural, name))
        })
    };
    let quotas = format!("resourcequotas/{namespace}/");
    let mut quotas = view.range(&quotas);
    let has_quota = quotas.any(|(_, record)| is_counted(&record.value));
    has_quota.then_some(namespace)
}

/// All objects of a kind in the request's namespace.
fn all_in_namespace<T: DeserializeOwned>(
    ctx: &Context<'_>,
    plural: &str,
) -> Result<Vec<(StoredRecord, T)>, Status> {
    let Some(namespace) = ctx.namespace() else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for (key, record) in ctx.view.range(&[plural, namespace, ""].join("/")) {
        let stored = StoredRecord {
            key: key.to_owned(),
            value: record.value.clone(),
            revision: record.mod_revision,
        };
        found.push((
            stored,
            serde_json::from_slice(&record.value).map_err(decode_error)?,
        ));
    }
    Ok(found)
}

/// Decodes an object for computing its usage. Most kinds are only
/// counted, and become `OwnedObject::Other`.
fn decode_for_quota(qualified_plural: &str, json: &[u8]) -> Result<OwnedObject, Status> {
    OwnedObject::new(qualified_plural, json).map_err(decode_error)
}

fn deserialize<T: DeserializeOwned>(object: &Value) -> Result<T, Status> {
    T::deserialize(object).map_err(decode_error)
}

fn decode_error(error: serde_json::Error) -> Status {
    Status::internal(format!("an object cannot be read: {error}"))
}

fn forbidden(ctx: &Context<'_>, object: &Value, why: &str) -> Status {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    Status::forbidden(ctx.kind, name, why)
}
