//! [`StoreService`] handles every write, read and watch on this node, no matter which node is the leader.
//!
//! The actor keeps the list of watchers, and the newest state that the Raft peer has published. The requests themselves
//! run in async tasks that hold a [`LeaderClient`]. `kagero_resource` *plans* a write, which means that it turns the
//! write into transactions. A request is cancelled when its sender stops waiting; a write that has entered the commit
//! window (`leader_client/commit_window.rs`) goes on.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::LocalBoxFuture;
use kagero_env::Env;
use kagero_env::clock::Clock;
use kagero_env::entropy::Entropy;
use kagero_env::memory_shortage::MemoryShortage;
use kagero_env::turns::Turns;
use kagero_env::worker_threads::WorkerThreads;
use kagero_raft::{ClusterId, PeerId, Role};
use kagero_resource::cache::usage::ClusterUsage;
use kagero_resource::external_calls::Question;
use kagero_resource::kinds::registry;
use kagero_resource::{PodSecurity, Reply, Request, Status};
use kagero_store::{Event, Revision, View};
use tokio::sync::{Semaphore, mpsc, watch};

use super::leader_client::LeaderClient;
use super::leader_client::commit::ProposalIds;
use super::leader_client::commit_window::CommitWindow;
use super::leader_client::plan_memory::PlanMemory;
use super::leader_client::prefix_locks::PrefixLocks;
use crate::cancellation::Cancellable;
use crate::membership::removed::is_removed;
use crate::periodic::every;
use crate::protocol::client::RpcClient;
use crate::protocol::errors::stopping;
use crate::protocol::messages::{
    ClusterStatus, Consistency, DescribeCluster, GetView, GetWebhookCalls, MeasureCluster,
    SnapshotStatus, Submit, Subscription, WATCH_BACKLOG_BYTES_MAX, WATCH_BATCHES_MAX, Watch,
};
use crate::protocol::wire::Contact;
use crate::raft::cluster_view::ClusterView;
use crate::raft::peer::removed::StopElections;
use crate::raft::peer::{Published, RaftPeer, SoftState};

/// If a replica has had no leader for this long, it asks other nodes whether it is still a member of the cluster. The
/// time is longer than any election.
const LEADERLESS_TIMEOUT_MS: u64 = 5_000;
/// How often a replica checks whether [`LEADERLESS_TIMEOUT_MS`] has passed.
const MEMBERSHIP_CHECK_INTERVAL_MS: u64 = 1_000;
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

/// Other nodes have answered whether this node was removed from the cluster.
#[derive(Message)]
#[rtype(result = "()")]
struct RemovalChecked {
    /// The cluster and its epoch (generation) for which the membership was checked.
    cluster: ClusterId,
    /// The Raft id that this node had during the check.
    id: PeerId,
    removed: bool,
}

/// One open watch.
struct Watcher {
    prefix: String,
    batches: mpsc::Sender<Arc<Vec<Event>>>,
    /// The offset of each queued batch, oldest first. An offset is the total size of all changes before the batch, in
    /// bytes. `should_drop` removes the offsets of the batches that the watcher has received.
    queued_offsets: VecDeque<u64>,
}

impl Watcher {
    /// Whether the watcher has disconnected, or is more than [`WATCH_BACKLOG_BYTES_MAX`] behind `end_offset`.
    fn should_drop(&mut self, end_offset: u64) -> bool {
        let queued_count = self.batches.max_capacity() - self.batches.capacity();
        let received_count = self.queued_offsets.len().saturating_sub(queued_count);
        self.queued_offsets.drain(..received_count);
        let oldest = self.queued_offsets.front();
        let is_behind = oldest.is_some_and(|oldest| end_offset - oldest > WATCH_BACKLOG_BYTES_MAX);
        is_behind || self.batches.is_closed()
    }
}

/// The changes of keys that start with `prefix`.
fn events_with_prefix(events: &Arc<Vec<Event>>, prefix: &str) -> Arc<Vec<Event>> {
    let has_prefix = |event: &&Event| event.key.starts_with(prefix);
    if events.iter().all(|event| has_prefix(&event)) {
        return events.clone();
    }
    Arc::new(events.iter().filter(has_prefix).cloned().collect())
}

/// Bytes that a change keeps in memory: the old and the new value.
fn event_bytes(event: &Event) -> u64 {
    let records = [&event.previous, &event.current].into_iter().flatten();
    let value_bytes: usize = records.map(|record| record.value.len()).sum();
    (size_of::<Event>() + event.key.len() + value_bytes) as u64
}

/// The actor. Invariant: `cluster_view` is `Some` if and only if this node is a member of a cluster. Only a member
/// holds a replica.
pub struct StoreService {
    proposal_ids: ProposalIds,
    prefix_locks: PrefixLocks,
    commit_window: CommitWindow,
    plan_memory: PlanMemory,
    workers: WorkerThreads,
    /// Plans the large writes of Kagero's own components, so that they do not wait behind clients' requests.
    internal_workers: WorkerThreads,
    cluster_view: watch::Sender<Option<ClusterView>>,
    watchers: Vec<Watcher>,
    /// The total size of all changes since the node started, in bytes.
    total_change_bytes: u64,
    rpc_client: Addr<RpcClient>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    voters_wanted: usize,
    pod_security: PodSecurity,
    peer: Addr<RaftPeer>,
    /// The time at which this node lost its leader, on the node's clock.
    leaderless_since: Option<Duration>,
    /// Whether this node was removed from the cluster. If so, the states that its Raft peer publishes are ignored until
    /// the peer has a leader again.
    removed: bool,
    /// The status of the backups to the object store. It is set only while this node leads and backups are configured.
    backup_status: watch::Receiver<Option<SnapshotStatus>>,
    /// The resource usage of all nodes and pods, while this node leads.
    usage: watch::Receiver<ClusterUsage>,
    /// Makes writes take turns with the other tasks on this thread. This is needed because small writes are planned on
    /// this thread.
    turns: Turns,
    /// Lets one new watch at a time read past changes.
    history_lock: Rc<Semaphore>,
    /// Limits how many new watches may wait for `history_lock`.
    history_queue: Rc<Semaphore>,
}

impl StoreService {
    /// A service that publishes its newest state to `cluster_view`.
    pub fn new(
        id: PeerId,
        cluster_view: watch::Sender<Option<ClusterView>>,
        peer: Addr<RaftPeer>,
        rpc_client: Addr<RpcClient>,
        env: &Env,
        voters_wanted: usize,
    ) -> Self {
        let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
        Self {
            proposal_ids: ProposalIds::new(id),
            prefix_locks: PrefixLocks::default(),
            commit_window: CommitWindow::default(),
            plan_memory: PlanMemory::default(),
            workers: env.workers.clone(),
            internal_workers: env.workers.separate_pool(),
            cluster_view,
            watchers: Vec::new(),
            total_change_bytes: 0,
            rpc_client,
            turns: Turns::new(clock.clone()),
            clock,
            entropy,
            voters_wanted,
            pod_security: PodSecurity::default(),
            peer,
            leaderless_since: None,
            removed: false,
            backup_status: watch::channel(None).1,
            usage: watch::channel(ClusterUsage::default()).1,
            history_lock: Rc::new(Semaphore::new(1)),
            history_queue: Rc::new(Semaphore::new(HISTORY_QUEUE_MAX)),
        }
    }

    /// Sets the channels from which the service reads the backup's status and the resource usage of all nodes and pods.
    #[must_use]
    pub fn with_status_sources(
        mut self,
        backup_status: watch::Receiver<Option<SnapshotStatus>>,
        usage: watch::Receiver<ClusterUsage>,
    ) -> Self {
        (self.backup_status, self.usage) = (backup_status, usage);
        self
    }

    /// Sets the default PodSecurity level, which applies to namespaces without a PodSecurity label.
    #[must_use]
    pub fn with_pod_security(mut self, pod_security: PodSecurity) -> Self {
        self.pod_security = pod_security;
        self
    }

    /// Lowers the memory limit for planned writes while memory is short.
    #[must_use]
    pub fn with_shortage(mut self, shortage: MemoryShortage) -> Self {
        self.plan_memory = PlanMemory::new(shortage);
        self
    }

    /// If this node has had no leader for [`LEADERLESS_TIMEOUT_MS`], asks other nodes whether it is still a member.
    fn check_membership(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        let cluster_view = self.cluster_view.borrow().clone();
        let Some(cluster_view) =
            cluster_view.filter(|cluster_view| cluster_view.soft_state.leader.is_none())
        else {
            self.leaderless_since = None;
            return;
        };
        let since = *self.leaderless_since.get_or_insert(now);
        if now.saturating_sub(since) < Duration::from_millis(LEADERLESS_TIMEOUT_MS) {
            return;
        }
        self.leaderless_since = None;
        let (rpc_client, own_address) = (self.rpc_client.clone(), ctx.address());
        let check = async move {
            let (cluster, id) = (cluster_view.soft_state.cluster, cluster_view.soft_state.id);
            let removed = is_removed(cluster_view, rpc_client).await;
            own_address.do_send(RemovalChecked {
                cluster,
                id,
                removed,
            });
        };
        ctx.spawn(check.into_actor(self));
    }

    fn leader_client(&self) -> LeaderClient {
        LeaderClient {
            cluster_view: self.cluster_view.subscribe(),
            proposal_ids: self.proposal_ids.clone(),
            prefix_locks: self.prefix_locks.clone(),
            commit_window: self.commit_window.clone(),
            plan_memory: self.plan_memory.clone(),
            workers: self.workers.clone(),
            peer: self.peer.clone(),
            rpc_client: self.rpc_client.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            voters_wanted: self.voters_wanted,
            pod_security: self.pod_security,
            backup_status: self.backup_status.clone(),
            usage: self.usage.clone(),
            history_lock: self.history_lock.clone(),
            history_queue: self.history_queue.clone(),
        }
    }

    /// Like [`Self::leader_client`], but uses `internal_workers` if the request comes from one of Kagero's components.
    /// A user's many expensive writes do not delay that user's writes with another verb, resource or namespace.
    fn leader_client_for(&self, request: Option<&Request>) -> LeaderClient {
        let mut client = self.leader_client();
        let Some(request) = request else {
            return client;
        };
        if request.is_internal() {
            client.workers = self.internal_workers.clone();
        }
        let (verb, resource) = (std::mem::discriminant(&request.verb), &request.resource);
        client.workers = client
            .workers
            .with_operation((verb, resource), &request.namespace);
        if registry::find(&resource.group, &resource.version, &resource.plural).is_none() {
            client.workers = client.workers.for_custom_resource();
        }
        client
    }

    /// The revision of this node's replica, if it has one.
    fn revision(&self) -> Option<Revision> {
        Some(self.cluster_view.borrow().as_ref()?.view.revision())
    }

    /// Registers a watcher for all future changes under `prefix`, and returns its channel.
    fn subscribe(&mut self, prefix: String) -> mpsc::Receiver<Arc<Vec<Event>>> {
        // Remove disconnected watchers here too, because `notify` does not run while nothing changes.
        self.watchers.retain(|watcher| !watcher.batches.is_closed());
        let (batches, events) = mpsc::channel(WATCH_BATCHES_MAX);
        self.watchers.push(Watcher {
            prefix,
            batches,
            queued_offsets: VecDeque::new(),
        });
        events
    }

    /// Sends each watcher the changes under its prefix. Drops watchers that are too slow or have disconnected.
    fn notify(&mut self, events: &Arc<Vec<Event>>) {
        let start_offset = self.total_change_bytes;
        self.total_change_bytes += events.iter().map(event_bytes).sum::<u64>();
        let end_offset = self.total_change_bytes;
        // Thousands of watchers may have the same prefix. They share one batch.
        let mut batches = BTreeMap::<String, Arc<Vec<Event>>>::new();
        self.watchers.retain_mut(|watcher| {
            if watcher.should_drop(end_offset) {
                return false;
            }
            if !batches.contains_key(&watcher.prefix) {
                let batch = events_with_prefix(events, &watcher.prefix);
                batches.insert(watcher.prefix.clone(), batch);
            }
            let batch = batches[&watcher.prefix].clone();
            if batch.is_empty() {
                return true;
            }
            watcher.queued_offsets.push_back(start_offset);
            watcher.batches.try_send(batch).is_ok()
        });
    }
}

impl Actor for StoreService {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1_024);
        every(
            ctx,
            Duration::from_millis(MEMBERSHIP_CHECK_INTERVAL_MS),
            Self::check_membership,
        );
    }
}

impl Handler<RemovalChecked> for StoreService {
    type Result = ();

    fn handle(&mut self, removal_check: RemovalChecked, _: &mut Self::Context) {
        // A new epoch (the cluster's next generation, after a recovery) may have begun during the check. A node that
        // was removed from the old epoch may be a member of the new one.
        let is_same_membership = |cluster_view: &ClusterView| {
            let state = &cluster_view.soft_state;
            state.leader.is_none()
                && (state.cluster, state.id) == (removal_check.cluster, removal_check.id)
        };
        if !removal_check.removed
            || !self
                .cluster_view
                .borrow()
                .as_ref()
                .is_some_and(is_same_membership)
        {
            return;
        }
        tracing::info!("this node was removed from the cluster; dropped its replica");
        self.removed = true;
        self.peer.do_send(StopElections(removal_check.cluster));
        // Clients whose watch ends will list again. Their new requests are forwarded to a node with a replica.
        self.watchers.clear();
        self.cluster_view.send_replace(None);
    }
}

impl Handler<Published> for StoreService {
    type Result = ();

    fn handle(&mut self, published: Published, _: &mut Self::Context) {
        let Published {
            view,
            events,
            restored,
            soft_state,
        } = published;
        if !soft_state
            .configuration
            .contacts
            .contains_key(&soft_state.id)
        {
            // This node is not a member yet, or not any more: its state is not kept up to date, so it is not a replica.
            self.watchers.clear();
            self.cluster_view.send_replace(None);
            return;
        }
        // A node that has a leader again is no longer treated as removed.
        self.removed &= soft_state.leader.is_none();
        if self.removed {
            return;
        }
        if restored {
            // The state was replaced by a snapshot. The changes that led to it are unknown, so watchers must list
            // again.
            self.watchers.clear();
        } else if !events.is_empty() {
            self.notify(&events);
        }
        let before = self
            .cluster_view
            .borrow()
            .as_ref()
            .map(|previous| previous.soft_state.clone());
        for line in leadership_log_lines(before.as_ref(), &soft_state) {
            tracing::info!(term = soft_state.term, "{line}");
        }
        self.cluster_view
            .send_replace(Some(ClusterView { view, soft_state }));
    }
}

/// Log lines for an operator about a change of leadership.
fn leadership_log_lines(before: Option<&SoftState>, now: &SoftState) -> Vec<String> {
    let mut lines = Vec::new();
    let was_true_before = |predicate: fn(&SoftState) -> bool| before.is_some_and(predicate);
    if was_true_before(|soft_state| soft_state.is_leading) && !now.is_leading {
        lines.push("lost leadership".to_owned());
    }
    let is_candidate =
        |soft_state: &SoftState| matches!(soft_state.role, Role::PreCandidate | Role::Candidate);
    if is_candidate(now) && !was_true_before(is_candidate) {
        lines.push("no leader heard; standing for election".to_owned());
    }
    if now.is_leading && !was_true_before(|soft_state| soft_state.is_leading) {
        lines.push("became leader".to_owned());
    }
    let previous_leader = before.and_then(|soft_state| soft_state.leader);
    if let Some(leader) = now
        .leader
        .filter(|id| *id != now.id && previous_leader != Some(*id))
    {
        let contact = now.configuration.contacts.get(&leader);
        let contact = contact.and_then(|bytes| Contact::decode(bytes).ok());
        let name = contact.map_or_else(|| leader.to_string(), |contact| contact.name);
        lines.push(format!("following leader {name}"));
    }
    lines
}

impl Handler<GetClusterView> for StoreService {
    type Result = MessageResult<GetClusterView>;

    fn handle(&mut self, _: GetClusterView, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.cluster_view.borrow().clone())
    }
}

impl Handler<Submit> for StoreService {
    type Result = Cancellable<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
        let (turns, client) = (self.turns.clone(), self.leader_client_for(requests.first()));
        Cancellable::new(async move {
            // The write waits for its turn on this thread, in a queue that depends on its user, topic and planning time.
            // Estimating that time is work too, so the estimate first waits for a turn of its own.
            let estimate = async { client.estimate_planning_time(&requests) };
            let user = requests
                .first()
                .map(Request::queue_name)
                .unwrap_or_default();
            let enter = || turns.enter_as(&user);
            let planning_time = enter().take(estimate).await;
            let turn = enter().with_expected_poll_time(planning_time);
            turn.take(Box::pin(client.submit(requests))).await
        })
    }
}

impl Handler<GetWebhookCalls> for StoreService {
    type Result = Cancellable<Result<Vec<Question>, Status>>;

    fn handle(&mut self, message: GetWebhookCalls, _: &mut Self::Context) -> Self::Result {
        let GetWebhookCalls(request, _) = &message;
        let turn = self.turns.enter_as(&request.queue_name());
        let client = self.leader_client_for(Some(request.as_ref()));
        Cancellable::new(turn.take(client.find_webhook_calls(message)))
    }
}

impl Handler<SubmitIfLeading> for StoreService {
    type Result = LocalBoxFuture<'static, Vec<Result<Reply, Status>>>;

    fn handle(
        &mut self,
        SubmitIfLeading(requests): SubmitIfLeading,
        _: &mut Self::Context,
    ) -> Self::Result {
        let mut client = self.leader_client();
        client.workers = self.internal_workers.clone();
        let user = requests.first().map(Request::queue_name);
        let turn = self.turns.enter_as(&user.unwrap_or_default());
        Box::pin(turn.take(Box::pin(client.submit_if_leading(requests))))
    }
}

impl Handler<GetView> for StoreService {
    type Result = Cancellable<Result<View, Status>>;

    fn handle(&mut self, GetView(consistency): GetView, _: &mut Self::Context) -> Self::Result {
        match consistency {
            Consistency::Linearizable => Cancellable::new(self.leader_client().read_linearizable()),
            Consistency::AtLeast(revision) => {
                Cancellable::new(self.leader_client().read_at_least(revision))
            }
        }
    }
}

impl Handler<Watch> for StoreService {
    type Result = Cancellable<Result<Subscription, Status>>;

    fn handle(&mut self, watch: Watch, ctx: &mut Self::Context) -> Self::Result {
        let client = self.leader_client();
        let Some(revision) = self.revision().filter(|revision| *revision >= watch.after) else {
            let own_address = ctx.address();
            return Cancellable::new(async move {
                client.read_at_least(watch.after).await?;
                own_address.send(watch).await.map_err(|_| stopping())?
            });
        };
        // Subscribe first, and then read the changes between `after` and the subscription, so that no change is missed.
        let events = self.subscribe(watch.prefix.clone());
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
        Cancellable::new(self.leader_client().describe())
    }
}

impl Handler<GetStatusIfLeading> for StoreService {
    type Result = Cancellable<Result<ClusterStatus, Status>>;

    fn handle(&mut self, _: GetStatusIfLeading, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.leader_client().describe_if_leading())
    }
}

impl Handler<MeasureCluster> for StoreService {
    type Result = Cancellable<Result<ClusterUsage, Status>>;

    fn handle(&mut self, _: MeasureCluster, _: &mut Self::Context) -> Self::Result {
        Cancellable::new(self.leader_client().cluster_usage())
    }
}

impl Handler<GetUsageIfLeading> for StoreService {
    type Result = Result<ClusterUsage, Status>;

    fn handle(&mut self, _: GetUsageIfLeading, _: &mut Self::Context) -> Self::Result {
        self.leader_client().usage_if_leading()
    }
}

#[cfg(test)]
mod tests;
