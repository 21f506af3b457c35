//! [`Dispatcher`] sends pods to the nodes: it has one [`NodeSession`](super::session::NodeSession) for each Node
//! object, and works out what each node must receive after a change.
//!
//! The scheduler has already chosen each pod's node (`spec.nodeName`). A node's address is in its Node object.
//! After a recovery, a node may run pods that the store has lost. Writing these pods back is called *adoption*.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_epochs::membership::last_contact::NodeContact;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::lanes::LaneEnv;
use kagero_interfaces::network::Network;
use kagero_protocol::commit::ProposeError;
use kagero_protocol::messages::{Submit, SubmitInTerm};
use kagero_protocol::node_messages::WirePod;
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, PeerId, Term};
use kagero_replica::epoch::initial_state::InitialState;
use kagero_replica::metrics::ClusterMetrics;
use kagero_replica::periodic::every;
use kagero_replica::raft::peer::{GetStatus, RaftPeer};
use kagero_resource::ReportedVersion;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::{is_unique, needs_lease, node_name};
use kagero_resource::cache::reads::{ReadTarget, objects_read_by};
use kagero_resource::cache::trial::Vouchers;
use kagero_resource::cache::{Change, PodSummary};
use kagero_resource::{Cache, ObjectKey};
use kagero_store::{Outcome, Revision};
use tokio::sync::watch;

use super::adoption::Adoption;
use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew};
use super::session::CloseSession;
use super::session::all_pods::{AssignAll, encode_pod};
use super::session::notifications::{NodeReplied, SessionReady};
use super::session::queues::Queues;

mod adopt;
mod count;
mod drivers;
mod failover;
mod leases;
mod readers;
mod seeds;
mod sessions;
mod term_writer;
mod unique;

use count::PodCounter;
use drivers::Drivers;
use failover::Failovers;
use leases::Leases;
use readers::{LoginSecrets, Readers, claim_of_volume};
use sessions::SessionHandle;
use term_writer::TermWriter;
pub(super) use unique::is_forced_pod_deletion;

/// The delay before a failed adoption is retried.
const ADOPTION_RETRY_DELAY_MS: u64 = 500;

/// A pod that is bound to a node, as last seen in the cache.
#[derive(Clone)]
struct PlacedPod {
    node: String,
    uid: String,
    /// The ConfigMaps, Secrets and PersistentVolumeClaims that the pod reads.
    reads: BTreeSet<ReadTarget>,
    may_use_drivers: bool,
    needs_lease: bool,
}

/// The state that exists only while this node leads.
struct LeaderState {
    term: Term,
    /// The cluster's id, known soon after the cache is complete. No session is opened until the id is known.
    cluster: Option<ClusterId>,
    /// The leader's own peer address, once the cluster is known.
    leader_address: String,
    cache: Cache,
    sessions: BTreeMap<String, SessionHandle>,
    /// Nodes whose session may no longer match their Node object.
    changed_nodes: BTreeSet<String>,
    /// Every pod that is bound to a node. Invariant: each node has received its pods, or gets them when its session
    /// opens.
    placed_pods: BTreeMap<ObjectKey, PlacedPod>,
    /// For each ConfigMap, Secret and PersistentVolumeClaim, the nodes whose pods read it.
    readers: Readers,
    login_secrets: LoginSecrets,
    /// Nodes whose adopted pods were written, but are not in the cache yet. Each of these nodes receives all its pods
    /// as soon as the cache reaches the revision of the write.
    pending_adoptions: BTreeMap<String, PendingAdoption>,
    /// The pods that existed when this epoch (generation of the cluster) began. Empty unless it began with a recovery.
    initial_state: InitialState,
    /// The nodes' leases for *unique* pods, which must never run on two machines at once.
    leases: Leases,
    failovers: Failovers,
    drivers: Drivers,
    /// UIDs of the unique pods that were bound when this node began to lead.
    inherited_pods: BTreeSet<String>,
    /// The nodes' replies to their sessions' regular polls. Once a quorum has confirmed that this node still leads, the
    /// dispatcher acknowledges each reply by granting the node a lease.
    unacknowledged_replies: BTreeMap<String, NodeReplied>,
    /// Whether the dispatcher is waiting for a quorum to confirm that this node still leads.
    is_confirming: bool,
}

/// The adoption of a node's pods, after the writes were committed or rejected.
struct PendingAdoption {
    /// The Raft id of the node's process.
    id: PeerId,
    /// The revision at which the pods were written, or at which a conflicting write came first.
    revision: Revision,
    adoptions: Vec<Adoption>,
}

/// The writes that adopt a node's pods have finished.
#[derive(Message)]
#[rtype(result = "()")]
struct AdoptionFinished {
    term: Term,
    ready: SessionReady,
    adoptions: Vec<Adoption>,
    outcomes: Vec<Result<Outcome, ProposeError>>,
}

/// The actor that sends pods to the nodes.
pub struct Dispatcher {
    network: Rc<dyn Network>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    submit: Recipient<Submit>,
    peer: Addr<RaftPeer>,
    /// The actor that records when each node last answered.
    last_contact: Recipient<NodeContact>,
    metrics: ClusterMetrics,
    /// Up to when each node has reported on its pods.
    vouchers: watch::Sender<Vouchers>,
    /// The state while a new leader fills its cache. When the cache is complete, the state moves to `leading`.
    loading: Option<LeaderState>,
    leading: Option<LeaderState>,
    pod_counter: PodCounter,
    /// The timer of the counts, while this node leads.
    count_timer: SpawnHandle,
    queues: Queues,
    slowdown: Rc<Cell<u32>>,
    /// The version that the sessions give their nodes.
    version: Rc<Cell<ReportedVersion>>,
    /// If set, each term replaces `submit` by a [`TermWriter`] for this recipient.
    store: Option<Recipient<SubmitInTerm>>,
    seeds: Vec<seeds::Seed>,
}

impl Dispatcher {
    /// Creates a dispatcher without sessions.
    pub fn new(
        env: impl Into<LaneEnv>,
        submit: Recipient<Submit>,
        peer: Addr<RaftPeer>,
        last_contact: Recipient<NodeContact>,
        metrics: ClusterMetrics,
    ) -> Self {
        let env = env.into();
        Self {
            network: env.network.clone(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            submit,
            peer,
            last_contact,
            metrics,
            vouchers: watch::Sender::default(),
            loading: None,
            leading: None,
            pod_counter: PodCounter::default(),
            count_timer: SpawnHandle::default(),
            queues: Queues::default(),
            slowdown: Rc::new(Cell::new(1)),
            version: Rc::default(),
            store: None,
            seeds: Vec::new(),
        }
    }

    /// Sends all writes to `store`, with the term in which they were decided. A dispatcher on its own lane needs this.
    #[must_use]
    pub fn with_store(self, store: Recipient<SubmitInTerm>) -> Self {
        Self {
            store: Some(store),
            ..self
        }
    }

    /// Tells the controllers there up to when each node has reported on its pods.
    #[doc(hidden)]
    #[must_use]
    pub fn with_vouchers(self, vouchers: watch::Sender<Vouchers>) -> Self {
        Self { vouchers, ..self }
    }
}

/// Whether a node is ready according to the store.
fn is_stored_as_ready(cache: &Cache, node: &str) -> bool {
    let node = cache.get::<Node>(&ObjectKey::new("", node));
    node.is_some_and(|node| is_ready(node))
}

impl LeaderState {
    /// Creates the state of a new leader, with an empty cache and no sessions.
    fn new(initial_state: InitialState, now: Duration) -> Self {
        Self {
            term: 0,
            cluster: None,
            leader_address: String::new(),
            cache: Cache::default(),
            sessions: BTreeMap::new(),
            changed_nodes: BTreeSet::new(),
            placed_pods: BTreeMap::new(),
            readers: Readers::default(),
            login_secrets: LoginSecrets::default(),
            pending_adoptions: BTreeMap::new(),
            initial_state,
            leases: Leases::new(now),
            failovers: Failovers::default(),
            drivers: Drivers::default(),
            inherited_pods: BTreeSet::new(),
            unacknowledged_replies: BTreeMap::new(),
            is_confirming: false,
        }
    }

    /// Records the nodes, volumes and pods that were added to the cache while it is being filled.
    fn record_loaded_objects(&mut self, cache: Cache, changes: &[Change]) {
        self.cache = cache;
        for change in changes {
            match change.kind_prefix.as_str() {
                "nodes" => drop(self.changed_nodes.insert(change.key.name.clone())),
                "persistentvolumes" => self.update_volume(&change.key),
                "volumeattachments.storage.k8s.io" => drop(self.follow_drivers(change)),
                "pods" => {
                    self.update_placement(&change.key);
                    let pod = self.cache.get::<Pod>(&change.key);
                    let pod = pod.filter(|pod| is_unique(pod) && node_name(pod).is_some());
                    (self.inherited_pods).extend(pod.and_then(|pod| pod.metadata.uid.clone()));
                }
                _ => {}
            }
        }
    }

    fn update_volume(&mut self, key: &ObjectKey) {
        self.login_secrets.update_volume(&self.cache, key);
        self.failovers.update_volume(&self.cache, key);
    }

    /// Sends a node all pods that it must run. No pod is decoded or encoded here; the node's session does that.
    fn assign_all(&mut self, node: &str) {
        let mut pods = Vec::new();
        let mut reads: BTreeSet<&ReadTarget> = BTreeSet::new();
        for (key, _) in self.cache.pod_summaries_on(node, None) {
            if let Some(placed_pod) = self.placed_pods.get(key) {
                pods.push((key.clone(), self.has_never_run(&placed_pod.uid)));
                reads.extend(&placed_pod.reads);
            }
        }
        let reads: BTreeSet<ReadTarget> = reads.into_iter().cloned().collect();
        let poll = self.needs_lease(node);
        let orders = self.orders_update(node, true);
        let Some(handle) = self.sessions.get_mut(node) else {
            return;
        };
        handle.sent_objects.clear();
        let mut maps = handle
            .sent_objects
            .updates(node, reads, &self.readers, &self.cache);
        maps.extend(orders);
        handle.session.do_send(AssignAll {
            cache: self.cache.clone(),
            pods,
            maps,
            poll,
        });
    }

    /// Sends a node the changes of its pods, and the objects that these pods read and the node lacks.
    fn send_update(&mut self, node: &str, update: NodeUpdate) {
        let orders = update
            .may_change_orders
            .then(|| self.orders_update(node, false))
            .flatten();
        let Some(handle) = self.sessions.get_mut(node) else {
            return;
        };
        let mut objects =
            handle
                .sent_objects
                .updates(node, update.reads, &self.readers, &self.cache);
        objects.extend(orders);
        let has_pod_changes = !update.upsert.is_empty() || !update.remove.is_empty();
        if has_pod_changes || !objects.is_empty() {
            self.send_changes(node, objects, update.upsert, update.remove);
        }
    }

    /// Records where a pod is bound now. Returns the previous placement if the pod was moved, replaced or deleted.
    fn update_placement(&mut self, key: &ObjectKey) -> Option<PlacedPod> {
        let node = self.cache.pod_summary(key).and_then(PodSummary::node_name);
        let current = node.and_then(|_| placement(self.cache.get::<Pod>(key)?));
        let before = match current.clone() {
            Some(current) => self.placed_pods.insert(key.clone(), current),
            None => self.placed_pods.remove(key),
        };
        let node_and_reads = |pod: &PlacedPod| (pod.node.clone(), pod.reads.clone());
        let old_node_and_reads = before.as_ref().map(node_and_reads);
        let new_node_and_reads = current.as_ref().map(node_and_reads);
        if old_node_and_reads != new_node_and_reads {
            old_node_and_reads.inspect(|(node, reads)| self.readers.remove_pod(node, reads));
            new_node_and_reads.inspect(|(node, reads)| self.readers.add_pod(node, reads));
        }
        let is_unchanged = |before: &PlacedPod| {
            let current = current
                .as_ref()
                .map(|current| (&current.node, &current.uid));
            current == Some((&before.node, &before.uid))
        };
        before.filter(|before| !is_unchanged(before))
    }

    /// Sends each node the part of a batch of changes that affects it.
    fn assign_changes(&mut self, changes: &[Change], now: Duration) {
        let mut updates: BTreeMap<String, NodeUpdate> = BTreeMap::new();
        let (mut pods, mut objects) = (BTreeSet::new(), BTreeSet::new());
        for change in changes {
            for node in self.follow_drivers(change) {
                updates.entry(node).or_default().may_change_orders = true;
            }
            let key = || change.key.clone();
            match change.kind_prefix.as_str() {
                "pods" => drop(pods.insert(key())),
                "configmaps" => drop(objects.insert(ReadTarget::ConfigMap(key()))),
                "secrets" => drop(objects.insert(ReadTarget::Secret(key()))),
                "persistentvolumeclaims" => drop(objects.insert(ReadTarget::Claim(key()))),
                "persistentvolumes" => {
                    self.update_volume(&change.key);
                    objects.extend(claim_of_volume(&self.cache, &change.key));
                }
                "nodes" => drop(self.changed_nodes.insert(change.key.name.clone())),
                _ => {}
            }
        }
        for key in pods {
            let ran_without_lease = self.placed_pods.get(&key).is_some_and(|it| !it.needs_lease);
            if let Some(previous) = self.update_placement(&key) {
                let update = updates.entry(previous.node).or_default();
                update.remove.push(previous.uid);
                update.may_change_orders |= previous.may_use_drivers;
                update.reads.extend(previous.reads);
            }
            if let Some(placed_pod) = self.placed_pods.get(&key)
                && let Some(pod) = self.cache.get::<Pod>(&key)
            {
                if ran_without_lease && placed_pod.needs_lease {
                    self.leases.count_first_lease(&placed_pod.node, now);
                }
                let assignment = encode_pod(pod, self.has_never_run(&placed_pod.uid));
                let update = updates.entry(placed_pod.node.clone()).or_default();
                update.upsert.push(assignment);
                update.may_change_orders |= placed_pod.may_use_drivers;
                update.reads.extend(placed_pod.reads.iter().cloned());
            }
        }
        let claims = objects
            .iter()
            .flat_map(|object| self.login_secrets.claims_needing(object));
        for read in objects.iter().chain(claims) {
            for node in self.readers.nodes_reading(read) {
                let update = updates.entry(node.clone()).or_default();
                update.reads.insert(read.clone());
                update.may_change_orders |= matches!(read, ReadTarget::Claim(_));
            }
        }
        for (name, update) in updates {
            self.send_update(&name, update);
        }
    }
}

/// The part of a batch of changes that affects one node.
#[derive(Default)]
struct NodeUpdate {
    upsert: Vec<WirePod>,
    /// UIDs of pods that the node must no longer run.
    remove: Vec<String>,
    /// The objects, such as ConfigMaps, that the node's pods read and that may have changed.
    reads: BTreeSet<ReadTarget>,
    /// Whether its orders for storage drivers must be worked out again.
    may_change_orders: bool,
}

fn placement(pod: &Pod) -> Option<PlacedPod> {
    let node = pod.spec.as_ref()?.node_name.clone()?;
    Some(PlacedPod {
        node,
        uid: pod.metadata.uid.clone()?,
        reads: objects_read_by(pod),
        may_use_drivers: kagero_csi::volumes::may_use_drivers(pod),
        needs_lease: needs_lease(pod),
    })
}

impl Actor for Dispatcher {
    type Context = Context<Self>;
}

impl Handler<CacheGrew> for Dispatcher {
    type Result = ();

    fn handle(&mut self, message: CacheGrew, _: &mut Self::Context) {
        let now = self.clock.now();
        let initial_state = || InitialState::of(&message.view);
        let state = self
            .loading
            .get_or_insert_with(|| LeaderState::new(initial_state(), now));
        state.record_loaded_objects(message.cache, &message.changes);
    }
}

impl Handler<CacheCompleted> for Dispatcher {
    type Result = ();

    fn handle(&mut self, CacheCompleted { term, .. }: CacheCompleted, ctx: &mut Self::Context) {
        let loaded_state = self.loading.take();
        self.leading = loaded_state.map(|state| LeaderState { term, ..state });
        if let Some(store) = self.store.clone() {
            self.submit = TermWriter { term, store }.start().recipient();
        }
        self.pod_counter = PodCounter::default();
        self.count_timer = every(ctx, count::INTERVAL, |this, _| this.count_pods());
        let status = self.peer.send(GetStatus).into_actor(self);
        ctx.spawn(status.map(move |status, this, ctx| {
            // No answer means that the node is stopping.
            if let Ok(Some((cluster, status))) = status
                && let Some(leading) = this.leading.as_mut().filter(|leading| leading.term == term)
            {
                let own = status.configuration.contacts.get(&status.id);
                let own = own.and_then(|bytes| Contact::decode(bytes).ok());
                leading.leader_address = own.map_or_default(|own| own.address);
                leading.cluster = Some(cluster);
                this.update_sessions(ctx);
                this.follow_failovers(ctx);
                this.watch_disk_leases(ctx);
            }
        }));
    }
}

impl Handler<CacheChanged> for Dispatcher {
    type Result = ();

    fn handle(&mut self, message: CacheChanged, ctx: &mut Self::Context) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let CacheChanged { cache, changes, .. } = message;
        leading.cache = cache;
        leading.assign_changes(&changes, self.clock.now());
        self.finish_adoptions();
        self.update_sessions(ctx);
        self.follow_failovers(ctx);
        self.watch_disk_leases(ctx);
    }
}

impl Handler<SessionReady> for Dispatcher {
    type Result = ();

    fn handle(&mut self, ready: SessionReady, ctx: &mut Self::Context) {
        let is_same_process = |handle: &SessionHandle| handle.id == ready.id;
        let leading = self.leading.as_ref();
        if leading.is_some_and(|leading| {
            leading
                .sessions
                .get(&ready.name)
                .is_some_and(is_same_process)
        }) {
            self.adopt(ready, ctx);
        }
    }
}

impl Handler<AdoptionFinished> for Dispatcher {
    type Result = ();

    fn handle(&mut self, finished: AdoptionFinished, ctx: &mut Self::Context) {
        if self
            .leading
            .as_ref()
            .is_none_or(|leading| leading.term != finished.term)
        {
            return;
        }
        if finished.outcomes.iter().any(Result::is_err) {
            // This attempt may have written some of the pods. The next attempt will find those in the store.
            ctx.notify_later(
                finished.ready,
                Duration::from_millis(ADOPTION_RETRY_DELAY_MS),
            );
            return;
        }
        let revision_of = |outcome: &Result<Outcome, ProposeError>| match outcome {
            Ok(Outcome::Committed { revision }) => *revision,
            Ok(Outcome::Conflict { actual, .. }) => *actual,
            Err(_) => 0,
        };
        let last_revision = finished.outcomes.iter().map(revision_of).max();
        let Some(leading) = &mut self.leading else {
            return;
        };
        let SessionReady { name, id, .. } = finished.ready;
        let pending = PendingAdoption {
            id,
            revision: last_revision.unwrap_or_default(),
            adoptions: finished.adoptions,
        };
        leading.pending_adoptions.insert(name, pending);
        self.finish_adoptions();
    }
}

impl Handler<CacheEnded> for Dispatcher {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, ctx: &mut Self::Context) {
        ctx.cancel_future(self.count_timer);
        self.loading = None;
        if let Some(leading) = self.leading.take() {
            for handle in leading.sessions.values() {
                handle.session.do_send(CloseSession);
            }
        }
        self.metrics.reset();
        self.vouchers.send_replace(Vouchers::default());
    }
}
