//! A peer that was removed from the cluster does not stand for election, until a leader contacts it again.
//!
//! The peer still answers other peers. It only stops starting elections.

use actix::prelude::*;
use kagero_raft::ClusterId;

use super::RaftPeer;

/// Stop standing for election, because the leader's configuration no longer contains this peer. The message is ignored
/// unless the peer is in this cluster and epoch (a generation of the cluster).
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct StopElections(pub ClusterId);

impl Handler<StopElections> for RaftPeer {
    type Result = ();

    fn handle(&mut self, StopElections(cluster): StopElections, _: &mut Self::Context) {
        let member = self.member.as_ref();
        self.elections_stopped = member
            .is_some_and(|member| member.cluster == cluster && member.raft.leader().is_none());
    }
}

impl RaftPeer {
    /// Allows elections again once this peer knows a leader, or once it has left its epoch.
    pub(super) fn maybe_resume_elections(&mut self) {
        let member = self.member.as_ref();
        self.elections_stopped &= member.is_some_and(|member| member.raft.leader().is_none());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use kagero_raft::{BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Configuration, Envelope, Message, PeerId};
    use tokio::time::sleep;

    use super::super::{EnvelopesReceived, StartRaft};
    use super::*;
    use crate::testing::peer::recorded_peer;

    const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 0 };

    #[actix::test]
    async fn a_removed_peer_asks_for_no_votes_until_a_leader_contacts_it() {
        tokio::time::pause();
        let (peer, sent) = recorded_peer();
        let voters = || (1..=3).map(PeerId);
        let bootstrap = Some(Configuration {
            voters: voters().collect(),
            contacts: voters().map(|id| (id, Bytes::new())).collect(),
            ..Configuration::default()
        });
        let cluster = CLUSTER;
        peer.send(StartRaft { cluster, bootstrap }).await.unwrap();
        // Whether the peer sends anything within two seconds. Without a leader, it sends only vote requests.
        let requests_votes = async || {
            let before = sent.envelopes.get();
            sleep(Duration::from_secs(2)).await;
            sent.envelopes.get() > before
        };
        assert!(
            requests_votes().await,
            "a peer without a leader requests votes"
        );
        let other_epoch = ClusterId {
            epoch: 1,
            ..CLUSTER
        };
        peer.send(StopElections(other_epoch)).await.unwrap();
        assert!(
            requests_votes().await,
            "a message for another epoch is ignored"
        );
        peer.send(StopElections(CLUSTER)).await.unwrap();
        assert!(!requests_votes().await);
        let heartbeat = Envelope {
            cluster: CLUSTER,
            from: PeerId(2),
            to: PeerId(1),
            term: 99,
            message: Message::Append {
                prev: BOOTSTRAP_INDEX,
                prev_term: BOOTSTRAP_TERM,
                commit: BOOTSTRAP_INDEX,
                round: 0,
                entries: Vec::new(),
            },
        };
        peer.send(EnvelopesReceived(vec![heartbeat])).await.unwrap();
        assert!(
            requests_votes().await,
            "elections resume after a message from a leader"
        );
    }
}
