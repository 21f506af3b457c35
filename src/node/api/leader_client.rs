//! [`LeaderClient`] writes to the store, reads from it, and describes the cluster. The actor `StoreService` runs each
//! such request in an async task with its own `LeaderClient`.
//!
//! Each task has a deadline, and finds the new leader when leadership changes.

use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, MailboxError};
use commit::ProposalIds;
use commit_window::CommitWindow;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::memory::Memory;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::errors;
use kagero_protocol::errors::{expired, is_not_leader, no_leader, outcome_unknown, stopping};
use kagero_protocol::messages::{ClusterStatus, SnapshotStatus};
use kagero_protocol::wire::{Answer, Call, Contact};
use kagero_raft::Term;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::{GetHistory, GetStatus, RaftPeer, ReadIndex};
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::{RpcClient, RpcError, RpcRequest};
use kagero_resource::cache::usage::ClusterUsage;
use kagero_resource::{PodSecurity, Request, Status};
use kagero_store::{Event, Revision, View};
use prefix_locks::PrefixLocks;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::status::describe_cluster;

pub(super) mod batches;
pub mod commit;
pub mod commit_window;
mod find_webhooks;
pub mod plan_memory;
pub mod prefix_locks;
mod write;

/// A write succeeds or fails within this time.
const SUBMIT_TIMEOUT_MS: u64 = 10_000;
/// A read succeeds or fails within this time. Kubernetes also waits 3 s for a resourceVersion that it has not reached
/// yet.
const READ_TIMEOUT_MS: u64 = 3_000;
/// The timeout of one attempt to reach the leader with a Raft `ReadIndex` request. After a timeout the request is sent
/// again.
const ATTEMPT_TIMEOUT_MS: u64 = 1_000;
/// The pause before the next attempt. The pause ends early if this node's Raft peer publishes a new state.
const RETRY_DELAY_MS: u64 = 50;

/// What a task needs to reach the leader.
#[derive(Clone)]
pub(crate) struct LeaderClient {
    pub(super) cluster_view: watch::Receiver<Option<ClusterView>>,
    pub(super) shared: Rc<Shared>,
}

impl Deref for LeaderClient {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// What all tasks of a lane share. To clone an actor's address would cost each of them allocations.
#[derive(Clone)]
pub(crate) struct Shared {
    /// The last term that had a leader. Unlike `cluster_view`, it does not change with each commit.
    pub(super) led_term: watch::Receiver<Term>,
    pub(super) proposal_ids: ProposalIds,
    pub(super) proposals: batches::Proposals,
    pub(super) prefix_locks: PrefixLocks,
    pub(super) commit_window: CommitWindow,
    pub(super) memory: Memory,
    /// Plans the writes, except those of the leader's own actors.
    pub(super) workers: WorkerThreads,
    /// The Raft actor of this node.
    pub(super) peer: Addr<RaftPeer>,
    pub(super) rpc_client: Addr<RpcClient>,
    pub(super) clock: Rc<dyn Clock>,
    pub(super) entropy: Entropy,
    pub(super) voters_wanted: usize,
    pub(super) pod_security: PodSecurity,
    pub(super) backup_status: watch::Receiver<Option<SnapshotStatus>>,
    pub(super) usage: watch::Receiver<ClusterUsage>,
    /// Tells whether this node's disk takes writes.
    pub(super) disk: Option<std::sync::Arc<kagero_replica::disk_link::DiskLink>>,
    /// What came with the outcomes of the last commit, if another node leads.
    pub(super) leaders_warning: Rc<std::cell::RefCell<Option<String>>>,
    /// Lets one task at a time read the history, which is the list of past changes that a new watch needs.
    pub(super) history_lock: Rc<Semaphore>,
    /// Limits how many watches may wait to read the history. Each waiting watch holds one permit.
    pub(super) history_queue: Rc<Semaphore>,
}

/// Where the leader is.
#[expect(clippy::large_enum_variant, reason = "the value is short-lived")]
enum LeaderLocation {
    Here,
    At(Contact),
}

fn leading_term(ClusterView { soft_state, .. }: &ClusterView) -> Option<Term> {
    soft_state.is_leading.then_some(soft_state.term)
}

fn deadline_in(millis: u64) -> Instant {
    Instant::now() + Duration::from_millis(millis)
}

impl LeaderClient {
    /// Waits until this node's state has reached `revision`, and returns the newest state.
    pub(super) async fn read_at_least(mut self, revision: Revision) -> Result<View, Status> {
        let view = self.wait_for(deadline_in(READ_TIMEOUT_MS), |state| {
            let view = &state?.view;
            (view.revision() >= revision).then(|| view.clone())
        });
        match view.await {
            Some(view) => Ok(view),
            None if self.cluster_view.has_changed().is_err() => Err(stopping()),
            None if revision == 0 => {
                Err(Status::unavailable("the node is not yet part of a cluster"))
            }
            None => Err(errors::too_large_resource_version(revision)),
        }
    }

    /// Waits until `find` finds something in this lane's state. `None` at the deadline, or if the node is stopping.
    async fn wait_for<T>(
        &mut self,
        deadline: Instant,
        find: impl Fn(Option<&ClusterView>) -> Option<T>,
    ) -> Option<T> {
        let mut found = None;
        let wait = self.cluster_view.wait_for(|state| {
            found = find(state.as_ref());
            found.is_some()
        });
        drop(timeout_at(deadline, wait).await.ok()?);
        found
    }

    /// A view that contains every write that was acknowledged before the call.
    pub(super) async fn read_linearizable(mut self) -> Result<View, Status> {
        let deadline = deadline_in(READ_TIMEOUT_MS);
        // Earlier attempts stay pending, because on an overloaded machine every answer arrives after its timeout.
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.push(self.peer.send(ReadIndex));
            let attempt_deadline = deadline.min(deadline_in(ATTEMPT_TIMEOUT_MS));
            if let Ok(Some(Ok(Ok(view)))) = timeout_at(attempt_deadline, attempts.next()).await {
                // Wait until `StoreService` has published this revision. Watchers must have been sent every change up
                // to that revision before any client sees the view.
                return self.read_at_least(view.revision()).await;
            }
            if Instant::now() >= deadline {
                return Err(no_leader());
            }
            self.wait_before_retry(deadline).await;
        }
    }

    /// Returns the changes to keys that start with `prefix`, from revision `after` (exclusive) to `up_to` (inclusive).
    pub(super) async fn history(
        &self,
        prefix: String,
        after: Revision,
        up_to: Revision,
    ) -> Result<Vec<Event>, Status> {
        if after == up_to {
            return Ok(Vec::new());
        }
        // The Raft peer reads up to 16,384 changes for one request, and handles its other messages only between two
        // requests. So requests wait here, in the limited `history_queue`.
        let queue_slot = self.history_queue.try_acquire();
        let _queue_slot = queue_slot.map_err(|_| {
            Status::too_many_requests("too many watches are being opened on this node", 1)
        })?;
        let _permit = self.history_lock.acquire().await;
        let history = self.peer.send(GetHistory { prefix, after }).await;
        let history = history.map_err(|_| stopping())?;
        let mut events = history.map_err(|compacted| expired(after, compacted))?;
        events.retain(|event| event.revision <= up_to);
        Ok(events)
    }

    /// Describes the cluster. If another node is the leader, forwards the request to it.
    pub(super) async fn describe(mut self) -> Result<ClusterStatus, Status> {
        match self.ask_leader(Call::GetClusterStatus).await? {
            None => self.describe_if_leading().await,
            Some(Answer::ClusterStatus(status)) => Ok(status),
            Some(other) => Err(unexpected_answer(&other)),
        }
    }

    /// Forwards `call`, and retries until a leader responds. Returns `None` if this node leads.
    async fn ask_leader(&mut self, call: Call) -> Result<Option<Answer>, Status> {
        let deadline = deadline_in(READ_TIMEOUT_MS);
        while let (_, LeaderLocation::At(leader)) = self.wait_for_leader(None, deadline).await? {
            match self.forward(leader.address, call.clone(), deadline).await {
                Ok(answer) => return Ok(Some(answer)),
                Err(status) if !is_not_leader(&status) => return Err(status),
                Err(_) if Instant::now() >= deadline => return Err(no_leader()),
                Err(_) => self.wait_before_retry(deadline).await,
            }
        }
        Ok(None)
    }

    /// Describes the cluster from this node's own Raft state. Fails with `NotLeader` if this node is not the leader.
    pub(super) async fn describe_if_leading(self) -> Result<ClusterStatus, Status> {
        let status = self.peer.send(GetStatus).await.map_err(|_| stopping())?;
        let cluster_view = self.cluster_view.newest();
        match (status, cluster_view) {
            (Some((cluster, status)), Some(cluster_view)) if cluster_view.soft_state.is_leading => {
                let voters_wanted = self.voters_wanted;
                let description =
                    describe_cluster(cluster, &status, &cluster_view.view, voters_wanted);
                let snapshots = self.backup_status.borrow().clone().map(Box::new);
                Ok(ClusterStatus {
                    snapshots,
                    ..description
                })
            }
            _ => Err(errors::not_leader()),
        }
    }

    /// Returns the current resource usage of all nodes and pods. Forwards the request if another node is the leader.
    pub(super) async fn cluster_usage(mut self) -> Result<ClusterUsage, Status> {
        match self.ask_leader(Call::GetUsage).await? {
            None => self.usage_if_leading(),
            Some(Answer::Usage(nodes)) => {
                let nodes = nodes.into_iter();
                Ok(nodes.map(|(name, usage)| (name, Arc::new(usage))).collect())
            }
            Some(other) => Err(unexpected_answer(&other)),
        }
    }

    /// Returns the resource usage that the nodes have reported to this node. Fails with `NotLeader` if this node is not
    /// the leader.
    pub(super) fn usage_if_leading(&self) -> Result<ClusterUsage, Status> {
        self.leading_term().ok_or_else(errors::not_leader)?;
        Ok(self.usage.borrow().clone())
    }

    /// The term in which this node leads, as far as this lane knows.
    pub(super) fn leading_term(&self) -> Option<Term> {
        self.cluster_view.read(leading_term)?
    }

    /// Waits until a leader is known. If `later_than` is set, waits for the leader of a later term. Returns the
    /// leader's term and location.
    async fn wait_for_leader(
        &mut self,
        later_than: Option<Term>,
        deadline: Instant,
    ) -> Result<(Term, LeaderLocation), Status> {
        let leader_of = |cluster_view: &ClusterView| {
            let soft_state = &cluster_view.soft_state;
            let leader = match soft_state.leader {
                _ if later_than.is_some_and(|term| soft_state.term <= term) => None,
                _ if soft_state.is_leading => Some(LeaderLocation::Here),
                Some(leader) if leader != soft_state.id => {
                    cluster_view.contact(leader).map(LeaderLocation::At)
                }
                _ => None,
            };
            leader.map(|leader| (soft_state.term, leader))
        };
        let leader = self.wait_for(deadline, |state| leader_of(state?)).await;
        leader.ok_or_else(no_leader)
    }

    /// Sends a call to the leader at `address`. Fails with `NotLeader` if the call was certainly not executed, because
    /// that node does not lead or could not be reached.
    async fn forward(
        &self,
        address: String,
        call: Call,
        deadline: Instant,
    ) -> Result<Answer, Status> {
        let request = RpcRequest {
            address,
            call,
            deadline,
        };
        forwarded(self.rpc_client.send(request).await)
    }

    /// Runs `job` on the pool, in the flow of `request`. It gets the state that is the newest when its turn comes, so a
    /// job that waits keeps no replaced objects in memory.
    async fn compute<T: Send + 'static>(
        &self,
        request: &Request,
        job: impl FnOnce(&View) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let cluster_view = self.cluster_view.clone();
        let job = move || Some(job(&cluster_view.view()?));
        let workers = self.workers.for_flow(&request.queue_name());
        workers.compute(job).await?.ok_or_else(no_leader)
    }

    /// Waits until the Raft peer publishes a new state, but at most [`RETRY_DELAY_MS`].
    async fn wait_before_retry(&mut self, deadline: Instant) {
        let retry_at = deadline.min(deadline_in(RETRY_DELAY_MS));
        // The result is ignored, because the caller tries again in both cases: after a new state and after a timeout.
        let _ = timeout_at(retry_at, self.cluster_view.changed()).await;
    }
}

/// The result of a call to the leader, as [`LeaderClient::forward`] describes it.
fn forwarded<T>(result: Result<Result<T, RpcError>, MailboxError>) -> Result<T, Status> {
    match result {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(RpcError::Refused(status))) => Err(status),
        Ok(Err(error @ RpcError::TooLarge { .. })) => Err(Status::too_large(error.to_string())),
        Ok(Err(RpcError::NotSent(_))) => Err(errors::not_leader()),
        Ok(Err(RpcError::Lost(_))) | Err(_) => Err(outcome_unknown()),
    }
}

fn unexpected_answer(answer: &Answer) -> Status {
    Status::internal(format!("the leader sent an unexpected answer: {answer:?}"))
}
