//! Transfers leadership to another voter, because the leader's machine or process is about to stop.
//!
//! The message has no reply. The caller sees the result when the peer publishes its new role.

use actix::prelude::*;
use kagero_raft::{Input, PeerId};

use super::RaftPeer;

/// Transfer leadership to this voter. A peer that is not the leader ignores this message.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct TransferLeadership(pub PeerId);

impl Handler<TransferLeadership> for RaftPeer {
    type Result = ();

    fn handle(&mut self, message: TransferLeadership, ctx: &mut Self::Context) {
        let TransferLeadership(target) = message;
        self.step(Input::Transfer(target), ctx);
    }
}
