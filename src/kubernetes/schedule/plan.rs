//! Plans a batch of pending pods, and limits the work of one plan.
//!
//! A class is a set of pods with the same requirements. `classes.rs` finds the classes, and `placing.rs` places one
//! class after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use rand::RngCore;

use super::classes::{Class, classes, priority};
use super::cluster::Cluster;
use super::outcome::Plan;
use super::placing::{NODES_COMPARED_MIN, SearchState, place};
use super::pods_by_traits::PodTraits;
use super::storage::chooses_freely;
use super::work::check_cost;

/// How often one plan may check whether a pod fits on a node. That many checks take a few milliseconds. If there are
/// thousands of nodes and all pods differ, this limit lets one plan place only a few pods.
const CHECKS_MAX: usize = 20_000;

/// Places pods in order of priority, then in the order of `pending`. When the first pod of a class is reached, all pods
/// of that class are placed. Ties between nodes are broken at random, so that the same nodes do not always fill up
/// first.
pub fn plan(
    cluster: &Cluster,
    pending: &[(ObjectKey, Arc<Pod>)],
    entropy: &mut dyn RngCore,
) -> Plan {
    plan_comparing_at_least(NODES_COMPARED_MIN, cluster, pending, entropy)
}

/// Like [`plan`], but compares at least `nodes_min` nodes for each pod.
pub(super) fn plan_comparing_at_least(
    nodes_min: usize,
    cluster: &Cluster,
    pending: &[(ObjectKey, Arc<Pod>)],
    entropy: &mut dyn RngCore,
) -> Plan {
    let mut cluster = cluster.with_numbered_nodes();
    // `place` reads the cache while it changes the cluster, so it needs a separate clone of the cache.
    let cache = cluster.cache.clone();
    let mut plan = Plan::default();
    let mut reservations = Reservations::of(&cluster);
    let mut neighbours_to_be = NeighboursToBe::default();
    let has_single_pod_rules = cluster.pod_index.has_single_pod_rules();
    let classes = classes(pending, has_single_pod_rules, &mut plan.postponed);
    let mut search_state = SearchState::new(nodes_min, entropy);
    for class in &classes {
        let node_count = search_state
            .nodes_to_compare(class.pods.len())
            .min(cluster.nodes.len());
        let class_checks = node_count * check_cost(&class.pods[0].1);
        // The first class is always considered.
        if search_state.checks == 0 || search_state.checks + class_checks <= CHECKS_MAX {
            neighbours_to_be.show(&mut cluster, chooses_freely(&cache, class.pods[0]));
            reservations.begin_class(&mut cluster, class);
            place(
                &mut cluster,
                &cache,
                class,
                &mut search_state,
                entropy,
                &mut plan,
            );
            reservations.end_class(&mut cluster, class);
        } else {
            let keys = class.pods.iter().map(|(key, _)| key.clone());
            plan.postponed.extend(keys);
        }
    }
    plan
}

/// The pods of `Cluster::tied_pods` while they count on their nodes. They take no capacity, because they may never fit.
#[derive(Default)]
struct NeighboursToBe(Option<Vec<ObjectKey>>);

impl NeighboursToBe {
    /// Only a pod that is about to tie itself to a node sees them. Two tied pods would keep each other out for ever.
    fn show(&mut self, cluster: &mut Cluster, are_seen: bool) {
        if !are_seen {
            for key in self.0.take().into_iter().flatten() {
                cluster.remove_pod(&key);
            }
        } else if self.0.is_none() {
            let shown = self.0.insert(Vec::new());
            for (key, node) in cluster.tied_pods.clone() {
                let pod = cluster.cache.get::<Pod>(&key);
                if let Some(pod) = pod.filter(|_| !cluster.has_placement(&key)) {
                    let traits = Arc::new(PodTraits::of(&key, pod));
                    cluster.place(key.clone(), &node, Arc::default(), traits);
                    shown.push(key);
                }
            }
        }
    }
}

/// Reserves capacity for pods that have a nominated node (the node on which other pods are evicted for them). Pods of
/// lower priority cannot use the reserved capacity.
struct Reservations {
    /// Pods whose capacity is not reserved yet, as (priority, pod, nominated node). The lowest priority comes first.
    unreserved: Vec<(i32, ObjectKey, String)>,
    /// Pods whose capacity is reserved, each with its nominated node.
    reserved: BTreeMap<ObjectKey, String>,
}

impl Reservations {
    fn of(cluster: &Cluster) -> Self {
        let nominated_pods = cluster.nominated_pods().filter_map(|(key, node)| {
            let pod = cluster.cache.get::<Pod>(key)?;
            Some((priority(pod), key.clone(), node.to_owned()))
        });
        let mut unreserved: Vec<_> = nominated_pods.collect();
        unreserved.sort();
        Self {
            unreserved,
            reserved: BTreeMap::new(),
        }
    }

    /// Reserves capacity for the pods that have at least the priority of `class`. The pods of `class` itself get no
    /// reservation, because they are about to be placed.
    fn begin_class(&mut self, cluster: &mut Cluster, class: &Class<'_>) {
        let priority_min = priority(&class.pods[0].1);
        while let Some((_, key, node)) = self
            .unreserved
            .pop_if(|(priority, ..)| *priority >= priority_min)
        {
            reserve(cluster, &key, &node);
            self.reserved.insert(key, node);
        }
        for (key, _) in class
            .pods
            .iter()
            .filter(|(key, _)| self.reserved.contains_key(key))
        {
            cluster.remove_pod(key);
        }
    }

    /// Reserves capacity again for the class's own pods that still have no node.
    fn end_class(&self, cluster: &mut Cluster, class: &Class<'_>) {
        for (key, _) in &class.pods {
            if let Some(node) = self
                .reserved
                .get(key)
                .filter(|_| !cluster.has_placement(key))
            {
                reserve(cluster, key, node);
            }
        }
    }
}

/// Reserves capacity for a pod, by counting the pod as if it were already on `node`.
fn reserve(cluster: &mut Cluster, key: &ObjectKey, node: &str) {
    if let Some(pod) = cluster.cache.get::<Pod>(key).cloned() {
        cluster.assume(key.clone(), &pod, node);
    }
}
