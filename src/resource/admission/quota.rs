//! ResourceQuotas: computes the resource usage of an object, and finds the quotas that apply to the object. The rules
//! and messages are the same as in Kubernetes.
//!
//! A kind is identified by its store prefix, `<plural>[.<group>]`, for example `pods` or `jobs.batch`.
//!
//! `plan/admission.rs` adds the usage of a write; `control/quotas.rs` subtracts the usage of objects that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodAffinityTerm, ResourceQuota,
    ScopedResourceSelectorRequirement, Service,
};

use crate::resource::cache;
use crate::resource::cache::pods::{Part, is_extended, is_terminated, pod_level_resources, totals};
use crate::resource::kinds::registry::{Kind, kinds};
use crate::resource::schema::quantity::Quantity;

/// Amounts by their names in a quota: `pods`, `requests.cpu`, `count/jobs.batch`.
pub(crate) type Amounts = BTreeMap<String, Quantity>;

/// Kinds that a quota can name by their plural alone: `secrets` means the same as `count/secrets`.
pub(crate) const COUNTED_BY_PLURAL: [&str; 4] = [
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
pub(crate) const SERVICE_RESOURCES: [&str; 3] =
    ["services", "services.loadbalancers", "services.nodeports"];
/// The resource names under which a quota counts claims of all storage classes. The name for a single class is
/// `<class>.storageclass.storage.k8s.io/<name>`.
pub(crate) const CLAIM_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const STORAGE_CLASS_SUFFIX: &str = ".storageclass.storage.k8s.io/";

/// The parts of an object that quotas need.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Object<'a> {
    Pod(&'a Pod),
    Service(&'a Service),
    Claim(&'a PersistentVolumeClaim),
    /// An object of any other kind. Quotas limit only the number of these objects.
    Other,
}

/// Converts a sum to a quantity. Sums of CPU are in thousandths, all other sums in whole units.
pub(crate) fn amount(name: &str, sum: u64) -> Quantity {
    if name == "cpu" {
        Quantity::from_millis(sum)
    } else {
        Quantity::whole(sum)
    }
}

/// An amount as Kubernetes writes it.
pub(crate) fn text(name: &str, amount: Quantity) -> String {
    let resource = name.rsplit('/').next().unwrap_or(name);
    let is_in_bytes = ["memory", "storage"]
        .iter()
        .any(|suffix| resource.ends_with(suffix));
    if (is_in_bytes || resource.contains("hugepages-")) && !name.starts_with("count/") {
        amount.bytes()
    } else {
        amount.decimal()
    }
}

/// Returns the usage of an object at the time `now`. `prefix` is the store prefix of the object's kind.
///
/// The second result is the time until the usage changes without a write, which happens when the grace period of a
/// deleted pod ends.
pub(crate) fn usage(
    prefix: &str,
    object: Object<'_>,
    now: Timestamp,
) -> (Amounts, Option<Duration>) {
    let one = Quantity::whole(1);
    let mut used = Amounts::from([(format!("count/{prefix}"), one)]);
    let mut changes_in = None;
    match object {
        Object::Pod(pod) => match remaining_quota_time(pod, now) {
            Some(Duration::ZERO) => {}
            remaining => {
                changes_in = remaining;
                used.extend(pod_usage(pod));
            }
        },
        Object::Service(service) => used.extend(service_usage(service)),
        Object::Claim(claim) => used.extend(claim_usage(claim)),
        Object::Other if COUNTED_BY_PLURAL.contains(&prefix) => {
            used.insert(prefix.to_owned(), one);
        }
        Object::Other => {}
    }
    (used, changes_in)
}

/// How much longer a pod counts against quotas; `None` means as long as the pod exists. A deleted pod counts only until
/// its grace period ends. Otherwise a deleted pod on an unreachable node would use up the quota for ever.
fn remaining_quota_time(pod: &Pod, now: Timestamp) -> Option<Duration> {
    if is_terminated(pod) {
        return Some(Duration::ZERO);
    }
    let deleted = pod.metadata.deletion_timestamp.as_ref()?;
    let grace = pod.metadata.deletion_grace_period_seconds?;
    let left = deleted.0 + SignedDuration::from_secs(grace) - now;
    Some(Duration::try_from(left).unwrap_or_default())
}

fn pod_usage(pod: &Pod) -> Amounts {
    let mut used = Amounts::from([("pods".to_owned(), Quantity::whole(1))]);
    let Some(spec) = &pod.spec else { return used };
    // Validation has already rejected amounts that cannot be parsed.
    for (name, sum) in totals(spec, Part::Requests).unwrap_or_default() {
        let sum = amount(name, sum);
        if !is_extended(name) || name.starts_with("hugepages-") {
            used.insert(name.to_owned(), sum);
        }
        used.insert(format!("requests.{name}"), sum);
    }
    for (name, sum) in totals(spec, Part::Limits).unwrap_or_default() {
        used.insert(format!("limits.{name}"), amount(name, sum));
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
    let [services, balancers, ports] = SERVICE_RESOURCES.map(str::to_owned);
    Amounts::from([
        (services, Quantity::whole(1)),
        (balancers, Quantity::whole(u64::from(is_load_balancer))),
        (ports, Quantity::whole(node_ports as u64)),
    ])
}

fn claim_usage(claim: &PersistentVolumeClaim) -> Amounts {
    let spec = claim.spec.as_ref();
    let requests = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let storage = requests.and_then(|requests| Quantity::parse(&requests.get("storage")?.0).ok());
    let class = spec.and_then(|spec| spec.storage_class_name.as_deref());
    let class = class.filter(|class| !class.is_empty());
    let mut used = Amounts::new();
    for (name, amount) in CLAIM_RESOURCES
        .into_iter()
        .zip([Some(Quantity::whole(1)), storage])
    {
        let Some(amount) = amount else { continue };
        used.insert(name.to_owned(), amount);
        used.extend(class.map(|class| (format!("{class}{STORAGE_CLASS_SUFFIX}{name}"), amount)));
    }
    used
}

/// Whether objects of the kind `prefix` can add to the usage of the quota resource `name`.
pub(crate) fn counts_for(prefix: &str, name: &str) -> bool {
    if name.strip_prefix("count/") == Some(prefix) {
        return true;
    }
    if name.starts_with("count/") {
        return false;
    }
    let is_claim_resource = CLAIM_RESOURCES.contains(&name) || name.contains(STORAGE_CLASS_SUFFIX);
    match prefix {
        "persistentvolumeclaims" => is_claim_resource,
        "services" => SERVICE_RESOURCES.contains(&name),
        "pods" => {
            let starts = ["requests.", "limits.", "hugepages-"];
            POD_RESOURCES.contains(&name)
                || !is_claim_resource && starts.iter().any(|start| name.starts_with(start))
        }
        _ => name == prefix && COUNTED_BY_PLURAL.contains(&prefix),
    }
}

/// The store prefixes of the kinds that the quota controller can count. Quotas support only these kinds, because the
/// controller must subtract the usage of deleted objects.
static COUNTABLE_PREFIXES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let is_cached =
        |kind: &&Kind| kind.kind != "Event" && cache::untyped_kinds(kind.kind).next().is_none();
    let counted = kinds()
        .iter()
        .filter(|kind| kind.namespaced)
        .filter(is_cached);
    counted.map(Kind::prefix).collect()
});

/// Whether the quota controller can compute the usage of the quota resource `name`. This function should be fast: each
/// write calls it for every resource name in the quotas of the namespace.
pub(crate) fn is_counted(name: &str) -> bool {
    match name.strip_prefix("count/") {
        Some(prefix) => COUNTABLE_PREFIXES.contains(prefix),
        None => COUNTABLE_PREFIXES
            .iter()
            .any(|prefix| counts_for(prefix, name)),
    }
}

/// Whether an object matches all scopes of a quota.
pub(crate) fn is_in_scope(quota: &ResourceQuota, object: Object<'_>) -> bool {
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
    scope_requirements.all(|scope| has_scope(&scope, object))
        && expressions
            .into_iter()
            .flatten()
            .all(|scope| has_scope(scope, object))
}

fn has_scope(scope: &ScopedResourceSelectorRequirement, object: Object<'_>) -> bool {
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
    let class = pod
        .status
        .as_ref()
        .and_then(|status| status.qos_class.as_deref());
    match scope.scope_name.as_str() {
        "Terminating" => has_deadline,
        "NotTerminating" => !has_deadline,
        "BestEffort" => class == Some("BestEffort"),
        "NotBestEffort" => class != Some("BestEffort"),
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
        _ => value.is_none(),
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
pub(crate) fn hard(quota: &ResourceQuota) -> Amounts {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
    let hard = hard
        .into_iter()
        .flatten()
        .filter(|(name, _)| is_counted(name));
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
        let unset = containers.iter().filter(|c| !sets_resource(c, name));
        let unset: BTreeSet<&str> = unset.map(|container| container.name.as_str()).collect();
        if !unset.is_empty() {
            let unset: Vec<_> = unset.into_iter().collect();
            missing.push(format!("{name} for: {}", unset.join(",")));
        }
    }
    (!missing.is_empty()).then(|| format!("must specify {}", missing.join("; ")))
}

/// Whether a container sets the resource that counts for this quota name, such as `limits.cpu`, `requests.cpu` or
/// `cpu`.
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

/// The error message if `used` plus `requested` exceeds the quota; `None` if it fits.
pub(crate) fn exceeded_error(
    quota: &str,
    requested: &Amounts,
    used: &Amounts,
    hard: &Amounts,
) -> Option<String> {
    let used_of = |name: &str| used.get(name).copied().unwrap_or_default();
    let exceeds = |name: &&String| used_of(name).plus(requested[*name]) > hard[*name];
    let exceeded: Vec<&String> = requested.keys().filter(exceeds).collect();
    if exceeded.is_empty() {
        return None;
    }
    let list = |amount_of: &dyn Fn(&str) -> Quantity| {
        let listed = exceeded.iter();
        let listed = listed.map(|name| format!("{name}={}", text(name, amount_of(name))));
        listed.collect::<Vec<_>>().join(",")
    };
    Some(format!(
        "exceeded quota: {quota}, requested: {}, used: {}, limited: {}",
        list(&|name| requested[name]),
        list(&used_of),
        list(&|name| hard[name]),
    ))
}

/// The owned form of [`Object`]. Only pods, Services and claims are decoded.
#[derive(Debug)]
pub(crate) enum Decoded {
    Pod(Box<Pod>),
    Service(Box<Service>),
    Claim(Box<PersistentVolumeClaim>),
    Other,
}

impl Decoded {
    /// Decodes an object of the kind with this store prefix.
    pub(crate) fn new(prefix: &str, json: &[u8]) -> Result<Self, serde_json::Error> {
        Ok(match prefix {
            "pods" => Self::Pod(serde_json::from_slice(json)?),
            "services" => Self::Service(serde_json::from_slice(json)?),
            "persistentvolumeclaims" => Self::Claim(serde_json::from_slice(json)?),
            _ => Self::Other,
        })
    }

    /// Borrows the decoded object.
    pub(crate) fn get(&self) -> Object<'_> {
        match self {
            Self::Pod(pod) => Object::Pod(pod),
            Self::Service(service) => Object::Service(service),
            Self::Claim(claim) => Object::Claim(claim),
            Self::Other => Object::Other,
        }
    }
}

#[cfg(test)]
mod tests;
