//! ResourceQuotas: computes the resource usage of an object, and finds the quotas that apply to the object. The rules
//! and messages are the same as in Kubernetes.
//!
//! A kind is identified by its store prefix, `<plural>[.<group>]`, for example `pods` or `jobs.batch`.
//!
//! `plan/admission.rs` adds to a quota's usage when an object is written. The quota controller (`kubernetes/control/quotas.rs`)
//! subtracts the usage of objects that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodAffinityTerm, ResourceQuota,
    ScopedResourceSelectorRequirement, Service,
};
use k8s_openapi::api::networking::v1::Ingress;

use crate::cache;
use crate::cache::addresses::{ADDRESS, asks_for_address};
use crate::cache::pods::{AmountKind, is_extended, is_terminated, pod_level_resources, totals};
use crate::cache::storage::annotation;
use crate::grounds::Ground;
use crate::kinds::registry::{Kind, kinds};
use crate::schema::quantity::Quantity;

/// Amounts by their names in a quota: `pods`, `requests.cpu`, `count/jobs.batch`.
pub type Amounts = BTreeMap<String, Quantity>;

/// Kinds that a quota can name by their plural alone: `secrets` means the same as `count/secrets`.
pub(crate) const OBJECT_COUNT_RESOURCES: [&str; 4] = [
    "configmaps",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
];
/// The resource names under which a quota counts a pod that has not finished. The first [`REQUIRED_RESOURCE_COUNT`]
/// names are special: if a quota limits one of these resources, every container must specify that resource.
pub(crate) const POD_RESOURCES: [&str; 10] = [
    "cpu",
    "limits.cpu",
    "limits.memory",
    "memory",
    "requests.cpu",
    "requests.memory",
    "ephemeral-storage",
    "limits.ephemeral-storage",
    "pods",
    "requests.ephemeral-storage",
];
const REQUIRED_RESOURCE_COUNT: usize = 6;
/// The names under which a quota counts a Service.
pub(crate) const SERVICE_RESOURCES: [&str; 3] = ["services", LOAD_BALANCERS, "services.nodeports"];
const LOAD_BALANCERS: &str = "services.loadbalancers";
const INGRESSES: &str = "ingresses.networking.k8s.io";
/// The resource names under which a quota counts PersistentVolumeClaims of all storage classes. The name for a single
/// class is `<class>.storageclass.storage.k8s.io/<name>`.
pub(crate) const PVC_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const STORAGE_CLASS_SUFFIX: &str = ".storageclass.storage.k8s.io/";

/// An object whose usage is counted against quotas.
#[derive(Clone, Copy, Debug)]
pub enum Object<'a> {
    /// A pod.
    Pod(&'a Pod),
    /// A Service.
    Service(&'a Service),
    /// A claim of a volume.
    Claim(&'a PersistentVolumeClaim),
    /// An object of any other kind. Quotas limit only the number of these objects.
    Other,
}

/// Converts a sum of the resource `name` to a quantity. Sums of CPU are in millicores, all other sums in whole units.
pub fn to_quantity(name: &str, sum: u64) -> Quantity {
    if name == "cpu" {
        Quantity::from_millis(sum)
    } else {
        Quantity::from_units(sum)
    }
}

/// Formats an amount of the resource `name` as Kubernetes does, for example `64Mi` or `200m`.
pub fn format_amount(name: &str, amount: Quantity) -> String {
    let resource = name.rsplit('/').next().unwrap_or(name);
    let is_in_bytes = ["memory", "storage"]
        .iter()
        .any(|suffix| resource.ends_with(suffix));
    if (is_in_bytes || resource.contains("hugepages-")) && !name.starts_with("count/") {
        amount.format_bytes()
    } else {
        amount.format_decimal()
    }
}

/// Returns the usage of an object at the time `now`. `kind_prefix` is the store prefix of the object's kind.
///
/// For a pod that is being deleted, also returns the time until its grace period ends. The pod's usage drops at that
/// time, even if the pod is not written again.
pub fn usage(kind_prefix: &str, object: Object<'_>, now: Timestamp) -> (Amounts, Option<Duration>) {
    let one = Quantity::from_units(1);
    let mut used = Amounts::from([(format!("count/{kind_prefix}"), one)]);
    let mut time_until_change = None;
    match object {
        Object::Pod(pod) => match remaining_quota_time(pod, now) {
            Some(Duration::ZERO) => {}
            remaining => {
                time_until_change = remaining;
                used.extend(pod_usage(pod));
            }
        },
        Object::Service(service) => used.extend(service_usage(service)),
        Object::Claim(claim) => used.extend(claim_usage(claim)),
        Object::Other if OBJECT_COUNT_RESOURCES.contains(&kind_prefix) => {
            used.insert(kind_prefix.to_owned(), one);
        }
        Object::Other => {}
    }
    (used, time_until_change)
}

/// How much longer a pod counts against quotas; `None` means as long as the pod exists. A deleted pod counts only until
/// its grace period ends. Otherwise a deleted pod on an unreachable node would use up the quota for ever.
fn remaining_quota_time(pod: &Pod, now: Timestamp) -> Option<Duration> {
    if is_terminated(pod) {
        return Some(Duration::ZERO);
    }
    let deleted_at = pod.metadata.deletion_timestamp.as_ref()?;
    let grace = pod.metadata.deletion_grace_period_seconds?;
    let remaining = deleted_at.0 + SignedDuration::from_secs(grace) - now;
    Some(Duration::try_from(remaining).unwrap_or_default())
}

fn pod_usage(pod: &Pod) -> Amounts {
    let mut used = Amounts::from([("pods".to_owned(), Quantity::from_units(1))]);
    let Some(spec) = &pod.spec else { return used };
    // Validation has already rejected amounts that cannot be parsed.
    for (name, sum) in totals(spec, AmountKind::Requests).unwrap_or_default() {
        let sum = to_quantity(name, sum);
        if !is_extended(name) || name.starts_with("hugepages-") {
            used.insert(name.to_owned(), sum);
        }
        used.insert(format!("requests.{name}"), sum);
    }
    for (name, sum) in totals(spec, AmountKind::Limits).unwrap_or_default() {
        used.insert(format!("limits.{name}"), to_quantity(name, sum));
    }
    used
}

fn service_usage(service: &Service) -> Amounts {
    let spec = service.spec.clone().unwrap_or_default();
    let ports = spec.ports.unwrap_or_default();
    let is_load_balancer = spec.type_.as_deref() == Some("LoadBalancer");
    let explicit_node_ports = ports.iter().filter(|port| port.node_port.is_some());
    let node_ports = match spec.type_.as_deref() {
        Some("LoadBalancer") if spec.allocate_load_balancer_node_ports == Some(false) => {
            explicit_node_ports.count()
        }
        Some("LoadBalancer" | "NodePort") => ports.len(),
        _ => 0,
    };
    let [services_key, balancers_key, node_ports_key] = SERVICE_RESOURCES.map(str::to_owned);
    Amounts::from([
        (services_key, Quantity::from_units(1)),
        (
            balancers_key,
            Quantity::from_units(u64::from(is_load_balancer)),
        ),
        (node_ports_key, Quantity::from_units(node_ports as u64)),
    ])
}

/// What an Ingress uses beside its count: an address of its own is from the same range as those of LoadBalancers.
pub fn address_usage(ingress: &Ingress) -> Amounts {
    let one = (LOAD_BALANCERS.to_owned(), Quantity::from_units(1));
    asks_for_address(&ingress.metadata)
        .then_some(one)
        .into_iter()
        .collect()
}

/// The same text for the Ingresses of a namespace that share an address; `None` until it is known.
pub fn shared_address(ingress: &Ingress) -> Option<String> {
    let named = annotation(&ingress.metadata, ADDRESS)?.split(',');
    let entries = ingress.status.iter().flat_map(|it| &it.load_balancer);
    let given = entries
        .flat_map(|it| it.ingress.iter().flatten())
        .filter_map(|it| it.ip.as_deref());
    let named = named
        .filter_map(|text| text.trim().parse::<IpAddr>().ok())
        .min();
    let address = named.or_else(|| given.filter_map(|text| text.parse().ok()).min());
    address.map(|it| it.to_string())
}

fn claim_usage(claim: &PersistentVolumeClaim) -> Amounts {
    let spec = claim.spec.as_ref();
    let requests = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    // A driver may have grown the volume for a request that was lowered since.
    let allocated = claim
        .status
        .as_ref()
        .and_then(|status| status.allocated_resources.as_ref());
    let sizes = [requests, allocated].into_iter().flatten();
    let storage = sizes
        .filter_map(|amounts| Quantity::parse(&amounts.get("storage")?.0).ok())
        .max();
    let class = spec.and_then(|spec| spec.storage_class_name.as_deref());
    let class = class.filter(|class| !class.is_empty());
    let mut used = Amounts::new();
    for (name, amount) in PVC_RESOURCES
        .into_iter()
        .zip([Some(Quantity::from_units(1)), storage])
    {
        let Some(amount) = amount else { continue };
        used.insert(name.to_owned(), amount);
        used.extend(class.map(|class| (format!("{class}{STORAGE_CLASS_SUFFIX}{name}"), amount)));
    }
    used
}

/// Whether objects with the store prefix `kind_prefix` can add to the usage of the quota resource `name`.
pub fn kind_counts_toward(kind_prefix: &str, name: &str) -> bool {
    if name.strip_prefix("count/") == Some(kind_prefix) {
        return true;
    }
    if name.starts_with("count/") {
        return false;
    }
    let is_claim_resource = PVC_RESOURCES.contains(&name) || name.contains(STORAGE_CLASS_SUFFIX);
    match kind_prefix {
        "persistentvolumeclaims" => is_claim_resource,
        "services" => SERVICE_RESOURCES.contains(&name),
        INGRESSES => name == LOAD_BALANCERS,
        "pods" => {
            let pod_resource_prefixes = ["requests.", "limits.", "hugepages-"];
            POD_RESOURCES.contains(&name)
                || !is_claim_resource
                    && pod_resource_prefixes
                        .iter()
                        .any(|name_prefix| name.starts_with(name_prefix))
        }
        _ => name == kind_prefix && OBJECT_COUNT_RESOURCES.contains(&kind_prefix),
    }
}

/// The store prefixes of the kinds that the quota controller can count. Quotas support only these kinds, because the
/// controller must subtract the usage of deleted objects.
static COUNTABLE_PREFIXES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    // The controller can count a kind only if the cache has a separate table for that kind. Events are not cached at
    // all.
    let has_own_table = |kind: &&Kind| {
        kind.kind != "Event" && cache::kinds_without_own_table(kind.kind).next().is_none()
    };
    let countable_kinds = kinds()
        .iter()
        .filter(|kind| kind.namespaced)
        .filter(has_own_table);
    countable_kinds.map(Kind::qualified_plural).collect()
});

/// Whether the quota controller can compute the usage of the quota resource `name`. This function should be fast: each
/// write calls it for every resource name in the quotas of the namespace.
pub(crate) fn is_countable(name: &str) -> bool {
    match name.strip_prefix("count/") {
        Some(kind_prefix) => COUNTABLE_PREFIXES.contains(kind_prefix),
        None => COUNTABLE_PREFIXES
            .iter()
            .any(|kind_prefix| kind_counts_toward(kind_prefix, name)),
    }
}

/// Whether an object matches all scopes of a quota.
pub fn is_in_scope(quota: &ResourceQuota, object: Object<'_>) -> bool {
    let Some(spec) = &quota.spec else {
        return true;
    };
    let scopes = spec.scopes.iter().flatten();
    let mut scope_requirements = scopes.map(|scope| ScopedResourceSelectorRequirement {
        scope_name: scope.clone(),
        operator: "Exists".to_owned(),
        values: None,
    });
    let selector = spec.scope_selector.as_ref();
    let expressions = selector.and_then(|selector| selector.match_expressions.as_ref());
    scope_requirements.all(|scope| matches_scope(&scope, object))
        && expressions
            .into_iter()
            .flatten()
            .all(|scope| matches_scope(scope, object))
}

fn matches_scope(scope: &ScopedResourceSelectorRequirement, object: Object<'_>) -> bool {
    let pod = match object {
        Object::Pod(pod) => pod,
        Object::Claim(claim) if scope.scope_name == "VolumeAttributesClass" => {
            let spec = claim.spec.as_ref();
            let class = spec.and_then(|spec| spec.volume_attributes_class_name.as_deref());
            return scope_matches_value(scope, class);
        }
        _ => return false,
    };
    let spec = pod.spec.as_ref();
    let has_deadline = spec.is_some_and(|spec| spec.active_deadline_seconds.is_some());
    let qos_class = pod
        .status
        .as_ref()
        .and_then(|status| status.qos_class.as_deref());
    match scope.scope_name.as_str() {
        "Terminating" => has_deadline,
        "NotTerminating" => !has_deadline,
        "BestEffort" => qos_class == Some("BestEffort"),
        "NotBestEffort" => qos_class != Some("BestEffort"),
        "PriorityClass" => scope_matches_value(
            scope,
            spec.and_then(|spec| spec.priority_class_name.as_deref()),
        ),
        "CrossNamespacePodAffinity" => has_cross_namespace_affinity(pod),
        _ => false,
    }
}

fn scope_matches_value(scope: &ScopedResourceSelectorRequirement, value: Option<&str>) -> bool {
    let value = value.filter(|value| !value.is_empty());
    let mut values = scope.values.iter().flatten();
    let is_listed = value.is_some_and(|value| values.any(|other| other == value));
    match scope.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        _ => value.is_none(), // `DoesNotExist`
    }
}

/// Whether the pod's affinity depends on pods of other namespaces.
fn has_cross_namespace_affinity(pod: &Pod) -> bool {
    let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref());
    let Some(affinity) = affinity else {
        return false;
    };
    let (pod_affinity, anti_affinity) = (&affinity.pod_affinity, &affinity.pod_anti_affinity);
    let mut terms: Vec<&PodAffinityTerm> = Vec::new();
    if let Some(pod_affinity) = pod_affinity {
        terms.extend(
            pod_affinity
                .required_during_scheduling_ignored_during_execution
                .iter()
                .flatten(),
        );
        let preferred = pod_affinity
            .preferred_during_scheduling_ignored_during_execution
            .iter();
        terms.extend(preferred.flatten().map(|term| &term.pod_affinity_term));
    }
    if let Some(anti_affinity) = anti_affinity {
        terms.extend(
            anti_affinity
                .required_during_scheduling_ignored_during_execution
                .iter()
                .flatten(),
        );
        let preferred = anti_affinity
            .preferred_during_scheduling_ignored_during_execution
            .iter();
        terms.extend(preferred.flatten().map(|term| &term.pod_affinity_term));
    }
    let is_cross_namespace = |term: &&PodAffinityTerm| {
        term.namespace_selector.is_some() || term.namespaces.iter().flatten().next().is_some()
    };
    terms.iter().any(is_cross_namespace)
}

/// The limits of a quota (`spec.hard`), without the resources whose usage cannot be computed.
pub fn hard_limits(quota: &ResourceQuota) -> Amounts {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
    let hard = hard
        .into_iter()
        .flatten()
        .filter(|(name, _)| is_countable(name));
    let parsed =
        hard.filter_map(|(name, text)| Some((name.clone(), Quantity::parse(&text.0).ok()?)));
    parsed.collect()
}

/// Returns the message "must specify …" if a container of a new pod does not set a resource that the quota counts. A
/// pod with pod-level resources (`spec.resources`) is exempt.
pub(crate) fn missing_resources_error(hard: &Amounts, pod: &Pod) -> Option<String> {
    let spec = pod
        .spec
        .as_ref()
        .filter(|spec| pod_level_resources(spec).is_none())?;
    let init = spec.init_containers.iter().flatten();
    let containers: Vec<_> = spec.containers.iter().chain(init).collect();
    let mut missing = Vec::new();
    for name in &POD_RESOURCES[..REQUIRED_RESOURCE_COUNT] {
        if !hard.contains_key(*name) {
            continue;
        }
        let containers_without = containers.iter().filter(|c| !sets_resource(c, name));
        let containers_without: BTreeSet<&str> = containers_without
            .map(|container| container.name.as_str())
            .collect();
        if !containers_without.is_empty() {
            let containers_without: Vec<_> = containers_without.into_iter().collect();
            missing.push(format!("{name} for: {}", containers_without.join(",")));
        }
    }
    (!missing.is_empty()).then(|| format!("must specify {}", missing.join("; ")))
}

/// Whether a container sets the limit or request that `name` refers to. `name` is a resource name in a quota, such as
/// `limits.cpu`, `requests.cpu` or `cpu` (which means the request).
fn sets_resource(container: &Container, name: &str) -> bool {
    let Some(resources) = &container.resources else {
        return false;
    };
    let (list, resource) = match name.split_once('.') {
        Some(("limits", resource)) => (&resources.limits, resource),
        Some((_, resource)) => (&resources.requests, resource),
        None => (&resources.requests, name),
    };
    list.as_ref()
        .is_some_and(|list| list.contains_key(resource))
}

/// The ground and the message if `used` plus `requested` exceeds the quota; `None` if it fits.
pub(crate) fn exceeded_error(
    quota: &str,
    requested: &Amounts,
    used: &Amounts,
    hard: &Amounts,
) -> Option<(Ground, String)> {
    let used_of = |name: &str| used.get(name).copied().unwrap_or_default();
    let exceeds = |name: &&String| used_of(name).plus(requested[*name]) > hard[*name];
    let exceeded_names: Vec<&String> = requested.keys().filter(exceeds).collect();
    if exceeded_names.is_empty() {
        return None;
    }
    let format_list = |amount_of: &dyn Fn(&str) -> Quantity| {
        let entries = exceeded_names.iter();
        let entries =
            entries.map(|name| format!("{name}={}", format_amount(name, amount_of(name))));
        entries.collect::<Vec<_>>().join(",")
    };
    let is_just_full =
        |name: &&String| used_of(name) == hard[*name] && hard[*name] > Quantity::default();
    let ground = if exceeded_names.iter().all(is_just_full) {
        Ground::QuotaJustFull
    } else {
        Ground::QuotaExceeded
    };
    let message = format!(
        "exceeded quota: {quota}, requested: {}, used: {}, limited: {}",
        format_list(&|name| requested[name]),
        format_list(&used_of),
        format_list(&|name| hard[name]),
    );
    Some((ground, message))
}

/// The owned form of [`Object`]. Only pods, Services, claims and Ingresses are decoded.
#[derive(Debug)]
pub(crate) enum OwnedObject {
    Pod(Box<Pod>),
    Service(Box<Service>),
    Claim(Box<PersistentVolumeClaim>),
    Ingress(Box<Ingress>),
    Other,
}

impl OwnedObject {
    /// Decodes an object of the kind with this store prefix.
    pub(crate) fn new(kind_prefix: &str, json: &[u8]) -> Result<Self, serde_json::Error> {
        Ok(match kind_prefix {
            "pods" => Self::Pod(serde_json::from_slice(json)?),
            "services" => Self::Service(serde_json::from_slice(json)?),
            "persistentvolumeclaims" => Self::Claim(serde_json::from_slice(json)?),
            INGRESSES => Self::Ingress(serde_json::from_slice(json)?),
            _ => Self::Other,
        })
    }

    /// Borrows the decoded object.
    pub(crate) fn get(&self) -> Object<'_> {
        match self {
            Self::Pod(pod) => Object::Pod(pod),
            Self::Service(service) => Object::Service(service),
            Self::Claim(claim) => Object::Claim(claim),
            Self::Ingress(_) | Self::Other => Object::Other,
        }
    }

    /// All that it uses now.
    pub(crate) fn usage(&self, kind_prefix: &str, now: Timestamp) -> Amounts {
        let (mut used, _) = usage(kind_prefix, self.get(), now);
        if let Self::Ingress(ingress) = self {
            used.extend(address_usage(ingress));
        }
        used
    }
}

#[cfg(test)]
mod tests;
