//! The type [`Raft`], which is one peer: its state, its step function, and the code that all roles share.
//!
//! The rules are `impl Raft` blocks in other files: `election.rs`, `replication.rs`, `read.rs`, `snapshot.rs`,
//! `membership.rs`, `transfer.rs` and `idle.rs`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

use super::incoming::IncomingSnapshot;
use super::leadership::{Leadership, Outbox};
use super::log::Log;
use super::message::Message;
use super::pending_reads::ForwardedReads;
use super::progress::State;
use super::types::{
    BOOTSTRAP_INDEX, BOOTSTRAP_TERM, ClusterId, Config, Configuration, Counters, Envelope, Index,
    Input, PeerId, Ready, Rejected, Role, Start, Status, Term, Usage,
};

/// A leader keeps extra log entries for members that answer but lag. The log may then grow to this factor times
/// `Config::log_bytes_kept`, plus the size of the snapshot being sent. If a member lags further, sending it a new
/// snapshot is cheaper.
const LAGGING_LOG_BYTES_FACTOR: usize = 4;

/// No cluster reaches this term, even with one election per nanosecond for 292 years. A message with a higher term is
/// forged or damaged. Adopting its term could make the term overflow to 0.
const TERM_MAX: Term = Term::MAX / 2;

/// A peer's role, with the data that it needs only in that role.
#[derive(Clone, Debug)]
pub(super) enum RoleState {
    Follower,
    /// Holds the answers so far: true for each peer that granted its pre-vote.
    PreCandidate(BTreeMap<PeerId, bool>),
    /// Holds the answers so far: true for each peer that granted its vote.
    Candidate(BTreeMap<PeerId, bool>),
    Leader(Box<Leadership>),
}

/// A Raft peer. It is deterministic: time is an argument of every call, and random numbers come from the generator
/// given to [`Raft::new`].
///
/// Invariants:
/// - the term never decreases, and `vote` is given at most once in a term;
/// - `leader` is this peer's own id if and only if this peer is the leader;
/// - on a voter that is not the leader, `election_deadline` is the time when it starts its next election.
#[derive(Clone, Debug)]
pub struct Raft {
    pub(super) config: Config,
    pub(super) out: Outbox,
    pub(super) vote: Option<PeerId>,
    pub(super) role: RoleState,
    pub(super) leader: Option<PeerId>,
    pub(super) leader_heard_at: Duration,
    /// The extra time until the next heartbeat, as announced by an idle leader in its last message (`idle.rs`). Zero if
    /// the leader announced no pause.
    pub(super) leader_pause: Duration,
    /// Whether this peer, as a leader, may slow its heartbeats while the cluster is idle. See [`Raft::allow_idle`].
    pub(super) may_idle: bool,
    /// Set when the leader's process is reported gone ([`Input::Unreachable`]). Until this time, this peer does not
    /// accept that leader again, even if delayed messages from it arrive.
    pub(super) ignore_leader_until: Duration,
    pub(super) election_deadline: Duration,
    pub(super) log: Log,
    /// See [`Raft::count_own_log_up_to`].
    pub(super) own_counted: Index,
    pub(super) forwarded_reads: ForwardedReads,
    pub(super) incoming_snapshot: Option<IncomingSnapshot>,
    pub(super) counters: Counters,
    pub(super) now: Duration,
    /// Time of the last tick. Messages do not postpone the next tick, because some work is done only at ticks.
    last_tick_at: Duration,
    entropy: StdRng,
}

impl Raft {
    /// A new peer. `id` must never have been used before.
    ///
    /// An initial voter may start an election within the first election timeout. If it is the only voter, it starts the
    /// election at its first tick.
    pub fn new(
        config: Config,
        id: PeerId,
        cluster: ClusterId,
        start: Start,
        now: Duration,
        entropy: StdRng,
    ) -> Self {
        let (log, term) = match start {
            Start::Bootstrap(configuration) => (
                Log::new(BOOTSTRAP_INDEX, BOOTSTRAP_TERM, configuration),
                BOOTSTRAP_TERM,
            ),
            Start::Recovered {
                index,
                term,
                configuration,
            } => (Log::new(index, term, configuration), term),
            Start::Join => (Log::new(0, 0, Configuration::default()), 0),
        };
        let mut raft = Self {
            config,
            out: Outbox {
                id,
                cluster,
                term,
                ready: Ready::default(),
            },
            vote: None,
            role: RoleState::Follower,
            leader: None,
            leader_heard_at: now,
            leader_pause: Duration::ZERO,
            may_idle: true,
            ignore_leader_until: Duration::ZERO,
            election_deadline: now,
            log,
            own_counted: Index::MAX,
            forwarded_reads: ForwardedReads::default(),
            incoming_snapshot: None,
            counters: Counters::default(),
            now,
            last_tick_at: now,
            entropy,
        };
        if raft.log.configuration().voters.len() > 1 {
            raft.election_deadline = now + raft.random_below(raft.config.election_timeout);
        }
        raft
    }

    /// Handles one input and returns what the caller must do. If `now` is earlier than in a previous call, the previous
    /// time is used.
    pub fn step(&mut self, input: Input, now: Duration) -> Ready {
        self.now = self.now.max(now);
        let previous_leader = self.leader;
        let before = (self.role(), self.leader, self.out.term);
        self.end_idling_if_active(&input);
        match input {
            Input::Tick => self.on_tick(),
            Input::Message(envelope) => self.on_envelope(envelope),
            Input::Propose(tag, payloads) => {
                let answer = self.propose(payloads);
                self.out.ready.proposed.push((tag, answer));
            }
            Input::Read(tag) => self.on_read(tag),
            Input::Reconfigure(tag, change) => {
                let answer = self.reconfigure(change);
                self.out.ready.proposed.push((tag, answer));
            }
            Input::Transfer(target) => self.on_transfer(target),
            Input::Unreachable(peer) => self.on_unreachable(peer),
            Input::Snapshot { index, data } => self.on_snapshot_ready(index, data),
        }
        self.finish_step();
        if self.leader != previous_leader {
            self.fail_forwarded_reads();
        }
        self.out.ready.role_changed = before != (self.role(), self.leader, self.out.term);
        std::mem::take(&mut self.out.ready)
    }

    /// When the caller should next send [`Input::Tick`]. This time is at most one heartbeat after the last tick, or one
    /// `Config::idle_heartbeat` in an idle cluster. Any step may make this time earlier.
    ///
    /// Ticks at exactly this time give the fastest elections. A fixed tick every half heartbeat is just as safe.
    pub fn deadline(&self) -> Duration {
        let next = match &self.role {
            RoleState::Leader(leadership) => leadership.heartbeat_at,
            _ if self.may_campaign() => self.election_deadline,
            _ => Duration::MAX,
        };
        next.min(self.last_tick_at + self.tick_interval())
    }

    /// The peer's state, for metrics and the membership plan.
    pub fn status(&self, now: Duration) -> Status {
        let progress = match &self.role {
            RoleState::Leader(leadership) => leadership
                .progress
                .iter()
                .map(|(peer, progress)| (*peer, progress.report(&self.config, now)))
                .collect(),
            _ => BTreeMap::new(),
        };
        Status {
            id: self.out.id,
            role: self.role(),
            term: self.out.term,
            leader: self.leader,
            last: self.log.last(),
            commit: self.log.commit(),
            applied: self.log.commit(),
            configuration: self.log.configuration().clone(),
            progress,
        }
    }

    /// Counters since the start.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The resources in use, for comparison with the limits in [`Config`].
    pub fn usage(&self) -> Usage {
        let mut usage = Usage {
            reads_waiting: self.forwarded_reads.unanswered_count(),
            ..Usage::default()
        };
        if let RoleState::Leader(leadership) = &self.role {
            usage.reads_waiting += leadership.reads_waiting();
            usage.snapshot_bytes = leadership.snapshot_bytes();
            for progress in leadership.progress.values() {
                let (messages, bytes) = progress.inflight();
                usage.inflight_messages = usage.inflight_messages.max(messages);
                usage.inflight_bytes = usage.inflight_bytes.max(bytes);
            }
        }
        usage
    }

    /// Whether this peer leads, and a member that answers is so far behind that it will soon need a snapshot. A quorum
    /// commits without that member, so only the caller can slow down, by holding back large proposals.
    pub fn has_lagging_member(&self, now: Duration) -> bool {
        let RoleState::Leader(leadership) = &self.role else {
            return false;
        };
        let replicating = leadership.progress.values().filter(|progress| {
            matches!(progress.state, State::Replicate)
                && progress.silent_for(now) < self.config.election_timeout
        });
        let lowest_matched = replicating.map(|progress| progress.matched).min();
        let lag_bytes = lowest_matched.map_or(0, |matched| self.log.bytes_after(matched));
        lag_bytes
            > self
                .config
                .log_bytes_kept
                .saturating_mul(LAGGING_LOG_BYTES_FACTOR - 1)
    }

    /// The id of this peer.
    pub fn id(&self) -> PeerId {
        self.out.id
    }

    /// Its term.
    pub fn term(&self) -> Term {
        self.out.term
    }

    /// The current leader as far as this peer knows, which may be this peer itself.
    pub fn leader(&self) -> Option<PeerId> {
        self.leader
    }

    /// Its log, read-only.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Its role.
    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub(super) fn leadership(&mut self) -> Option<&mut Leadership> {
        match &mut self.role {
            RoleState::Leader(leadership) => Some(leadership),
            _ => None,
        }
    }

    pub(super) fn not_leader_error(&self) -> Rejected {
        Rejected::NotLeader {
            leader: self.leader,
        }
    }

    /// A random time in `[0, limit)`.
    pub(super) fn random_below(&mut self, limit: Duration) -> Duration {
        limit.mul_f64(self.entropy.random::<f64>())
    }

    /// Becomes a follower in `term`, without a known leader.
    pub(super) fn become_follower(&mut self, term: Term) {
        assert!(term >= self.out.term, "the term never decreases");
        if term > self.out.term {
            self.out.term = term;
            self.vote = None;
            self.ignore_leader_until = Duration::ZERO;
        }
        if !matches!(self.role, RoleState::Follower) {
            self.fail_leader_reads();
            self.role = RoleState::Follower;
            self.reset_election_timer();
        }
        self.leader = None;
    }

    /// Accepts the leader of the current term and restarts the election timeout. Does nothing if that leader's process
    /// was just reported gone. Delayed messages from such a leader are still handled, but this peer does not follow it.
    pub(super) fn follow(&mut self, leader: PeerId) {
        assert!(
            !matches!(self.role, RoleState::Leader(_)),
            "a term has one leader"
        );
        assert!(
            self.leader.is_none_or(|current| current == leader),
            "a term has one leader"
        );
        if self.now < self.ignore_leader_until {
            return;
        }
        self.role = RoleState::Follower;
        self.leader = Some(leader);
        self.leader_heard_at = self.now;
        self.leader_pause = Duration::ZERO;
        self.reset_election_timer();
        self.incoming_snapshot
            .take_if(|incoming| incoming.from != leader);
    }

    fn on_tick(&mut self) {
        self.last_tick_at = self.now;
        if matches!(self.role, RoleState::Leader(_)) {
            return self.on_leader_tick();
        }
        if self.leader.is_some() && !self.has_live_leader() {
            self.leader = None;
        }
        if self.now >= self.election_deadline && self.may_campaign() {
            self.start_pre_vote();
        }
        self.retry_forwarded_reads();
    }

    fn on_unreachable(&mut self, peer: PeerId) {
        let now = self.now;
        if let Some(leadership) = self.leadership() {
            if let Some(progress) = leadership.progress.get_mut(&peer) {
                progress.on_unreachable(now);
            }
        } else if self.leader.or(self.vote) == Some(peer) && peer != self.id() {
            // The unreachable peer is the leader, or the candidate that this peer voted for.
            self.drop_leader();
        }
    }

    fn on_envelope(&mut self, envelope: Envelope) {
        if envelope.cluster != self.out.cluster {
            self.counters.dropped_cluster += 1;
            return;
        }
        if envelope.to != self.out.id || envelope.from == self.out.id {
            self.counters.dropped_recipient += 1;
            return;
        }
        if envelope.term > TERM_MAX {
            self.counters.dropped_term += 1;
            return;
        }
        match envelope.term.cmp(&self.out.term) {
            Ordering::Less => self.on_old_message(envelope),
            Ordering::Equal => self.on_message(envelope),
            Ordering::Greater => {
                let changes_term = match envelope.message {
                    Message::PreVote { .. } => false,
                    // A peer that was removed or cut off must not depose a leader that others still reach (dissertation
                    // 4.2.3).
                    Message::Vote { transfer, .. } if !transfer && self.has_live_leader() => return,
                    _ => true,
                };
                if changes_term {
                    self.become_follower(envelope.term);
                }
                self.on_message(envelope);
            }
        }
    }

    /// Replies to candidates and leaders of an earlier term, so that they learn the current one. Drops other old
    /// messages.
    fn on_old_message(&mut self, envelope: Envelope) {
        let answer = match envelope.message {
            Message::PreVote { .. } => Message::PreVoteReply {
                term: envelope.term,
                granted: false,
            },
            Message::Vote { .. } => Message::VoteReply { granted: false },
            Message::Append { .. } | Message::Chunk { .. } => Message::Appended {
                matched: 0,
                round: 0,
            },
            // A pre-vote changes no term, so a valid reply may come from a peer in an earlier term. The field `term`
            // says for which term the pre-vote was requested.
            Message::PreVoteReply { term, granted } => {
                return self.on_pre_vote_reply(envelope.from, term, granted);
            }
            _ => {
                self.counters.dropped_term += 1;
                return;
            }
        };
        self.out.send(envelope.from, answer);
    }

    fn on_message(&mut self, envelope: Envelope) {
        let from = envelope.from;
        match envelope.message {
            Message::PreVote { last, last_term } => {
                self.on_pre_vote(from, envelope.term, last, last_term);
            }
            Message::PreVoteReply { term, granted } => self.on_pre_vote_reply(from, term, granted),
            Message::Vote {
                last, last_term, ..
            } => self.on_vote(from, last, last_term),
            Message::VoteReply { granted } => self.on_vote_reply(from, granted),
            Message::Append {
                prev,
                prev_term,
                commit,
                round,
                entries,
            } => self.on_append(from, (prev, prev_term), commit, round, entries),
            Message::Appended { matched, round } => self.on_appended(from, matched, round),
            Message::Committed { index } => self.on_committed(from, index),
            Message::AppendRefused {
                prev,
                hint,
                hint_term,
                round,
            } => self.on_append_refused(from, prev, (hint, hint_term), round),
            Message::Chunk(chunk) => self.on_chunk(from, chunk),
            Message::ChunkReceived { index, offset } => {
                self.on_chunk_received(from, index, offset);
            }
            Message::Idle => self.on_idle(from),
            Message::TimeoutNow => self.on_timeout_now(from),
            Message::Read { batch } => self.on_forwarded_read(from, batch),
            Message::ReadReply { batch, index } => self.on_read_reply(batch, index),
        }
    }

    /// Finishes a step: commits, sends, answers reads, returns committed entries, and compacts the log.
    fn finish_step(&mut self) {
        if matches!(self.role, RoleState::Leader(_)) {
            self.advance_commit();
            self.advance_membership();
            self.replicate_all();
            self.send_snapshots();
            self.advance_transfer();
            self.advance_reads();
            self.step_down_if_removed();
        }
        self.log.drain_committed(&mut self.out.ready.committed);
        self.compact_log_and_count_compactions();
    }

    fn compact_log_and_count_compactions(&mut self) {
        let before = self.log.base();
        self.compact_log();
        self.counters.compactions += u64::from(self.log.base() > before);
    }

    fn compact_log(&mut self) {
        let (entries, bytes) = (self.config.log_entries_kept, self.config.log_bytes_kept);
        let applied = self.log.commit();
        if self.is_idle() {
            // In an idle cluster every member has all entries, so the log need not keep any applied entry.
            return self.log.compact(0, 0, applied);
        }
        let RoleState::Leader(leadership) = &self.role else {
            return self.log.compact(entries, bytes, applied);
        };
        let floor = leadership.lowest_needed_index(self.config.election_timeout, self.now);
        self.log.compact(entries, bytes, floor);
        // The call above kept the entries that lagging members need. Remove these too if they exceed a larger limit.
        let bytes = bytes.saturating_mul(LAGGING_LOG_BYTES_FACTOR) + leadership.snapshot_bytes();
        self.log.compact(usize::MAX, bytes, applied);
    }
}
