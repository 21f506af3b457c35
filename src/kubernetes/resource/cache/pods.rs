//! Answers questions about a [`Pod`]: whether it is active, ready or finished, and which resources it requests.
//!
//! The scheduler, the controllers and the dispatcher (which sends pods to their nodes) use these helpers.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, EphemeralContainer, Pod, PodSpec, PodStatus, ResourceRequirements,
    Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;

use super::controller_of;
use crate::schema::quantity::{Quantity, QuantityError};

/// The resources that a pod requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Thousandths of a CPU.
    pub cpu_millis: u64,
    /// Bytes.
    pub memory_bytes: u64,
}

/// Whether the pod has finished, successfully or not.
pub fn is_terminated(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether the pod is being deleted.
pub fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Whether the pod has not finished and is not being deleted. Controllers count only active pods as replicas.
pub fn is_active(pod: &Pod) -> bool {
    !is_terminated(pod) && !is_terminating(pod)
}

/// Whether the pod's condition `Ready` is true.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|condition| condition.status == "True")
}

/// Whether the pod is bound to a node.
pub fn is_bound(pod: &Pod) -> bool {
    node_name(pod).is_some()
}

/// With the value `allow`, this annotation lets a pod reach the cloud's metadata service. The pod can then use the
/// cloud identity of its machine.
pub const METADATA_SERVICE_ANNOTATION: &str = "kagero.dev/metadata-service";

/// The node to which the pod is bound.
pub fn node_name(pod: &Pod) -> Option<&str> {
    let name = pod.spec.as_ref()?.node_name.as_deref()?;
    (!name.is_empty()).then_some(name)
}

/// Whether the pod is unique: two pods with its name must never run at the same time. Pods of StatefulSets are unique.
pub fn is_unique(pod: &Pod) -> bool {
    let controller = controller_of(&pod.metadata);
    controller.is_some_and(|owner| manages_unique_pods(&owner.api_version, &owner.kind))
}

/// Annotation of a unique pod that needs no lease (`kubernetes/control/node_lifecycle/ties.rs`). The value is the pod's UID, so that
/// a copy of the pod is not tied.
pub const TIED: &str = "kagero.dev/tied";

/// Whether the pod is unique, and only its node or an operator can say that it has ended.
pub fn is_tied(pod: &Pod) -> bool {
    let uid = super::storage::annotation(&pod.metadata, TIED);
    uid.is_some() && uid == pod.metadata.uid.as_deref() && is_unique(pod)
}

/// With the value `true`, this annotation says that a StatefulSet's pod needs only its stable name.
pub const MAY_RUN_TWICE: &str = "kagero.dev/may-run-twice";

/// Whether the pod's node may treat it as if it were not unique. The leader never does: it cannot know which release
/// the node runs, so it grants the same leases, and waits as long before it replaces the pod.
pub fn may_run_twice(pod: &Pod) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|it| it.volumes.iter().flatten());
    super::storage::annotation(&pod.metadata, MAY_RUN_TWICE) == Some("true")
        && volumes.all(is_private)
}

/// Whether no other pod can write to the volume, not even one with the same name.
pub(crate) fn is_private(volume: &Volume) -> bool {
    volume.empty_dir.is_some()
        || volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.image.is_some()
}

/// Whether the pod runs only while its node has the leader's lease.
pub fn needs_lease(pod: &Pod) -> bool {
    is_unique(pod) && !is_tied(pod) && !may_run_twice(pod)
}

/// Whether pods managed by this kind of object are unique.
pub fn manages_unique_pods(api_version: &str, kind: &str) -> bool {
    (api_version, kind) == ("apps/v1", "StatefulSet")
}

/// `status.phase`, "" when unset.
pub fn phase(pod: &Pod) -> &str {
    status(pod)
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default()
}

/// The pod's condition of this type, such as `Ready`.
pub fn condition<'a>(
    pod: &'a Pod,
    condition_type: &str,
) -> Option<&'a k8s_openapi::api::core::v1::PodCondition> {
    let conditions = status(pod)?.conditions.as_deref()?;
    conditions
        .iter()
        .find(|condition| condition.type_ == condition_type)
}

/// Whether the conditions in the pod's status satisfy all its readiness gates. Uses a set for the look-up, because a
/// pod may have many gates and many conditions.
pub fn are_readiness_gates_met(pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    let Some(gates) = spec.and_then(|spec| spec.readiness_gates.as_ref()) else {
        return true;
    };
    let conditions = status(pod).and_then(|status| status.conditions.as_ref());
    let conditions = conditions.into_iter().flatten();
    let true_conditions = conditions.filter(|condition| condition.status == "True");
    let true_conditions: BTreeSet<&str> = true_conditions
        .map(|condition| condition.type_.as_str())
        .collect();
    let mut gates = gates.iter();
    gates.all(|gate| true_conditions.contains(gate.condition_type.as_str()))
}

/// Whether the pod has finished and left nothing on its node, not even a log, because none of its containers was ever
/// created. Such a pod can be removed without a confirmation from its node. Returns false for a pod that is unique or
/// already being deleted.
pub fn has_finished_without_containers(pod: &Pod) -> bool {
    let status = status(pod);
    let containers = status.into_iter().flat_map(|status| {
        let init = status.init_container_statuses.iter().flatten();
        init.chain(status.container_statuses.iter().flatten())
    });
    let was_created = |container: &ContainerStatus| {
        let last_state = container.last_state.as_ref();
        let has_run_before = last_state.is_some_and(|state| state.terminated.is_some());
        container.container_id.is_some() || has_run_before
    };
    is_terminated(pod)
        && !is_terminating(pod)
        && !is_unique(pod)
        && !containers.into_iter().any(was_created)
}

fn status(pod: &Pod) -> Option<&PodStatus> {
    pod.status.as_ref()
}

/// The pod's ephemeral containers (`kubectl debug`), converted to ordinary containers.
pub fn ephemeral_containers(pod: &Pod) -> Vec<Container> {
    let spec = pod.spec.as_ref();
    let containers = spec.and_then(|spec| spec.ephemeral_containers.clone());
    let to_container = |ephemeral: EphemeralContainer| Container {
        name: ephemeral.name,
        image: ephemeral.image,
        image_pull_policy: ephemeral.image_pull_policy,
        command: ephemeral.command,
        args: ephemeral.args,
        working_dir: ephemeral.working_dir,
        env: ephemeral.env,
        env_from: ephemeral.env_from,
        security_context: ephemeral.security_context,
        stdin: ephemeral.stdin,
        stdin_once: ephemeral.stdin_once,
        tty: ephemeral.tty,
        termination_message_path: ephemeral.termination_message_path,
        termination_message_policy: ephemeral.termination_message_policy,
        volume_mounts: ephemeral.volume_mounts,
        ..Container::default()
    };
    containers.into_iter().flatten().map(to_container).collect()
}

/// The resources that the pod requests, computed as in Kubernetes. Sums are capped at `u64::MAX`.
///
/// 1. Sum the requests of all main containers and sidecars, because they run together.
/// 2. For each init container, sum its request and the requests of the sidecars that start before it.
/// 3. Take the largest of these sums, or the pod-level request (`spec.resources`) if the pod has one.
/// 4. Add `overhead`.
pub fn requests(pod: &Pod) -> Result<Requests, QuantityError> {
    let Some(spec) = &pod.spec else {
        return Ok(Requests::default());
    };
    let sums = sum_by_resource(spec, AmountKind::Requests, |name| {
        ["cpu", "memory"].contains(&name)
    })?;
    let sum = |name: &str| sums.get(name).copied().unwrap_or_default();
    Ok(Requests {
        cpu_millis: sum("cpu"),
        memory_bytes: sum("memory"),
    })
}

/// The resource name for the space that a pod's containers may use on the node's disk.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";

/// The pod's requests for disk space, huge pages and devices, by resource name. Zero amounts are left out.
/// A node has huge pages and devices (`nvidia.com/gpu`) only if its status lists them.
pub fn other_requests(pod: &Pod) -> Result<BTreeMap<String, u64>, QuantityError> {
    let Some(spec) = &pod.spec else {
        return Ok(BTreeMap::new());
    };
    let is_other = |name: &str| name == EPHEMERAL_STORAGE || is_extended(name);
    let sums = sum_by_resource(spec, AmountKind::Requests, is_other)?.into_iter();
    let sums = sums.filter(|(_, sum)| *sum > 0);
    Ok(sums.map(|(name, sum)| (name.to_owned(), sum)).collect())
}

/// Selects either the requests or the limits of a container or a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmountKind {
    /// `resources.requests`.
    Requests,
    /// `resources.limits`.
    Limits,
}

/// Whether this resource can be set at pod level (`spec.resources`).
pub fn is_pod_level_resource(name: &str) -> bool {
    ["cpu", "memory"].contains(&name) || name.starts_with("hugepages-")
}

/// The pod-level resources (`spec.resources`), if the pod sets any.
pub fn pod_level_resources(spec: &PodSpec) -> Option<&ResourceRequirements> {
    let resources = spec.resources.as_ref()?;
    let amounts = [&resources.requests, &resources.limits];
    let mut names = amounts.into_iter().flatten().flat_map(BTreeMap::keys);
    names
        .any(|name| is_pod_level_resource(name))
        .then_some(resources)
}

/// The sum of each resource, by the same rule as [`requests`]. CPU is counted in thousandths, and all other resources
/// in whole units. A resource is left out if neither the pod nor a container names it.
pub fn totals(
    spec: &PodSpec,
    amount_kind: AmountKind,
) -> Result<BTreeMap<&str, u64>, QuantityError> {
    sum_by_resource(spec, amount_kind, |_| true)
}

/// Whether a resource name stands for huge pages, or has a domain other than `kubernetes.io`, like `nvidia.com/gpu`.
pub fn is_extended(name: &str) -> bool {
    let is_third_party =
        |domain: &str| domain != "kubernetes.io" && !domain.ends_with(".kubernetes.io");
    name.starts_with("hugepages-")
        || name
            .split_once('/')
            .is_some_and(|(domain, _)| is_third_party(domain))
}

/// The partial sums of one resource's requests or limits. They are updated for each container in turn.
#[derive(Default)]
struct PartialSums {
    /// The total of the sidecars that have been counted so far.
    sidecars: u64,
    /// The highest total at any time while init containers run.
    init_peak: u64,
    /// The total of the main containers, without sidecars.
    main_containers: u64,
}

/// The pod's total request or limit for each resource that `is_wanted` selects, by resource name.
fn sum_by_resource<'a>(
    spec: &'a PodSpec,
    amount_kind: AmountKind,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<&'a str, u64>, QuantityError> {
    let container_amounts =
        |container: &'a Container| amounts_of(container.resources.as_ref(), amount_kind);
    let mut sums = BTreeMap::<&str, PartialSums>::new();
    for container in spec.init_containers.iter().flatten() {
        let is_sidecar = container.restart_policy.as_deref() == Some("Always");
        for (name, text) in container_amounts(container).filter(|(name, _)| is_wanted(name)) {
            let (amount, sum) = (parse_amount(name, text)?, sums.entry(name).or_default());
            let running_total = sum.sidecars.saturating_add(amount);
            sum.init_peak = sum.init_peak.max(running_total);
            if is_sidecar {
                sum.sidecars = running_total;
            }
        }
    }
    for container in &spec.containers {
        for (name, text) in container_amounts(container).filter(|(name, _)| is_wanted(name)) {
            let (amount, sum) = (parse_amount(name, text)?, sums.entry(name).or_default());
            sum.main_containers = sum.main_containers.saturating_add(amount);
        }
    }
    let effective_sum = |(name, sum): (_, PartialSums)| {
        let total_after_init = sum.sidecars.saturating_add(sum.main_containers);
        (name, total_after_init.max(sum.init_peak))
    };
    let mut sums: BTreeMap<&str, u64> = sums.into_iter().map(effective_sum).collect();
    let pod_level = amounts_of(spec.resources.as_ref(), amount_kind);
    for (name, text) in pod_level.filter(|(name, _)| is_pod_level_resource(name) && is_wanted(name))
    {
        sums.insert(name, parse_amount(name, text)?);
    }
    let overhead = spec.overhead.iter().flatten();
    for (name, text) in overhead.filter(|(name, _)| is_wanted(name)) {
        // Overhead is added only to limits that exist. It does not create a limit.
        let sum = match amount_kind {
            AmountKind::Requests => Some(sums.entry(name).or_default()),
            AmountKind::Limits => sums.get_mut(name.as_str()),
        };
        if let Some(sum) = sum {
            *sum = sum.saturating_add(parse_amount(name, text)?);
        }
    }
    Ok(sums)
}

fn amounts_of(
    resources: Option<&ResourceRequirements>,
    amount_kind: AmountKind,
) -> impl Iterator<Item = (&str, &QuantityText)> {
    let amounts = resources.and_then(|resources| match amount_kind {
        AmountKind::Requests => resources.requests.as_ref(),
        AmountKind::Limits => resources.limits.as_ref(),
    });
    let amounts = amounts.into_iter().flatten();
    amounts.map(|(name, text)| (name.as_str(), text))
}

/// Parses an amount of the resource `name`. The result is in thousandths for CPU, and in whole units otherwise.
fn parse_amount(name: &str, text: &QuantityText) -> Result<u64, QuantityError> {
    let quantity = Quantity::parse(&text.0)?;
    Ok(if name == "cpu" {
        quantity.millis()
    } else {
        quantity.value()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value, status: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec, "status": status}))
            .unwrap()
    }

    fn container(cpu: &str, memory: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}})
    }

    #[test]
    fn the_requests_of_containers_are_summed() {
        let spec =
            json!({"containers": [container("100m", "1Mi"), container("1", "1k"), {"name": "d"}]});
        let expected = Requests {
            cpu_millis: 1_100,
            memory_bytes: (1 << 20) + 1_000,
        };
        assert_eq!(requests(&pod(spec, json!({}))), Ok(expected));
    }

    #[test]
    fn the_largest_init_request_is_used_if_it_exceeds_the_sum_of_the_main_containers() {
        let spec = json!({
            "containers": [container("100m", "10")],
            "initContainers": [container("300m", "5"), container("200m", "7")],
        });
        let expected = Requests {
            cpu_millis: 300,
            memory_bytes: 10,
        };
        assert_eq!(requests(&pod(spec, json!({}))), Ok(expected));
    }

    #[test]
    fn sidecars_and_overhead_are_added() {
        let mut sidecar = container("50m", "1");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({
            "containers": [container("100m", "1")],
            "initContainers": [sidecar, container("200m", "1")],
            "overhead": {"cpu": "1m"},
        });
        let expected = Requests {
            cpu_millis: 251,
            memory_bytes: 2,
        };
        assert_eq!(requests(&pod(spec, json!({}))), Ok(expected));
    }

    #[test]
    fn pod_level_requests_replace_those_of_containers() {
        let spec = json!({
            "containers": [container("100m", "10"), container("100m", "10")],
            "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2", "memory": "50"}},
            "overhead": {"cpu": "1m"},
        });
        let pod = pod(spec, json!({}));
        let expected = Requests {
            cpu_millis: 1_001,
            memory_bytes: 20,
        };
        assert_eq!(requests(&pod), Ok(expected));
        let limits = totals(pod.spec.as_ref().unwrap(), AmountKind::Limits).unwrap();
        assert_eq!(limits, [("cpu", 2_001), ("memory", 50)].into());
    }

    #[test]
    fn sums_saturate_on_overflow() {
        let spec = json!({"containers": [container("9E", "7Ei"), container("9E", "7Ei"), container("1", "7Ei")]});
        let expected = Requests {
            cpu_millis: u64::MAX,
            memory_bytes: u64::MAX,
        };
        assert_eq!(requests(&pod(spec, json!({}))), Ok(expected));
    }

    #[test]
    fn an_invalid_quantity_is_a_syntax_error() {
        let spec = json!({"containers": [container("much", "1")]});
        assert_eq!(requests(&pod(spec, json!({}))), Err(QuantityError::Syntax));
    }

    #[test]
    fn readiness_gates_follow_the_pod_conditions() {
        let gates = json!({"containers": [], "readinessGates": [{"conditionType": "a/b"}, {"conditionType": "c"}]});
        let condition = |kind: &str, status: &str| json!({"type": kind, "status": status});
        let gates_met = |conditions: Vec<Value>| {
            are_readiness_gates_met(&pod(gates.clone(), json!({"conditions": conditions})))
        };
        assert!(gates_met(vec![
            condition("c", "True"),
            condition("a/b", "True")
        ]));
        assert!(!gates_met(vec![
            condition("c", "True"),
            condition("a/b", "False")
        ]));
        assert!(!gates_met(vec![condition("c", "True")]));
        assert!(are_readiness_gates_met(&pod(
            json!({"containers": []}),
            json!({})
        )));
    }

    #[test]
    fn a_pod_that_never_ran_has_left_nothing_on_its_node() {
        let failed_pod = |container: Value| {
            pod(
                json!({"containers": []}),
                json!({"phase": "Failed", "containerStatuses": [container]}),
            )
        };
        let status = |extra_fields: Value| {
            let mut status = json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0});
            for (key, value) in extra_fields.as_object().unwrap() {
                status[key] = value.clone();
            }
            status
        };
        let never_started = failed_pod(status(json!({"state": {"waiting": {}}})));
        assert!(has_finished_without_containers(&never_started));
        let started = failed_pod(status(json!({"containerID": "docker://1"})));
        assert!(
            !has_finished_without_containers(&started),
            "a pod that ran should have left a log"
        );
        let mut terminating = never_started.clone();
        terminating.metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        assert!(
            !has_finished_without_containers(&terminating),
            "a terminating pod should wait for confirmation from its node"
        );
        let pending = pod(json!({"containers": []}), json!({"phase": "Pending"}));
        assert!(!has_finished_without_containers(&pending));
    }

    #[test]
    fn distinguishes_active_ready_and_finished_pods() {
        let ready = pod(
            json!({"containers": [], "nodeName": "n1"}),
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}),
        );
        assert!(is_active(&ready) && is_ready(&ready) && is_bound(&ready));
        let failed = pod(json!({"containers": []}), json!({"phase": "Failed"}));
        assert!(
            !is_active(&failed)
                && is_terminated(&failed)
                && !is_ready(&failed)
                && !is_bound(&failed)
        );
        let mut terminating = ready;
        terminating.metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        assert!(!is_active(&terminating) && is_terminating(&terminating));
    }
}
