//! OOM scores. When a machine runs out of memory, the kernel first kills containers without a memory request, then
//! containers with a small memory request.

use k8s_openapi::api::core::v1::{Container, ResourceRequirements};
use kagero_resource::schema::quantity::Quantity;

use super::{Context, is_sidecar};

/// The score for pods of the class `Guaranteed`. Kubernetes uses −997. Kagero uses a higher score, so that the kernel
/// kills these pods before the node's own process, whose score is −900 (`deploy/kagero.service`).
const GUARANTEED_SCORE: i32 = -800;
/// The score for pods of the class `BestEffort`, as in Kubernetes.
const BEST_EFFORT_SCORE: i32 = 1_000;
/// Pods of this priority class are treated like `Guaranteed` pods, as in Kubernetes.
const CRITICAL_PRIORITY_CLASS: &str = "system-node-critical";

/// The `oom_score_adj` of a container. For a `Burstable` pod, this is 1,000 minus the memory request, in thousandths of
/// the machine's memory. The kernel adds the memory usage in the same unit. Containers that use exactly their requested
/// memory therefore all get about the same final score.
pub(super) fn oom_score(context: &Context<'_>, container: &Container) -> i32 {
    let spec = context.spec();
    let status = context.assignment.pod.status.as_ref();
    let class = status.and_then(|status| status.qos_class.as_deref());
    let is_critical = spec.priority_class_name.as_deref() == Some(CRITICAL_PRIORITY_CLASS);
    if is_critical || class == Some("Guaranteed") {
        return GUARANTEED_SCORE;
    }
    if class == Some("BestEffort") {
        return BEST_EFFORT_SCORE;
    }
    let mut container_request = memory_request(container.resources.as_ref());
    let containers = spec.containers.iter();
    let requests = containers.map(|container| memory_request(container.resources.as_ref()));
    if is_sidecar(container) {
        // A sidecar must not be killed before the containers that it serves.
        container_request = container_request.max(requests.clone().min().unwrap_or_default());
    }
    let all_containers_request = requests.fold(0, u64::saturating_add);
    // If the pod requests more memory than its containers together, each container gets an equal share of the rest.
    let unassigned_bytes =
        memory_request(spec.resources.as_ref()).saturating_sub(all_containers_request);
    let share = unassigned_bytes / spec.containers.len().max(1) as u64;
    let request = u128::from(container_request) + u128::from(share);
    let thousandths_of_node_memory = request * 1_000 / u128::from(context.node.memory_bytes.max(1));
    let score = 1_000 - i32::try_from(thousandths_of_node_memory).unwrap_or(i32::MAX);
    score.clamp(1_000 + GUARANTEED_SCORE, BEST_EFFORT_SCORE - 1)
}

/// The memory request, in bytes. Validation has already rejected malformed quantities.
fn memory_request(resources: Option<&ResourceRequirements>) -> u64 {
    let requests = resources.and_then(|resources| resources.requests.as_ref());
    let memory = requests.and_then(|requests| Quantity::parse(&requests.get("memory")?.0).ok());
    memory.map_or_default(Quantity::value)
}
