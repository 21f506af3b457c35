//! Linearizable reads that write no log entries. This is the ReadIndex method (Ongaro's dissertation, 6.4), with
//! batching.
//!
//! The leader confirms its leadership in numbered *read rounds*. Every append carries the number of the current round,
//! and every answer repeats that number. Once a quorum has repeated the number, the leader knows that it was still the
//! leader when the round began. So reads are safe at the commit index of that moment, which is the *read index*.
//!
//! Only one round is in progress at a time. A round serves all reads that arrived before it began. Similarly, a follower
//! sends only one batch of reads to its leader at a time. There are no lease reads, because leases depend on clocks.

use super::message::Message;
use super::node::{Raft, RoleState};
use super::pending_reads::{ReadRound, SentBatch};
use super::types::{Index, PeerId, Rejected, Tag};

/// The maximum number of reads that wait for a round or for the leader's answer. Further reads are refused. This many
/// reads take about 1 MiB of memory.
const READS_WAITING_MAX: usize = 65_536;

impl Raft {
    /// Queues the read that has the id `tag`. A leader queues it for the next round, and a follower for its next batch
    /// to the leader. Refuses the read if the queue is full or no leader is known.
    pub(super) fn on_read(&mut self, tag: Tag) {
        let waiting_count = match &mut self.role {
            RoleState::Leader(leadership) if leadership.reads.own.len() < READS_WAITING_MAX => {
                return leadership.reads.own.push(tag);
            }
            RoleState::Leader(_) => READS_WAITING_MAX, // the leader's queue is full
            _ => self.forwarded_reads.waiting.len(),
        };
        if waiting_count >= READS_WAITING_MAX {
            return self.out.ready.reads.push((tag, Err(Rejected::Overloaded)));
        }
        if self.leader.is_none() {
            let refusal = self.not_leader_error();
            return self.out.ready.reads.push((tag, Err(refusal)));
        }
        self.forwarded_reads.waiting.push(tag);
        self.forward_reads();
    }

    /// Queues a follower's batch for the next round. If this peer is not the leader, answers without an index.
    pub(super) fn on_forwarded_read(&mut self, from: PeerId, batch: u64) {
        match &mut self.role {
            RoleState::Leader(leadership) => {
                let newest_batch = leadership.reads.batches.entry(from).or_default();
                *newest_batch = batch.max(*newest_batch);
            }
            _ => self
                .out
                .send(from, Message::ReadReply { batch, index: None }),
        }
    }

    /// Answers the reads of the batch that was sent to the leader. `index` is `None` if the peer that replied is no
    /// longer the leader.
    pub(super) fn on_read_reply(&mut self, batch: u64, index: Option<Index>) {
        if batch != self.forwarded_reads.batch {
            return;
        }
        let Some(sent_batch) = self.forwarded_reads.sent_batch.take() else {
            return;
        };
        let answer = index.ok_or_else(|| self.not_leader_error());
        let reads = sent_batch.tags.into_iter().map(|tag| (tag, answer.clone()));
        self.out.ready.reads.extend(reads);
        self.forward_reads();
    }

    /// Asks the leader again if it has not answered within a heartbeat. After an election timeout the reads fail.
    pub(super) fn retry_forwarded_reads(&mut self) {
        let (now, leader) = (self.now, self.leader);
        let Some(sent_batch) = &mut self.forwarded_reads.sent_batch else {
            return;
        };
        if now.saturating_sub(sent_batch.first_sent_at) >= self.config.election_timeout {
            self.fail_forwarded_reads();
        } else if let Some(leader) = leader
            && now.saturating_sub(sent_batch.last_sent_at) >= self.config.heartbeat
        {
            sent_batch.last_sent_at = now;
            let batch = self.forwarded_reads.batch;
            self.out.send(leader, Message::Read { batch });
        }
    }

    /// Fails all forwarded reads, because the leader has changed or does not answer.
    pub(super) fn fail_forwarded_reads(&mut self) {
        let refusal = self.not_leader_error();
        let sent_batch = self.forwarded_reads.sent_batch.take();
        let waiting = std::mem::take(&mut self.forwarded_reads.waiting);
        let tags = sent_batch
            .into_iter()
            .flat_map(|sent_batch| sent_batch.tags);
        for tag in tags.chain(waiting) {
            self.out.ready.reads.push((tag, Err(refusal.clone())));
        }
    }

    /// Fails the reads that were requested on this peer, because this peer is no longer the leader. Followers are not
    /// told about their batches, because they notice the change of leader by themselves.
    pub(super) fn fail_leader_reads(&mut self) {
        let Some(leadership) = self.leadership() else {
            return;
        };
        let current_reads = leadership.current_round.take().map(|round| round.reads.own);
        let queued_reads = std::mem::take(&mut leadership.reads).own;
        for tag in current_reads.into_iter().flatten().chain(queued_reads) {
            let refusal = Rejected::NotLeader { leader: None };
            self.out.ready.reads.push((tag, Err(refusal)));
        }
    }

    /// Finishes the current round if a quorum has answered, then starts the next round. A leader that is the only voter
    /// needs no answers, so it finishes the new round at once.
    pub(super) fn advance_reads(&mut self) {
        self.finish_round();
        if self.begin_round() {
            self.replicate_all();
            self.finish_round();
        }
    }

    /// Begins a round if reads are waiting and no round is in progress. Returns whether a round began.
    fn begin_round(&mut self) -> bool {
        let commit = self.log.commit();
        let RoleState::Leader(leadership) = &mut self.role else {
            return false;
        };
        // A new leader knows what is committed only after it has committed an entry of its own term.
        if leadership.current_round.is_some()
            || leadership.reads.len() == 0
            || commit < leadership.first_index
        {
            return false;
        }
        leadership.round += 1;
        leadership.current_round = Some(ReadRound {
            number: leadership.round,
            index: commit,
            reads: std::mem::take(&mut leadership.reads),
        });
        self.counters.read_rounds += 1;
        true
    }

    /// Answers the reads of the current round, if a quorum has repeated the round's number.
    fn finish_round(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let Some(round) = &leadership.current_round else {
            return;
        };
        let (configuration, id) = (self.log.configuration(), self.out.id);
        if !leadership.is_quorum(configuration, id, |peer| peer.round >= round.number) {
            return;
        }
        let Some(ReadRound { index, reads, .. }) = leadership.current_round.take() else {
            return;
        };
        for tag in reads.own {
            self.out.ready.reads.push((tag, Ok(index)));
        }
        for (peer, batch) in reads.batches {
            let index = Some(index);
            self.out.send(peer, Message::ReadReply { batch, index });
        }
    }

    /// Sends the waiting reads to the leader as one batch, unless an earlier batch is still unanswered.
    fn forward_reads(&mut self) {
        let Some(leader) = self.leader else {
            return;
        };
        if self.forwarded_reads.sent_batch.is_some() || self.forwarded_reads.waiting.is_empty() {
            return;
        }
        self.forwarded_reads.batch += 1;
        self.forwarded_reads.sent_batch = Some(SentBatch {
            tags: std::mem::take(&mut self.forwarded_reads.waiting),
            first_sent_at: self.now,
            last_sent_at: self.now,
        });
        let batch = self.forwarded_reads.batch;
        self.out.send(leader, Message::Read { batch });
    }
}
