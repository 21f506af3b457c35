//! Records when a leader last connected to this node. After contact from a leader, this node must not bootstrap a new
//! cluster.

use actix::prelude::*;

use super::Joiner;
use super::phases::Input;

/// A leader's session (connection) with this node has opened or closed. The value is the leader's peer address ("" if
/// unknown) if the session has opened, and `None` if it has closed.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct SessionChanged(pub Option<String>);

/// A leader tried to reach an earlier process of this node, so the leader's cluster is alive.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct FoundByLeader {
    /// The leader's peer address, or "" if the leader did not send an address.
    pub leader: String,
}

impl Handler<SessionChanged> for Joiner {
    type Result = ();

    fn handle(&mut self, SessionChanged(leader): SessionChanged, ctx: &mut Self::Context) {
        if leader.is_none() {
            return self.step(Input::SessionClosed, ctx);
        }
        self.last_leader = leader;
        self.step(Input::SessionOpened, ctx);
    }
}

impl Handler<FoundByLeader> for Joiner {
    type Result = ();

    fn handle(&mut self, FoundByLeader { leader }: FoundByLeader, ctx: &mut Self::Context) {
        self.step(Input::LeaderCalled(leader), ctx);
    }
}
