//! Estimates how much work it is to schedule a pod, so that the work of one plan can be limited. A plan is one run of
//! the scheduler over the pending pods.
//!
//! The unit of work is a node check: checking whether a simple pod fits on one node.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kagero_resource::ObjectKey;

use super::affinity;
use super::cluster::Cluster;
use super::pods_by_traits::terms;

/// Checking this many requirements, such as tolerations, takes as long as one node check.
const REQUIREMENTS_PER_CHECK: usize = 4;

/// The work of checking every node for each of these pods, in node checks.
#[deprecated(note = "a plan limits its own work")]
pub fn estimate_node_checks(cluster: &Cluster, pending: &[(ObjectKey, Arc<Pod>)]) -> usize {
    cluster.nodes.len()
        * pending
            .iter()
            .map(|(_, pod)| check_cost(pod))
            .sum::<usize>()
}

/// The cost of checking whether this pod fits on one node. A simple pod costs 1.
pub(super) fn check_cost(pod: &Pod) -> usize {
    let requirements = pod.spec.as_ref().map_or(0, |spec| {
        node_requirement_count(spec) + pod_rule_count(spec)
    });
    1 + requirements / REQUIREMENTS_PER_CHECK
}

/// Whether the choice of a node for this pod depends on other pods, through affinity or topology spread.
pub fn has_pod_rules(pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .is_some_and(|spec| pod_rule_count(spec) > 0)
}

/// The number of a pod's rules about other pods: affinity terms and topology spread constraints.
pub(super) fn pod_rule_count(spec: &PodSpec) -> usize {
    let spread = spec.topology_spread_constraints.as_ref();
    terms(spec).count() + spread.map_or(0, Vec::len)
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
