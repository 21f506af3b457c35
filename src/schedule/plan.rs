//! Plans a batch of pending pods, and limits the work of one plan.
//!
//! `classes.rs` groups the pods into classes, and `placing.rs` places one class after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use rand::RngCore;

use super::classes::{Class, classes, priority};
use super::cluster::Cluster;
use super::outcome::Plan;
use super::placing::{NODES_COMPARED_MIN, SearchState, place};
use super::work::check_cost;
use crate::resource::ObjectKey;

/// The maximum number of node checks in one plan. That many take a few milliseconds. With thousands of nodes and pods
/// that all differ, one plan places only a few pods.
const CHECKS_MAX: usize = 20_000;

/// Places pods in order of priority, then in the order of `pending`. A whole class is placed at the position of its
/// first pod. Ties between nodes are broken at random, so that the first nodes of a cluster do not always fill first.
pub fn plan(
    cluster: &Cluster,
    pending: &[(ObjectKey, Arc<Pod>)],
    entropy: &mut dyn RngCore,
) -> Plan {
    plan_comparing(NODES_COMPARED_MIN, cluster, pending, entropy)
}

/// Like [`plan`], but compares at least `nodes_min` nodes for each pod.
pub(super) fn plan_comparing(
    nodes_min: usize,
    cluster: &Cluster,
    pending: &[(ObjectKey, Arc<Pod>)],
    entropy: &mut dyn RngCore,
) -> Plan {
    let mut cluster = cluster.with_numbered_nodes();
    // Not a clone of the cluster: its nodes would be copied when the first pods are placed.
    let storage = cluster.storage.clone();
    let mut plan = Plan::default();
    let mut reservations = Reservations::of(&cluster);
    let has_single_pod_rules = cluster.pods_by_traits.has_single_pod_rules();
    let classes = classes(pending, has_single_pod_rules, &mut plan.postponed);
    let mut search_state = SearchState::new(nodes_min, entropy);
    for class in &classes {
        let nodes = search_state
            .nodes_to_compare(class.pods.len())
            .min(cluster.nodes.len());
        let class_checks = nodes * check_cost(&class.pods[0].1);
        // The first class is always considered.
        if search_state.checks == 0 || search_state.checks + class_checks <= CHECKS_MAX {
            reservations.begin_class(&mut cluster, class);
            place(
                &mut cluster,
                &storage,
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

/// The pods that have a nominated node. Their capacity there is reserved against all pods of lower priority.
struct Reservations {
    /// Pods that are not counted yet, with their nodes, lowest priority first.
    deferred: Vec<(i32, ObjectKey, String)>,
    /// Pods that are already counted on their nominated nodes.
    active: BTreeMap<ObjectKey, String>,
}

impl Reservations {
    fn of(cluster: &Cluster) -> Self {
        let nominated = cluster.nominated().filter_map(|(key, node)| {
            let pod = cluster.storage.get::<Pod>(key)?;
            Some((priority(pod), key.clone(), node.to_owned()))
        });
        let mut deferred: Vec<_> = nominated.collect();
        deferred.sort();
        Self {
            deferred,
            active: BTreeMap::new(),
        }
    }

    /// Reserves capacity for the pods whose priority is at least that of this class, except for the class's own pods.
    fn begin_class(&mut self, cluster: &mut Cluster, class: &Class<'_>) {
        let priority_min = priority(&class.pods[0].1);
        while let Some((_, key, node)) = self
            .deferred
            .pop_if(|(priority, ..)| *priority >= priority_min)
        {
            reserve(cluster, &key, &node);
            self.active.insert(key, node);
        }
        for (key, _) in class
            .pods
            .iter()
            .filter(|(key, _)| self.active.contains_key(key))
        {
            cluster.forget(key);
        }
    }

    /// Reserves capacity again for the class's own pods that still have no node.
    fn end_class(&self, cluster: &mut Cluster, class: &Class<'_>) {
        for (key, _) in &class.pods {
            if let Some(node) = self.active.get(key).filter(|_| !cluster.is_counted(key)) {
                reserve(cluster, key, node);
            }
        }
    }
}

fn reserve(cluster: &mut Cluster, key: &ObjectKey, node: &str) {
    if let Some(pod) = cluster.storage.get::<Pod>(key).cloned() {
        cluster.assume(key.clone(), &pod, node);
    }
}
