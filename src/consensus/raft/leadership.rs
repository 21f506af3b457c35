//! State that a peer has only while it leads ([`Leadership`]), and the [`Outbox`] for its messages.
//!
//! `replication.rs`, `read.rs`, `snapshot.rs`, `membership.rs` and `transfer.rs` use and change this state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::message::Message;
use super::pending_reads::{ReadRound, WaitingReads};
use super::progress::{Progress, State};
use super::types::{ClusterId, Configuration, Envelope, Index, PeerId, Ready, Snapshot, Term};

/// Collects the output of one call of `Raft::step`. Also holds this peer's identity and term, which every message
/// carries.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// This peer.
    pub id: PeerId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its term.
    pub term: Term,
    /// The output that [`super::Raft::step`] returns.
    pub ready: Ready,
}

impl Outbox {
    /// Queues a message for the peer `to`, in an envelope with the current term.
    pub fn send(&mut self, to: PeerId, message: Message) {
        self.ready.messages.push(Envelope {
            cluster: self.cluster,
            from: self.id,
            to,
            term: self.term,
            message,
        });
    }
}

/// The state of a leader.
///
/// Invariant: `progress` has an entry for every member except the leader. It also keeps the entry of a removed member
/// until the removal is committed.
#[derive(Clone, Debug)]
pub struct Leadership {
    /// Replication progress of the other members.
    pub progress: BTreeMap<PeerId, Progress>,
    /// Index of the first entry of this leader's term. When that entry is committed, all earlier entries are too.
    pub first_index: Index,
    /// When the next heartbeat is due.
    pub heartbeat_at: Duration,
    /// When the leader last did any work other than sending heartbeats.
    pub active_at: Duration,
    /// The number of the newest read round, in which the leader confirms with a quorum that it still leads (`read.rs`).
    pub round: u64,
    /// Reads that wait for the next round.
    pub reads: WaitingReads,
    /// The read round in progress.
    pub current_round: Option<ReadRound>,
    /// The leadership transfer in progress.
    pub transfer: Option<LeadershipTransfer>,
    /// The newest snapshot, while a member needs it.
    pub snapshot: Option<Arc<Snapshot>>,
    /// Set while the leader waits for the caller of `Raft::step` to provide a snapshot. The leader may repeat its
    /// request. The index is the commit index at the first request, and the `Duration` is the time of the latest
    /// request.
    pub snapshot_request: Option<(Index, Duration)>,
}

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub struct LeadershipTransfer {
    /// The voter that should become the leader.
    pub target: PeerId,
    /// The time at which the leader gives up the transfer.
    pub until: Duration,
    /// Whether `Message::TimeoutNow`, the request to start an election, was sent to the target since the last
    /// heartbeat.
    pub is_timeout_now_sent: bool,
}

impl Leadership {
    /// The state of a new leader. At first the leader assumes that every member has the leader's whole log.
    pub fn new(configuration: &Configuration, id: PeerId, last: Index, now: Duration) -> Self {
        let progress = configuration
            .members()
            .filter(|member| *member != id)
            .map(|member| (member, Progress::new(last, now)))
            .collect();
        Self {
            progress,
            first_index: last + 1,
            heartbeat_at: now,
            active_at: now,
            round: 0,
            reads: WaitingReads::default(),
            current_round: None,
            transfer: None,
            snapshot: None,
            snapshot_request: None,
        }
    }

    /// The size of the snapshot that the leader keeps for its members, or 0 if there is none.
    pub fn snapshot_bytes(&self) -> usize {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(0, |snapshot| snapshot.data.len())
    }

    /// The number of reads that wait for the current read round or for the next round. A follower's batch of reads
    /// counts as one.
    pub fn reads_waiting(&self) -> usize {
        self.reads.len()
            + self
                .current_round
                .as_ref()
                .map_or(0, |round| round.reads.len())
    }

    /// True if this peer and the peers for which `has_agreed` is true form a quorum.
    pub fn is_quorum(
        &self,
        configuration: &Configuration,
        id: PeerId,
        has_agreed: impl Fn(&Progress) -> bool,
    ) -> bool {
        configuration
            .is_quorum(|peer| peer == id || self.progress.get(&peer).is_some_and(&has_agreed))
    }

    /// The log must keep all entries after the returned index. It is the lowest index that a member has reached, or
    /// will reach with its snapshot. Members that are silent for `silence_timeout` do not count.
    pub fn lowest_needed_index(&self, silence_timeout: Duration, now: Duration) -> Index {
        let requested_index = self.snapshot_request.map(|(index, _)| index);
        self.progress
            .values()
            .filter(|progress| progress.silent_for(now) < silence_timeout)
            .filter_map(|progress| match &progress.state {
                State::Snapshot(transfer) => {
                    transfer.snapshot.as_ref().map(|snapshot| snapshot.index)
                }
                _ => Some(progress.matched).filter(|matched| *matched > 0),
            })
            .chain(requested_index)
            .min()
            .unwrap_or(Index::MAX)
    }
}
