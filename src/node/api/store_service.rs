//! [`StoreService`] handles every write, read and watch of its lane, no matter which node is the leader.
//!
//! That of Raft's lane gets the state from the peer (`source.rs`), and feeds those of the other lanes (`feed.rs`). Each
//! tells its watchers first, then publishes the state, then tells the leader's actors. The requests themselves
//! run in async tasks that hold a [`LeaderClient`]. `kagero_resource` *plans* a write, which means that it turns the
//! write into transactions. A request is cancelled when its sender stops waiting; a write that has entered the commit
//! window (`leader_client/commit_window.rs`) goes on.

mod source;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::{Either, LocalBoxFuture};
use kagero_interfaces::lanes::LaneEnv;
use kagero_interfaces::memory::Memory;
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{
    Applied, BecameLeader, ClusterStatus, Consistency, DescribeCluster, GetQuestions, GetView,
    GetWebhookCalls, LostLeadership, MeasureCluster, SnapshotStatus, Submit, SubmitAuthenticated,
    SubmitInTerm, Subscription, Watch,
};
use kagero_raft::Term;
use kagero_replica::cancellation::{Cancellable, finish_if_dropped};
use kagero_replica::periodic::every;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::{LeaderListener, RaftPeer};
use kagero_replica::replica::StoreHandle;
use kagero_replica::rpc::RpcClient;
use kagero_resource::cache::usage::ClusterUsage;
use kagero_resource::external_calls::Question;
use kagero_resource::{AuthenticatedRequest, PodSecurity, Reply, Request, Status};
use kagero_store::Revision;
use tokio::sync::{Semaphore, watch};

use super::feed::{Feed, Update};
use super::leader_client::batches::{self, Reads, ViewReply};
use super::leader_client::commit::ProposalIds;
use super::leader_client::commit_window::CommitWindow;
use super::leader_client::prefix_locks::PrefixLocks;
use super::leader_client::{LeaderClient, Shared};
use super::watchers::Watchers;

/// The maximum number of new watches that may wait to read past changes. Each such read takes less than 1 ms.
const HISTORY_QUEUE_MAX: usize = 2_048;

/// Writes of the actors that run on the leader. If this node is not the leader, the writes are refused with
/// `NotLeader`. They are never forwarded.
#[derive(Message)]
#[rtype(result = "Vec<Result<Reply, Status>>")]
pub struct SubmitIfLeading(pub Vec<Request>);

/// Another node has forwarded a request to describe the cluster. The reply is `NotLeader` unless this node leads.
#[derive(Message)]
#[rtype(result = "Result<ClusterStatus, Status>")]
pub struct GetStatusIfLeading;

/// Another node has forwarded a request for resource usage. The reply is `NotLeader` unless this node leads.
#[derive(Message)]
#[rtype(result = "Result<ClusterUsage, Status>")]
pub struct GetUsageIfLeading;

/// Returns this node's view of its cluster.
#[derive(Message)]
#[rtype(result = "Option<ClusterView>")]
pub struct GetClusterView;

/// The actor. Invariant: `cluster_view` is `Some` only if this node is a member of a cluster. Only a member holds a
/// replica.
pub struct StoreService {
    /// Each request gets a clone.
    client: LeaderClient,
    reads: Reads,
    cluster_view: watch::Sender<Option<ClusterView>>,
    led_term: watch::Sender<Term>,
    watchers: Watchers,
    leader_listeners: Vec<LeaderListener>,
    /// Where the state comes from, and the least time between two updates; `None` on Raft's lane.
    source: Option<(Feed, Duration)>,
    /// The feeds of the other lanes.
    feeds: Vec<Feed>,
    /// The time at which this node lost its leader, on the node's clock.
    leaderless_since: Option<Duration>,
    /// Whether this node was removed from the cluster. If so, the states that its Raft peer publishes are ignored until
    /// the peer has a leader again.
    removed: bool,
}

impl StoreService {
    /// A service that publishes its newest state to `cluster_view`. `ids` is this process's Raft id if it has only one
    /// service, and otherwise the [`ProposalIds`] that they all share.
    pub fn new(
        ids: impl Into<ProposalIds>,
        cluster_view: watch::Sender<Option<ClusterView>>,
        peer: Addr<RaftPeer>,
        rpc_client: Addr<RpcClient>,
        env: impl Into<LaneEnv>,
        voters_wanted: usize,
    ) -> Self {
        let (env, led_term) = (env.into(), watch::Sender::new(0));
        let shared = Rc::new(Shared {
            led_term: led_term.subscribe(),
            proposal_ids: ids.into(),
            proposals: batches::start_proposals(peer.clone()),
            prefix_locks: PrefixLocks::default(),
            commit_window: CommitWindow::default(),
            memory: Memory::default(),
            workers: env.workers,
            peer,
            rpc_client,
            clock: env.clock,
            entropy: env.entropy,
            voters_wanted,
            pod_security: PodSecurity::default(),
            backup_status: watch::channel(None).1,
            usage: watch::channel(ClusterUsage::default()).1,
            disk: None,
            leaders_warning: Rc::default(),
            history_lock: Rc::new(Semaphore::new(1)),
            history_queue: Rc::new(Semaphore::new(HISTORY_QUEUE_MAX)),
        });
        let client = LeaderClient {
            cluster_view: cluster_view.subscribe(),
            shared,
        };
        Self {
            reads: batches::start_reads(client.clone()),
            client,
            cluster_view,
            led_term,
            watchers: Watchers::default(),
            leader_listeners: Vec::new(),
            source: None,
            feeds: Vec::new(),
            leaderless_since: None,
            removed: false,
        }
    }

    /// Passes the state on to the services of other lanes.
    #[must_use]
    pub fn feeding(self, feeds: Vec<Feed>) -> Self {
        Self { feeds, ..self }
    }

    /// Takes the state from `feed`, at most once in each `interval`.
    ///
    /// With a [leader's feed](Feed::for_leader), [`Submit`] means [`SubmitIfLeading`]. For example, a former leader's
    /// late write that marks a node as unreachable must not reach the new leader.
    #[must_use]
    pub fn fed_by(self, feed: Feed, interval: Duration) -> Self {
        Self {
            source: Some((feed, interval)),
            ..self
        }
    }

    /// Sets the actors of this lane that work only on the leader. They need a [leader's feed](Feed::for_leader).
    #[must_use]
    pub fn with_leader_listeners(self, leader_listeners: Vec<LeaderListener>) -> Self {
        Self {
            leader_listeners,
            ..self
        }
    }

    /// Sets the channels from which the service reads the backup's status and the resource usage of all nodes and pods.
    #[must_use]
    pub fn with_status_sources(
        mut self,
        backup_status: watch::Receiver<Option<SnapshotStatus>>,
        usage: watch::Receiver<ClusterUsage>,
    ) -> Self {
        let shared = Rc::make_mut(&mut self.client.shared);
        (shared.backup_status, shared.usage) = (backup_status, usage);
        self
    }

    /// Warns the clients of writes while this disk takes none.
    #[doc(hidden)]
    #[must_use]
    pub fn with_disk(mut self, disk: Option<Arc<kagero_replica::disk_link::DiskLink>>) -> Self {
        Rc::make_mut(&mut self.client.shared).disk = disk;
        self
    }

    /// Sets the default PodSecurity level, which applies to namespaces without a PodSecurity label.
    #[must_use]
    pub fn with_pod_security(mut self, pod_security: PodSecurity) -> Self {
        Rc::make_mut(&mut self.client.shared).pod_security = pod_security;
        self
    }

    /// Lowers the memory limit for planned writes while memory is short.
    #[must_use]
    pub fn with_shortage(mut self, shortage: Memory) -> Self {
        Rc::make_mut(&mut self.client.shared).memory = shortage;
        self
    }

    fn apply(&mut self, update: Update) {
        if update.has_gap {
            self.watchers = Watchers::default();
        } else if !self.watchers.is_empty() && !update.changes.is_empty() {
            self.watchers.notify(&update.events());
        }
        if let Some(ClusterView { soft_state, .. }) = &update.cluster_view
            && soft_state.leader.is_some()
            && soft_state.term != *self.led_term.borrow()
        {
            self.led_term.send_replace(soft_state.term);
        }
        let term_before = self.client.leading_term();
        self.cluster_view.send_replace(update.cluster_view.clone());
        for feed in &self.feeds {
            feed.add(&update);
        }
        if !self.leader_listeners.is_empty() {
            self.tell_leader_listeners(term_before, &update);
        }
    }

    fn tell_leader_listeners(&self, term_before: Option<Term>, update: &Update) {
        let (term, events) = (self.client.leading_term(), update.events());
        let goes_on = term == term_before && !update.has_gap;
        let view = update.cluster_view.as_ref().map(|state| state.view.clone());
        for actor in &self.leader_listeners {
            if term_before.is_some() && !goes_on {
                actor.lost_leadership.do_send(LostLeadership);
            }
            match term.zip(view.clone()) {
                Some((term, view)) if !goes_on => {
                    actor.became_leader.do_send(BecameLeader { term, view });
                }
                Some((_, view)) if !events.is_empty() => actor.applied.do_send(Applied {
                    view,
                    events: events.clone(),
                }),
                _ => {}
            }
        }
    }

    /// The revision of this node's replica, if it has one.
    fn revision(&self) -> Option<Revision> {
        self.client.cluster_view.read(|state| state.view.revision())
    }
}

impl Actor for StoreService {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1_024);
        let Some((feed, interval)) = self.source.clone() else {
            let interval = Duration::from_millis(source::MEMBERSHIP_CHECK_INTERVAL_MS);
            every(ctx, interval, Self::check_membership);
            return;
        };
        let own_address = ctx.address();
        kagero_interfaces::task::spawn(async move {
            while own_address.send(feed.next().await).await.is_ok() {
                if !interval.is_zero() {
                    tokio::time::sleep(interval).await;
                }
            }
        });
    }
}

impl Handler<Update> for StoreService {
    type Result = ();

    fn handle(&mut self, update: Update, _: &mut Self::Context) {
        self.apply(update);
    }
}

impl Handler<GetClusterView> for StoreService {
    type Result = MessageResult<GetClusterView>;

    fn handle(&mut self, _: GetClusterView, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.client.cluster_view.newest())
    }
}

impl StoreService {
    fn submit<R: Into<AuthenticatedRequest> + 'static>(
        &self,
        requests: Vec<R>,
    ) -> impl Future<Output = Vec<Result<Reply, Status>>> + use<R> {
        let (client, source) = (self.client.clone(), self.source.as_ref());
        if source.is_some_and(|(feed, _)| feed.is_for_leader) {
            let term = client.leading_term();
            Either::Left(finish_if_dropped(client.submit_in_term(term, requests)))
        } else {
            Either::Right(client.submit(requests.into_iter().map(Into::into).collect()))
        }
    }
}

impl Handler<Submit> for StoreService {
    type Result = Cancellable<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.submit(requests))
    }
}

impl Handler<SubmitAuthenticated> for StoreService {
    type Result = Cancellable<Result<Reply, Status>>;

    fn handle(&mut self, message: SubmitAuthenticated, _: &mut Self::Context) -> Self::Result {
        let replies = self.submit(vec![message.0]);
        Cancellable::new(async { replies.await.pop().ok_or_else(stopping)? })
    }
}

impl Handler<GetQuestions> for StoreService {
    type Result = Cancellable<Result<Vec<Question>, Status>>;

    fn handle(&mut self, message: GetQuestions, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.client.clone().find_webhook_calls(message))
    }
}

impl Handler<GetWebhookCalls> for StoreService {
    type Result = Cancellable<Result<Vec<Question>, Status>>;

    fn handle(&mut self, message: GetWebhookCalls, ctx: &mut Self::Context) -> Self::Result {
        let request = Arc::new(Arc::unwrap_or_clone(message.0).into());
        self.handle(GetQuestions(request, message.1), ctx)
    }
}

impl Handler<SubmitIfLeading> for StoreService {
    type Result = LocalBoxFuture<'static, Vec<Result<Reply, Status>>>;

    fn handle(
        &mut self,
        SubmitIfLeading(requests): SubmitIfLeading,
        _: &mut Self::Context,
    ) -> Self::Result {
        Box::pin(
            self.client
                .clone()
                .submit_in_term(self.client.leading_term(), requests),
        )
    }
}

impl Handler<SubmitInTerm> for StoreService {
    type Result = LocalBoxFuture<'static, Vec<Result<Reply, Status>>>;

    fn handle(
        &mut self,
        SubmitInTerm(term, requests): SubmitInTerm,
        _: &mut Self::Context,
    ) -> Self::Result {
        Box::pin(self.client.clone().submit_in_term(Some(term), requests))
    }
}

impl Handler<GetView> for StoreService {
    type Result = ViewReply;

    fn handle(&mut self, GetView(consistency): GetView, _: &mut Self::Context) -> Self::Result {
        match consistency {
            Consistency::Linearizable => ViewReply::Batched(self.reads.clone()),
            Consistency::AtLeast(revision) => ViewReply::Alone(Cancellable::new(
                self.client.clone().read_at_least(revision),
            )),
        }
    }
}

impl Handler<Watch> for StoreService {
    type Result = Cancellable<Result<Subscription, Status>>;

    fn handle(&mut self, watch: Watch, ctx: &mut Self::Context) -> Self::Result {
        let client = self.client.clone();
        let Some(revision) = self.revision().filter(|revision| *revision >= watch.after) else {
            let own_address = ctx.address();
            return Cancellable::new(async move {
                client.read_at_least(watch.after).await?;
                own_address.send(watch).await.map_err(|_| stopping())?
            });
        };
        // Subscribe first, and then read the changes between `after` and the subscription, so that no change is missed.
        let events = self.watchers.subscribe(watch.prefix.clone());
        Cancellable::new(async move {
            let backlog = client.history(watch.prefix, watch.after, revision).await?;
            Ok(Subscription {
                backlog,
                revision,
                events,
            })
        })
    }
}

impl Handler<DescribeCluster> for StoreService {
    type Result = Cancellable<Result<ClusterStatus, Status>>;

    fn handle(&mut self, _: DescribeCluster, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.client.clone().describe())
    }
}

impl Handler<GetStatusIfLeading> for StoreService {
    type Result = Cancellable<Result<ClusterStatus, Status>>;

    fn handle(&mut self, _: GetStatusIfLeading, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.client.clone().describe_if_leading())
    }
}

impl Handler<MeasureCluster> for StoreService {
    type Result = Cancellable<Result<ClusterUsage, Status>>;

    fn handle(&mut self, _: MeasureCluster, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.client.clone().cluster_usage())
    }
}

impl Handler<GetUsageIfLeading> for StoreService {
    type Result = Result<ClusterUsage, Status>;

    fn handle(&mut self, _: GetUsageIfLeading, _: &mut Self::Context) -> Self::Result {
        self.client.usage_if_leading()
    }
}

#[cfg(test)]
mod tests;
