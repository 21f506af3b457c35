//! A *shutdown* is a termination notice without a cloud behind it: a reboot, or `kagero roll`. Its deadline is when the
//! node begins to stop its pods itself, so it shortens no grace period.
//!
//! Both annotations hold the deadline of their notice, so that they say nothing about a later notice.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use super::nodes::termination_notice_of;
use super::storage::annotation;

/// Annotation of a Node: its last shutdown. It outlives the notice.
pub const SHUTDOWN: &str = "kagero.dev/shutdown";
/// Annotation of a Node: all pods that leave before this shutdown have been deleted.
pub const DRAINED: &str = "kagero.dev/drained";

/// When the node's machine was last announced to shut down.
pub fn last_shutdown(node: &Node) -> Option<Timestamp> {
    annotation(&node.metadata, SHUTDOWN)?.parse().ok()
}

/// Whether the notice in force is a shutdown.
pub fn shuts_down(node: &Node) -> bool {
    names_notice(node, SHUTDOWN)
}

/// Whether the node shuts down, and all its active pods stay.
pub fn is_drained(node: &Node) -> bool {
    names_notice(node, DRAINED)
}

fn names_notice(node: &Node, name: &str) -> bool {
    let time = annotation(&node.metadata, name).and_then(|text| text.parse::<Timestamp>().ok());
    time.is_some() && time == termination_notice_of(node).map(|notice| notice.deadline)
}
