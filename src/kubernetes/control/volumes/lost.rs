//! Decides what happens to a PersistentVolumeClaim whose volume is a folder on a lost node. A node is lost if it has
//! left the cluster or, with `recreate-empty`, has been unready for too long. The user chooses with the StorageClass
//! parameter `kagero.dev/node-lost`, which is `wait` or `recreate-empty`.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kagero_records::losses;
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::cache::nodes::{condition, is_ready};
use kagero_resource::cache::storage::{NODE_LOST_POLICY, RECREATE_EMPTY, class_of, folder_node};
use kagero_resource::{Cache, ObjectKey};

/// With `recreate-empty`, a node counts as lost once it has not been ready for this long. The data on its disk is then
/// abandoned. The timeout is long enough for a reboot, which takes a few minutes.
const NODE_LOST_TIMEOUT: Duration = Duration::from_secs(300);

/// The decision about a claim's volume.
pub(super) enum Verdict {
    /// The volume's node does not count as lost, so nothing needs to be done.
    NodeNotLost,
    /// The node is not ready. Check again after this time.
    RecheckAfter(Duration),
    /// The node is gone, and the claim waits until the node returns. Holds the message for the Event.
    WaitForNode(String),
    /// The node is gone, and the claim gets an empty volume. Holds the message for the Event.
    Recreate(String),
}

/// What the claim's class says about a lost node.
pub(super) fn policy<'a>(cache: &'a Cache, claim: &PersistentVolumeClaim) -> Option<&'a str> {
    let parameters = class_of(cache, claim)?.parameters.as_ref()?;
    parameters.get(NODE_LOST_POLICY).map(String::as_str)
}

/// Whether the claim gets an empty volume when its node is lost.
pub(super) fn is_recreated(cache: &Cache, claim: &PersistentVolumeClaim) -> bool {
    losses::is_recreated(&claim.metadata, policy(cache, claim))
}

/// Checks whether the volume's node is lost, and decides what happens to the claim.
pub(super) fn check_node(
    cache: &Cache,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    now: Timestamp,
) -> Verdict {
    let Some(name) = folder_node(volume) else {
        return Verdict::NodeNotLost;
    };
    let should_recreate = is_recreated(cache, claim);
    let what_happened = match cache.get::<Node>(&ObjectKey::new("", name)) {
        Some(node) if is_ready(node) || !should_recreate => return Verdict::NodeNotLost,
        Some(node) => {
            let unready_since =
                condition(node, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
            let unready_for = unready_since.map_or(Duration::ZERO, |unready_since| {
                Duration::try_from(now.duration_since(unready_since.0)).unwrap_or_default()
            });
            if unready_for < NODE_LOST_TIMEOUT {
                return Verdict::RecheckAfter(NODE_LOST_TIMEOUT.saturating_sub(unready_for));
            }
            "has been silent for five minutes"
        }
        None => "is not in the cluster any more",
    };
    let volume = volume.metadata.name.as_deref().unwrap_or_default();
    if should_recreate {
        return Verdict::Recreate(format!(
            "Node {name} {what_happened}. Its class says {RECREATE_EMPTY}, so the claim gets a new, empty volume; the data of \
             {volume} stays on the node's disk"
        ));
    }
    Verdict::WaitForNode(format!(
        "Its volume {volume} is on node {name}, which {what_happened}. Its pods wait until that node is back, \
         until a node to which the volume has moved reports its copy, or for the claim's {FAILOVER_AFTER}. If none of \
         these will happen: `kagero backup restore`"
    ))
}
