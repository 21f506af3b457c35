//! Snapshots for members whose next entry is no longer in the leader's log.
//!
//! The state machine makes a snapshot when asked (`Ready::snapshot_wanted`). This file sends the snapshot in chunks,
//! resumes the transfer after a member was silent, and assembles the chunks on the follower. All transfers share one
//! copy of the snapshot, which is freed when no member needs it.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::incoming::IncomingSnapshot;
use super::leadership::Leadership;
use super::message::{Chunk, Message};
use super::node::{Raft, RoleState};
use super::progress::{SnapshotTransfer, State};
use super::types::{Config, Index, PeerId, Snapshot};

/// If a member is silent for this long, the transfer to it is reset, so that the snapshot's memory can be freed.
const TRANSFER_SILENT_MAX: Duration = Duration::from_secs(10);
/// After this time an unanswered [`super::Ready::snapshot_wanted`] is repeated.
const SNAPSHOT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum memory reserved in advance for an incoming snapshot. With this limit, a corrupt length cannot cause a
/// huge allocation. The buffer of a larger snapshot grows as the chunks arrive.
const INCOMING_RESERVE_BYTES_MAX: u64 = 64 << 20;

impl Raft {
    /// Stores the snapshot that the state machine made. Ignores the snapshot if the entries that follow it were already
    /// compacted away.
    pub(super) fn on_snapshot_ready(&mut self, index: Index, data: Bytes) {
        assert!(
            index <= self.log.commit(),
            "a snapshot should contain only committed entries"
        );
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        leadership.snapshot_request = None;
        let is_usable = index >= self.log.base();
        if let Some(term) = self.log.term(index).filter(|_| is_usable) {
            leadership.snapshot = Some(Arc::new(Snapshot {
                index,
                term,
                configuration: self.log.configuration_at(index).clone(),
                data,
            }));
        }
    }

    /// Sends chunks to all members that need a snapshot. Asks the state machine for a snapshot if the leader has none.
    /// Frees the snapshot if no member needs it.
    pub(super) fn send_snapshots(&mut self) {
        let (base, now) = (self.log.base(), self.now);
        let RoleState::Leader(leadership) = &mut self.role else {
            return;
        };
        let snapshot = leadership
            .snapshot
            .take()
            .filter(|snapshot| snapshot.index >= base);
        let mut needs_snapshot = false;
        let mut is_in_use = false;
        for (peer, progress) in &mut leadership.progress {
            let silent_for = progress.silent_for(now);
            let State::Snapshot(transfer) = &mut progress.state else {
                continue;
            };
            if silent_for >= TRANSFER_SILENT_MAX || transfer.is_outdated(base) {
                *transfer = SnapshotTransfer::new(now);
            }
            if transfer.snapshot.is_none() && silent_for < self.config.election_timeout {
                transfer.snapshot.clone_from(&snapshot);
                needs_snapshot |= snapshot.is_none();
            }
            is_in_use |= transfer.snapshot.is_some();
            for chunk in transfer.next_chunks(&self.config, now) {
                self.out.send(*peer, Message::Chunk(chunk));
            }
        }
        leadership.snapshot = snapshot.filter(|_| is_in_use);
        if needs_snapshot && leadership.may_request_snapshot(now) {
            // The snapshot that arrives may be the answer to the first of several requests. So keep the index of
            // the first request. The log keeps all entries after that index.
            let requested_index = leadership.snapshot_request.map(|(index, _)| index);
            let index = requested_index.unwrap_or_else(|| self.log.commit());
            leadership.snapshot_request = Some((index, now));
            self.out.ready.snapshot_wanted = true;
        }
        if !needs_snapshot {
            leadership.snapshot_request = None;
        }
    }

    pub(super) fn on_chunk_received(&mut self, from: PeerId, index: Index, offset: u64) {
        let chunk_bytes = self.config.snapshot_chunk_bytes as u64;
        let now = self.now;
        let round = 0; // this reply confirms no read round
        if let Some(progress) = self.record_reply(from, round)
            && let State::Snapshot(transfer) = &mut progress.state
            && transfer
                .snapshot
                .as_ref()
                .is_some_and(|snapshot| snapshot.index == index)
        {
            transfer.on_received(offset / chunk_bytes, now);
        }
    }

    pub(super) fn on_chunk(&mut self, from: PeerId, chunk: Chunk) {
        self.follow(from);
        if self.log.term(chunk.index) == Some(chunk.term) {
            // This log already has the snapshot's last entry, so the log does not need to be replaced.
            let commit = chunk.index.max(self.log.commit());
            self.log.commit_to(commit);
            self.drop_outdated_incoming();
        }
        if chunk.index <= self.log.commit() {
            let matched = self.log.commit();
            return self.out.send(from, Message::Appended { matched, round: 0 });
        }
        let index = chunk.index;
        let offset = self.receive_chunk(from, chunk);
        match self.take_complete_snapshot() {
            Some(snapshot) => self.install(from, snapshot),
            None => self
                .out
                .send(from, Message::ChunkReceived { index, offset }),
        }
    }

    /// Drops a partly received snapshot if the commit index has already reached the snapshot's index.
    pub(super) fn drop_outdated_incoming(&mut self) {
        let commit = self.log.commit();
        self.incoming_snapshot
            .take_if(|incoming| incoming.index <= commit);
    }

    /// Adds the chunk to the incoming snapshot, if it is the next chunk. Returns the number of bytes received so far.
    fn receive_chunk(&mut self, from: PeerId, chunk: Chunk) -> u64 {
        let is_newer = self
            .incoming_snapshot
            .as_ref()
            .is_none_or(|current| current.index < chunk.index);
        // Only the first chunk of a snapshot has the configuration.
        if is_newer && let Some(configuration) = chunk.configuration {
            let capacity = chunk.total.min(INCOMING_RESERVE_BYTES_MAX) as usize;
            self.incoming_snapshot = Some(IncomingSnapshot {
                from,
                index: chunk.index,
                term: chunk.term,
                configuration,
                total: chunk.total,
                data: BytesMut::with_capacity(capacity),
            });
        }
        match &mut self.incoming_snapshot {
            Some(incoming) if incoming.index == chunk.index && incoming.total == chunk.total => {
                if incoming.data.len() as u64 == chunk.offset {
                    incoming.data.extend_from_slice(&chunk.data);
                }
                incoming.data.len() as u64
            }
            _ => 0,
        }
    }

    fn take_complete_snapshot(&mut self) -> Option<Snapshot> {
        let is_complete =
            |incoming: &mut IncomingSnapshot| incoming.data.len() as u64 >= incoming.total;
        let incoming = self.incoming_snapshot.take_if(is_complete)?;
        Some(Snapshot {
            index: incoming.index,
            term: incoming.term,
            configuration: incoming.configuration,
            data: incoming.data.freeze(),
        })
    }

    fn install(&mut self, from: PeerId, snapshot: Snapshot) {
        self.counters.snapshots_installed += 1;
        self.counters.laggards_restored += u64::from(self.log.commit() > 0);
        self.log.restore(&snapshot);
        let matched = snapshot.index;
        self.out.ready.restore = Some(snapshot);
        self.out.send(from, Message::Appended { matched, round: 0 });
    }
}

impl Leadership {
    fn may_request_snapshot(&self, now: Duration) -> bool {
        self.snapshot_request.is_none_or(|(_, requested_at)| {
            now.saturating_sub(requested_at) >= SNAPSHOT_REQUEST_TIMEOUT
        })
    }
}

impl SnapshotTransfer {
    /// A transfer that has not started.
    pub fn new(now: Duration) -> Self {
        Self {
            snapshot: None,
            acked: 0,
            sent: 0,
            reported: 0,
            progressed_at: now,
        }
    }

    /// True if the log no longer has the entries after the snapshot. `base` is the index before the log's first entry.
    fn is_outdated(&self, base: Index) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|snapshot| snapshot.index < base)
    }

    /// Records that the member has the first `chunk_count` chunks.
    fn on_received(&mut self, chunk_count: u64, now: Duration) {
        self.reported = chunk_count;
        if chunk_count > self.acked {
            self.acked = chunk_count;
            self.sent = self.sent.max(chunk_count);
            self.progressed_at = now;
        }
    }

    /// The next chunks to send, within the limits on data in flight. If the member has acknowledged nothing new for an
    /// election timeout, starts again from the chunk that the member last reported.
    fn next_chunks(&mut self, config: &Config, now: Duration) -> Vec<Chunk> {
        let Some(snapshot) = &self.snapshot else {
            return Vec::new();
        };
        let chunk_bytes = config.snapshot_chunk_bytes;
        let chunk_count = snapshot.data.len().div_ceil(chunk_bytes).max(1) as u64;
        if self.sent == self.acked {
            self.progressed_at = now;
        } else if now.saturating_sub(self.progressed_at) >= config.election_timeout {
            (self.acked, self.sent, self.progressed_at) = (self.reported, self.reported, now);
        }
        let window = (config.inflight_bytes_max / chunk_bytes)
            .clamp(1, config.inflight_messages_max)
            .max(1) as u64;
        let window_end = chunk_count.min(self.acked + window);
        let chunks = (self.sent..window_end)
            .map(|number| chunk_at(snapshot, number as usize * chunk_bytes, chunk_bytes));
        let chunks = chunks.collect();
        self.sent = self.sent.max(window_end);
        chunks
    }
}

/// The chunk that begins at `offset`. It shares the snapshot's memory.
fn chunk_at(snapshot: &Snapshot, offset: usize, bytes_max: usize) -> Chunk {
    let end = snapshot.data.len().min(offset + bytes_max);
    Chunk {
        index: snapshot.index,
        term: snapshot.term,
        configuration: (offset == 0).then(|| snapshot.configuration.clone()),
        total: snapshot.data.len() as u64,
        offset: offset as u64,
        data: snapshot.data.slice(offset..end),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::super::types::{
        Change, ClusterId, Configuration, Envelope, Input, Ready, Role, Start,
    };
    use super::*;

    const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };
    const LEADER: PeerId = PeerId(1);
    const LEARNER: PeerId = PeerId(2);

    fn at_millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// A leader that is the only voter and has one learner. The leader keeps only two applied entries in its log.
    fn leader() -> Raft {
        let config = Config {
            log_entries_kept: 2,
            ..Config::default()
        };
        let configuration = Configuration {
            voters: [LEADER].into(),
            contacts: [(LEADER, Bytes::new())].into(),
            ..Configuration::default()
        };
        let start = Start::Bootstrap(configuration);
        let entropy = StdRng::seed_from_u64(1);
        let mut raft = Raft::new(config, LEADER, CLUSTER, start, at_millis(0), entropy);
        raft.step(Input::Tick, at_millis(0));
        assert_eq!(raft.role(), Role::Leader);
        let change = Change::AddLearner(LEARNER, Bytes::new());
        raft.step(Input::Reconfigure(1, change), at_millis(0));
        raft
    }

    /// The learner reports an empty log; then the leader appends an entry. Returns true if the leader asks for a snapshot.
    fn refuse_and_propose(raft: &mut Raft, now: Duration) -> bool {
        let refusal = Envelope {
            cluster: CLUSTER,
            from: LEARNER,
            to: LEADER,
            term: raft.term(),
            message: Message::AppendRefused {
                prev: raft.log().base() + 1,
                hint: 0,
                hint_term: 0,
                round: 0,
            },
        };
        let Ready {
            snapshot_wanted, ..
        } = raft.step(Input::Message(refusal), now);
        raft.step(Input::Propose(2, vec![Bytes::from_static(b"x")]), now);
        snapshot_wanted
    }

    /// Encoding a large state may take so long that the leader repeats its request for a snapshot.
    #[test]
    fn a_late_answer_to_the_first_of_two_snapshot_requests_is_used() {
        let mut raft = leader();
        let requested_index = raft.log().commit();
        assert!(refuse_and_propose(&mut raft, at_millis(0)));
        let repeated_requests = (1..=300).filter(|heartbeat| {
            let now = at_millis(heartbeat * 50);
            let ready = raft.step(Input::Tick, now);
            refuse_and_propose(&mut raft, now) | ready.snapshot_wanted
        });
        assert_eq!(
            repeated_requests.count(),
            1,
            "the request is repeated once, after 10 s"
        );
        let data = Bytes::from_static(b"state");
        let ready = raft.step(
            Input::Snapshot {
                index: requested_index,
                data,
            },
            at_millis(15_000),
        );
        let is_chunk = |envelope: &Envelope| matches!(&envelope.message, Message::Chunk(chunk) if chunk.index == requested_index);
        assert!(ready.messages.iter().any(is_chunk), "{ready:?}");
        assert!(!ready.snapshot_wanted);
    }
}
