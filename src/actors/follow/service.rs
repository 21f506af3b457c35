//! [`FollowerService`] is a member's side of `follow.rs`: it streams objects to nodes without a replica, and commits
//! their writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use kagero_env::frames::{Inbox, Outbox};
use kagero_env::network::PeerRole;
use kagero_env::timers;
use kagero_env::worker_threads::WorkerThreads;
use kagero_resource::{Request, Status};
use kagero_trust::WorkerCertificate;
use tokio::time::{Instant, sleep};

use super::selection::{Reader, Selection};
use super::{SEND_INTERVAL, has_leader, send_changes, send_parts, split_into_parts, worker_writes};
use crate::membership::workers::{WorkerService, owns_node_name};
use crate::protocol::errors::stopping;
use crate::protocol::messages::Submit;
use crate::protocol::wire::{Answer, FromDialler, FromListener};
use crate::protocol::workers::{Topic, TopicRequest};
use crate::replica::Replica;

/// How often a member checks that it still has a leader. Without a leader, its state may be out of date.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same while it streams a topic, for which a volume may be waiting on a machine that has only seconds left.
const TOPIC_LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How many writes a worker may ask of one member within [`WRITE_WINDOW`]: a volume and an Event for each of 110 pods.
const WRITES_PER_WINDOW_MAX: u32 = 256;
const WRITE_WINDOW: Duration = Duration::from_secs(30);

/// Serves nodes without a replica. Clones share the workers' limits.
#[derive(Clone)]
pub struct FollowerService {
    workers: WorkerService,
    /// Decode large objects.
    threads: WorkerThreads,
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
            workers,
            threads,
            submit,
            write_counts: Rc::new(RefCell::new(WriteCounts::new())),
        }
    }

    /// Streams changes to a node until it disconnects, or until this member loses contact with the leader.
    pub(crate) async fn serve(
        &self,
        peer_role: &PeerRole,
        outbox: &Outbox<FromListener>,
        inbox: &mut Inbox<FromDialler>,
    ) {
        let frame = tokio::select! {
            biased;
            frame = inbox.next() => frame,
            () = self.until_leader_is_lost(LEADER_CHECK_INTERVAL) => return,
            () = send_changes(self.replica(), outbox, &self.workers.queue) => return,
        };
        // A follower sends nothing else, so any other input means that the connection has ended.
        let Some(Ok(FromDialler::Subscribe(request))) = frame else {
            return;
        };
        tokio::select! {
            biased;
            _ = inbox.next() => {}
            () = self.until_leader_is_lost(TOPIC_LEADER_CHECK_INTERVAL) => {}
            () = self.serve_topic(request, peer_role, outbox) => {}
        }
    }

    /// Commits a write of a node without a replica. A node with the cluster's secret may write anything.
    pub(crate) async fn write(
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
        let replies = self.submit.send(Submit(vec![request])).await;
        let reply = replies.ok().and_then(|mut replies| replies.pop());
        reply.ok_or_else(stopping)?.map(Answer::Written)
    }

    fn replica(&self) -> Replica {
        Replica::new(self.workers.cluster_view.clone(), WorkerThreads::none())
    }

    async fn until_leader_is_lost(&self, check_interval: Duration) {
        while has_leader(self.workers.cluster_view.borrow().as_ref()) {
            timers::sleep(check_interval).await;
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
            .borrow()
            .as_ref()
            .map(|current| current.soft_state.cluster.id);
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
        self.send_topic(reader, worker, outbox).await;
    }

    /// Streams a topic. A worker gets nothing while its name belongs to another process, or is not registered.
    async fn send_topic(
        &self,
        reader: Reader,
        worker: Option<&WorkerCertificate>,
        outbox: &Outbox<FromListener>,
    ) {
        let (mut replica, node_key) = (self.replica(), reader.node_key());
        let mut selection = Selection::new(reader, self.threads.clone());
        let mut is_owner = false;
        while let Some(update) = replica.next().await {
            let was_owner = is_owner;
            if update
                .changes()
                .is_none_or(|changes| changes.contains_key(&node_key))
            {
                is_owner = worker.is_none_or(|worker| owns_node_name(&update.view, worker));
            }
            if is_owner {
                let changes = update.changes();
                let changes = changes
                    .filter(|changes| was_owner && !selection.is_outdated(&update.view, changes));
                let queue = changes.is_none().then_some(&self.workers.queue);
                let records = if let Some(changes) = changes {
                    selection
                        .update(&update.view, changes.keys().map(String::as_str))
                        .await
                } else {
                    self.workers.queue.wait().await;
                    selection.start(&update.view).await
                };
                let revision = update.view.revision();
                let parts = split_into_parts(changes.is_none(), records.into_iter());
                let parts = parts.map(|part| FromListener::TopicUpdate { revision, part });
                if !send_parts(outbox, parts, queue).await {
                    return;
                }
            }
            sleep(SEND_INTERVAL).await;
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
