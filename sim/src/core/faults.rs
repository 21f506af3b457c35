//! Injects random faults every few milliseconds: crashes, pauses, cut network links, wrong clocks, false reports that a
//! peer is unreachable, and foreign messages (those meant for another peer or cluster).
//!
//! Any fault may happen at any time, with one exception: a crash must leave a living quorum in every configuration that
//! any peer knows. Only a new epoch (a new generation of the cluster) could recover from a lost quorum, and `sim core`
//! does not test new epochs.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kagero_raft::{
    ClusterId, Configuration, Entry, Envelope, Input, Message, Payload, PeerId, Role, Start,
};
use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::checkers::{Cause, CauseKind, is_quorum};
use super::coverage::Counter;
use super::network::Event;
use super::parameters::ELECTION_TIMEOUT;
use super::peer::{CORRECT_RATE, Clock};
use super::world::{CLUSTER, World};

/// The largest jump of a clock.
const JUMP_MAX: Duration = Duration::from_millis(400);
/// Maximum number of peers in one run, dead ones included.
pub const PEERS_MAX: u64 = 9;

impl World {
    /// Injects the faults that are due now.
    pub(super) fn inject_faults(&mut self) {
        if self.chance_per_mille(self.parameters.crash_chance) {
            self.crash();
        }
        if self.chance_per_mille(self.parameters.pause_chance) {
            self.pause();
        }
        if self.chance_per_mille(self.parameters.membership_change_chance) {
            self.change_membership();
        }
        if self.parameters.follows_membership_plan {
            self.maybe_follow_membership_plan();
        }
        if self.chance_per_mille(self.parameters.transfer_chance) {
            self.request_transfer();
        }
        // These reports have no chance of their own; they share the chance of transfers.
        if self.chance_per_mille(self.parameters.transfer_chance) {
            self.report_unreachable();
        }
        if self.chance_per_mille(self.parameters.cut_chance) {
            self.cut_network();
        }
        if self.chance_per_mille(self.parameters.repair_chance) && !self.cut_links.is_empty() {
            self.coverage.increment(Counter::CutsRepaired);
            self.trace_event(|_| "mend".into());
            self.cut_links.clear();
        }
        if self.chance_per_mille(self.parameters.clock_jump_chance) {
            self.jump_clock();
        }
        if self.chance_per_mille(self.parameters.foreign_message_chance) {
            self.misdeliver();
        }
        if self.chance_per_mille(self.parameters.foreign_message_chance) {
            self.forge_foreign_message();
        }
    }

    fn request_transfer(&mut self) {
        if let (Some(from), Some(to)) = (
            self.random_self_declared_leader(),
            self.random_running_peer(),
        ) {
            self.coverage.increment(Counter::TransferAsked);
            self.step(from, Input::Transfer(to), Cause::new(CauseKind::Other));
        }
    }

    /// Reports to a peer that another peer is unreachable. The report may be wrong, as with a real transport.
    fn report_unreachable(&mut self) {
        if let (Some(observer), Some(unreachable_peer)) =
            (self.random_running_peer(), self.random_running_peer())
        {
            self.coverage.increment(Counter::FalseUnreachableReport);
            self.step(
                observer,
                Input::Unreachable(unreachable_peer),
                Cause::new(CauseKind::Other),
            );
        }
    }

    /// Cuts one direction of the link between two peers, or isolates one or two peers from the rest. Some peers are
    /// then told that a peer on the other side is unreachable.
    fn cut_network(&mut self) {
        let peers: Vec<PeerId> = self.peers.keys().copied().collect();
        if self.chance_per_mille(400) {
            let pair = peers.choose_multiple(&mut self.rng, 2).copied();
            let pair: Vec<PeerId> = pair.collect();
            if let [from, to] = pair[..] {
                self.coverage.increment(Counter::CutOneWay);
                self.trace_event(|_| format!("cut n{}→n{}", from.0, to.0));
                self.cut_links.insert((from, to));
            }
            return;
        }
        let isolated_count = self.rng.random_range(1..=2);
        let isolated = peers
            .choose_multiple(&mut self.rng, isolated_count)
            .copied();
        let mut isolated: BTreeSet<PeerId> = isolated.collect();
        // Often isolate the leader, because it then writes entries that the next leader must replace.
        if self.chance_per_mille(500)
            && let Some(leader) = self.random_self_declared_leader()
        {
            isolated = [leader].into();
        }
        self.coverage.increment(Counter::CutOff);
        self.trace_event(|_| format!("cut off {isolated:?}"));
        let should_report_unreachable = self.chance_per_mille(300);
        for from in &peers {
            for to in &peers {
                if isolated.contains(from) == isolated.contains(to) {
                    continue;
                }
                self.cut_links.insert((*from, *to));
                if should_report_unreachable
                    && self.chance_per_mille(500)
                    && !self.peers[from].paused
                {
                    self.coverage.increment(Counter::FalseUnreachableReport);
                    self.step(*from, Input::Unreachable(*to), Cause::new(CauseKind::Other));
                }
            }
        }
    }

    /// Crashes a peer if the others still have a quorum without it.
    fn crash(&mut self) {
        let Some(victim) = self.peers.keys().copied().choose(&mut self.rng) else {
            return;
        };
        if !self.has_quorums_without(victim) {
            return;
        }
        let is_leader = self.peers[&victim].raft.role() == Role::Leader;
        self.coverage.increment(Counter::Crashed);
        self.coverage
            .increment_if(Counter::CrashedLeader, is_leader);
        self.trace_event(|_| format!("n{} dies", victim.0));
        self.peers.remove(&victim);
        self.dead.insert(victim);
        self.clients.forget(victim);
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            if self.chance_per_mille(400) && !self.peers[&peer].paused {
                self.coverage.increment(Counter::TrueUnreachableReport);
                self.step(
                    peer,
                    Input::Unreachable(victim),
                    Cause::new(CauseKind::Other),
                );
            }
        }
        if self.parameters.follows_membership_plan && self.next_peer_id <= PEERS_MAX {
            self.add_peer();
        }
    }

    /// Adds a new peer without any state.
    pub(super) fn add_peer(&mut self) -> PeerId {
        let peer = PeerId(self.next_peer_id);
        self.next_peer_id += 1;
        self.start(peer, Start::Join);
        peer
    }

    /// Whether every configuration still has a living quorum without `victim`. This covers the configurations in logs
    /// and in undelivered messages.
    fn has_quorums_without(&self, victim: PeerId) -> bool {
        let is_alive = |peer: PeerId| peer != victim && self.peers.contains_key(&peer);
        let keeps_quorum = |configuration: &Configuration| {
            configuration.voters.is_empty() || is_quorum(configuration, is_alive)
        };
        let mut logs = self.peers.values().map(|peer| peer.raft.log());
        let mut in_flight = self.queue.messages();
        let inboxes = self.peers.values().flat_map(|peer| &peer.inbox);
        logs.all(|log| log.configurations().all(|(_, c)| keeps_quorum(c)))
            && in_flight.all(|envelope| configurations_in(envelope).all(keeps_quorum))
            && inboxes
                .into_iter()
                .all(|envelope| configurations_in(envelope).all(keeps_quorum))
    }

    fn pause(&mut self) {
        let Some(id) = self.random_running_peer() else {
            return;
        };
        let pause = self.random_up_to(ELECTION_TIMEOUT * 4);
        self.trace_event(|_| format!("n{} pauses for {} ms", id.0, pause.as_millis()));
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        peer.paused = true;
        let is_leader = peer.raft.role() == Role::Leader;
        self.coverage.increment(Counter::Paused);
        self.coverage.increment_if(Counter::PausedLeader, is_leader);
        self.queue.push(self.now + pause, Event::Resume(id));
    }

    /// Resumes a paused peer. Its clock has jumped ahead. The peer reads its waiting messages either before or after
    /// the tick in which it notices the jump.
    pub(super) fn resume(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.paused) else {
            return;
        };
        peer.paused = false;
        let inbox = std::mem::take(&mut peer.inbox);
        self.coverage.increment(Counter::Resumed);
        self.trace_event(|_| format!("n{} goes on", id.0));
        let should_tick_first = self.chance_per_mille(500);
        if should_tick_first {
            self.step(id, Input::Tick, Cause::new(CauseKind::Tick));
        }
        for envelope in inbox {
            self.deliver(envelope);
        }
        self.step(id, Input::Tick, Cause::new(CauseKind::Tick));
    }

    fn jump_clock(&mut self) {
        let distance = self.random_up_to(JUMP_MAX);
        let jumps_ahead = self.chance_per_mille(600);
        let Some(id) = self.random_running_peer() else {
            return;
        };
        let (now, jump_back_max) = (self.now, ELECTION_TIMEOUT);
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let (reading, rate_per_mille) =
            (peer.clock.local_time_at(now), peer.clock.rate_per_mille());
        let new_reading = if jumps_ahead {
            reading + distance
        } else {
            reading.saturating_sub(distance.min(jump_back_max))
        };
        peer.clock.set(now, new_reading, rate_per_mille);
        peer.next_tick_at = peer.clock.true_time_of(peer.raft.deadline()).max(now);
        let counter = if jumps_ahead {
            Counter::ClockAhead
        } else {
            Counter::ClockBack
        };
        self.coverage.increment(counter);
        self.trace_event(|_| {
            format!(
                "n{}'s clock jumps from {reading:?} to {new_reading:?}",
                id.0
            )
        });
    }

    /// Delivers a message to the wrong peer, as happens when an address is reused.
    fn misdeliver(&mut self) {
        let Some(envelope) = self.random_message() else {
            return;
        };
        let Some(to) = self.random_running_peer() else {
            return;
        };
        if to != envelope.to && to != envelope.from {
            self.coverage.increment(Counter::Misdelivered);
            self.deliver_foreign(to, envelope);
        }
    }

    /// Delivers a message of another cluster or epoch: either a modified copy of a real message, or an append with a
    /// forged entry.
    fn forge_foreign_message(&mut self) {
        let Some(mut envelope) = self.random_message() else {
            return;
        };
        let Some(peer) = self.peers.get(&envelope.to).filter(|peer| !peer.paused) else {
            return;
        };
        let log = peer.raft.log();
        let term = envelope.term.max(peer.raft.term()) + 1;
        if self.rng.random() {
            let index = log.last() + 1;
            let payload = Payload::Command(Bytes::from_static(b"forged"));
            envelope.message = Message::Append {
                prev: log.last(),
                prev_term: log.last_term(),
                commit: index,
                round: 0,
                entries: vec![Entry {
                    index,
                    term,
                    payload,
                }],
            };
        }
        envelope.term = term;
        envelope.cluster = if self.rng.random() {
            ClusterId {
                id: CLUSTER.id + 1,
                ..CLUSTER
            }
        } else {
            // Chooses the previous or the next epoch at random.
            let epoch = CLUSTER.epoch + 1 - 2 * u64::from(self.rng.random::<bool>());
            ClusterId { epoch, ..CLUSTER }
        };
        self.coverage.increment(Counter::Foreign);
        self.deliver_foreign(envelope.to, envelope);
    }

    fn deliver_foreign(&mut self, to: PeerId, envelope: Envelope) {
        let writes_after = match &envelope.message {
            Message::Append { prev, .. } => Some(*prev),
            _ => None,
        };
        let cause = Cause {
            kind: CauseKind::Foreign,
            from: Some(envelope.from),
            writes_after,
        };
        self.step(to, Input::Message(envelope), cause);
    }

    fn random_message(&mut self) -> Option<Envelope> {
        let in_flight_count = self.queue.messages().count();
        let position = self.rng.random_range(0..in_flight_count.max(1));
        self.queue.messages().nth(position).cloned()
    }

    /// Ends every fault: repairs the network, resumes all paused peers, and corrects all clocks.
    pub(super) fn end_faults(&mut self) {
        self.trace_event(|_| "calm".into());
        self.parameters = self.parameters.without_faults();
        self.cut_links.clear();
        for id in self.peers.keys().copied().collect::<Vec<_>>() {
            if let Some(peer) = self.peers.get_mut(&id) {
                let reading = peer.local_time;
                peer.clock = Clock::new(self.now, reading, CORRECT_RATE);
                peer.next_tick_at = peer.clock.true_time_of(peer.raft.deadline()).max(self.now);
            }
            self.resume(id);
        }
    }
}

fn configurations_in(envelope: &Envelope) -> impl Iterator<Item = &Configuration> {
    let entries = match &envelope.message {
        Message::Append { entries, .. } => entries.as_slice(),
        _ => &[],
    };
    let snapshot_configuration = match &envelope.message {
        Message::Chunk(chunk) => chunk.configuration.as_ref(),
        _ => None,
    };
    let entries = entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Configuration(configuration) => Some(configuration),
        Payload::Empty | Payload::Command(_) => None,
    });
    entries.chain(snapshot_configuration)
}
