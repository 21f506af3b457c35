//! [`PolicyEnforcer`] enforces NetworkPolicies for the pods of this machine, using the node's own copy of the state.
//!
//! As long as the cluster has no NetworkPolicy, the enforcer reads no pods or Nodes and writes no rules. Once there is a policy,
//! all connections of a new pod are blocked until the pod's address is in the state and the enforcer has computed the
//! pod's rules. The delay is some tens of milliseconds, and up to a second among 150,000 pods.

mod blocked_sites;
mod packed_labels;
mod pod_policies;
mod selector_budget;
mod shared_limit;
mod stand_in;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kagero_interfaces::data_plane::{DataPlane, PodPolicies};
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_records::vitals::IngressTrouble;
use kagero_replica::replica::{Objects, Replica, StateUpdate};
use kagero_resource::ObjectKey;
use kagero_resource::cache::split_key;
use kagero_store::View;
use tokio::sync::watch;

use self::pod_policies::{Cluster, Namespace, Pod, pod_policies};
use self::stand_in::StandInSources;
use super::services::{trimmed_nodes, update_local_nodes};

const POLICIES_PREFIX: &str = "networkpolicies.networking.k8s.io/";
/// An evaluation reads all pods. So changes are merged for this long for each pod, or the work of starting many pods
/// would grow with the square of their number.
const DEBOUNCE_DELAY_PER_POD: Duration = Duration::from_micros(5);
const DEBOUNCE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The task that enforces NetworkPolicies. Invariant: `sent_rules` holds the rules that the data plane (the machine's
/// packet filter) last received.
pub struct PolicyEnforcer {
    node: String,
    /// Delivers the changes of the cluster's state.
    replica: Replica,
    data_plane: Rc<dyn DataPlane>,
    worker_threads: WorkerThreads,
    process_memory_bytes: u64,
    /// `None` while the cluster has no policy.
    peers: Option<PolicyPeers>,
    /// What the data plane last received, if anything. The inner value is `None` if the cluster had no policy.
    sent_rules: Option<Arc<Option<PodPolicies>>>,
    blocked_sites: watch::Sender<Vec<IngressTrouble>>,
    /// The namespaces in which these rules can block a site.
    site_namespaces: BTreeSet<String>,
}

/// Whether an object under `prefix` may have changed, in a namespace that `matters`.
fn has_changes_in(
    update: &StateUpdate,
    prefix: &'static str,
    matters: impl Fn(&str) -> bool,
) -> bool {
    update.changes_under(prefix).is_none_or(|changes| {
        let mut keys = changes.filter_map(|(key, _)| Some(split_key(key)?.1));
        keys.any(|key| matters(&key.namespace))
    })
}

/// The objects that policies can select.
struct PolicyPeers {
    pods: Objects<Pod>,
    namespaces: Objects<Namespace>,
    nodes: Objects<Node>,
    stand_in: StandInSources,
    /// The nodes on this machine, including this one.
    local_nodes: BTreeSet<String>,
    /// The pods that have an address; no rule concerns others. [`Pod`] has only the fields that policies need. Most
    /// updates of a pod change none of these fields, and then the rules need not be computed again.
    evaluated_pods: BTreeMap<ObjectKey, Arc<Pod>>,
}

impl PolicyPeers {
    fn new() -> Self {
        Self {
            pods: Objects::new("pods"),
            namespaces: Objects::new("namespaces").ignoring_other_fields(),
            nodes: trimmed_nodes(),
            stand_in: StandInSources::new(),
            local_nodes: BTreeSet::new(),
            evaluated_pods: BTreeMap::new(),
        }
    }

    /// Applies the changes of the state. Returns true if the rules may change.
    async fn update(&mut self, state_update: &StateUpdate, node: &str) -> bool {
        let mut has_changed = !self.namespaces.update(state_update).await.is_empty();
        has_changed |= self.stand_in.update(state_update).await;
        let changed_nodes = self.nodes.update(state_update).await;
        has_changed |= update_local_nodes(&mut self.local_nodes, &self.nodes, &changed_nodes, node);
        for key in self.pods.update(state_update).await {
            let current = self.pods.get(&key).cloned();
            let current = current.filter(|pod| pod.addresses().next().is_some());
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
            node,
            replica,
            data_plane,
            worker_threads,
            process_memory_bytes,
            peers: None,
            sent_rules: None,
            blocked_sites: watch::Sender::default(),
            site_namespaces: BTreeSet::new(),
        }
    }

    /// The Ingresses whose pods on this machine the proxies of other machines may not reach.
    pub fn blocked_sites(&self) -> watch::Receiver<Vec<IngressTrouble>> {
        self.blocked_sites.subscribe()
    }

    /// Keeps the data plane's rules up to date until the node stops.
    pub async fn run(mut self) {
        while let Some(state_update) = self.replica.next().await {
            let mut has_changed = has_changes_in(&state_update, POLICIES_PREFIX, |_| true);
            if state_update.view.range(POLICIES_PREFIX).next().is_none() {
                self.peers = None;
            } else if let Some(peers) = &mut self.peers {
                has_changed |= peers.update(&state_update, &self.node).await;
                let is_watched = |namespace: &str| self.site_namespaces.contains(namespace);
                has_changed |= blocked_sites::SOURCES
                    .iter()
                    .any(|prefix| has_changes_in(&state_update, prefix, is_watched));
            } else {
                let mut peers = PolicyPeers::new();
                peers
                    .update(&state_update.as_full_update(), &self.node)
                    .await;
                self.peers = Some(peers);
                has_changed = true;
            }
            if has_changed || self.sent_rules.is_none() {
                self.update_data_plane(&state_update.view).await;
                if let Some(peers) = &self.peers {
                    drop(state_update);
                    let delay = DEBOUNCE_DELAY_PER_POD * peers.evaluated_pods.len() as u32;
                    tokio::time::sleep(delay.min(DEBOUNCE_DELAY_MAX)).await;
                }
            }
        }
    }

    async fn update_data_plane(&mut self, view: &View) {
        fn snapshot<'a, T: 'a>(
            entries: impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)>,
        ) -> pod_policies::ObjectList<T> {
            entries
                .map(|(key, object)| (key.clone(), object.clone()))
                .collect()
        }
        let cluster = self.peers.as_ref().map(|peers| Cluster {
            policies: view
                .range(POLICIES_PREFIX)
                .filter_map(|(key, record)| Some((split_key(key)?.1, record.value.clone())))
                .collect(),
            pods: snapshot(peers.evaluated_pods.iter()),
            namespaces: snapshot(peers.namespaces.iter()),
            nodes: peers.local_nodes.clone(),
            stand_in: peers.stand_in.current.clone(),
            process_memory_bytes: self.process_memory_bytes,
        });
        let (sent_rules, view) = (self.sent_rules.clone(), view.clone());
        let changed_rules = move || {
            let cluster = cluster.map(|cluster| cluster.with_exposed_ports(&view));
            let rules = cluster.as_ref().map(pod_policies);
            let sites = cluster
                .as_ref()
                .zip(rules.as_ref())
                .map_or_default(|(cluster, rules)| {
                    (
                        blocked_sites::namespaces(cluster, rules),
                        blocked_sites::find(&view, cluster, rules),
                    )
                });
            let is_new = sent_rules.as_deref() != Some(&rules);
            (is_new.then(|| (Arc::new(rules.clone()), rules)), sites)
        };
        // A single policy may have thousands of selectors, which take seconds.
        let flow = self.worker_threads.for_flow("system:kagero:policies");
        match flow.compute(changed_rules).await {
            Ok((new_rules, (namespaces, blocked))) => {
                self.site_namespaces = namespaces;
                if let Some((copy, rules)) = new_rules {
                    self.data_plane.set_policies(rules).await;
                    self.sent_rules = Some(copy);
                }
                self.blocked_sites.send_replace(blocked);
            }
            Err(error) => {
                tracing::error!(%error, "NetworkPolicies cannot be evaluated; the earlier rules stay");
            }
        }
    }
}
