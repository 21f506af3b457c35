//! Checks liveness. After the last fault, a leader must be elected and must finish pending membership changes. All
//! members must apply the leader's log, and clients must get their answers. Then the final state is checked.

use std::time::Duration;

use kagero_raft::PeerId;

use super::world::World;

/// Maximum time from the last fault until everything works: thirty election timeouts.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to check whether everything works.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// While the simulation waits, a client writes once in this many polls.
const POLLS_PER_WRITE: u64 = 5;

impl World {
    /// Ends the faults, waits until the cluster is healthy, and checks the final state. Returns how long the wait took.
    pub(super) fn wait_until_healthy(&mut self) -> Duration {
        let began = self.now;
        self.end_faults();
        self.stop_requests_and_faults();
        let committed_before = self.history.committed_up_to();
        let mut poll_count = 0;
        while self.failure.is_none() && !self.has_reached_step_limit() {
            if self.history.committed_up_to() > committed_before && self.is_healthy() {
                break;
            }
            if self.now.saturating_sub(began) > HEALTHY_TIMEOUT {
                let description = self.describe_peers();
                self.fail(
                    "liveness",
                    format!("not well after {HEALTHY_TIMEOUT:?}\n{description}"),
                );
                break;
            }
            poll_count += 1;
            if poll_count % POLLS_PER_WRITE == 0
                && let Some(leader) = self.leader()
            {
                let command_count = 1;
                self.write(leader, command_count);
            }
            let until = self.now + POLL_INTERVAL;
            self.run_until(until);
        }
        self.audit_logs();
        self.check_final_state();
        self.now.saturating_sub(began)
    }

    /// The leader with the highest term.
    fn leader(&self) -> Option<PeerId> {
        let leaders = self.peers.iter();
        let leaders = leaders.filter(|(id, peer)| peer.raft.leader() == Some(**id));
        let newest_leader = leaders.max_by_key(|(_, peer)| peer.raft.term());
        newest_leader.map(|(id, _)| *id)
    }

    /// Whether the cluster is healthy. The leader must have committed its whole log, including an entry of its own
    /// term. Every living member must follow the leader, have applied the same entries, and have no pending read.
    fn is_healthy(&self) -> bool {
        let Some(leader) = self.leader().and_then(|id| self.peers.get(&id)) else {
            return false;
        };
        let log = leader.raft.log();
        let configuration = log.configuration();
        let is_leader_settled = log.commit() == log.last()
            && log.last_term() == leader.raft.term()
            && !configuration.is_joint()
            && configuration.is_voter(leader.raft.id());
        let members = configuration.members().filter_map(|id| self.peers.get(&id));
        is_leader_settled
            && self
                .clients
                .reads
                .pending_count(|id| configuration.is_member(id))
                == 0
            && members.into_iter().all(|peer| {
                peer.machine.applied == leader.machine.applied
                    && peer.raft.leader() == leader.raft.leader()
            })
    }

    /// Checks that no acknowledged write is lost, and that the leader's store equals the model (a simple reference
    /// store).
    fn check_final_state(&mut self) {
        let Some((id, leader)) = self
            .leader()
            .and_then(|id| Some((id, self.peers.get(&id)?)))
        else {
            return;
        };
        let index_and_store = (leader.machine.applied, &leader.machine.store);
        let state_verdict = self.state_checker.compare(id, &leader.machine.store);
        let durability_verdict = self.clients.acknowledged.check(
            &self.state_checker.model,
            &self.history,
            index_and_store,
        );
        for (property, verdict) in [
            ("state_machine", state_verdict),
            ("acknowledged", durability_verdict),
        ] {
            if let Err(text) = verdict {
                self.fail(property, text);
            }
        }
    }

    fn describe_peers(&self) -> String {
        let peers = self.peers.values();
        let lines = peers.map(|peer| format!("{:?}", peer.raft.status(peer.local_time)));
        let reads = format!(
            "{} reads are open",
            self.clients.reads.pending_count(|_| true)
        );
        lines.chain([reads]).collect::<Vec<_>>().join("\n")
    }
}
