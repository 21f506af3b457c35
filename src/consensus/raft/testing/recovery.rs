//! Tests how fast a cluster replaces dead members, with the timeouts used in production.
//!
//! The network has no faults here. Peers die and other peers join. The membership plan (`plan_membership`) decides
//! which members to add, promote or remove. The test applies these changes, as the leader does in production.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::cluster::{Cluster, contact};
use crate::{
    Config, Input, MemberCandidate, MembershipLimits, PeerId, Role, Start, plan_membership,
};

/// The simulated clock advances by this much in each step. A message takes at most one step to arrive.
const STEP: Duration = Duration::from_millis(1);
/// The leader runs the membership plan once in this many steps.
const PLAN_EVERY_STEPS: u64 = 100;

struct World {
    cluster: Cluster,
    proven_dead: BTreeSet<PeerId>,
    steps: u64,
}

impl World {
    fn new(founder_count: u64, seed: u64) -> Self {
        let mut cluster = Cluster::new(Config::default(), seed);
        cluster.bootstrap(&(1..=founder_count).map(PeerId).collect::<Vec<_>>());
        Self {
            cluster,
            proven_dead: BTreeSet::new(),
            steps: 0,
        }
    }

    fn join(&mut self, peer: u64) {
        self.cluster.start(PeerId(peer), Start::Join);
    }

    /// Kills a peer's process. Every other peer notices the broken connection at once, even before the killed peer's
    /// last messages arrive.
    fn kill(&mut self, peer: PeerId) {
        self.vanish(peer);
        for other in self.cluster.nodes.keys().copied().collect::<Vec<_>>() {
            self.cluster.step(other, Input::Unreachable(peer));
        }
    }

    /// Stops a peer silently: the other peers notice no broken connection.
    fn vanish(&mut self, peer: PeerId) {
        self.cluster.crash(peer);
    }

    /// Lets time pass until `is_done` is true, and returns how long that took.
    fn run_until(&mut self, goal: &str, is_done: impl Fn(&Self) -> bool) -> Duration {
        let started_at = self.cluster.now;
        while !is_done(self) {
            self.step();
            let waited = self.cluster.now.saturating_sub(started_at);
            assert!(
                waited < Duration::from_secs(60),
                "timed out waiting for {goal}"
            );
        }
        self.cluster.now.saturating_sub(started_at)
    }

    fn step(&mut self) {
        self.steps += 1;
        self.cluster.now += STEP;
        for envelope in std::mem::take(&mut self.cluster.in_flight) {
            self.cluster.deliver(envelope);
        }
        self.cluster.tick();
        if self.steps.is_multiple_of(PLAN_EVERY_STEPS)
            && let Some(leader) = self.cluster.leader()
        {
            self.run_membership_plan(leader);
        }
    }

    fn run_membership_plan(&mut self, leader: PeerId) {
        let status = self.cluster.nodes[&leader].raft.status(self.cluster.now);
        let living = self.cluster.nodes.keys().map(|peer| (*peer, false));
        let dead = self.proven_dead.iter().map(|peer| (*peer, true));
        let candidates = living.chain(dead).map(|(peer, proven_dead)| {
            let candidate = MemberCandidate {
                proven_dead,
                may_vote: true,
                name: format!("n{}", peer.0),
                contact: contact(peer),
                ..MemberCandidate::default()
            };
            (peer, candidate)
        });
        let candidates: BTreeMap<PeerId, MemberCandidate> = candidates.collect();
        let voters_wanted = 3;
        let change = plan_membership(
            &status,
            &candidates,
            voters_wanted,
            &MembershipLimits::default(),
        );
        if let Some(change) = change {
            self.cluster.step(leader, Input::Reconfigure(0, change));
        }
    }

    /// Whether there are three living voters, and all three have the leader's configuration.
    fn is_healthy(&self) -> bool {
        let Some(leader) = self.cluster.leader() else {
            return false;
        };
        let configuration = self.cluster.nodes[&leader].raft.log.configuration();
        let voters = &configuration.voters;
        voters.len() == 3
            && !configuration.is_joint()
            && voters.iter().all(|voter| {
                let node = self.cluster.nodes.get(voter);
                node.is_some_and(|node| node.raft.log.configuration() == configuration)
            })
    }

    /// Whether there is a leader that has appended an entry in its own term.
    fn has_leader(&self) -> bool {
        self.cluster.leader().is_some_and(|leader| {
            let node = &self.cluster.nodes[&leader];
            node.raft.role() == Role::Leader && node.raft.log.last_term() == node.raft.term()
        })
    }

    fn propose(&mut self) {
        let leader = self.cluster.leader().expect("there is a leader");
        let payload = Bytes::from(self.steps.to_string());
        self.cluster.step(leader, Input::Propose(0, vec![payload]));
    }
}

#[test]
fn a_killed_leader_is_replaced_within_tens_of_milliseconds() {
    let mut slowest = Duration::ZERO;
    for seed in 0..50 {
        let mut world = World::new(3, seed);
        world.run_until("a first leader", World::has_leader);
        world.run_until("three voters", World::is_healthy);
        let leader = world.cluster.leader().expect("there is a leader");
        world.kill(leader);
        slowest = slowest.max(world.run_until("another leader", World::has_leader));
    }
    assert!(slowest < Duration::from_millis(80), "took {slowest:?}");
}

#[test]
fn a_vanished_leader_is_replaced_after_an_election_timeout() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        world.run_until("a first leader", World::has_leader);
        let leader = world.cluster.leader().expect("there is a leader");
        world.vanish(leader);
        let elapsed = world.run_until("another leader", World::has_leader);
        assert!(elapsed < Duration::from_millis(1_200), "took {elapsed:?}");
    }
}

#[test]
fn a_cluster_grows_from_one_to_three_voters_and_replaces_every_dead_voter() {
    let mut world = World::new(1, 1);
    world.run_until("a first leader", World::has_leader);
    for peer in 2..=4 {
        world.join(peer);
    }
    world.run_until("three voters", World::is_healthy);
    for new_peer in 5..=10 {
        world.propose();
        let leader = world.cluster.leader().expect("there is a leader");
        let configuration = world.cluster.nodes[&leader].raft.log.configuration();
        let victim = *configuration
            .voters
            .first()
            .expect("the cluster has three voters");
        world.kill(victim);
        world.join(new_peer);
        // For half of the victims, the leader gets proof of their death. The other victims are only silent.
        let time_limit = if new_peer % 2 == 0 {
            world.proven_dead.insert(victim);
            // If the victim was the leader, the new leader needs 1 s to see that a learner has caught up.
            Duration::from_millis(1_500)
        } else {
            // A silent voter counts as dead only after ten seconds.
            Duration::from_secs(11)
        };
        let elapsed = world.run_until("three voters again", World::is_healthy);
        assert!(elapsed < time_limit, "took {elapsed:?}");
    }
    let leader = world.cluster.leader().expect("there is a leader");
    assert_eq!(world.cluster.nodes[&leader].state_machine.commands.len(), 6);
}
