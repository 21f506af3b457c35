//! Linearizable reads without log entries: ReadIndex (dissertation 6.4), in batches.
//!
//! Every append carries the number of the leader's current read round, and every answer returns it. When a quorum has
//! returned it, no other peer led when the round began, so reads are safe at the commit index of that moment. Only one
//! round is in progress at a time, and it serves all reads that came before it. In the same way a follower has only one
//! batch of reads at its leader. There are no lease reads, because they would trust clocks.

use super::message::Message;
use super::node::{Raft, RoleState};
use super::pending_reads::{Round, SentBatch};
use super::types::{Index, PeerId, Rejected, Tag};

/// Maximum reads that wait for a round or for the leader's answer; more are refused. About 1 MiB of memory.
const READS_WAITING_MAX: usize = 65_536;

impl Raft {
    pub(super) fn on_read(&mut self, tag: Tag) {
        let waiting = match &mut self.role {
            RoleState::Leader(leadership) if leadership.readers.own.len() < READS_WAITING_MAX => {
                return leadership.readers.own.push(tag);
            }
            RoleState::Leader(_) => READS_WAITING_MAX,
            _ => self.forwarding.waiting.len(),
        };
        if waiting >= READS_WAITING_MAX {
            return self.out.ready.reads.push((tag, Err(Rejected::Overloaded)));
        }
        if self.leader.is_none() {
            let refusal = self.not_leader();
            return self.out.ready.reads.push((tag, Err(refusal)));
        }
        self.forwarding.waiting.push(tag);
        self.forward_reads();
    }

    pub(super) fn on_forwarded_read(&mut self, from: PeerId, batch: u64) {
        match &mut self.role {
            RoleState::Leader(leadership) => {
                let newest = leadership.readers.batches.entry(from).or_default();
                *newest = batch.max(*newest);
            }
            _ => self
                .out
                .send(from, Message::ReadReply { batch, index: None }),
        }
    }

    pub(super) fn on_read_reply(&mut self, batch: u64, index: Option<Index>) {
        if batch != self.forwarding.batch {
            return;
        }
        let Some(asked) = self.forwarding.asked.take() else {
            return;
        };
        let answer = index.ok_or_else(|| self.not_leader());
        let reads = asked.tags.into_iter().map(|tag| (tag, answer.clone()));
        self.out.ready.reads.extend(reads);
        self.forward_reads();
    }

    /// Asks the leader again if it has not answered within a heartbeat. After an election timeout the reads fail.
    pub(super) fn retry_forwarded_reads(&mut self) {
        let (now, leader) = (self.now, self.leader);
        let Some(asked) = &mut self.forwarding.asked else {
            return;
        };
        if now.saturating_sub(asked.first_sent_at) >= self.config.election_timeout {
            self.fail_forwarded_reads();
        } else if let Some(leader) = leader
            && now.saturating_sub(asked.last_sent_at) >= self.config.heartbeat
        {
            asked.last_sent_at = now;
            let batch = self.forwarding.batch;
            self.out.send(leader, Message::Read { batch });
        }
    }

    /// Fails all forwarded reads, because the leader has changed or does not answer.
    pub(super) fn fail_forwarded_reads(&mut self) {
        let refusal = self.not_leader();
        let asked = self.forwarding.asked.take();
        let waiting = std::mem::take(&mut self.forwarding.waiting);
        let tags = asked.into_iter().flat_map(|asked| asked.tags);
        for tag in tags.chain(waiting) {
            self.out.ready.reads.push((tag, Err(refusal.clone())));
        }
    }

    /// Fails the reads of this peer's callers, because it no longer leads. Followers notice the change by themselves.
    pub(super) fn fail_leader_reads(&mut self) {
        let Some(leadership) = self.leadership() else {
            return;
        };
        let asked = leadership
            .current_round
            .take()
            .map(|round| round.readers.own);
        let readers = std::mem::take(&mut leadership.readers).own;
        for tag in asked.into_iter().flatten().chain(readers) {
            let refusal = Rejected::NotLeader { leader: None };
            self.out.ready.reads.push((tag, Err(refusal)));
        }
    }

    /// Finishes the round if a quorum has answered it, then starts the next. A single voter needs no answers.
    pub(super) fn advance_reads(&mut self) {
        self.finish_round();
        if self.begin_round() {
            self.replicate_all();
            self.finish_round();
        }
    }

    fn begin_round(&mut self) -> bool {
        let commit = self.log.commit();
        let RoleState::Leader(leadership) = &mut self.role else {
            return false;
        };
        // A new leader knows what is committed only after it has committed an entry of its own term.
        if leadership.current_round.is_some()
            || leadership.readers.len() == 0
            || commit < leadership.first
        {
            return false;
        }
        leadership.round += 1;
        leadership.current_round = Some(Round {
            number: leadership.round,
            index: commit,
            readers: std::mem::take(&mut leadership.readers),
        });
        self.counters.read_rounds += 1;
        true
    }

    fn finish_round(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let Some(asked) = &leadership.current_round else {
            return;
        };
        let (configuration, id) = (self.log.configuration(), self.out.id);
        if !leadership.is_quorum(configuration, id, |peer| peer.round >= asked.number) {
            return;
        }
        let Some(Round { index, readers, .. }) = leadership.current_round.take() else {
            return;
        };
        for tag in readers.own {
            self.out.ready.reads.push((tag, Ok(index)));
        }
        for (peer, batch) in readers.batches {
            let index = Some(index);
            self.out.send(peer, Message::ReadReply { batch, index });
        }
    }

    fn forward_reads(&mut self) {
        let Some(leader) = self.leader else {
            return;
        };
        if self.forwarding.asked.is_some() || self.forwarding.waiting.is_empty() {
            return;
        }
        self.forwarding.batch += 1;
        self.forwarding.asked = Some(SentBatch {
            tags: std::mem::take(&mut self.forwarding.waiting),
            first_sent_at: self.now,
            last_sent_at: self.now,
        });
        let batch = self.forwarding.batch;
        self.out.send(leader, Message::Read { batch });
    }
}
