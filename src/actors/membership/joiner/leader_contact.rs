//! Records when a leader last connected to this node. A node that a leader contacts must not bootstrap another cluster.

use actix::prelude::*;
use tokio::time::Instant;

use super::Joiner;

/// A session with the leader at this peer address ("" if unknown) has opened. `None` means that the session closed.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct SessionChanged(pub Option<String>);

/// A leader tried to reach an earlier incarnation of this node, so its cluster is alive.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct FoundByLeader {
    /// The leader's peer address, "" if it did not send it.
    pub leader: String,
}

impl Handler<SessionChanged> for Joiner {
    type Result = ();

    fn handle(&mut self, SessionChanged(leader): SessionChanged, _: &mut Self::Context) {
        self.bootstrap = self.bootstrap.take().filter(|_| leader.is_none());
        self.disconnected_at = leader.is_none().then(Instant::now);
        self.last_leader = leader.or(self.last_leader.take());
    }
}

impl Handler<FoundByLeader> for Joiner {
    type Result = ();

    fn handle(&mut self, FoundByLeader { leader }: FoundByLeader, _: &mut Self::Context) {
        if self.cluster().is_none() {
            tracing::info!(
                leader,
                "a leader called for an earlier process of this node"
            );
            self.leader_contact = Some((leader, Instant::now()));
        }
    }
}
