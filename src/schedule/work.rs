//! Estimates how much work it is to schedule a pod, so that the work of one plan can be limited. A plan is one run of
//! the scheduler over the pending pods.
//!
//! The unit of work is a node check: checking whether a simple pod fits on one node.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::claims_of;

use super::affinity;
use super::cluster::Cluster;
use super::neighbours::TRAITS_PER_CHECK;

/// Checking this many requirements, such as tolerations, takes as long as one node check.
const REQUIREMENTS_PER_CHECK: usize = 4;
/// The estimate for a plan whose work is unknown, in node checks. The value is so high that the caller makes the plan
/// on a separate thread.
const UNKNOWN_WORK_CHECKS: usize = 1_000_000;

/// An upper bound for the work of planning these pods, in node checks.
pub fn estimate_node_checks(cluster: &Cluster, pending: &[(ObjectKey, Arc<Pod>)]) -> usize {
    if reads_other_objects(cluster, pending) {
        return UNKNOWN_WORK_CHECKS;
    }
    let node_count = cluster.nodes.len();
    let pods = pending.iter();
    pods.map(|(_, pod)| node_count * check_cost(pod) + selector_cost(cluster, pod))
        .sum()
}

/// Whether the plan may read objects whose size the estimate does not know: PersistentVolumeClaims and their volumes,
/// nominated pods, the affinity terms of bound pods, or the victims and disruption budgets of a preemption.
fn reads_other_objects(cluster: &Cluster, pending: &[(ObjectKey, Arc<Pod>)]) -> bool {
    pending
        .iter()
        .any(|(_, pod)| claims_of(pod).next().is_some())
        || cluster.nominated_pods().next().is_some()
        || cluster.pod_index.has_terms()
        || cluster.cache.list::<PodDisruptionBudget>().next().is_some()
        || may_preempt(cluster, pending)
}

/// Whether a pod on some node has a lower priority than one of the pending pods.
fn may_preempt(cluster: &Cluster, pending: &[(ObjectKey, Arc<Pod>)]) -> bool {
    let priority = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.priority);
    let priorities = pending.iter().map(|(_, pod)| priority(pod).unwrap_or(0));
    let highest = priorities.max().unwrap_or(i32::MIN);
    cluster.nodes.values().any(|state| {
        let lowest = state.pods_per_priority.get_min();
        lowest.is_some_and(|(lowest, _)| *lowest < highest)
    })
}

/// The cost of checking whether this pod fits on one node. A simple pod costs 1.
pub(super) fn check_cost(pod: &Pod) -> usize {
    let requirements = pod.spec.as_ref().map_or(0, |spec| {
        node_requirement_count(spec) + pod_rule_count(spec)
    });
    1 + requirements / REQUIREMENTS_PER_CHECK
}

/// An upper bound for the work of finding the pods that this pod's rules select, in node checks.
fn selector_cost(cluster: &Cluster, pod: &Pod) -> usize {
    let rule_count = pod.spec.as_ref().map_or(0, pod_rule_count);
    // The index groups pods by their traits, such as labels. Each rule's selector is matched once per group.
    cluster.pod_index.len() * rule_count / TRAITS_PER_CHECK
}

/// Whether the choice of a node for this pod depends on other pods, through affinity or topology spread.
pub fn has_pod_rules(pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .is_some_and(|spec| pod_rule_count(spec) > 0)
}

/// The number of a pod's rules about other pods: affinity terms and topology spread constraints.
pub(super) fn pod_rule_count(spec: &PodSpec) -> usize {
    let affinity = spec.affinity.as_ref();
    let pod_affinity = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
    let anti_affinity = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
    let pod_affinity = pod_affinity.map(|pod_affinity| {
        let required = pod_affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref();
        let preferred = pod_affinity
            .preferred_during_scheduling_ignored_during_execution
            .as_ref();
        required.map_or(0, Vec::len) + preferred.map_or(0, Vec::len)
    });
    let anti_affinity = anti_affinity.map(|anti_affinity| {
        let required = anti_affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref();
        let preferred = anti_affinity
            .preferred_during_scheduling_ignored_during_execution
            .as_ref();
        required.map_or(0, Vec::len) + preferred.map_or(0, Vec::len)
    });
    let spread = spec.topology_spread_constraints.as_ref();
    pod_affinity.unwrap_or(0) + anti_affinity.unwrap_or(0) + spread.map_or(0, Vec::len)
}

/// The number of a pod's requirements on a node's taints and labels.
fn node_requirement_count(spec: &PodSpec) -> usize {
    let tolerations = spec.tolerations.as_ref().map_or(0, Vec::len);
    let labels = spec.node_selector.as_ref().map_or(0, BTreeMap::len);
    tolerations + labels + affinity::requirement_count(spec)
}

/// The total number of a pod's requirements, including its containers, resource requests and ports. The scheduler
/// limits this number per plan, so that a pod with tens of thousands of requirements does not delay other pods.
pub(super) fn requirement_count(pod: &Pod) -> usize {
    let Some(spec) = &pod.spec else { return 0 };
    let containers = spec.containers.iter();
    let containers = containers.chain(spec.init_containers.iter().flatten());
    let per_container = containers.map(|container| {
        let requests = container
            .resources
            .as_ref()
            .and_then(|r| r.requests.as_ref());
        let ports = container.ports.as_ref();
        1 + requests.map_or(0, BTreeMap::len) + ports.map_or(0, Vec::len)
    });
    node_requirement_count(spec) + pod_rule_count(spec) + per_container.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::{cache, node, pod};
    use super::*;

    #[test]
    fn the_work_is_unknown_if_a_plan_reads_other_objects() {
        let estimate = |other_object: Option<(&'static str, Value)>, spec: Value| {
            let mut objects = vec![node("n1", "4", "4Gi")];
            objects.extend(other_object);
            let cache = cache(&objects);
            estimate_node_checks(&Cluster::of(&cache).with_cache(&cache), &[pod("p", spec)])
        };
        assert_eq!(estimate(None, json!({})), 1);
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
        assert_eq!(
            estimate(None, json!({"volumes": [volume]})),
            UNKNOWN_WORK_CHECKS
        );
        let meta = json!({"name": "other", "namespace": "default"});
        let anti_affinity =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]});
        let spec = json!({"containers": [], "nodeName": "n1", "affinity": {"podAntiAffinity": anti_affinity}});
        for other_object in [
            ("pods", json!({"metadata": meta, "spec": spec})),
            (
                "pods",
                json!({"metadata": meta, "status": {"nominatedNodeName": "n1"}}),
            ),
            (
                "pods",
                json!({"metadata": meta, "spec": {"containers": [], "nodeName": "n1", "priority": -1}}),
            ),
            ("poddisruptionbudgets.policy", json!({"metadata": meta})),
        ] {
            assert_eq!(estimate(Some(other_object), json!({})), UNKNOWN_WORK_CHECKS);
        }
    }
}
