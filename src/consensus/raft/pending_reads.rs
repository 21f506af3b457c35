//! The reads that wait for a read index, on the leader and on a follower. The *read index* is the log index that a peer
//! must have applied before it may serve the read. A read is identified by its [`Tag`], an id that the caller chose.
//! The logic is in `read.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::types::{Index, PeerId, Tag};

/// The reads that wait on the leader for a read index.
#[derive(Clone, Debug, Default)]
pub struct WaitingReads {
    /// Reads that were requested on the leader itself.
    pub own: Vec<Tag>,
    /// The sequence number of each follower's newest batch of reads. A follower has only one batch in progress and may
    /// repeat its request. So a newer batch replaces an older one, and a repeated request is answered once.
    pub batches: BTreeMap<PeerId, u64>,
}

/// A read round in progress. In a round, the leader confirms with a quorum that it is still the leader.
#[derive(Clone, Debug)]
pub struct ReadRound {
    /// The round's number. The round ends when a quorum has replied with this number or a higher one.
    pub number: u64,
    /// The commit index when the round began.
    pub index: Index,
    /// The reads that this round answers.
    pub reads: WaitingReads,
}

/// A follower's reads that wait for the leader.
#[derive(Clone, Debug, Default)]
pub struct ForwardedReads {
    /// The sequence number of the newest batch.
    pub batch: u64,
    /// The reads that will be sent in the next batch.
    pub waiting: Vec<Tag>,
    /// The batch that the leader has not answered yet.
    pub sent_batch: Option<SentBatch>,
}

/// The batch of reads that a follower has sent to the leader.
#[derive(Clone, Debug)]
pub struct SentBatch {
    /// The reads in the batch.
    pub tags: Vec<Tag>,
    /// When the batch was first sent.
    pub first_sent_at: Duration,
    /// When the batch was last sent.
    pub last_sent_at: Duration,
}

impl ForwardedReads {
    /// The number of unanswered reads, both sent and not yet sent.
    pub fn unanswered_count(&self) -> usize {
        self.waiting.len()
            + self
                .sent_batch
                .as_ref()
                .map_or(0, |sent_batch| sent_batch.tags.len())
    }
}

impl WaitingReads {
    /// Counts the leader's own reads and the followers' batches.
    pub(super) fn len(&self) -> usize {
        self.own.len() + self.batches.len()
    }
}
