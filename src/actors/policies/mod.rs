//! [`PolicyEnforcer`] enforces NetworkPolicies for the pods of this machine, using the node's own copy of the state.
//!
//! As long as the cluster has no NetworkPolicy, the enforcer reads no pods and writes no rules. Once there is a policy,
//! all connections of a new pod are blocked until the pod's address is in the state and the enforcer has computed the
//! pod's rules. The delay is some tens of milliseconds.

mod packed_labels;
mod pod_policies;
mod selector_budget;
mod shared_limit;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kagero_env::data_plane::{DataPlane, PodPolicies};
use kagero_env::worker_threads::{LONG_BYTES_MIN, WorkerThreads};
use kagero_resource::ObjectKey;
use kagero_resource::cache::split_key;
use kagero_store::View;
use serde::de::DeserializeOwned;

use self::pod_policies::{Cluster, Namespace, Pod, pod_policies};
use super::replica::{Objects, Replica, StateUpdate};
use super::services::{nodes_on_same_machine, trim_node};

const POLICIES_PREFIX: &str = "networkpolicies.networking.k8s.io/";

/// The task that enforces NetworkPolicies. Invariant: `sent_rules` holds the rules that the data plane (the machine's
/// packet filter) last received.
pub struct PolicyEnforcer {
    node: String,
    /// Delivers the changes of the cluster's state.
    replica: Replica,
    data_plane: Rc<dyn DataPlane>,
    worker_threads: WorkerThreads,
    process_memory_bytes: u64,
    nodes: Objects<Node>,
    /// The nodes on this machine, including this one.
    local_nodes: BTreeSet<String>,
    /// `None` while the cluster has no policy.
    peers: Option<PolicyPeers>,
    /// `None` if the cluster had no policy at the last update.
    sent_rules: Arc<Option<PodPolicies>>,
    /// Whether the data plane has received any rules yet.
    has_sent_rules: bool,
}

/// The objects that policies can select.
struct PolicyPeers {
    pods: Objects<Pod>,
    namespaces: Objects<Namespace>,
    /// The pods as they were when the rules were last computed. [`Pod`] has only the fields that policies need. Most
    /// updates of a pod change none of these fields, and then the rules need not be computed again.
    evaluated_pods: BTreeMap<ObjectKey, Arc<Pod>>,
}

impl PolicyPeers {
    fn new() -> Self {
        Self {
            pods: Objects::new("pods"),
            namespaces: Objects::new("namespaces"),
            evaluated_pods: BTreeMap::new(),
        }
    }

    /// Applies the changes of the state. Returns true if the rules may change.
    async fn update(&mut self, state_update: &StateUpdate) -> bool {
        let mut has_changed = !self.namespaces.update(state_update).await.is_empty();
        for key in self.pods.update(state_update).await {
            let current = self.pods.get(&key).cloned();
            let previous = match &current {
                Some(current) => self.evaluated_pods.insert(key, current.clone()),
                None => self.evaluated_pods.remove(&key),
            };
            has_changed |= previous != current;
        }
        has_changed
    }
}

impl PolicyEnforcer {
    /// Creates the enforcer for the node with the name `node`, whose process may use `process_memory_bytes`.
    pub fn new(
        node: String,
        replica: Replica,
        data_plane: Rc<dyn DataPlane>,
        worker_threads: WorkerThreads,
        process_memory_bytes: u64,
    ) -> Self {
        Self {
            local_nodes: [node.clone()].into(),
            node,
            replica,
            data_plane,
            worker_threads,
            process_memory_bytes,
            nodes: Objects::new("nodes").trimmed_by(trim_node),
            peers: None,
            sent_rules: Arc::default(),
            has_sent_rules: false,
        }
    }

    /// Keeps the data plane's rules up to date until the node stops.
    pub async fn run(mut self) {
        while let Some(state_update) = self.replica.next().await {
            let mut has_changed = state_update.changes().is_none_or(|changes| {
                let first = changes.range(POLICIES_PREFIX.to_owned()..).next();
                first.is_some_and(|(key, _)| key.starts_with(POLICIES_PREFIX))
            });
            if !self.nodes.update(&state_update).await.is_empty() {
                let local_nodes = nodes_on_same_machine(&self.nodes, &self.node);
                has_changed |= local_nodes != self.local_nodes;
                self.local_nodes = local_nodes;
            }
            if state_update.view.range(POLICIES_PREFIX).next().is_none() {
                self.peers = None;
            } else if let Some(peers) = &mut self.peers {
                has_changed |= peers.update(&state_update).await;
            } else {
                let mut peers = PolicyPeers::new();
                peers.update(&state_update.as_full_update()).await;
                self.peers = Some(peers);
                has_changed = true;
            }
            if has_changed || !self.has_sent_rules {
                self.update_data_plane(&state_update.view).await;
            }
        }
    }

    async fn update_data_plane(&mut self, view: &View) {
        fn snapshot<T: DeserializeOwned + Send + 'static>(
            objects: &Objects<T>,
        ) -> pod_policies::ObjectList<T> {
            let entries = objects.iter();
            entries
                .map(|(key, object)| (key.clone(), object.clone()))
                .collect()
        }
        let cluster = self.peers.as_ref().map(|peers| Cluster {
            policies: view
                .range(POLICIES_PREFIX)
                .filter_map(|(key, record)| Some((split_key(key)?.1, record.value.clone())))
                .collect(),
            pods: snapshot(&peers.pods),
            namespaces: snapshot(&peers.namespaces),
            nodes: self.local_nodes.clone(),
            process_memory_bytes: self.process_memory_bytes,
        });
        // A single policy may have thousands of selectors, so the node's main thread must not compute, compare or copy
        // the rules. `run` moves a job to another thread if the job's size is at least `LONG_BYTES_MIN`.
        let bytes = if cluster.is_some() { LONG_BYTES_MIN } else { 0 };
        let (sent_rules, has_sent_rules) = (self.sent_rules.clone(), self.has_sent_rules);
        let changed_rules = move || {
            let rules = cluster.as_ref().map(pod_policies);
            (!has_sent_rules || rules != *sent_rules).then(|| (Arc::new(rules.clone()), rules))
        };
        match self.worker_threads.run(bytes, changed_rules).await {
            Ok(Some((copy, rules))) => {
                self.data_plane.set_policies(rules).await;
                self.has_sent_rules = true;
                let old_rules = std::mem::replace(&mut self.sent_rules, copy);
                if old_rules.is_some() {
                    self.worker_threads.discard(old_rules);
                }
            }
            Ok(None) => {}
            Err(error) => {
                tracing::error!(%error, "NetworkPolicies cannot be evaluated; the earlier rules stay");
            }
        }
    }
}
