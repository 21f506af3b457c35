//! Controllers and their work queue. The core of each controller is its "reconciler", a pure function `(cache, key,
//! now) → writes`.
//!
//! A reconciler is not told what has changed. It reads the cache and returns the writes to make. It is called again
//! until it returns no writes. `node/leader/controllers.rs` runs the controllers, and owns the clock and the timers
//! for retries.

mod addresses;
mod api_service;
mod autoscaler;
mod bootstrap;
mod claim;
mod completions;
mod cron_job;
mod custom_resources;
mod daemon_set;
mod dependencies;
mod deployment;
mod disruption;
mod ended_pods;
mod endpoints;
mod event_filter;
mod event_ttl;
mod events;
mod extensions;
mod flow_schemas;
mod garbage;
mod history;
mod ingress;
mod job;
mod kinds;
mod load_balancer;
mod lost_pods;
pub mod machines;
mod mobility;
mod namespace;
mod node_lifecycle;
mod notice;
mod patches;
mod pod_cleanup;
mod pod_control;
mod pod_events;
mod queue;
mod quotas;
pub mod replica_set;
mod replicas;
mod revoked_nodes;
mod roles;
mod root_ca;
mod stateful_set;
mod trial;
mod version_setting;
pub mod volumes;
#[doc(hidden)] // an in-memory cluster for tests; public because other crates' tests use it
pub mod world;

use std::time::Duration;

use rand::RngCore;

pub use addresses::Addresses;
pub use api_service::ApiService;
pub use autoscaler::{Autoscalers, metric_queries};
pub use bootstrap::Bootstrap;
pub use cron_job::CronJobs;
pub use custom_resources::CustomResources;
pub use daemon_set::DaemonSets;
pub use deployment::Deployments;
pub use disruption::DisruptionBudgets;
pub use ended_pods::EndedPods;
pub use endpoints::{EndpointSlices, EndpointsMirror, LeftoverEndpoints, WholeEndpoints};
pub use event_filter::EventFilter;
pub use event_ttl::EventTtl;
pub use events::{EventSource, Level, event, named};
pub use extensions::Extensions;
pub use flow_schemas::FlowSchemas;
pub use garbage::GarbageCollector;
pub use ingress::Ingresses;
pub use job::Jobs;
use kagero_resource::cache::Change;
use kagero_resource::cache::templates::HASH_LABEL;
use kagero_resource::selector::SelectorError;
use kagero_resource::{Cache, ObjectKey, Request};
pub use kinds::{OwnerState, owner_state};
pub use load_balancer::LoadBalancers;
pub use namespace::NamespaceDeletion;
pub use node_lifecycle::NodeLifecycle;
pub use pod_cleanup::PodCleanup;
pub use pod_events::pod_events;
pub use queue::WorkQueue;
pub use quotas::ResourceQuotas;
pub use replica_set::{ReplicaSets, ReplicationControllers};
pub use revoked_nodes::RevokedNodes;
pub use roles::Roles;
pub use root_ca::RootCa;
pub use stateful_set::StatefulSets;
pub use version_setting::VersionSetting;
use volumes::{DrainedPods, EphemeralVolumes, VolumeClaims, Volumes};

/// All controllers of a cluster. The first one creates the objects that a new cluster begins with.
pub fn controllers(bootstrap: Bootstrap) -> Vec<Box<dyn Controller>> {
    let root_ca = bootstrap.root_ca.clone();
    let mut controllers: Vec<Box<dyn Controller>> = vec![
        Box::new(bootstrap),
        Box::new(Roles),
        Box::new(root_ca),
        Box::new(NodeLifecycle),
        Box::new(PodCleanup),
        Box::new(RevokedNodes),
        Box::new(ReplicaSets),
        Box::new(Deployments),
        Box::new(ReplicationControllers),
        Box::new(DaemonSets),
        Box::new(StatefulSets),
        Box::new(Jobs),
        Box::new(CronJobs),
        Box::new(DisruptionBudgets),
        Box::new(ResourceQuotas),
        Box::new(Autoscalers),
        Box::new(NamespaceDeletion),
        Box::new(Ingresses),
        Box::new(VolumeClaims),
        Box::new(Volumes),
        Box::new(DrainedPods),
        Box::new(volumes::failover::Failovers),
        Box::new(EphemeralVolumes),
        Box::new(volumes::drivers::Attacher),
        Box::new(volumes::drivers::Detacher),
        Box::new(volumes::drivers::StorageNodes),
        Box::new(dependencies::DependencyServices),
        Box::new(EndpointSlices),
        Box::new(WholeEndpoints),
        Box::new(LeftoverEndpoints),
        Box::new(EndpointsMirror),
        Box::new(endpoints::StraySlices),
        Box::new(ApiService),
        Box::new(LoadBalancers),
        Box::new(Addresses),
        Box::new(Extensions),
        Box::new(FlowSchemas),
        Box::new(CustomResources),
    ];
    kinds::each_kind!(T => controllers.push(Box::new(GarbageCollector::<T>::default())));
    controllers
}

/// Brings objects of one kind closer to their spec.
pub trait Controller: Send + Sync {
    /// Its name in logs and metrics, e.g. `replicaset-controller`.
    fn name(&self) -> &'static str;
    /// The keys to reconcile after a change. Extra keys are harmless. Every affected key must be included here, unless
    /// [`adopters`](Self::adopters) or [`dependents`](Self::dependents) finds that key.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey>;
    /// Returns an id of the changed object, such as its UID, if that object may own very many objects ("dependents")
    /// that must now be reconciled. The caller passes this id to [`dependents`](Self::dependents) to get the dependents
    /// in batches.
    fn changed_owner_id(&self, _change: &Change, _cache: &Cache) -> Option<String> {
        None
    }
    /// The next batch of an owner's dependents, after the key `last`. Only the final batch has fewer than
    /// [`DEPENDENTS_MAX`] keys.
    fn dependents(
        &self,
        _owner_id: &str,
        _cache: &Cache,
        _last: Option<&ObjectKey>,
    ) -> Vec<ObjectKey> {
        Vec::new()
    }
    /// Whether the changed object is an orphan (it has no controlling owner) that this controller's objects may adopt.
    fn may_adopt(&self, _change: &Change, _cache: &Cache) -> bool {
        false
    }
    /// Searches the next batch of this controller's objects, after the key `last`, for those that want to adopt the
    /// given orphan.
    fn adopters(&self, _orphan: &ObjectKey, _cache: &Cache, _last: Option<&ObjectKey>) -> Adopters {
        Adopters::default()
    }
    /// The store prefix of the kind that this controller reconciles. A new leader reconciles all objects of this kind.
    fn kind_prefix(&self) -> &'static str;
    /// Keys that a new leader reconciles even if their objects do not exist.
    fn initial_keys(&self) -> Vec<ObjectKey> {
        Vec::new()
    }
    /// Returns what to write now so that the object comes closer to its spec. Once the cache shows these writes,
    /// another call does not return them again. It is not an error if the object no longer exists.
    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: jiff::Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError>;
}

/// How many dependents of an owner are looked up at once. A limit is needed, because one owner may own almost all
/// objects of the cluster.
pub const DEPENDENTS_MAX: usize = 500;

/// The keys of the first [`DEPENDENTS_MAX`] objects.
fn first_batch<'a>(keys: impl Iterator<Item = &'a ObjectKey>) -> Vec<ObjectKey> {
    keys.take(DEPENDENTS_MAX).cloned().collect()
}

/// The result of searching one batch: the objects (such as ReplicaSets) that want to adopt an orphan (such as a pod).
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Adopters {
    /// The keys of the adopters.
    pub keys: Vec<ObjectKey>,
    /// The key after which the next batch starts; `None` if this was the final batch.
    pub last: Option<ObjectKey>,
}

/// What a reconciler returns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// The writes. They are made in this order, but each write succeeds or fails independently of the others.
    pub writes: Vec<Write>,
    /// Reconcile again after this time, even if nothing changes.
    pub requeue_after: Option<Duration>,
}

/// The maximum number of writes in one outcome. This is the most that the leader accepts in one batch.
pub const OUTCOME_WRITES_MAX: usize = 1_024;

impl Outcome {
    /// Whether the outcome holds [`OUTCOME_WRITES_MAX`] writes. A reconciler must then stop adding writes. It is called
    /// again as soon as the cache shows the outcome's writes.
    pub fn is_full(&self) -> bool {
        self.writes.len() >= OUTCOME_WRITES_MAX
    }

    /// Adds a write without an Event.
    fn write(&mut self, request: Request) {
        self.writes.push(Write {
            request,
            event: None,
        });
    }

    /// Adds a write, with an Event that is created once the write has succeeded.
    fn write_with_event(&mut self, request: Request, event: Request) {
        self.writes.push(Write {
            request,
            event: Some(event),
        });
    }

    /// Asks for the next reconciliation after `delay` at the latest.
    pub fn requeue_within(&mut self, delay: Duration) {
        let sooner = self.requeue_after.map_or(delay, |other| other.min(delay));
        self.requeue_after = Some(sooner);
    }
}

/// One write, and the Event about it.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// The write.
    pub request: Request,
    /// The request that creates a v1 Event. It is sent only after `request` has succeeded, and never retried.
    pub event: Option<Request>,
}

/// Why a key could not be reconciled. The error is logged, and the key is tried again after a back-off.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// A selector that validation should have refused.
    #[error("{kind} {key} has an invalid selector: {reason}")]
    InvalidSelector {
        /// The object's kind.
        kind: &'static str,
        /// The object.
        key: ObjectKey,
        /// What is wrong.
        reason: SelectorError,
    },
    /// The selector of a Deployment can match none of its ReplicaSets. Validation should have refused the selector.
    #[error(
        "Deployment {0} selects by the label {HASH_LABEL}, whose value differs for each ReplicaSet; create the Deployment again without this label"
    )]
    SelectsByHash(ObjectKey),
    /// The selector of a DaemonSet or a StatefulSet can match none of its ControllerRevisions.
    #[error(
        "{0} selects by the label controller-revision-hash, whose value differs for each revision; create it again without this label"
    )]
    SelectsByRevision(ObjectKey),
    /// The object lacks a field that every stored object of its kind should have.
    #[error("{kind} {key} has no {field}")]
    Incomplete {
        /// The object's kind.
        kind: &'static str,
        /// The object.
        key: ObjectKey,
        /// The missing field.
        field: &'static str,
    },
}

impl ReconcileError {
    fn no_spec<T: k8s_openapi::Resource>(key: &ObjectKey) -> Self {
        Self::Incomplete {
            kind: T::KIND,
            key: key.clone(),
            field: "spec",
        }
    }
}
