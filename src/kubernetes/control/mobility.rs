//! Whether a pod could be replaced on another node.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_resource::cache::controller_of;
use kagero_resource::cache::nodes::{selects_node, takes_visitors, with_runtime};
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::storage::{
    bound_volume, claims_of, class_of, follows_pods, is_usable_on, will_move,
};
use kagero_resource::cache::taints::{taints, tolerates};
use kagero_resource::{Cache, ObjectKey};

/// The pod's volumes that only its node can use. A claim that is being deleted does not count, and neither does one that
/// is made anew for the pod's replacement.
pub(crate) fn holding_volumes<'a>(
    cache: &'a Cache,
    pod: &'a Pod,
) -> impl Iterator<Item = (&'a PersistentVolumeClaim, &'a PersistentVolume)> {
    let claims = claims_of(pod).filter(|claim_use| !claim_use.ephemeral);
    claims.filter_map(move |claim_use| {
        let key = ObjectKey::new(pod.metadata.namespace.as_deref()?, claim_use.claim);
        let claim = cache.get::<PersistentVolumeClaim>(&key)?;
        let (volume, own) = (bound_volume(cache, &key)?, node_name(pod)?);
        let mut nodes = cache.list::<Node>();
        let holds = claim.metadata.deletion_timestamp.is_none()
            && nodes.all(|(key, node)| is_usable_on(volume, node) == (key.name == own));
        holds.then_some((&**claim, &**volume))
    })
}

/// Whether the claim asks to follow its pods, and has a volume that can.
pub(crate) fn follows(
    cache: &Cache,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> bool {
    follows_pods(claim, class_of(cache, claim).map(|class| &**class), volume)
}

/// Whether a controller would replace the pod, and its volumes, labels and taints admit another node. A pod with a
/// following volume needs no such node yet, because its volume can wait in the object store.
pub(crate) fn can_move(cache: &Cache, pod: &Pod) -> bool {
    if controller_of(&pod.metadata).is_none_or(|owner| owner.kind == "DaemonSet") {
        return false;
    }
    let mut volumes = holding_volumes(cache, pod).peekable();
    if volumes.peek().is_some() {
        let own = cache.get::<Node>(&ObjectKey::new("", node_name(pod).unwrap_or_default()));
        return volumes.all(|(claim, volume)| {
            let class = class_of(cache, claim).map(|class| &**class);
            own.is_some_and(|own| will_move(claim, class, volume, own))
        });
    }
    with_runtime(cache).any(|(key, node)| node_name(pod) != Some(&key.name) && admits(node, pod))
}

/// Whether the node's state, labels and taints let the pod start there.
pub(crate) fn admits(node: &Node, pod: &Pod) -> bool {
    let mut taints = taints(node).iter();
    takes_visitors(node)
        && pod
            .spec
            .as_ref()
            .is_none_or(|spec| selects_node(spec, node))
        && taints.all(|taint| taint.effect == "PreferNoSchedule" || tolerates(pod, taint))
}
