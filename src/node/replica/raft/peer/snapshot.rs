//! Creates snapshots for members that lag so far behind that the log no longer has their next entries. The state is
//! copied in O(1). The copy is then encoded in chunks, and other tasks run between the chunks.
//!
//! Encoding 100 MB without yielding takes 0.1 s on a fast core, and several times as long on a shared core. If the leader
//! blocked for that long, the followers would elect another leader, and the next leader would block in the same way.
//!
//! Only one snapshot is encoded at a time. Encoding is never cancelled, because the Raft core simply drops a snapshot that
//! it cannot use.

use actix::prelude::*;
use bytes::Bytes;
use kagero_raft::{ClusterId, Index, Input};
use kagero_store::Snapshot;

use super::super::member::Member;
use super::RaftPeer;

/// The number of bytes encoded between two yields. One chunk takes a few milliseconds at about 100 MB/s.
const CHUNK_BYTES: usize = 256 << 10;

/// Encodes a state, and yields to other tasks after each chunk.
pub async fn encode(snapshot: Snapshot) -> Bytes {
    let mut encoder = snapshot.encoder();
    while encoder.encode_more(CHUNK_BYTES) {
        tokio::task::yield_now().await;
    }
    encoder.finish()
}

/// A state has been encoded.
#[derive(Message)]
#[rtype(result = "()")]
struct SnapshotEncoded {
    cluster: ClusterId,
    /// The index of the last log entry in the encoded state.
    index: Index,
    data: Bytes,
}

impl RaftPeer {
    /// Encodes the applied state, because the core has asked for a snapshot. A second request during the encoding is
    /// ignored. The first snapshot serves both requests, because the core keeps all log entries that follow that
    /// snapshot.
    pub(super) fn make_snapshot(&mut self, ctx: &mut Context<Self>) {
        let is_not_encoding = |member: &&Member| member.encoding_task.is_none();
        let Some(member) = self.member.as_ref().filter(is_not_encoding) else {
            return;
        };
        let (cluster, index, snapshot) = (member.cluster, member.applied, member.store.snapshot());
        let own_address = ctx.address();
        let encoding = async move {
            let data = encode(snapshot).await;
            own_address.do_send(SnapshotEncoded {
                cluster,
                index,
                data,
            });
        };
        let task = ctx.spawn(encoding.into_actor(self));
        if let Some(member) = &mut self.member {
            member.encoding_task = Some(task);
        }
    }
}

impl Handler<SnapshotEncoded> for RaftPeer {
    type Result = ();

    /// Passes the snapshot to the core. Drops the snapshot if a recovery has begun a new epoch (a generation of the
    /// cluster) in the meantime, because the new epoch has a different log.
    fn handle(&mut self, encoded: SnapshotEncoded, ctx: &mut Self::Context) {
        let SnapshotEncoded {
            cluster,
            index,
            data,
        } = encoded;
        let member = self.member.as_mut();
        let Some(member) = member.filter(|member| member.cluster == cluster) else {
            return;
        };
        member.encoding_task = None;
        tracing::debug!(
            index,
            bytes = data.len(),
            "encoded a snapshot for a member that lags behind"
        );
        self.step(Input::Snapshot { index, data }, ctx);
    }
}

#[cfg(test)]
mod tests {
    use kagero_raft::{Change, Configuration, Envelope, Message as RaftMessage, PeerId, Status};
    use kagero_store::{Operation, Transaction};

    use super::super::{EnvelopesReceived, GetStatus, Propose, Reconfigure, StartRaft};
    use super::*;
    use crate::raft::state_quota::WriteOrigin;
    use crate::testing::peer::silent_peer;

    const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };
    const LEADER: PeerId = PeerId(1);
    const NEWCOMER: PeerId = PeerId(2);
    /// The number of values in the state. Together they fill 80 chunks.
    const VALUE_COUNT: usize = 320;
    const VALUE_BYTES: usize = 64 << 10;

    /// Starts a leader that is the only voter, and fills its store with a large state.
    async fn start_leader() -> Addr<RaftPeer> {
        let peer = silent_peer();
        let bootstrap = Some(Configuration {
            voters: [LEADER].into(),
            contacts: [(LEADER, Bytes::new())].into(),
            ..Configuration::default()
        });
        let cluster = CLUSTER;
        assert!(peer.send(StartRaft { cluster, bootstrap }).await.unwrap());
        let put = |number: usize| Transaction {
            operations: vec![Operation::Put {
                key: format!("configmaps/default/{number}"),
                value: vec![b'x'; VALUE_BYTES].into(),
            }],
            ..Transaction::default()
        };
        for number in 0..VALUE_COUNT {
            let proposal = Propose {
                time_ms: 0,
                term: None,
                retry_planned_at: None,
                origin: WriteOrigin::Leader,
                transactions: vec![(None, put(number))],
            };
            let outcomes = peer.send(proposal).await.unwrap();
            assert!(outcomes[0].is_ok(), "{outcomes:?}");
        }
        peer
    }

    async fn status(peer: &Addr<RaftPeer>) -> Status {
        peer.send(GetStatus).await.unwrap().unwrap().1
    }

    /// Adds a new member, which reports that its log is empty.
    async fn add_empty_learner(peer: &Addr<RaftPeer>) {
        let Status { last, term, .. } = status(peer).await;
        let change = Change::AddLearner(NEWCOMER, Bytes::new());
        peer.send(Reconfigure(change)).await.unwrap().unwrap();
        let refusal = Envelope {
            cluster: CLUSTER,
            from: NEWCOMER,
            to: LEADER,
            term,
            message: RaftMessage::AppendRefused {
                prev: last,
                hint: 0,
                hint_term: 0,
                round: 0,
            },
        };
        peer.send(EnvelopesReceived(vec![refusal])).await.unwrap();
    }

    /// Counts the requests that the peer answers before the snapshot for the new member is ready.
    async fn count_replies_until_snapshot(peer: &Addr<RaftPeer>) -> usize {
        let mut replies = 0;
        while status(peer).await.progress[&NEWCOMER].snapshot.is_none() {
            replies += 1;
            assert!(replies < 100_000, "the snapshot was never finished");
        }
        replies
    }

    #[actix::test]
    async fn a_leader_stays_responsive_while_it_encodes_a_large_state() {
        tokio::time::pause();
        let peer = start_leader().await;
        add_empty_learner(&peer).await;
        let replies = count_replies_until_snapshot(&peer).await;
        assert!(
            replies > 20,
            "the peer answered only {replies} times while encoding"
        );
        let (_sent_bytes, snapshot_bytes) =
            status(&peer).await.progress[&NEWCOMER].snapshot.unwrap();
        assert!(
            snapshot_bytes > (VALUE_COUNT * VALUE_BYTES) as u64,
            "{snapshot_bytes} bytes"
        );
    }

    /// Asks for a snapshot, as the core does. Returns the handle of the encoding task that is running.
    #[derive(Message)]
    #[rtype(result = "Option<SpawnHandle>")]
    struct RequestSnapshot;

    impl Handler<RequestSnapshot> for RaftPeer {
        type Result = Option<SpawnHandle>;

        fn handle(&mut self, _: RequestSnapshot, ctx: &mut Self::Context) -> Self::Result {
            self.make_snapshot(ctx);
            self.member.as_ref()?.encoding_task
        }
    }

    #[actix::test]
    async fn one_snapshot_is_made_at_a_time() {
        tokio::time::pause();
        let peer = start_leader().await;
        add_empty_learner(&peer).await;
        let first_task = peer.send(RequestSnapshot).await.unwrap();
        assert!(first_task.is_some());
        assert_eq!(peer.send(RequestSnapshot).await.unwrap(), first_task);
        count_replies_until_snapshot(&peer).await;
        assert_ne!(
            peer.send(RequestSnapshot).await.unwrap(),
            first_task,
            "a request after the first snapshot starts a new task"
        );
    }

    /// The index of a snapshot from another epoch is meaningless in this epoch, and would crash the core.
    #[actix::test]
    async fn a_snapshot_from_another_epoch_is_dropped() {
        tokio::time::pause();
        let peer = start_leader().await;
        let task = peer.send(RequestSnapshot).await.unwrap();
        let from_other_epoch = SnapshotEncoded {
            cluster: ClusterId {
                epoch: 1,
                ..CLUSTER
            },
            index: 1_000_000,
            data: Bytes::new(),
        };
        peer.send(from_other_epoch).await.unwrap();
        assert_eq!(peer.send(RequestSnapshot).await.unwrap(), task);
    }
}
