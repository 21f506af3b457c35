//! Errors that come from consensus, as Kubernetes `Status` objects. The other API errors are in `kagero_resource`.

use std::time::Duration;

use kagero_resource::Status;
use kagero_resource::grounds::Ground;
use kagero_store::{Compacted, Revision};

/// A `Status` reason that only nodes exchange: the node that was asked is not the leader, and did nothing.
const NOT_LEADER: &str = "NotLeader";
/// A `Status` reason that only nodes exchange: a later process has taken over the node's name.
const SUPERSEDED: &str = "Superseded";

/// The error of a node that was asked to act as the leader, but is not the leader. The caller should ask another node.
pub fn not_leader() -> Status {
    Status::new(503, NOT_LEADER, "this node does not lead the cluster")
}

/// Whether an error is [`not_leader`]. If so, the request was not executed, and may be sent to another node.
pub fn is_not_leader(status: &Status) -> bool {
    status.reason == NOT_LEADER
}

/// The calling process must stop, because a later process has registered with the same node name.
pub fn superseded(reason: String) -> Status {
    Status::new(410, SUPERSEDED, reason)
}

/// Whether an error is [`superseded`].
pub fn is_superseded(status: &Status) -> bool {
    status.reason == SUPERSEDED
}

/// No leader was found in time; nothing was done.
pub fn no_leader() -> Status {
    Status::unavailable("the cluster has no leader at the moment; try again")
}

/// How the message of [`no_cluster`] begins.
pub const NO_CLUSTER: &str = "this node is in no cluster: ";

/// The node has neither joined nor formed a cluster, for this reason.
pub fn no_cluster(reason: &str) -> Status {
    Status::unavailable(format!("{NO_CLUSTER}{reason}")).because(Ground::NoCluster)
}

/// A unique pod (one that must never run on two machines at once) cannot be deleted yet, because its node may still run
/// the pod. `remaining` is the time until the deletion is safe. Only the leader uses this error.
pub fn too_early_to_delete(node: &str, remaining: Duration) -> Status {
    let seconds = u32::try_from(remaining.as_secs()).unwrap_or(u32::MAX);
    let message = format!("{node} may still run this pod, of which there must be only one");
    Status::too_many_requests(message, seconds.saturating_add(1))
}

/// The node is shutting down.
pub fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

/// The write was sent and may or may not have been committed. Like etcd's "request timed out, possibly due to …".
pub fn outcome_unknown() -> Status {
    Status::timeout(
        "the write was sent, but whether it was committed is not known; look before you repeat it",
    )
}

/// Whether an error is [`outcome_unknown`]. If so, the caller may ask a later leader for the outcome. This function
/// compares the message text. So it returns false if a node of another version uses another text, and the error is then
/// passed on to the client.
pub fn is_outcome_unknown(status: &Status) -> bool {
    *status == outcome_unknown()
}

/// The write was sent, and no node remembers its outcome any more.
pub fn outcome_forgotten() -> Status {
    Status::timeout(
        "the write was sent, but its leader is gone and no node remembers the outcome; check the object before you retry",
    )
}

/// The client has seen a later revision than this node could reach in time.
pub fn too_large_resource_version(revision: Revision) -> Status {
    Status::timeout(format!(
        "Too large resource version: {revision}; this node has not reached it yet"
    ))
}

/// The watch history no longer reaches back to the revision `after`.
pub fn expired(after: Revision, compacted: Compacted) -> Status {
    Status::expired(format!(
        "too old resource version: {after} ({})",
        compacted.oldest
    ))
}
