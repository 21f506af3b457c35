//! What a leader knows about one other member: matching log index, messages in flight, time of the last message.
//!
//! This file only stores the state; `replication.rs` and `snapshot.rs` decide what to send.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::types::{Config, Index, PeerProgress, Snapshot};

/// A member counts as caught up when it has kept pace with the leader's log for this long. See [`CatchUp`].
const CAUGHT_UP_DELAY: Duration = Duration::from_secs(1);

/// How entries are sent to a member.
#[derive(Clone, Debug)]
pub enum State {
    /// The leader does not know yet where the logs match. The leader sends one append at a time, and repeats that append
    /// at every heartbeat.
    Probe {
        /// Whether an append is in flight.
        sent: bool,
    },
    /// The logs match up to `matched`. Appends are sent without waiting for answers, as far as [`Progress::window`] allows.
    Replicate,
    /// The next entry that the member needs is no longer in the log, so it receives a snapshot.
    Snapshot(SnapshotTransfer),
}

/// A snapshot being sent to one member, in chunks of `Config::snapshot_chunk_bytes`. An empty snapshot is one empty
/// chunk.
///
/// Invariant: `acked ≤ sent`, both counted in chunks.
#[derive(Clone, Debug)]
pub struct SnapshotTransfer {
    /// The snapshot. `None` until the state machine provides one, and again after the member was silent for a long time.
    pub snapshot: Option<Arc<Snapshot>>,
    /// The highest number of chunks that the member has reported as received without a gap.
    pub acked: u64,
    /// Chunks sent.
    pub sent: u64,
    /// The number of chunks in the member's latest reply. It is less than `acked` if that reply was delayed, or if the
    /// member has discarded its chunks. If `acked` does not grow for an election timeout, the transfer resumes after
    /// this many chunks.
    pub reported: u64,
    /// When `acked` last grew, or when the leader last assumed that the unacknowledged chunks were lost.
    pub progressed_at: Duration,
}

/// Replication progress of one member.
///
/// Invariants: `matched < next`; `inflight` is in ascending order; `inflight_bytes` is the sum of the sizes in
/// `inflight`; `inflight` is empty unless the state is [`State::Replicate`].
#[derive(Clone, Debug)]
pub struct Progress {
    /// The highest index known to match the leader's log.
    pub matched: Index,
    /// The next index to send.
    pub next: Index,
    /// The highest commit index sent to the member.
    pub commit_sent: Index,
    /// The newest read round that the member has answered. In a read round, the leader confirms with a quorum that it
    /// still leads (`read.rs`). Read rounds are unrelated to the rounds of [`CatchUp`].
    pub round: u64,
    /// The newest read round sent to the member.
    pub round_sent: u64,
    /// Time of the member's last message in this term. Initially: when this leader was elected or added the member.
    pub heard_at: Duration,
    /// The end of the last idle pause that the leader announced (`idle.rs`). No message is expected before this time.
    pub paused_until: Duration,
    /// When the member's process was last reported gone, because its connection broke.
    gone_at: Option<Duration>,
    /// How entries are sent.
    pub state: State,
    /// The last index and the size in bytes of each append that is not acknowledged yet.
    inflight: VecDeque<(Index, usize)>,
    inflight_bytes: usize,
    catch_up: CatchUp,
}

/// Catch-up rounds (dissertation 4.2.1). A round ends when the member has all entries that the leader had when the
/// round started. A round is *quick* if it takes less than an election timeout.
#[derive(Clone, Debug)]
struct CatchUp {
    /// The index that the member must reach to end the current round.
    target: Index,
    started_at: Duration,
    /// The start of the current series of quick rounds, if there is one.
    quick_since: Option<Duration>,
}

impl Progress {
    /// A new member's progress. Assumes that the member has all entries up to `last`, the leader's last index.
    pub fn new(last: Index, now: Duration) -> Self {
        Self {
            matched: 0,
            next: last + 1,
            commit_sent: 0,
            round: 0,
            round_sent: 0,
            heard_at: now,
            paused_until: Duration::ZERO,
            gone_at: None,
            state: State::Probe { sent: false },
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            catch_up: CatchUp {
                target: last,
                started_at: now,
                quick_since: None,
            },
        }
    }

    /// Time since the member's last message, or since the end of the leader's idle pause if the pause ended later.
    pub fn silent_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.heard_at.max(self.paused_until))
    }

    /// True if the member is replicating, has answered recently, and has answered since the last idle pause began.
    pub fn is_responsive(&self, config: &Config, now: Duration) -> bool {
        matches!(self.state, State::Replicate)
            // The last pause began at `paused_until - idle_pause()`, and `heard_at` must not be earlier.
&& self.heard_at + config.idle_pause() >= self.paused_until
            && self.silent_for(now) < config.election_timeout / 2
    }

    /// How long the current catch-up round has taken, without the leader's pause.
    fn catch_up_round_time(&self, now: Duration) -> Duration {
        now.saturating_sub(self.catch_up.started_at.max(self.paused_until))
    }

    /// The number of append messages in flight to the member, and the bytes of their entries.
    pub fn inflight(&self) -> (usize, usize) {
        (self.inflight.len(), self.inflight_bytes)
    }

    /// How many bytes of entries may be sent now, or `None` if the member must answer first.
    pub fn window(&self, config: &Config) -> Option<usize> {
        match self.state {
            State::Probe { sent: false } => Some(config.append_bytes_max),
            State::Probe { sent: true } | State::Snapshot(_) => None,
            State::Replicate => {
                let free_bytes = config
                    .inflight_bytes_max
                    .saturating_sub(self.inflight_bytes);
                (free_bytes > 0 && self.inflight.len() < config.inflight_messages_max)
                    .then_some(free_bytes.min(config.append_bytes_max))
            }
        }
    }

    /// Records that an append up to `last` was sent.
    pub fn on_sent(&mut self, last: Index, bytes: usize) {
        match &mut self.state {
            State::Probe { sent } => *sent = true,
            State::Replicate if last >= self.next => {
                self.inflight.push_back((last, bytes));
                self.inflight_bytes += bytes;
                self.next = last + 1;
            }
            State::Replicate | State::Snapshot(_) => {}
        }
    }

    /// Records that the logs match up to `index`. The leader's log ends at `last` and begins after `base`. Returns true
    /// if `matched` grew.
    pub fn on_matched(&mut self, index: Index, base: Index, last: Index, now: Duration) -> bool {
        let answers_probe = index + 1 >= self.next;
        let has_advanced = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        match self.state {
            State::Probe { .. } if has_advanced || answers_probe => self.become_replicate(),
            State::Snapshot(_) if self.matched >= base => self.become_replicate(),
            State::Replicate => self.free_inflight_up_to(index),
            State::Probe { .. } | State::Snapshot(_) => {}
        }
        self.advance_catch_up(last, now);
        has_advanced
    }

    /// Records that the member refused an append whose entries follow the index `prev`. The logs may match up to
    /// `match_hint`. Returns false if the answer is outdated.
    pub fn on_refused(&mut self, prev: Index, match_hint: Index) -> bool {
        match self.state {
            State::Probe { .. } if prev + 1 == self.next => {
                self.next = prev.min(match_hint + 1).max(self.matched + 1);
                self.state = State::Probe { sent: false };
                true
            }
            State::Replicate if prev > self.matched => {
                self.become_probe();
                true
            }
            _ => false,
        }
    }

    /// Records that the member's process is gone: messages in flight will not arrive.
    pub fn on_unreachable(&mut self, now: Duration) {
        self.gone_at = Some(now);
        match &mut self.state {
            State::Snapshot(transfer) => transfer.sent = transfer.acked,
            State::Probe { .. } | State::Replicate => self.become_probe(),
        }
    }

    /// Whether the member's process was reported gone and has sent nothing since. A message that arrives within one
    /// heartbeat after the report does not count, because it may have been sent before the report.
    fn is_gone(&self, heartbeat: Duration) -> bool {
        self.gone_at
            .is_some_and(|gone_at| self.heard_at < gone_at + heartbeat)
    }

    /// Discards what is in flight and starts again after the last index known to match.
    pub fn become_probe(&mut self) {
        self.next = self.matched + 1;
        self.reset_state(State::Probe { sent: false });
    }

    /// Starts to wait for a snapshot.
    pub fn await_snapshot(&mut self, now: Duration) {
        self.reset_state(State::Snapshot(SnapshotTransfer::new(now)));
    }

    /// True if, for at least [`CAUGHT_UP_DELAY`], each catch-up round has taken less than `round_timeout`. The current
    /// round counts too.
    pub fn caught_up(&self, round_timeout: Duration, now: Duration) -> bool {
        self.catch_up_round_time(now) < round_timeout
            && self
                .catch_up
                .quick_since
                .is_some_and(|since| now.saturating_sub(since) >= CAUGHT_UP_DELAY)
    }

    /// Ends the series of quick rounds if the current round takes too long.
    pub fn on_tick(&mut self, round_timeout: Duration, now: Duration) {
        if self.catch_up_round_time(now) >= round_timeout {
            self.catch_up.quick_since = None;
        }
    }

    /// The progress as shown in [`super::Status`].
    pub fn report(&self, config: &Config, now: Duration) -> PeerProgress {
        let snapshot = match &self.state {
            State::Snapshot(SnapshotTransfer {
                snapshot: Some(snapshot),
                sent,
                ..
            }) => {
                let total = snapshot.data.len() as u64;
                Some((total.min(sent * config.snapshot_chunk_bytes as u64), total))
            }
            _ => None,
        };
        PeerProgress {
            matched: self.matched,
            silent: self.silent_for(now),
            gone: self.is_gone(config.heartbeat),
            caught_up: self.caught_up(config.election_timeout, now),
            snapshot,
        }
    }

    fn become_replicate(&mut self) {
        self.next = self.matched + 1;
        self.reset_state(State::Replicate);
    }

    fn reset_state(&mut self, state: State) {
        self.state = state;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    fn free_inflight_up_to(&mut self, index: Index) {
        while let Some((last, bytes)) = self.inflight.front()
            && *last <= index
        {
            self.inflight_bytes -= bytes;
            self.inflight.pop_front();
        }
    }

    fn advance_catch_up(&mut self, last: Index, now: Duration) {
        let round = &mut self.catch_up;
        if self.matched < round.target {
            return;
        }
        // If the round took too long, `on_tick` has already ended the series.
        round.quick_since.get_or_insert(now);
        (round.target, round.started_at) = (last, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn replicating_progress() -> Progress {
        let mut progress = Progress::new(10, at(0));
        progress.on_matched(10, 0, 10, at(0));
        progress
    }

    #[test]
    fn the_window_is_bounded_in_messages_and_in_bytes() {
        let config = Config {
            inflight_messages_max: 2,
            inflight_bytes_max: 100,
            append_bytes_max: 80,
            ..Config::default()
        };
        let mut progress = replicating_progress();
        assert_eq!(progress.window(&config), Some(80));
        progress.on_sent(11, 70);
        assert_eq!(
            progress.window(&config),
            Some(30),
            "30 bytes should be left"
        );
        progress.on_sent(12, 10);
        assert_eq!(
            progress.window(&config),
            None,
            "the message limit is reached"
        );
        progress.on_matched(11, 0, 12, at(1));
        assert_eq!(progress.window(&config), Some(80));
        progress.on_sent(13, 90);
        assert_eq!(progress.window(&config), None, "the byte limit is reached");
    }

    #[test]
    fn a_refusal_restarts_sending_after_the_matched_index() {
        let mut progress = replicating_progress();
        progress.on_sent(11, 1);
        progress.on_sent(12, 1);
        assert!(!progress.on_refused(10, 5), "the refusal is outdated");
        assert!(progress.on_refused(11, 3));
        assert_eq!(progress.next, 11);
        assert!(matches!(progress.state, State::Probe { sent: false }));
    }

    #[test]
    fn a_refused_probe_moves_back_to_the_hint_and_ignores_old_answers() {
        let mut progress = Progress::new(10, at(0));
        assert!(!progress.on_refused(7, 3));
        assert!(progress.on_refused(10, 3));
        assert_eq!(progress.next, 4);
        assert!(
            progress.on_refused(3, 9),
            "`next` should move back even if the hint is too high"
        );
        assert_eq!(progress.next, 3);
        assert!(!progress.on_matched(0, 0, 10, at(0)));
        assert!(matches!(progress.state, State::Probe { .. }));
        assert!(progress.on_matched(2, 0, 10, at(0)));
        assert!(matches!(progress.state, State::Replicate));
    }

    #[test]
    fn a_member_counts_as_gone_until_a_message_arrives_at_least_one_heartbeat_later() {
        const HEARTBEAT: Duration = Duration::from_millis(50);
        let mut progress = Progress::new(10, at(0));
        assert!(!progress.is_gone(HEARTBEAT));
        progress.on_unreachable(at(100));
        assert!(progress.is_gone(HEARTBEAT));
        progress.heard_at = at(149);
        assert!(
            progress.is_gone(HEARTBEAT),
            "the message may be a delayed one"
        );
        progress.heard_at = at(150);
        assert!(!progress.is_gone(HEARTBEAT));
    }

    #[test]
    fn a_member_is_caught_up_after_one_second_of_quick_rounds() {
        let mut progress = replicating_progress();
        progress.on_matched(11, 0, 11, at(0));
        for millis in (50..=950).step_by(50) {
            progress.on_tick(ROUND_TIMEOUT, at(millis));
            progress.on_matched(11, 0, 11, at(millis));
            assert!(!progress.caught_up(ROUND_TIMEOUT, at(millis)));
        }
        progress.on_matched(11, 0, 11, at(1_000));
        assert!(progress.caught_up(ROUND_TIMEOUT, at(1_000)));
        assert!(
            !progress.caught_up(ROUND_TIMEOUT, at(1_500)),
            "the current round has taken too long"
        );
        progress.on_tick(ROUND_TIMEOUT, at(1_500));
        progress.on_matched(11, 0, 11, at(1_510));
        assert!(
            !progress.caught_up(ROUND_TIMEOUT, at(1_510)),
            "the one-second wait should start again"
        );
    }
}
