//! [`Clients`]: the simulated clients. They write through the peer that seems to be the leader, and retry with the same
//! proposal id. They also read and watch at any peer.
//!
//! The peer that accepts a write gives it an index and a term. The write is acknowledged only when that peer applies an
//! entry with this index and term. The checkers compare the cluster's later state with the responses that clients
//! received.

use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_raft::{Answer, Index, Input, PeerId, Rejected, Tag, Term};
use kagero_store::{Applied, Command, Compare, Operation, Outcome, ProposalId, Transaction};
use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::checkers::acknowledged::Acknowledged;
use super::checkers::reads::Reads;
use super::checkers::{Cause, CauseKind, Verdict, watches};
use super::coverage::Counter;
use super::peer::StateMachine;
use super::world::World;

/// Number of commands in a burst; together they exceed the limit for uncommitted bytes.
const BURST_COMMANDS: usize = 24;
/// The keys that clients write.
const KEYS: [&str; 6] = ["a", "a/1", "a/2", "b/1", "b/2", "c"];

#[derive(Debug)]
struct Write {
    id: ProposalId,
    command: Bytes,
}

/// Pending requests.
#[derive(Debug, Default)]
pub struct Clients {
    /// One counter numbers both the writes and the tags that identify requests to a peer. This is its last value.
    last_number: u64,
    /// Writes that are not acknowledged, by their number.
    unacknowledged: BTreeMap<u64, Write>,
    /// The numbers of the writes in each proposal that the core has not answered yet.
    proposed: BTreeMap<Tag, Vec<u64>>,
    /// Accepted writes that wait to be applied. Maps (peer, log index) to the (term, number) of each such write.
    waiting: BTreeMap<(PeerId, Index), Vec<(Term, u64)>>,
    /// Checks that reads are linearizable.
    pub(super) reads: Reads,
    /// Checks that no acknowledged write is lost.
    pub(super) acknowledged: Acknowledged,
}

impl Clients {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Forgets the requests to a peer that died.
    pub(super) fn forget(&mut self, peer: PeerId) {
        self.waiting
            .retain(|(asked_peer, _), _| *asked_peer != peer);
        self.reads.forget(peer);
    }
}

impl World {
    /// Makes one random request.
    pub(super) fn send_random_request(&mut self) {
        let Some(peer) = self.random_running_peer() else {
            return;
        };
        match self.rng.random_range(0..100) {
            0..40 => {
                let likely_leader = self.random_self_declared_leader().unwrap_or(peer);
                let to = if self.chance_per_mille(800) {
                    likely_leader
                } else {
                    peer
                };
                let count = if self.chance_per_mille(60) {
                    BURST_COMMANDS
                } else {
                    self.rng.random_range(1..4)
                };
                self.write(to, count);
            }
            40..50 => self.retry_random_write(peer),
            50..75 => self.read(peer),
            75..92 => {
                // A peer that wrongly believes that it is the leader must notice its mistake when it gets a read.
                for leader in self.self_declared_leaders() {
                    self.read(leader);
                }
            }
            _ => self.watch(peer),
        }
    }

    /// Proposes new commands to a peer.
    pub(super) fn write(&mut self, to: PeerId, count: usize) {
        let write_numbers: Vec<u64> = (0..count).map(|_| self.new_command()).collect();
        self.propose(to, write_numbers);
    }

    fn propose(&mut self, to: PeerId, write_numbers: Vec<u64>) {
        let is_leader = self
            .peers
            .get(&to)
            .is_some_and(|p| p.raft.leader() == Some(to));
        self.coverage
            .increment_if(Counter::ProposedToFollower, !is_leader);
        let tag = self.clients.next_number();
        let unacknowledged = &self.clients.unacknowledged;
        let payloads = write_numbers
            .iter()
            .filter_map(|number| unacknowledged.get(number));
        let payloads: Vec<Bytes> = payloads.map(|write| write.command.clone()).collect();
        let count = payloads.len();
        self.clients.proposed.insert(tag, write_numbers);
        self.step(
            to,
            Input::Propose(tag, payloads),
            Cause::new(CauseKind::Propose(count)),
        );
    }

    fn retry_random_write(&mut self, peer: PeerId) {
        let Some(number) = self
            .clients
            .unacknowledged
            .keys()
            .copied()
            .choose(&mut self.rng)
        else {
            return;
        };
        let to = self.random_self_declared_leader().unwrap_or(peer);
        self.coverage.increment(Counter::Retried);
        self.propose(to, vec![number]);
    }

    /// Creates a command that writes one or two keys. Some commands are conditional on the first key's revision.
    /// Returns the number of the write.
    fn new_command(&mut self) -> u64 {
        let number = self.clients.next_number();
        let mut keys = KEYS.choose_multiple(&mut self.rng, 2).copied();
        let (first_key, second_key) = (keys.next().unwrap_or("a"), keys.next());
        let second_key = second_key.filter(|_| self.rng.random_ratio(1, 4));
        let mut operations = Vec::new();
        for key in std::iter::once(first_key).chain(second_key) {
            let key = key.to_owned();
            operations.push(if self.rng.random_ratio(1, 6) {
                Operation::Delete { key }
            } else {
                let value = Bytes::from(format!("v{number}"));
                Operation::Put { key, value }
            });
        }
        let mut compare = Vec::new();
        if self.rng.random_ratio(1, 3) {
            let current_revision = self
                .state_checker
                .model
                .rows
                .get(first_key)
                .map_or(0, |row| row.mod_revision);
            // An offset of 1 makes the comparison fail, unless the key changes in the meantime.
            let revision_offset = u64::from(self.rng.random_ratio(1, 3));
            compare.push(Compare {
                key: first_key.to_owned(),
                mod_revision: current_revision + revision_offset,
            });
        }
        let id = ProposalId {
            origin: 1,
            sequence: number,
        };
        let transaction = Transaction {
            compare,
            operations,
        };
        let command = Command {
            id,
            time_ms: 0,
            transaction,
        };
        let command = command.encode();
        self.clients
            .unacknowledged
            .insert(number, Write { id, command });
        number
    }

    /// Asks a peer for a linearizable read.
    pub(super) fn read(&mut self, peer: PeerId) {
        let tag = self.clients.next_number();
        let lower_bounds = (
            self.history.committed_up_to(),
            self.state_checker.model.revision,
        );
        self.clients.reads.on_request(tag, peer, lower_bounds);
        self.step(peer, Input::Read(tag), Cause::new(CauseKind::Other));
    }

    fn watch(&mut self, peer: PeerId) {
        let Some(peer_state) = self.peers.get(&peer) else {
            return;
        };
        let machine = &peer_state.machine;
        let after = self.rng.random_range(0..=machine.store.revision());
        let prefix = *["", "a", "a/", "b/"].choose(&mut self.rng).unwrap_or(&"");
        match watches::check(peer, machine, &self.state_checker.changes, (after, prefix)) {
            Ok(true) => self.coverage.increment(Counter::WatchServed),
            Ok(false) => self.coverage.increment(Counter::WatchCompacted),
            Err(text) => self.fail("watches", text),
        }
    }

    /// Handles a peer's answer to a proposal or a membership change.
    pub(super) fn on_proposed(&mut self, peer: PeerId, (tag, answer): Answer<(Index, Term)>) {
        if let Err(refusal) = &answer {
            self.count_refusal(refusal);
        }
        let Some(write_numbers) = self.clients.proposed.remove(&tag) else {
            return;
        };
        if let Ok((first_index, term)) = answer {
            for (index, number) in (first_index..).zip(write_numbers) {
                let waiting = self.clients.waiting.entry((peer, index)).or_default();
                waiting.push((term, number));
            }
        }
    }

    fn count_refusal(&mut self, refusal: &Rejected) {
        self.coverage.increment(match refusal {
            Rejected::NotLeader { .. } => Counter::RefusedNotLeader,
            Rejected::Overloaded => Counter::RefusedOverloaded,
            Rejected::Transferring => Counter::RefusedTransferring,
            Rejected::ChangeInFlight => Counter::RefusedChangeInFlight,
            Rejected::InvalidChange(_) => Counter::RefusedInvalid,
        });
    }

    /// Handles an entry that a peer applied. If a client waits at that peer for this index, the client learns whether
    /// its proposal was committed.
    pub(super) fn on_applied(
        &mut self,
        peer: PeerId,
        (index, term): (Index, Term),
        applied: Option<&Applied>,
    ) -> Verdict {
        if let Some(Applied { outcome, events }) = applied {
            let is_conflict = matches!(outcome, Outcome::Conflict { .. });
            self.coverage.increment_if(Counter::Conflicted, is_conflict);
            // A repeated proposal yields no events, and gets the revision of its first execution.
            let is_earlier_revision = matches!(outcome, Outcome::Committed { revision } if *revision < self.state_checker.model.revision);
            self.coverage
                .increment_if(Counter::Repeated, events.is_empty() && is_earlier_revision);
        }
        let Some(waiting) = self.clients.waiting.remove(&(peer, index)) else {
            return Ok(());
        };
        for (proposed_term, number) in waiting {
            if proposed_term != term {
                self.coverage.increment(Counter::ProposalLost);
                continue;
            }
            // If the write is not in `unacknowledged`, it was acknowledged earlier, and this entry is a retry.
            if let Some(write) = self.clients.unacknowledged.remove(&number) {
                self.coverage.increment(Counter::Acknowledged);
                let position = (index, term);
                self.clients.acknowledged.acknowledge(
                    write.id,
                    &write.command,
                    position,
                    &self.history,
                )?;
            }
        }
        Ok(())
    }

    /// Handles a snapshot that a peer installed: clients that wait there for the skipped entries get no answer.
    pub(super) fn on_restored(&mut self, peer: PeerId, up_to: Index) {
        let waiting = &mut self.clients.waiting;
        waiting.retain(|(asked_peer, index), _| *asked_peer != peer || *index > up_to);
    }

    /// Handles a peer's answers to reads.
    pub(super) fn on_reads(&mut self, peer: PeerId, answers: Vec<Answer<Index>>) -> Verdict {
        let is_leader = self
            .peers
            .get(&peer)
            .is_some_and(|p| p.raft.leader() == Some(peer));
        for (tag, answer) in answers {
            if let Err(refusal) = &answer {
                self.count_refusal(refusal);
                self.coverage.increment(Counter::ReadRefused);
            }
            self.coverage
                .increment_if(Counter::ReadForwarded, answer.is_ok() && !is_leader);
            self.clients.reads.on_answer(tag, peer, answer.ok())?;
        }
        if let Some(StateMachine { store, applied, .. }) = self.peers.get(&peer).map(|p| &p.machine)
        {
            let progress = (*applied, store.revision());
            let served = self.clients.reads.serve(peer, progress)?;
            self.coverage.add(Counter::ReadServed, served);
        }
        Ok(())
    }
}
