//! The messages that a session with a node sends to the dispatcher.

use actix::prelude::*;

use crate::actors::protocol::node_messages::HeldPod;
use crate::raft::PeerId;

/// A session has opened, so its node must receive all its pods.
#[derive(Message)]
#[rtype(result = "()")]
pub(in crate::actors) struct SessionReady {
    /// The node's name.
    pub(in crate::actors) name: String,
    /// The node's incarnation.
    pub(in crate::actors) id: PeerId,
    /// The pods that the node still has from an earlier epoch.
    pub(in crate::actors) held: Vec<HeldPod>,
}

/// A node has replied.
#[derive(Message)]
#[rtype(result = "()")]
pub(in crate::actors) struct NodeReplied {
    /// The node's name.
    pub(in crate::actors) name: String,
    /// The node's incarnation.
    pub(in crate::actors) id: PeerId,
    /// The machine's boot id and the node's address. Only a process with the same boot id and address can see the
    /// containers that still run there.
    pub(in crate::actors) home: String,
    /// The sequence number that the node gave the reply.
    pub(in crate::actors) number: u64,
}
