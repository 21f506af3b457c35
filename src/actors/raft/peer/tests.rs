//! Tests that a leader becomes idle (sends fewer heartbeats) only if all members support the `Idle` message.

use std::time::Duration;

use tokio::time::sleep;

use super::{EnvelopesReceived, GetStatus, StartRaft};
use crate::actors::protocol::wire::Contact;
use crate::actors::testing::host::contact;
use crate::actors::testing::peer::recorded_peer;
use crate::raft::{ClusterId, Configuration, Envelope, Message, PeerId};

/// Whether a leader that gets no requests becomes idle within five seconds. `member` describes the only other member,
/// including the features that it supports. That member reports every 50 ms that it has the whole log.
async fn leader_idles_with(member: Contact) -> bool {
    let (peer, sent) = recorded_peer();
    let (leader_id, member_id) = (PeerId(1), PeerId(2));
    let cluster = ClusterId { id: 7, epoch: 0 };
    let contacts = [
        (leader_id, contact(1).encode()),
        (member_id, member.encode()),
    ];
    let bootstrap = Some(Configuration {
        voters: [leader_id].into(),
        learners: [member_id].into(),
        contacts: contacts.into(),
        ..Configuration::default()
    });
    peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
    for _ in 0..100 {
        sleep(Duration::from_millis(50)).await;
        let (_, status) = peer.send(GetStatus).await.unwrap().unwrap();
        let reply = Envelope {
            cluster,
            from: member_id,
            to: leader_id,
            term: status.term,
            message: Message::Appended {
                matched: status.last,
                round: 0,
            },
        };
        peer.send(EnvelopesReceived(vec![reply])).await.unwrap();
    }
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
