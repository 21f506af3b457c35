//! Tests of a leader with one other member: when it becomes idle (sends fewer heartbeats), and when it refuses large
//! writes, and how it judges a member that receives slowly.

use std::time::Duration;

use actix::Addr;
use kagero_protocol::commit::ProposeError;
use kagero_protocol::testing::contact;
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, Configuration, Envelope, Message, PeerId, Rejected};
use kagero_store::{Operation, Transaction};
use tokio::time::sleep;

use super::{EnvelopesReceived, GetStatus, Propose, RaftPeer, StartRaft};
use crate::raft::state_quota::WriteOrigin;
use crate::testing::peer::recorded_peer;

const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };
const LEADER: PeerId = PeerId(1);
const MEMBER: PeerId = PeerId(2);

/// Makes `peer` the only voter of a new cluster. `member` describes a learner, including the features that it supports.
async fn start_cluster(peer: &Addr<RaftPeer>, member: Contact) {
    let contacts = [(LEADER, contact(1).encode()), (MEMBER, member.encode())];
    let bootstrap = Some(Configuration {
        voters: [LEADER].into(),
        learners: [MEMBER].into(),
        contacts: contacts.into(),
        ..Configuration::default()
    });
    let cluster = CLUSTER;
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
}

/// Makes the member report every 50 ms that it has the whole log, this many times.
async fn acknowledge_log(peer: &Addr<RaftPeer>, times: usize) {
    for _ in 0..times {
        sleep(Duration::from_millis(50)).await;
        let (_, status) = peer.send(GetStatus).await.unwrap().unwrap();
        let reply = Envelope {
            cluster: CLUSTER,
            from: MEMBER,
            to: LEADER,
            term: status.term,
            message: Message::Appended {
                matched: status.last,
                round: 0,
            },
        };
        peer.send(EnvelopesReceived(vec![reply])).await.unwrap();
    }
}

/// Whether a leader that gets no requests becomes idle within five seconds.
async fn leader_idles_with(member: Contact) -> bool {
    let (peer, sent) = recorded_peer();
    start_cluster(&peer, member).await;
    acknowledge_log(&peer, 100).await;
    sent.has_sent_idle.get()
}

#[actix::test]
async fn a_leader_does_not_idle_while_a_member_runs_an_older_version() {
    tokio::time::pause();
    assert!(
        leader_idles_with(contact(2)).await,
        "a leader should become idle if all members support the `Idle` message"
    );
    let older_version = Contact {
        supports_idle: false,
        ..contact(2)
    };
    assert!(!leader_idles_with(older_version).await);
}

/// Writes a value of this many bytes, until the leader refuses it or 20 are written. Returns how many were written.
async fn count_accepted_writes(peer: &Addr<RaftPeer>, bytes: usize) -> usize {
    const WRITES_MAX: usize = 20;
    for count in 0..WRITES_MAX {
        let (key, value) = ("k".into(), vec![b'x'; bytes].into());
        let transaction = Transaction {
            operations: vec![Operation::Put { key, value }],
            ..Transaction::default()
        };
        let proposal = Propose {
            time_ms: 0,
            term: None,
            retry_planned_at: None,
            origin: WriteOrigin::Client,
            transactions: vec![(None, transaction)],
        };
        if let Err(error) = peer.send(proposal).await.unwrap().remove(0) {
            assert_eq!(error, ProposeError::Rejected(Rejected::Overloaded));
            return count;
        }
    }
    WRITES_MAX
}

/// Regression test: large writes were committed without a slow member, which then needed snapshots.
#[actix::test]
async fn large_writes_wait_for_a_slow_member_but_not_for_a_silent_one() {
    tokio::time::pause();
    let (peer, _) = recorded_peer();
    let never_idle = Contact {
        supports_idle: false,
        ..contact(2)
    };
    start_cluster(&peer, never_idle).await;
    for _ in 0..2 {
        acknowledge_log(&peer, 30).await;
        assert_eq!(count_accepted_writes(&peer, 1 << 20).await, 12);
        assert_eq!(count_accepted_writes(&peer, 1 << 10).await, 20);
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(count_accepted_writes(&peer, 1 << 20).await, 20);
}

#[actix::test]
async fn the_log_is_kept_for_a_receiving_member_whose_silence_is_still_measured() {
    tokio::time::pause();
    let (peer, _) = recorded_peer();
    start_cluster(&peer, contact(2)).await;
    acknowledge_log(&peer, 1).await;
    let status = async || peer.send(GetStatus).await.unwrap().unwrap().1;
    let receiving = Envelope {
        cluster: CLUSTER,
        from: MEMBER,
        to: LEADER,
        term: status().await.term,
        message: Message::ChunkReceived {
            index: 0,
            offset: 0,
        },
    };
    peer.send(EnvelopesReceived(vec![receiving])).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    // Only a log that has kept these for the member makes the next write wait.
    assert_eq!(count_accepted_writes(&peer, 1 << 20).await, 12);
    assert_eq!(status().await.progress[&MEMBER].silent.as_secs(), 3);
    sleep(Duration::from_secs(8)).await;
    assert_eq!(status().await.progress[&MEMBER].silent.as_secs(), 11);
    assert_eq!(count_accepted_writes(&peer, 1 << 20).await, 20);
}
