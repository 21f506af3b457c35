//! [`Subscriber`] copies the objects of a topic from a member, while this node has no replica that is up to date.
//!
//! That is the case on a worker, on a member beyond the standbys, and on a voter that was dropped from Raft. Such a
//! voter may keep its replica for seconds before it learns of that, so a replica without a leader counts as none.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::{Actor, Addr, Recipient};
use kagero_protocol::dial::dial;
use kagero_protocol::messages::Submit;
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_protocol::workers::{StateUpdatePart, Topic, TopicRequest};
use kagero_replica::rpc::RpcClient;
use kagero_store::{Record, Revision, View};
use rand::Rng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::forwarder::Forwarder;
use super::{Follower, RECONNECT_DELAY, has_leader};
use kagero_epochs::membership::joiner::apis::FindReplicas;

/// How long a node waits for a replica with a leader before it subscribes. A join or an election is mostly over by then.
const LEADER_WAIT: Duration = Duration::from_secs(1);
/// The pause after no member has offered the topic: they have no leader, or they run an earlier version.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Receives the objects of one topic.
pub struct Subscriber {
    /// Finds the members, and connects to them.
    pub follower: Follower,
    /// This node's name.
    pub node: String,
    /// The topic.
    pub topic: Topic,
}

/// What a subscriber publishes.
struct Outputs {
    view: watch::Sender<Option<View>>,
    /// The address of the member that is sending the topic.
    member: watch::Sender<Option<String>>,
}

/// How a connection to a member has ended.
enum Ending {
    /// The member sent nothing.
    NotOffered,
    /// The member sent the topic for some time.
    Interrupted,
    /// This node may not have the topic, for this reason.
    Refused(String),
}

impl Subscriber {
    /// Starts the task, which runs as long as the topic has a reader. Returns the state for `Replica::with_topic`, and
    /// the recipient for writes, which uses `store_service` or the member.
    pub fn start(
        self,
        store_service: Recipient<Submit>,
        rpc_client: Addr<RpcClient>,
    ) -> (watch::Receiver<Option<View>>, Recipient<Submit>) {
        let ((view, topic_view), (member, member_address)) =
            (watch::channel(None), watch::channel(None));
        let forwarder = Forwarder {
            cluster_view: self.follower.cluster_view.clone(),
            member_address,
            store_service,
            rpc_client,
        };
        kagero_interfaces::task::spawn(async move {
            let outputs = Outputs { view, member };
            tokio::select! {
                biased;
                () = outputs.view.closed() => {}
                _ = self.run(&outputs) => {}
            }
        });
        (topic_view, forwarder.start().recipient())
    }

    /// Runs until the node stops, or the topic is refused.
    async fn run(mut self, outputs: &Outputs) -> Option<()> {
        let cluster = self
            .follower
            .cluster
            .wait_for(Option::is_some)
            .await
            .ok()?
            .as_ref()?
            .id;
        let mut cluster_view = self.follower.cluster_view.clone();
        let mut until_leader = async |is_wanted: bool| {
            let found = cluster_view.wait_for(|current| has_leader(current.as_ref()) == is_wanted);
            found.await.ok().map(drop)
        };
        loop {
            until_leader(false).await?;
            if timeout(LEADER_WAIT, until_leader(true)).await.is_ok() {
                continue;
            }
            tokio::select! {
                biased;
                found = until_leader(true) => found?,
                reason = self.follow_members(cluster, outputs) => {
                    tracing::info!("{reason}");
                    return None;
                }
            }
            outputs.member.send_replace(None);
            outputs.view.send_replace(None);
        }
    }

    /// Follows one member after another. Returns only if the topic is refused, with the reason.
    async fn follow_members(&mut self, cluster: u64, outputs: &Outputs) -> String {
        loop {
            // The joiner fails to answer only while the node is stopping.
            let mut members = self
                .follower
                .joiner
                .send(FindReplicas)
                .await
                .unwrap_or_default();
            let mut delay = RETRY_DELAY;
            while !members.is_empty() {
                let index = self.follower.entropy.random_range(0..members.len());
                match self
                    .follow(members.swap_remove(index), cluster, outputs)
                    .await
                {
                    Ending::NotOffered => {}
                    Ending::Interrupted => {
                        delay = RECONNECT_DELAY;
                        break;
                    }
                    Ending::Refused(reason) => return reason,
                }
            }
            sleep(delay).await;
        }
    }

    /// Receives changes from one member until the connection ends.
    async fn follow(&self, address: String, cluster: u64, outputs: &Outputs) -> Ending {
        let subscribe = FromDialler::Subscribe(TopicRequest {
            topic: self.topic,
            node: self.node.clone(),
            cluster,
        });
        let Ok((outbox, mut inbox)) = dial(&*self.follower.network, &address, None).await else {
            return Ending::NotOffered;
        };
        outbox.relax();
        if outbox.send(&FromDialler::WatchState).is_err() || outbox.send(&subscribe).is_err() {
            return Ending::NotOffered;
        }
        let (mut copy, mut ending) = (TopicCopy::default(), Ending::NotOffered);
        loop {
            match inbox.next().await {
                // The member had not yet read `Subscribe`.
                Some(Ok(FromListener::StateUpdate(_))) => {}
                Some(Ok(FromListener::TopicUpdate { revision, part })) => {
                    if let Some(view) = copy.add_part(revision, part) {
                        outputs.member.send_replace(Some(address.clone()));
                        outputs.view.send_replace(Some(view));
                        ending = Ending::Interrupted;
                    }
                }
                Some(Ok(FromListener::TopicRefused(reason))) => return Ending::Refused(reason),
                _ => break,
            }
        }
        outputs.member.send_replace(None);
        ending
    }
}

/// The objects that one member has sent.
#[derive(Default)]
struct TopicCopy {
    view: View,
    /// The changes of an update that has arrived only in part.
    pending_changes: BTreeMap<String, Option<Record>>,
}

impl TopicCopy {
    /// Adds a part of an update. After the last part, returns the new state.
    fn add_part(&mut self, revision: Revision, part: StateUpdatePart<Record>) -> Option<View> {
        if part.begins_full_state {
            *self = Self::default();
        }
        self.pending_changes.extend(part.changes);
        part.is_last.then(|| {
            let changes = std::mem::take(&mut self.pending_changes);
            self.view.copy_changes(revision, changes);
            self.view.clone()
        })
    }
}
