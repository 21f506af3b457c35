//! The controllers for the volumes of storage drivers (`src/docs/drivers.md`). Together they correspond to Kubernetes'
//! attach/detach controller, and to the kubelet's writes about its drivers.

mod attacher;
mod detacher;
mod nodes;
#[cfg(test)]
mod tests;

pub(crate) use attacher::Attacher;
pub(crate) use detacher::Detacher;
use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_csi::volumes::DriverVolume;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::is_terminated;
use kagero_resource::cache::taints::taints;
use kagero_resource::{Cache, ObjectKey};
pub(crate) use nodes::StorageNodes;

const COMPONENT: &str = "attachdetach-controller";
/// The taint with which an operator says that a machine is off.
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Whether an operator has said that the machine is off, and the node does not contradict that.
fn is_out_of_service(node: &Node) -> bool {
    !is_ready(node) && taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

fn node_named<'a>(cache: &'a Cache, name: &str) -> Option<&'a Node> {
    Some(&**cache.get::<Node>(&ObjectKey::new("", name))?)
}

/// Whether the pod has ended, or was deleted by force and waits only for a finalizer.
fn is_over(pod: &Pod) -> bool {
    is_terminated(pod) || pod.metadata.deletion_grace_period_seconds == Some(0)
}

/// The drivers' volumes that the pods of a node need, each with its claim.
pub(crate) fn volumes_on<'a>(cache: &'a Cache, node: &str) -> Vec<(ObjectKey, DriverVolume<'a>)> {
    let pods = cache
        .pod_summaries_on(node, None)
        .filter(|(_, pod)| pod.has_claims());
    let pods = pods
        .filter_map(|(key, _)| cache.get::<Pod>(key))
        .filter(|pod| !is_over(pod));
    pods.flat_map(|pod| DriverVolume::of_pod(cache, pod))
        .collect()
}
