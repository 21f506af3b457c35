//! What happens to a claim whose volume is on a node that does not come back. Its owner decides, by the parameter
//! `kagero.dev/node-lost` of the StorageClass: `wait`, or `recreate-empty`.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};

use crate::resource::cache::nodes::{condition, is_ready};
use crate::resource::cache::storage::{NODE_LOST, RECREATE_EMPTY, class_of, folder_node};
use crate::resource::{Cache, ObjectKey};

/// With `recreate-empty`, a silent node counts as lost after this time. A machine needs a few minutes to reboot, and
/// after this time the data on its disk is given up.
const NODE_LOST_TIMEOUT: Duration = Duration::from_secs(300);

/// The decision about a claim's volume.
pub(super) enum Verdict {
    /// The volume's node exists, so nothing needs to be done.
    Available,
    /// Its node is silent. Check again after this time.
    RecheckAfter(Duration),
    /// Its node is gone, and the claim waits for it.
    WaitForNode(String),
    /// Its node is gone, and the claim gets an empty volume.
    Recreate(String),
}

pub(super) fn check_node(
    cache: &Cache,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    now: Timestamp,
) -> Verdict {
    let Some(name) = folder_node(volume) else {
        return Verdict::Available;
    };
    let class = class_of(cache, claim);
    let parameters = class.and_then(|class| class.parameters.as_ref());
    let policy = parameters.and_then(|parameters| parameters.get(NODE_LOST));
    let should_recreate = policy.is_some_and(|policy| policy == RECREATE_EMPTY);
    let node_state = match cache.get::<Node>(&ObjectKey::new("", name)) {
        Some(node) if is_ready(node) || !should_recreate => return Verdict::Available,
        Some(node) => {
            let since =
                condition(node, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
            let unready_for = since.map_or(Duration::ZERO, |since| {
                Duration::try_from(now.duration_since(since.0)).unwrap_or_default()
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
            "Node {name} {node_state}. Its class says {RECREATE_EMPTY}, so the claim gets a new, empty volume; the data of \
             {volume} stays on the node's disk"
        ));
    }
    Verdict::WaitForNode(format!(
        "Its volume {volume} is on node {name}, which {node_state}. Its pods wait until the node is back; to give up the \
         data, delete the claim"
    ))
}
