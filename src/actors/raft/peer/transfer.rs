//! Transfers leadership to another voter, because the leader's machine or process is about to stop.
//!
//! The message has no reply. The caller sees the result when the peer publishes its new role.

use actix::prelude::*;

use super::RaftPeer;
use crate::raft::{Input, PeerId};

/// Transfer leadership to this voter. A peer that does not lead ignores this.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct Transfer(pub PeerId);

impl Handler<Transfer> for RaftPeer {
    type Result = ();

    fn handle(&mut self, Transfer(target): Transfer, ctx: &mut Self::Context) {
        self.step(Input::Transfer(target), ctx);
    }
}
