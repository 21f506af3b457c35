//! Records when a leader last connected to this node. After contact from a leader, this node must not bootstrap a new
//! cluster.

use actix::prelude::*;
use tokio::time::Instant;

use super::Joiner;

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

    fn handle(&mut self, SessionChanged(leader): SessionChanged, _: &mut Self::Context) {
        // Once a leader has connected, the bootstrap is finished.
        if leader.is_some() {
            self.new_cluster = None;
        }
        self.disconnected_at = leader.is_none().then(Instant::now);
        self.last_leader = leader.or(self.last_leader.take());
    }
}

impl Handler<FoundByLeader> for Joiner {
    type Result = ();

    fn handle(&mut self, FoundByLeader { leader }: FoundByLeader, _: &mut Self::Context) {
        if self.cluster().is_none() {
            if self.contacting_leader() != Some(leader.as_str()) {
                tracing::info!(leader, "a leader has called, so its cluster is alive");
            }
            self.leader_contact = Some((leader, Instant::now()));
        }
    }
}
