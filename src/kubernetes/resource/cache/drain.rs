//! A pod that ends on a drained node stays until its volumes are saved, because `kubectl drain` waits only for pods.
//!
//! `plan/drain.rs` holds such a pod when its node reports it gone. `kubernetes/control/volumes/drained.rs` lets it go.

use k8s_openapi::api::core::v1::{Node, Pod};

use super::nodes::termination_notice_of;
use super::pods::{condition, is_terminating};

/// Condition of a deleted pod: its containers are gone, and it stays for its volumes. The message says why.
pub const AWAITS_BACKUP: &str = "kagero.dev/AwaitsBackup";

/// Whether the node is cordoned, and has no notice. At a notice the node itself waits for its last backups.
pub fn is_drained(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
        && termination_notice_of(node).is_none()
}

/// Whether the pod stays only for its volumes.
pub fn is_held(pod: &Pod) -> bool {
    is_terminating(pod)
        && pod.metadata.deletion_grace_period_seconds != Some(0)
        && condition(pod, AWAITS_BACKUP).is_some()
}
