//! [`FollowerService`] is a member's side of `follow.rs`: it streams objects to nodes without a replica, and commits
//! their writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Recipient;
use kagero_interfaces::frames::{Inbox, Outbox};
use kagero_interfaces::network::PeerRole;
use kagero_interfaces::timers;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::Submit;
use kagero_protocol::wire::{Answer, FromDialler, FromListener};
use kagero_protocol::workers::{Topic, TopicRequest};
use kagero_replica::replica::StoreHandle;
use kagero_resource::{Request, Status};
use kagero_store::View;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::hub::{Hub, Join};
use super::packing::{Packs, parts};
use super::selection::Reader;
use super::topics::{Subscription, Update};
use super::{has_leader, split_into_parts, worker_writes};
use kagero_epochs::membership::workers::WorkerService;

/// How often a member checks that it still has a leader. Without a leader, its state may be out of date.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same while it streams a topic, for which a volume may be waiting on a machine that has only seconds left.
const TOPIC_LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a member that has lost its leader waits for the next. An election must not disconnect thousands of nodes.
const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// How many writes a worker may ask of one member within [`WRITE_WINDOW`]: a volume and an Event for each of 110 pods.
const WRITES_PER_WINDOW_MAX: u32 = 256;
const WRITE_WINDOW: Duration = Duration::from_secs(30);

/// Serves nodes without a replica. Clones share the workers' limits.
#[derive(Clone)]
pub struct FollowerService {
    workers: WorkerService,
    hub: mpsc::Sender<Join>,
    packs: Packs,
    submit: Recipient<Submit>,
    write_counts: Rc<RefCell<WriteCounts>>,
}

/// The number of writes that each worker has asked for since a time.
struct WriteCounts {
    since: Instant,
    by_node: BTreeMap<String, u32>,
}

impl WriteCounts {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            by_node: BTreeMap::new(),
        }
    }

    /// Counts a write. Fails if the worker has used up its share.
    fn add(&mut self, node: &str) -> Result<(), Status> {
        if self.since.elapsed() >= WRITE_WINDOW {
            *self = Self::new();
        }
        let count = self.by_node.entry(node.to_owned()).or_default();
        if *count == WRITES_PER_WINDOW_MAX {
            let seconds = WRITE_WINDOW.as_secs() as u32;
            let message =
                format!("a worker may write {WRITES_PER_WINDOW_MAX} times in {seconds} s");
            return Err(Status::too_many_requests(message, seconds));
        }
        *count += 1;
        Ok(())
    }
}

impl FollowerService {
    /// Creates the service. `submit` plans writes on this node's replica.
    pub fn new(workers: WorkerService, threads: WorkerThreads, submit: Recipient<Submit>) -> Self {
        Self {
            packs: Packs::new(threads.for_flow("system:kagero:followers")),
            hub: Hub::start(
                workers.cluster_view.clone(),
                threads.for_flow("system:kagero:followers"),
                workers.queue.slowdown.clone(),
            ),
            workers,
            submit,
            write_counts: Rc::new(RefCell::new(WriteCounts::new())),
        }
    }

    /// Streams changes to a node until it disconnects, or until this member loses contact with the leader. It
    /// `unpacks` if its hello has said so.
    #[doc(hidden)]
    pub async fn serve(
        &self,
        (peer_role, unpacks): (&PeerRole, bool),
        outbox: &Outbox<FromListener>,
        inbox: &mut Inbox<FromDialler>,
    ) {
        let frame = tokio::select! {
            biased;
            frame = inbox.next() => frame,
            () = self.until_leader_is_lost(outbox, LEADER_CHECK_INTERVAL) => return,
            _ = self.send_network(outbox, unpacks) => return,
        };
        // A follower sends nothing else, so any other input means that the connection has ended.
        let Some(Ok(FromDialler::Subscribe(request))) = frame else {
            return;
        };
        tokio::select! {
            biased;
            _ = inbox.next() => {}
            () = self.until_leader_is_lost(outbox, TOPIC_LEADER_CHECK_INTERVAL) => {}
            () = self.serve_topic(request, peer_role, outbox) => {}
        }
    }

    /// Commits a write of a node without a replica. A node with the cluster's secret may write anything.
    #[doc(hidden)]
    pub async fn write(
        &self,
        peer_role: &PeerRole,
        mut request: Request,
    ) -> Result<Answer, Status> {
        let view = self.workers.view()?;
        if let PeerRole::Worker(worker) = peer_role {
            self.write_counts.borrow_mut().add(&worker.node)?;
            let (now, mut entropy) = (self.workers.clock.wall_time(), self.workers.entropy.clone());
            request = worker_writes::rebuild(&view, worker, &request, now, &mut entropy)?;
        }
        drop(view);
        Ok(Answer::Written(Submit::one(&self.submit, request).await?))
    }

    /// Streams the objects for the pods' network, and their changes, until the connection or the hub ends.
    async fn send_network(&self, outbox: &Outbox<FromListener>, unpacks: bool) -> Option<()> {
        let (reply, copy) = oneshot::channel();
        self.hub.send(Join::Network(reply)).await.ok()?;
        let (mut copy, mut sent, mut is_first) = (copy.await.ok()?, View::default(), true);
        loop {
            // Thousands of connections wake at once. They take turns, and a late one sends more changes in one message.
            self.workers.queue.wait().await;
            let view = copy.borrow_and_update().clone();
            let pack = if unpacks {
                self.packs.get((!is_first).then_some(&sent), &view).await
            } else {
                None
            };
            let parts = match &pack {
                Some(pack) => Box::new(pack.iter().cloned()) as Box<dyn Iterator<Item = _>>,
                None => Box::new(parts(is_first, &sent, &view)),
            };
            for part in parts {
                self.send_part(outbox, part.is_last, FromListener::StateUpdate(part))
                    .await?;
            }
            (sent, is_first) = (view, false);
            copy.changed().await.ok()?;
        }
    }

    /// Sends a part of a message, and waits for another turn unless it is the last.
    async fn send_part(
        &self,
        outbox: &Outbox<FromListener>,
        is_last: bool,
        part: FromListener,
    ) -> Option<()> {
        outbox.send_when_ready(&part).await.ok()?;
        drop(part);
        if !is_last {
            self.workers.queue.wait().await;
        }
        Some(())
    }

    /// Meanwhile fits the connection's heartbeats to the cluster's size.
    async fn until_leader_is_lost(&self, outbox: &Outbox<FromListener>, check_interval: Duration) {
        let is_led = |state: &_| has_leader(Some(state));
        while self.workers.cluster_view.is(is_led) {
            outbox.slow_down(self.workers.queue.slowdown.load(Ordering::Relaxed));
            timers::sleep(check_interval * outbox.slowdown()).await;
            if !self.workers.cluster_view.is(is_led) {
                sleep(ELECTION_WAIT).await;
            }
        }
    }

    /// Decides what the node may have, and streams that.
    async fn serve_topic(
        &self,
        request: TopicRequest,
        peer_role: &PeerRole,
        outbox: &Outbox<FromListener>,
    ) {
        let own_cluster = self
            .workers
            .cluster_view
            .read(|current| current.soft_state.cluster.id);
        if own_cluster != Some(request.cluster) {
            return;
        }
        let worker = match peer_role {
            PeerRole::Member => None,
            PeerRole::Worker(worker) => Some(&**worker),
            PeerRole::Unauthenticated => return,
        };
        if let Some(worker) = worker
            && request.topic == Topic::Ingresses
            && !worker.may_serve_ingresses()
        {
            let reason = format!(
                "this worker serves no Ingresses, because its join token {:?} does not trust it with their keys; \
                 `kagero token --serve-ingresses` makes a token that does",
                worker.token
            );
            if outbox.send(&FromListener::TopicRefused(reason)).is_ok() {
                // The worker closes the connection when it has read the reason.
                sleep(LEADER_CHECK_INTERVAL).await;
            }
            return;
        }
        let reader = Reader {
            topic: request.topic,
            node: worker
                .map_or(request.node, |worker| worker.node.clone())
                .into(),
            is_worker: worker.is_some(),
        };
        let (subscription, mut updates) = Subscription::new(reader, worker.cloned());
        if self
            .hub
            .send(Join::Topic(Box::new(subscription)))
            .await
            .is_err()
        {
            return;
        }
        while let Some(Update {
            revision,
            is_full_state,
            records,
        }) = updates.recv().await
        {
            for part in split_into_parts(is_full_state, records.into_iter()) {
                let sent = self.send_part(
                    outbox,
                    part.is_last,
                    FromListener::TopicUpdate { revision, part },
                );
                if sent.await.is_none() {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_writes_too_often_delays_only_itself() {
        let mut counts = WriteCounts::new();
        for _ in 0..WRITES_PER_WINDOW_MAX {
            counts.add("n4").unwrap();
        }
        assert_eq!(counts.add("n4").unwrap_err().code, 429);
        assert!(counts.add("n5").is_ok());
        tokio::time::advance(WRITE_WINDOW).await;
        assert!(counts.add("n4").is_ok());
    }
}
