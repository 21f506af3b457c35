//! Tests of a peer in a recovery from a lost majority. A recovery begins a new *epoch* (generation) of the cluster.
//! Each survivor first promises that only one chosen peer, the *winner*, may begin that epoch.

use kagero_protocol::dial::PeerIntroduction;
use kagero_raft::{Envelope, Message};

use super::super::{EnvelopesReceived, PeerIntroduced, Propose, ProposeError, StartRaft};
use super::*;
use crate::raft::state_quota::WriteOrigin;
use crate::testing::peer::{recorded_peer, silent_peer};

const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };
/// The peer under test.
const OWN: PeerId = PeerId(1);
const OTHER: PeerId = PeerId(2);

/// The same cluster as [`CLUSTER`], in the next epoch.
fn next_epoch() -> ClusterId {
    ClusterId {
        epoch: 1,
        ..CLUSTER
    }
}

/// Starts one of three peers that bootstrap a cluster. The other two never send anything.
async fn start_survivor() -> Addr<RaftPeer> {
    let peer = silent_peer();
    let voters = || (1..=3).map(PeerId);
    let bootstrap = Some(Configuration {
        voters: voters().collect(),
        contacts: voters().map(|id| (id, Bytes::new())).collect(),
        ..Configuration::default()
    });
    let cluster = CLUSTER;
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    peer
}

/// Asks the peer to promise that only `winner` may begin `epoch`.
async fn promise(
    peer: &Addr<RaftPeer>,
    epoch: u64,
    winner: PeerId,
) -> Result<Position, PromiseRefused> {
    let promise = Promise { epoch, winner };
    let request = MakePromise {
        cluster: CLUSTER.id,
        promise,
        to: Some(OWN),
    };
    peer.send(request).await.unwrap()
}

async fn begin_epoch(peer: &Addr<RaftPeer>, epoch: u64) -> Result<Revision, BeginRefused> {
    let begin = BeginEpoch {
        cluster: ClusterId { epoch, ..CLUSTER },
        term: 5,
        survivors: [(OWN, Bytes::new())].into(),
        record: Vec::new(),
    };
    peer.send(begin).await.unwrap()
}

async fn summary(peer: &Addr<RaftPeer>) -> RaftSummary {
    peer.send(GetRaftSummary).await.unwrap().unwrap()
}

#[actix::test]
async fn a_peer_promises_each_epoch_to_one_winner_and_refuses_earlier_epochs() {
    let peer = start_survivor().await;
    let first_promise = Promise {
        epoch: 2,
        winner: OTHER,
    };
    assert_eq!(
        promise(&peer, 0, OWN).await,
        Err(PromiseRefused::AlreadyBegun(0))
    );
    let position = promise(&peer, 2, OTHER).await.unwrap();
    assert_eq!(
        promise(&peer, 2, OTHER).await,
        Ok(position),
        "a promise may be repeated"
    );
    for (epoch, winner) in [(2, OWN), (1, OWN), (1, OTHER)] {
        let refused = promise(&peer, epoch, winner).await;
        assert_eq!(refused, Err(PromiseRefused::Promised(first_promise)));
    }
    assert_eq!(
        promise(&peer, 3, OWN).await,
        Ok(position),
        "a later epoch may be promised"
    );
    let promise = Promise {
        epoch: 9,
        winner: OWN,
    };
    let other_cluster = MakePromise {
        cluster: CLUSTER.id + 1,
        promise,
        to: None,
    };
    let refused = peer.send(other_cluster).await.unwrap();
    assert_eq!(refused, Err(PromiseRefused::NotMember));
}

#[actix::test]
async fn a_peer_refuses_a_promise_request_that_is_meant_for_another_peer() {
    let peer = start_survivor().await;
    let for_other_peer = MakePromise {
        cluster: CLUSTER.id,
        promise: Promise {
            epoch: 1,
            winner: OWN,
        },
        to: Some(OTHER),
    };
    let refused = peer.send(for_other_peer).await.unwrap();
    assert_eq!(refused, Err(PromiseRefused::OtherPeer));
    assert!(!summary(&peer).await.frozen);
}

#[actix::test]
async fn a_peer_that_promised_leaves_its_epoch_and_refuses_epochs_before_the_promised_one() {
    let peer = start_survivor().await;
    assert!(!summary(&peer).await.frozen);
    promise(&peer, 1, OTHER).await.unwrap();
    let summary = summary(&peer).await;
    assert!(summary.frozen && !summary.hears_leader);
    assert_eq!((summary.promised, summary.cluster), (1, CLUSTER));
    let refused = peer.send(super::super::ReadIndex).await.unwrap();
    assert_eq!(refused.unwrap_err(), ProposeError::NotMember);
    // The peer joins the promised epoch, but not an earlier epoch.
    for (promised, epoch, should_join) in [(2, 1, false), (2, 2, true)] {
        promise(&peer, promised, OTHER).await.ok();
        let cluster = ClusterId { epoch, ..CLUSTER };
        let bootstrap = None;
        let is_accepted = peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
        assert_eq!(is_accepted, should_join);
        let current = self::summary(&peer).await;
        assert_eq!(current.cluster.epoch == epoch, should_join);
        assert_eq!(
            current.position.epoch, 0,
            "the peer has no log of the new epoch yet"
        );
    }
    let (cluster, bootstrap) = (CLUSTER, None);
    let is_accepted = peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    assert!(
        is_accepted,
        "a late message about an earlier epoch is harmless"
    );
    let epoch = self::summary(&peer).await.cluster.epoch;
    assert_eq!(epoch, 2);
}

/// The leader may connect before this node knows about the leader's epoch. The node must keep the contact (address)
/// that the leader sent on that connection. The node has no other way to learn it.
#[actix::test]
async fn a_peer_answers_a_leader_that_connected_before_the_peer_joined_its_epoch() {
    let (peer, sent) = recorded_peer();
    let (cluster, bootstrap) = (CLUSTER, None);
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    promise(&peer, 1, OTHER).await.unwrap();
    let introduction = PeerIntroduction {
        id: OTHER,
        contact: Bytes::from_static(b"contact"),
    };
    peer.send(PeerIntroduced(introduction)).await.unwrap();
    let (cluster, bootstrap) = (next_epoch(), None);
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    let append = Envelope {
        cluster: next_epoch(),
        from: OTHER,
        to: OWN,
        term: 9,
        message: Message::Append {
            prev: 5,
            prev_term: 5,
            commit: 5,
            round: 0,
            entries: Vec::new(),
        },
    };
    peer.send(EnvelopesReceived(vec![append])).await.unwrap();
    // Wait until the peer has handled the append: this request is queued behind the `Flush` message.
    summary(&peer).await;
    tokio::task::yield_now().await;
    assert_eq!(sent.envelopes.get(), 1);
    assert_eq!(*sent.reachable.borrow(), [OTHER]);
}

/// Some peers never receive the cluster's state. Such a peer must still report the newest epoch that it has joined.
#[actix::test]
async fn a_peer_without_a_state_reports_the_later_epoch() {
    tokio::time::pause();
    let (peer, sent) = recorded_peer();
    for cluster in [CLUSTER, next_epoch()] {
        let bootstrap = None;
        peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(*sent.published.borrow(), Some(cluster));
        assert_eq!(summary(&peer).await.cluster, cluster);
    }
}

#[actix::test]
async fn a_peer_begins_only_the_epoch_promised_to_it_and_only_once() {
    let peer = start_survivor().await;
    let refused = Err(BeginRefused::NotPromised);
    assert_eq!(begin_epoch(&peer, 1).await, refused, "nothing was promised");
    promise(&peer, 1, OTHER).await.unwrap();
    assert_eq!(
        begin_epoch(&peer, 1).await,
        refused,
        "another peer is the winner"
    );
    promise(&peer, 2, OWN).await.unwrap();
    assert_eq!(
        begin_epoch(&peer, 1).await,
        refused,
        "a later epoch was promised"
    );
    promise(&peer, 3, OWN).await.unwrap();
    assert_eq!(
        begin_epoch(&peer, 2).await,
        refused,
        "the promise for epoch 3 replaced the promise for epoch 2"
    );
    // The first revision of an epoch is the epoch's number, shifted left by 40 bits.
    assert_eq!(begin_epoch(&peer, 3).await, Ok(3 << 40));
    assert_eq!(
        begin_epoch(&peer, 3).await,
        refused,
        "the epoch has already begun"
    );
    assert_eq!(
        promise(&peer, 3, OWN).await,
        Err(PromiseRefused::AlreadyBegun(3))
    );
    let summary = summary(&peer).await;
    assert!(summary.hears_leader && !summary.frozen);
    assert!(summary.term > 5, "the term is higher than every survivor's");
    assert_eq!(
        promise(&peer, 4, OTHER).await,
        Err(PromiseRefused::LeaderAlive)
    );
    let proposal = Propose {
        time_ms: 0,
        term: None,
        retry_planned_at: None,
        origin: WriteOrigin::Leader,
        transactions: vec![(None, kagero_store::Transaction::default())],
    };
    assert!(peer.send(proposal).await.unwrap()[0].is_ok());
}
