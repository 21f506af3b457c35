//! [`Cache`]: a typed and indexed copy of the store, like the store of a Kubernetes informer. The controllers, the
//! scheduler and the dispatcher (which sends pods to their nodes) read it.
//!
//! The cache receives the store's events in order. Each object is decoded once and then shared. Pods are an exception:
//! the decoded form of an unused pod is dropped, and the pod is decoded again when needed (`entry.rs`).
//!
//! Cloning is cheap, and later changes do not affect a clone. The cache has no work queue: its users decide how to
//! react to changes.

pub mod addresses;
pub mod attachments;
pub mod budgets;
pub mod claim_phase;
pub mod crossings;
mod custom;
#[doc(hidden)]
pub mod dependencies;
pub mod dns_aliases;
pub mod drain;
#[doc(hidden)]
pub mod endings;
mod entry;
pub mod events;
mod filling;
mod index;
mod indexed;
pub mod ingress_hosts;
pub mod ingresses;
pub mod last_words;
pub mod lasting_address;
mod marks;
pub mod nodes;
mod partial;
mod pod_claims;
mod pod_decoding;
mod pod_mishap;
pub mod pods;
pub mod ports;
pub mod reads;
mod release;
mod revisions;
pub mod shutdown;
pub mod sleep;
pub mod spreading;
pub mod storage;
mod table;
pub mod taints;
pub mod templates;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod trial;
pub mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim,
    Pod, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::flowcontrol::v1::FlowSchema;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, StorageClass, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;

pub use super::object_key::{ObjectKey, split_key};
use kagero_store::{Event, Record, Revision, View};

use super::outside_metrics::OutsideMetrics;

/// The label of an EndpointSlice that names its Service.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
pub use custom::{CustomDefinition, CustomObject, kinds_without_own_table};
use entry::Entry;
pub use entry::PodSummary;
pub use entry::decoded_pod_bytes;
pub use filling::{AppliedChanges, Filling};
use index::Index;
use indexed::Indexed;
pub use partial::{Decode, Partial, hide_managed_fields};
pub use release::{PodRelease, SweepResult};
pub use revisions::CachedRevision;
pub use revisions::StoredData;
pub use table::Table;
use usage::ClusterUsage;

/// Of a pod with more labels, not each is looked up: it may have tens of thousands.
const LABEL_LOOKUPS_MAX: usize = 32;

/// A kind of object that the cache holds.
pub trait Cached: Decode + k8s_openapi::Resource + Send + Sync + 'static {
    /// The first part of this kind's store keys, which identifies the kind: `<plural>[.<group>]`, for example
    /// `deployments.apps`.
    const KIND_PREFIX: &'static str;
    /// The object's metadata.
    fn meta(&self) -> &ObjectMeta;
    /// Mutable access to the object's metadata, used to set the resourceVersion.
    fn meta_mut(&mut self) -> &mut ObjectMeta;
    /// The cache's table (map of objects) for this kind.
    fn table(cache: &Cache) -> &Table<Self>;
    /// Mutable access to the table of this kind in a cache.
    fn table_mut(cache: &mut Cache) -> &mut Table<Self>;
}

/// One change of one object. Controllers use it to decide which objects to reconcile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The store prefix of the object's kind, e.g. `pods`.
    pub kind_prefix: String,
    /// The object's key.
    pub key: ObjectKey,
    /// The object's UID. It is also set if the object was deleted.
    pub uid: String,
    /// The object's owners before and after the change, without duplicates.
    pub owners: Vec<Owner>,
    /// Whether the object was deleted or is being deleted.
    pub is_deleted_or_deleting: bool,
    /// Whether the object's deletion has advanced: the deletion began, the finalizers changed during the deletion, or
    /// the object is gone. The object's dependents may have to react.
    pub deletion_progressed: bool,
    /// The object's labels before the change. Set only if the labels changed or the object is gone. Objects whose
    /// selector matched the old labels may have to react.
    pub labels_before: Option<BTreeMap<String, String>>,
}

/// The parts of an owner reference that controllers need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The owner's kind, e.g. `ReplicaSet`.
    pub kind: String,
    /// The owner's name.
    pub name: String,
    /// The owner's UID.
    pub uid: String,
    /// Whether the owner is the object's managing controller.
    pub controller: bool,
}

macro_rules! tables {
    ($($field:ident: $kind:ty = $kind_prefix:literal),+ $(,)?) => {
        /// The objects at one revision, in one table per kind. Cloning is cheap, and later changes do not affect a
        /// clone.
        ///
        /// Invariant: the cache equals a new cache filled from the store at the same revision. There is one exception:
        /// if the newest value of an object cannot be decoded, the cache keeps the object's last readable value.
        #[derive(Clone, Debug, Default)]
        pub struct Cache {
            revision: Revision,
            pods_by_node: Index,
            unique_pods_by_node: Index,
            host_port_pods_by_node: Index,
            attachments_by_node: Index,
            attachments_by_volume: Index,
            slices_by_service: Index,
            /// By the value of one label that the selector requires; by "" if it requires none.
            replica_sets_by_label: Index,
            /// The Nodes on which this cache has ever seen a termination notice. A new cache may know fewer.
            noticed_nodes: OrdSet<Arc<ObjectKey>>,
            /// The memory that the pods which were ever released need when they are decoded, in bytes.
            released_pod_bytes: usize,
            /// The current resource usage of nodes and pods. It is not from the store, and only the controllers' cache
            /// has it.
            usage: ClusterUsage,
            /// The same holds for these.
            vouchers: trial::Vouchers,
            /// Metrics from extension API servers. They are not from the store either.
            outside_metrics: OutsideMetrics,
            /// Fingerprints (hashes) of pod templates, by the UID of the object that has the template.
            fingerprints: OrdMap<Arc<str>, u64>,
            /// The store keys of kept last words.
            last_words: OrdSet<String>,
            $($field: Table<$kind>,)+
        }

        $(impl Cached for $kind {
            const KIND_PREFIX: &'static str = $kind_prefix;
            fn meta(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn meta_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
            fn table(cache: &Cache) -> &Table<Self> {
                &cache.$field
            }
            fn table_mut(cache: &mut Cache) -> &mut Table<Self> {
                &mut cache.$field
            }
        })+

        /// Whether the objects with this prefix in the store have a table of their own.
        fn has_table(kind_prefix: &str) -> bool {
            matches!(kind_prefix, $($kind_prefix)|+)
        }

        impl Cache {
            /// The total number of objects.
            pub fn len(&self) -> usize {
                0 $(+ self.$field.objects.len())+
            }

            /// Whether there are no objects.
            pub fn is_empty(&self) -> bool {
                self.len() == 0
            }

            /// Sets (`Some`) or removes (`None`) the object with this store key. Ignores kinds that are not cached.
            /// Returns the change, or the reason why the value could not be decoded.
            fn set(&mut self, key: &str, record: Option<&Record>) -> Result<Option<Change>, serde_json::Error> {
                if key.starts_with(last_words::LAST_WORDS_PREFIX) {
                    self.set_last_words(key, record.is_some());
                }
                let Some((kind_prefix, key)) = split_key(key) else { return Ok(None) };
                match kind_prefix {
                    $($kind_prefix => self.replace::<$kind>(key, record).map(Some),)+
                    _ => match custom::table_key(kind_prefix, &key) {
                        Some(key) => self.replace::<CustomObject>(key, record).map(Some),
                        None => Ok(None),
                    },
                }
            }
        }
    };
}

tables! {
    namespaces: Namespace = "namespaces",
    nodes: Node = "nodes",
    pods: Pod = "pods",
    config_maps: Partial<ConfigMap> = "configmaps",
    secrets: Partial<Secret> = "secrets",
    service_accounts: ServiceAccount = "serviceaccounts",
    replica_sets: ReplicaSet = "replicasets.apps",
    deployments: Deployment = "deployments.apps",
    controller_revisions: CachedRevision = "controllerrevisions.apps",
    daemon_sets: DaemonSet = "daemonsets.apps",
    stateful_sets: StatefulSet = "statefulsets.apps",
    replication_controllers: ReplicationController = "replicationcontrollers",
    disruption_budgets: PodDisruptionBudget = "poddisruptionbudgets.policy",
    cron_jobs: CronJob = "cronjobs.batch",
    jobs: Job = "jobs.batch",
    leases: Lease = "leases.coordination.k8s.io",
    services: Service = "services",
    endpoints: Endpoints = "endpoints",
    endpoint_slices: EndpointSlice = "endpointslices.discovery.k8s.io",
    ingresses: Ingress = "ingresses.networking.k8s.io",
    ingress_classes: IngressClass = "ingressclasses.networking.k8s.io",
    volumes: PersistentVolume = "persistentvolumes",
    claims: PersistentVolumeClaim = "persistentvolumeclaims",
    storage_classes: StorageClass = "storageclasses.storage.k8s.io",
    storage_drivers: CSIDriver = "csidrivers.storage.k8s.io",
    storage_nodes: CSINode = "csinodes.storage.k8s.io",
    attachments: VolumeAttachment = "volumeattachments.storage.k8s.io",
    network_policies: Partial<NetworkPolicy> = "networkpolicies.networking.k8s.io",
    autoscalers: HorizontalPodAutoscaler = "horizontalpodautoscalers.autoscaling",
    limit_ranges: Partial<LimitRange> = "limitranges",
    quotas: ResourceQuota = "resourcequotas",
    priority_classes: PriorityClass = "priorityclasses.scheduling.k8s.io",
    roles: Partial<Role> = "roles.rbac.authorization.k8s.io",
    role_bindings: Partial<RoleBinding> = "rolebindings.rbac.authorization.k8s.io",
    cluster_roles: ClusterRole = "clusterroles.rbac.authorization.k8s.io",
    cluster_role_bindings: Partial<ClusterRoleBinding> = "clusterrolebindings.rbac.authorization.k8s.io",
    service_ranges: ServiceCIDR = "servicecidrs.networking.k8s.io",
    api_services: APIService = "apiservices.apiregistration.k8s.io",
    flow_schemas: FlowSchema = "flowschemas.flowcontrol.apiserver.k8s.io",
    custom_definitions: CustomDefinition = "customresourcedefinitions.apiextensions.k8s.io",
    custom_objects: CustomObject = "*",
}

impl Cache {
    /// Builds a cache from a view. Also returns the keys of values that cannot be decoded, with the reason.
    pub fn fill(view: &View) -> (Self, Vec<(String, serde_json::Error)>) {
        let mut cache = Self {
            revision: view.revision(),
            ..Self::default()
        };
        let mut unreadable = Vec::new();
        for (key, record) in view.range("") {
            if let Err(error) = cache.set(key, Some(record)) {
                unreadable.push((key.to_owned(), error));
            }
        }
        (cache, unreadable)
    }

    /// Applies the events of one or more transactions, in order. Returns the changes, and the keys of values that
    /// cannot be decoded, with the reason.
    pub fn apply(&mut self, events: &[Event]) -> (Vec<Change>, Vec<(String, serde_json::Error)>) {
        for event in events {
            assert!(
                event.revision >= self.revision,
                "events should arrive in order of revision"
            );
            self.revision = event.revision;
        }
        self.set_all(events)
    }

    /// Like `apply`, but does not check or set the revision.
    fn set_all(&mut self, events: &[Event]) -> (Vec<Change>, Vec<(String, serde_json::Error)>) {
        let mut changes = Vec::new();
        let mut unreadable = Vec::new();
        for event in events {
            match self.set(&event.key, event.current.as_ref()) {
                Ok(change) => changes.extend(change),
                Err(error) => unreadable.push((event.key.to_string(), error)),
            }
        }
        (changes, unreadable)
    }

    /// The revision of the last change applied.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The current resource usage of nodes and pods.
    pub fn usage(&self) -> &ClusterUsage {
        &self.usage
    }

    /// Replaces the current resource usage of nodes and pods.
    pub fn set_usage(&mut self, usage: ClusterUsage) {
        self.usage = usage;
    }

    /// The metrics from extension API servers.
    pub fn outside_metrics(&self) -> &OutsideMetrics {
        &self.outside_metrics
    }

    /// Replaces the metrics from extension API servers.
    pub fn set_outside_metrics(&mut self, metrics: OutsideMetrics) {
        self.outside_metrics = metrics;
    }

    /// One object.
    pub fn get<T: Cached>(&self, key: &ObjectKey) -> Option<&Arc<T>> {
        T::table(self).objects.get(key).map(Entry::object)
    }

    /// A pod, for a reader whose looks must not keep it decoded.
    #[doc(hidden)]
    pub fn peek_pod(&self, key: &ObjectKey) -> Option<Arc<Pod>> {
        self.pods.objects.get(key).map(Entry::peek)
    }

    /// All objects of a kind, ordered by key.
    pub fn list<T: Cached>(&self) -> impl Iterator<Item = (&ObjectKey, &Arc<T>)> {
        self.list_after(None)
    }

    /// The objects of a kind whose keys come after `last`; all objects if `last` is `None`.
    pub fn list_after<'a, T: Cached>(
        &'a self,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> + use<'a, T> {
        let entries = T::table(self).entries_after(last);
        entries.map(|(key, entry)| (key, entry.object()))
    }

    /// A kind's objects in one namespace, ordered by name.
    pub fn in_namespace<'a, T: Cached>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> {
        let entries = T::table(self).in_namespace(namespace);
        entries.map(|(key, entry)| (key, entry.object()))
    }

    /// The pods of a namespace whose [`PodSummary`] satisfies `matches`, ordered by name. Other pods are not decoded.
    pub fn pods_matching<'a>(
        &'a self,
        namespace: &'a str,
        matches: impl Fn(&PodSummary) -> bool,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Pod>)> {
        let pods = self.pods.in_namespace(namespace);
        pods.filter(move |(_, pod)| pod.summary().is_some_and(&matches))
            .map(|(key, pod)| (key, pod.object()))
    }

    /// The summaries of the pods of a namespace. No pod is decoded.
    #[doc(hidden)]
    pub fn pod_summaries_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a PodSummary)> {
        let pods = self.pods.in_namespace(namespace);
        pods.filter_map(|(key, pod)| Some((key, pod.summary()?)))
    }

    /// The summary of one pod. The pod is not decoded.
    pub fn pod_summary(&self, key: &ObjectKey) -> Option<&PodSummary> {
        self.pods.objects.get(key)?.summary()
    }

    /// Whether a [unique](pods::is_unique) pod is bound to `node`.
    pub fn has_unique_pods_on(&self, node: &str) -> bool {
        self.unique_pods_by_node
            .keys_after(node, None)
            .next()
            .is_some()
    }

    /// Whether this change of a Node may have added, changed or removed a termination notice.
    pub fn may_concern_notice(&self, change: &Change) -> bool {
        change.is_deleted_or_deleting || self.noticed_nodes.contains(&change.key)
    }

    /// False only if no ReplicaSet selects this pod. It takes one look-up for each label.
    pub fn may_be_selected_by_replica_set(&self, pod: &ObjectKey) -> bool {
        let first = ObjectKey::new(&pod.namespace, "");
        let labels = self.pod_summary(pod).and_then(PodSummary::labels);
        let values = labels.into_iter().flatten().map(|(_, value)| &**value);
        values.chain([""]).enumerate().any(|(index, value)| {
            let set = self
                .replica_sets_by_label
                .keys_after(value, Some(&first))
                .next();
            index == LABEL_LOOKUPS_MAX || set.is_some_and(|set| set.namespace == pod.namespace)
        })
    }

    /// The summaries of the pods whose keys come after `last`. No pod is decoded.
    pub fn pod_summaries_after<'a>(
        &'a self,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a PodSummary)> + use<'a> {
        let pods = self.pods.entries_after(last);
        pods.filter_map(|(key, pod)| Some((key, pod.summary()?)))
    }

    /// The summaries of the pods on `node` whose keys come after `last`. No pod is decoded.
    pub fn pod_summaries_on<'a>(
        &'a self,
        node: &str,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a PodSummary)> + use<'a> {
        let keys = self.pods_by_node.keys_after(node, last);
        keys.filter_map(|key| Some((key, self.pods.objects.get(key)?.summary()?)))
    }

    /// The number of pods that are in memory in decoded form. This call iterates over all pods.
    pub fn decoded_pod_count(&self) -> usize {
        let pods = self.pods.objects.values();
        pods.filter(|pod| pod.is_decoded()).count()
    }

    /// The objects of a kind in `namespace` that have an owner with this UID, ordered by name.
    ///
    /// Objects in other namespaces are left out, because a client in another namespace could create an object with a
    /// false reference to this owner.
    pub fn owned_by<'a, T: Cached>(
        &'a self,
        namespace: &str,
        uid: &str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> {
        let keys = self.owned_keys::<T>(uid, None);
        keys.filter(move |key| key.namespace == namespace)
            .filter_map(|key| T::table(self).get(key))
    }

    /// Like [`Self::owned_by`], but in all namespaces. The garbage collector needs this for cluster-scoped owners.
    pub fn dependents_of<'a, T: Cached>(
        &'a self,
        uid: &str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> {
        let keys = self.owned_keys::<T>(uid, None);
        keys.filter_map(|key| T::table(self).get(key))
    }

    /// Like [`Self::dependents_of`], but returns only the keys that come after `last`. No pod is decoded.
    pub fn owned_keys<'a, T: Cached>(
        &'a self,
        uid: &str,
        last: Option<&ObjectKey>,
    ) -> impl Iterator<Item = &'a ObjectKey> + use<'a, T> {
        T::table(self).by_owner.keys_after(uid, last)
    }

    /// The objects of a kind in one namespace that have no managing controller, ordered by name. Controllers may adopt
    /// these objects.
    pub fn unmanaged_in<'a, T: Cached>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> {
        let table = T::table(self);
        let keys = table.unmanaged.range(ObjectKey::new(namespace, "")..);
        keys.take_while(move |key| key.namespace == namespace)
            .filter_map(|key| table.get(key))
    }

    /// The EndpointSlices whose label names this Service, whoever has written them.
    #[doc(hidden)]
    pub fn slices_of<'a>(
        &'a self,
        service: &'a ObjectKey,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<EndpointSlice>)> {
        let first = ObjectKey::new(&service.namespace, "");
        let keys = self
            .slices_by_service
            .keys_after(&service.name, Some(&first));
        keys.take_while(|key| key.namespace == service.namespace)
            .filter_map(|key| self.endpoint_slices.get(key))
    }

    /// The pods bound to a node, ordered by key.
    pub fn pods_on<'a>(
        &'a self,
        node: &str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Pod>)> {
        let keys = self.pods_by_node.keys_after(node, None);
        keys.filter_map(|key| self.pods.get(key))
    }

    /// The [fingerprint](templates::fingerprint) of the pod template of the object with this UID.
    pub fn fingerprint(&self, uid: &str) -> Option<u64> {
        self.fingerprints.get(uid).copied()
    }

    /// Sets (`Some`) or removes (`None`) one object, updates the indexes, and describes the change.
    fn replace<T: Indexed>(
        &mut self,
        key: ObjectKey,
        record: Option<&Record>,
    ) -> Result<Change, serde_json::Error> {
        let new = record.map(|record| T::decode_in(self, &key, record).map(Arc::new));
        let new = new.transpose()?;
        let entry = new.clone().zip(record).map(|(object, record)| {
            let summarize = |pod| {
                let near = self.pods.entries_near(&key);
                PodSummary::of(
                    pod,
                    &record.value,
                    near.filter_map(|(_, entry)| entry.summary()),
                )
            };
            match object.as_pod().map(summarize) {
                Some(summary) => Entry::lazy(object, record.clone(), summary),
                None => Entry::Decoded(object),
            }
        });
        if T::KIND_PREFIX == Pod::KIND_PREFIX {
            self.released_pod_bytes -= self.pods.objects.get(&key).map_or(0, Entry::released_bytes);
        }
        let (key, old) = T::table_mut(self).replace(key, entry);
        T::update_indexes(self, &key, [old.as_deref(), new.as_deref()]);
        let latest = new.as_deref().or(old.as_deref());
        let uid = latest.and_then(|object| object.meta().uid.clone());
        self.update_fingerprint(old.as_deref(), new.as_deref());
        let (old_owners, new_owners) = (owners(old.as_deref()), owners(new.as_deref()));
        let owners = old_owners.iter().chain(new_owners).map(|r| Owner {
            kind: r.kind.clone(),
            name: r.name.clone(),
            uid: r.uid.clone(),
            controller: r.controller == Some(true),
        });
        let owners: BTreeSet<Owner> = owners.collect();
        let is_live = |object: &Arc<T>| object.meta().deletion_timestamp.is_none();
        // `None` unless the object is being deleted.
        let pending_finalizers = |object: &Option<Arc<T>>| {
            let meta = object.as_ref().map(|object| object.meta())?;
            let finalizers = meta.finalizers.clone().unwrap_or_default();
            meta.deletion_timestamp.as_ref().map(|_| finalizers)
        };
        let is_deleted_or_deleting = !new.as_ref().is_some_and(is_live);
        let [old_labels, new_labels] =
            [&old, &new].map(|object| object.as_ref()?.meta().labels.as_ref());
        let labels_before = old_labels.filter(|_| old_labels != new_labels).cloned();
        Ok(Change {
            kind_prefix: T::KIND_PREFIX.to_owned(),
            key: ObjectKey::clone(&key),
            uid: uid.unwrap_or_default(),
            owners: owners.into_iter().collect(),
            is_deleted_or_deleting,
            deletion_progressed: is_deleted_or_deleting
                && (new.is_none() || pending_finalizers(&old) != pending_finalizers(&new)),
            labels_before,
        })
    }
}

impl Cache {
    fn update_fingerprint<T: Indexed>(&mut self, old: Option<&T>, new: Option<&T>) {
        fn uid_if_has_template<T: Indexed>(object: &T) -> Option<&str> {
            object.template().and(object.meta().uid.as_deref())
        }
        let (old_uid, new_uid) = (
            old.and_then(uid_if_has_template),
            new.and_then(uid_if_has_template),
        );
        // Another object with the same name may have replaced the old one.
        if let Some(old_uid) = old_uid.filter(|_| old_uid != new_uid) {
            self.fingerprints.remove(old_uid);
        }
        let template = new.and_then(Indexed::template);
        if old_uid == new_uid && old.and_then(Indexed::template) == template {
            return;
        }
        if let Some((uid, template)) = new_uid.zip(template) {
            let fingerprint = templates::fingerprint(template);
            if self.fingerprint(uid) != Some(fingerprint) {
                self.fingerprints.insert(uid.into(), fingerprint);
            }
        }
    }
}

/// Decodes a record. Its revision becomes the object's resourceVersion, as clients see it.
fn decode<T: Cached>(record: &Record) -> Result<T, serde_json::Error> {
    let mut object = T::decode(&record.value)?;
    object.meta_mut().resource_version = Some(record.mod_revision.to_string());
    Ok(object)
}

/// The reference to the controller that manages an object.
pub fn controller_of(meta: &ObjectMeta) -> Option<&OwnerReference> {
    let references = meta.owner_references.as_deref().unwrap_or_default();
    references.iter().find(|r| r.controller == Some(true))
}

fn owners<T: Cached>(object: Option<&T>) -> &[OwnerReference] {
    let references = object.and_then(|o| o.meta().owner_references.as_deref());
    references.unwrap_or_default()
}

macro_rules! not_indexed {
    ($($kind:ty),+ $(,)?) => { $(impl Indexed for $kind {})+ };
}
not_indexed! {
    Namespace, Partial<ConfigMap>, Partial<Secret>, ServiceAccount, CachedRevision, DaemonSet, StatefulSet,
    ReplicationController, PodDisruptionBudget, CronJob, Job, Lease, Service, Endpoints, Ingress,
    IngressClass, PersistentVolume, PersistentVolumeClaim, StorageClass, PriorityClass, Partial<NetworkPolicy>,
    HorizontalPodAutoscaler, Partial<LimitRange>, ResourceQuota, Partial<Role>, Partial<RoleBinding>, ClusterRole,
    Partial<ClusterRoleBinding>, ServiceCIDR, APIService, FlowSchema, CustomDefinition, CustomObject,
    CSIDriver, CSINode,
}
