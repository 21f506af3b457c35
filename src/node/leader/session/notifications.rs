//! The messages that the leader's session with a node sends to the dispatcher, the actor that tells each node which
//! pods to run.

use actix::prelude::*;
use kagero_protocol::node_messages::HeldPod;
use kagero_raft::PeerId;

/// A session has opened, so its node must receive all its pods.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SessionReady {
    /// The node's name.
    pub(crate) name: String,
    /// The id of the node's current process (its incarnation).
    pub(crate) id: PeerId,
    /// The pods that the node still has from an earlier epoch (the time before the cluster was recovered or restored).
    pub(crate) held: Vec<HeldPod>,
}

/// A node has sent its description, in reply to a poll or to the opening of the session.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct NodeReplied {
    /// The node's name.
    pub(crate) name: String,
    /// The id of the node's current process (its incarnation).
    pub(crate) id: PeerId,
    /// Identifies where the process runs, by the machine's boot id and the node's address. A restarted process can find
    /// the containers of the previous process only if both processes have the same `location`.
    pub(crate) location: String,
    /// The sequence number that the node gave the reply.
    pub(crate) number: u64,
}
