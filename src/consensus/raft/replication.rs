//! Log replication: propose, send, append, acknowledge, commit.
//!
//! An append without entries is both a heartbeat and a consistency check. Every append carries the index and term of
//! the preceding entry (`prev`, `prev_term`). A follower that missed entries refuses the append, and the leader sends
//! the entries again.
//!
//! Appends are pipelined, except while the leader is still searching for the index where a follower's log matches
//! (`progress.rs`). Followers learn the commit index from the next append. If there is nothing to append, the leader
//! sends a `Committed` message, which needs no answer.
//!
//! Each append also carries `round`, the number of the newest *read round*. In a read round, the leader confirms with a
//! quorum that it still leads (`read.rs`).

use std::time::Duration;

use bytes::Bytes;

use super::leadership::{Leadership, Outbox};
use super::log::Log;
use super::message::Message;
use super::node::{Raft, RoleState};
use super::progress::{Progress, State};
use super::types::{Config, Entry, Index, Payload, PeerId, Rejected, Term};

impl Raft {
    /// Appends the payloads as one batch with consecutive indexes, and returns the first index and the term. If the
    /// payloads are rejected, returns the reason.
    pub(super) fn propose(&mut self, payloads: Vec<Bytes>) -> Result<(Index, Term), Rejected> {
        let RoleState::Leader(leadership) = &self.role else {
            return Err(self.not_leader_error());
        };
        if leadership.transfer.is_some() {
            return Err(Rejected::Transferring);
        }
        let uncommitted_bytes = self.log.uncommitted_bytes();
        let batch_bytes: usize = payloads.iter().map(Bytes::len).sum();
        // A batch above the limit is accepted if no entry is uncommitted. Otherwise the batch could never be accepted.
        if uncommitted_bytes > 0
            && uncommitted_bytes + batch_bytes > self.config.uncommitted_bytes_max
        {
            return Err(Rejected::Overloaded);
        }
        let first = self.log.last() + 1;
        for payload in payloads {
            self.log.push(self.out.term, Payload::Command(payload));
        }
        Ok((first, self.out.term))
    }

    /// Sends to every member as many entries as its window (the limit on data in flight) allows. Also sends the newest
    /// read round and commit index, if no append has carried them yet.
    pub(super) fn replicate_all(&mut self) {
        self.for_each_member(|sender| {
            sender.send_entries();
            if sender.progress.round_sent < sender.round {
                sender.send_empty();
            }
            sender.send_committed();
        });
    }

    /// Sends heartbeats if they are due. Also repeats unanswered probes. A probe is an append that searches for the
    /// index where a member's log matches.
    pub(super) fn send_heartbeats_if_due(&mut self) {
        let next_heartbeat_at = self.now + self.config.heartbeat;
        match &mut self.role {
            RoleState::Leader(leadership) if leadership.heartbeat_at <= self.now => {
                leadership.heartbeat_at = next_heartbeat_at;
                if let Some(transfer) = &mut leadership.transfer {
                    // The target of the leadership transfer may have missed `TimeoutNow`, so send it again.
                    transfer.is_timeout_now_sent = false;
                }
            }
            _ => return,
        }
        self.for_each_member(|sender| {
            sender.retry_unanswered_probe();
            if !sender.send_entries() {
                sender.send_empty();
            }
        });
        self.pause_if_idle();
    }

    fn for_each_member(&mut self, send: impl Fn(&mut MemberSender<'_>)) {
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        for (peer, progress) in &mut leadership.progress {
            send(&mut MemberSender {
                peer: *peer,
                progress,
                log: &self.log,
                config: &self.config,
                now: self.now,
                round: leadership.round,
                out: &mut self.out,
            });
        }
    }

    pub(super) fn on_append(
        &mut self,
        from: PeerId,
        (prev, prev_term): (Index, Term),
        commit: Index,
        round: u64,
        entries: Vec<Entry>,
    ) {
        self.follow(from);
        // Committed entries are in every later leader's log, so the logs match below the commit index.
        if self.log.term(prev) != Some(prev_term) && prev >= self.log.commit() {
            let hint = self
                .log
                .find_match_hint(prev.min(self.log.last()), prev_term);
            let hint = hint.max(self.log.commit());
            let hint_term = self
                .log
                .term(hint)
                .expect("the log has all terms from commit to last");
            let refusal = Message::AppendRefused {
                prev,
                hint,
                hint_term,
                round,
            };
            return self.out.send(from, refusal);
        }
        let matched = self.log.splice(prev, entries).max(self.log.commit());
        self.log
            .commit_to(commit.min(matched).max(self.log.commit()));
        self.drop_outdated_incoming();
        self.out.send(from, Message::Appended { matched, round });
    }

    pub(super) fn on_appended(&mut self, from: PeerId, matched: Index, round: u64) {
        let (base, last, now) = (self.log.base(), self.log.last(), self.now);
        let Some(progress) = self.record_reply(from, round) else {
            return;
        };
        assert!(
            matched <= last,
            "a follower matched beyond the leader's log"
        );
        let was_sending_snapshot = matches!(progress.state, State::Snapshot(_));
        progress.on_matched(matched, base, last, now);
        if was_sending_snapshot && matches!(progress.state, State::Replicate) {
            self.counters.snapshots_sent += 1;
        }
    }

    /// Handles `Message::Committed` without a consistency check. No check is needed, because the leader's log only grows
    /// during a term. So the entries that this follower acknowledged in this term still match the leader's log.
    pub(super) fn on_committed(&mut self, from: PeerId, index: Index) {
        self.follow(from);
        assert!(
            index <= self.log.last(),
            "the leader's commit index should be within this follower's log"
        );
        self.log.commit_to(index.max(self.log.commit()));
    }

    pub(super) fn on_append_refused(
        &mut self,
        from: PeerId,
        prev: Index,
        (hint, hint_term): (Index, Term),
        round: u64,
    ) {
        let match_hint = self.log.find_match_hint(hint, hint_term);
        let Some(progress) = self.record_reply(from, round) else {
            return;
        };
        if progress.on_refused(prev, match_hint) {
            self.counters.appends_refused += 1;
        }
    }

    /// Records that a member has replied in this term, and which read round it confirmed. Returns the member's
    /// progress, or `None` if this peer is not the leader or does not know the member.
    pub(super) fn record_reply(&mut self, from: PeerId, round: u64) -> Option<&mut Progress> {
        let now = self.now;
        let progress = self.leadership()?.progress.get_mut(&from)?;
        progress.heard_at = now;
        progress.round = progress.round.max(round);
        Some(progress)
    }

    /// Makes a leader count its own log only up to `index` for a quorum, as if it had not received the rest yet. Returns
    /// whether that has committed entries; the next step gives them out.
    #[doc(hidden)]
    pub fn count_own_log_up_to(&mut self, index: Index) -> bool {
        std::mem::replace(&mut self.own_counted, index) < index && self.advance_commit()
    }

    /// Commits the entries that a quorum has, if the last of these entries is from this leader's own term (dissertation
    /// 3.6.2). Returns true if the commit index grew.
    pub(super) fn advance_commit(&mut self) -> bool {
        let RoleState::Leader(leadership) = &self.role else {
            return false;
        };
        let replicated_index = leadership.quorum_index(&self.log, self.out.id, self.own_counted);
        let can_commit =
            replicated_index > self.log.commit() && replicated_index >= leadership.first_index;
        if can_commit {
            self.log.commit_to(replicated_index);
        }
        can_commit
    }
}

impl Leadership {
    fn quorum_index(&self, log: &Log, own_id: PeerId, own_counted: Index) -> Index {
        log.configuration().quorum_index(|peer| {
            if peer == own_id {
                log.last().min(own_counted)
            } else {
                self.progress
                    .get(&peer)
                    .map_or(0, |progress| progress.matched)
            }
        })
    }
}

/// The state needed to send messages to one member.
struct MemberSender<'a> {
    peer: PeerId,
    progress: &'a mut Progress,
    log: &'a Log,
    config: &'a Config,
    now: Duration,
    round: u64,
    out: &'a mut Outbox,
}

impl MemberSender<'_> {
    /// Sends the entries that the window allows, and returns true if any were sent. If the next entry is no longer in
    /// the log, switches to a snapshot. The switch happens even if appends are in flight, because later entries could
    /// not be checked against the member's log.
    fn send_entries(&mut self) -> bool {
        let awaits_snapshot = matches!(self.progress.state, State::Snapshot(_));
        if self.progress.next <= self.log.base() && !awaits_snapshot {
            self.progress.await_snapshot(self.now);
        }
        let mut sent_any = false;
        while self.progress.next <= self.log.last()
            && let Some(window) = self.progress.window(self.config)
        {
            let (entries, bytes) = self.log.batch(self.progress.next, window);
            self.send(entries, bytes);
            sent_any = true;
        }
        sent_any
    }

    /// Tells the member which of its entries are now committed.
    ///
    /// A member that the new configuration removes gets an empty append instead of `Committed`. `Committed` covers only
    /// acknowledged entries, and the leader will not wait for a removed member's acknowledgement. But the member must
    /// learn that its removal is committed, or it might start an election.
    fn send_committed(&mut self) {
        let commit = self.log.commit();
        if self.progress.commit_sent >= commit || !matches!(self.progress.state, State::Replicate) {
            return;
        }
        if !self.log.configuration().is_member(self.peer) {
            return self.send_empty();
        }
        let index = commit.min(self.progress.matched);
        if self.progress.commit_sent < index {
            self.out.send(self.peer, Message::Committed { index });
            self.progress.commit_sent = index;
        }
    }

    /// Assumes that an unanswered probe was lost, so that the probe is sent again. A member that has been silent for an
    /// election timeout gets no new probe, because the probe's entries would probably be sent in vain.
    fn retry_unanswered_probe(&mut self) {
        let is_responsive = self.progress.silent_for(self.now) < self.config.election_timeout;
        if let State::Probe { sent } = &mut self.progress.state {
            // A probe that counts as sent is not sent again.
            *sent = !is_responsive;
        }
    }

    fn send_empty(&mut self) {
        self.send(Vec::new(), 0);
    }

    fn send(&mut self, entries: Vec<Entry>, bytes: usize) {
        let prev = self.progress.next - 1;
        // If `prev` was compacted away, use index 0, which matches every log. Such an append still works as a
        // heartbeat, and the answer contains the member's commit index.
        let (prev, prev_term) = match self.log.term(prev) {
            Some(term) => (prev, term),
            None => (0, 0),
        };
        let last = prev + entries.len() as Index;
        let message = Message::Append {
            prev,
            prev_term,
            commit: self.log.commit(),
            round: self.round,
            entries,
        };
        self.out.send(self.peer, message);
        self.progress.commit_sent = self.log.commit();
        self.progress.round_sent = self.round;
        self.progress.on_sent(last, bytes);
    }
}
