//! Turns the leader's messages to a node into frames. An *assignment* (the pods that the node must run, and the objects
//! that they read) is split into parts of a bounded size.

use std::rc::Rc;

use kagero_interfaces::frames::{Outbox, SendError};
use kagero_protocol::node_messages::{WireMap, WirePod};
use kagero_protocol::parts::split_by_size;
use kagero_protocol::wire::{FromDialler, ToNode};
use tokio::sync::mpsc;

/// The size of one part of an assignment, in bytes. This is far below the size limit of a frame, so that heartbeats
/// never wait long behind a part.
pub(super) const PART_BYTES: usize = 1 << 20;
/// A `Poll` is inserted after this many frames of an assignment, and the node answers each `Poll`. Otherwise the node
/// could count as silent while it is still reading a large assignment.
pub(super) const FRAMES_BETWEEN_POLLS: usize = 8;

/// Sends the leader's messages over the connection, as fast as the connection accepts them.
pub(super) async fn send_frames(
    mut messages: mpsc::Receiver<Vec<ToNode>>,
    outbox: Rc<Outbox<FromDialler>>,
    node: String,
) {
    while let Some(frames) = messages.recv().await {
        for frame in frames {
            match outbox.send_when_ready(&FromDialler::Session(frame)).await {
                Ok(()) => {}
                // This should not happen, because stored objects are smaller than a frame. Skip this frame, so that
                // the node still receives the others.
                Err(error @ SendError::TooLarge { .. }) => {
                    tracing::error!(node, %error, "an object is too large to be sent to its node");
                }
                Err(error) => {
                    tracing::debug!(node, %error, "the connection broke");
                    return;
                }
            }
        }
    }
}

/// Splits an assignment into frames of about [`PART_BYTES`]. The node applies the whole assignment when the last frame
/// arrives.
///
/// `upsert` has the new or changed pods, or all pods of the node if `full` is true. `remove` has the UIDs of the pods
/// to remove. `maps` has the objects that the pods read, such as ConfigMaps and Secrets.
pub(super) fn split_into_frames(
    full: bool,
    maps: Vec<WireMap>,
    upsert: Vec<WirePod>,
    remove: Vec<String>,
) -> Vec<ToNode> {
    let maps = split_by_size(maps, PART_BYTES, WireMap::bytes)
        .into_iter()
        .map(ToNode::Maps);
    let mut pod_parts = split_by_size(upsert, PART_BYTES, |assignment| assignment.pod.len());
    let last_part = pod_parts.pop().unwrap_or_default();
    let parts = maps.chain(pod_parts.into_iter().map(ToNode::AssignPart));
    let mut frames = Vec::new();
    for (index, part) in parts.enumerate() {
        if index % FRAMES_BETWEEN_POLLS == FRAMES_BETWEEN_POLLS - 1 {
            frames.push(ToNode::Poll);
        }
        frames.push(part);
    }
    frames.push(ToNode::Assign {
        full,
        upsert: last_part,
        remove,
    });
    frames
}
