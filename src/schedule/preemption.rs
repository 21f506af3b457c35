//! Preemption: which pods leave a node, so that a more important one can run there.
//!
//! On each node that could run the pod without less important ones, as many of them stay as there is room for. The node with
//! the cheapest victims is chosen, by Kubernetes' order. It always ends: only less important pods are victims, and while they
//! stop, their node costs nothing, so it is chosen again and nobody else has to leave.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use rand::{Rng, RngCore};

use super::cluster::Cluster;
use super::demand::Demand;
use super::filters::{Wanted, refusals};
use super::neighbours::Neighbours;
use super::node_state::NodeState;
use super::pods_by_traits::PodTraits;
use super::reason::Reason;
use super::storage::Needs;
use crate::resource::cache::pods::is_terminating;
use crate::resource::selector::selects;
use crate::resource::{Cache, ObjectKey};

/// Among how many nodes with possible victims the cheapest is searched (Kubernetes' `minCandidateNodesAbsolute`).
const NODES_COMPARED_MAX: usize = 100;

/// The pods that leave a node for another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemption {
    /// Who shall run there.
    pub pod: ObjectKey,
    /// The node's name.
    pub node: String,
    /// Those who leave, without those that stop already.
    pub victims: Vec<ObjectKey>,
}

/// How many more disruptions the PodDisruptionBudgets allow.
#[derive(Default)]
pub(super) struct Budgets(BTreeMap<ObjectKey, i32>);

impl Budgets {
    /// Takes one disruption from each budget of a pod. Returns whether all of them had one.
    fn spend(&mut self, cache: &Cache, key: &ObjectKey, pod: &Pod) -> bool {
        let mut allowed = true;
        for (of, budget) in cache.in_namespace::<PodDisruptionBudget>(&key.namespace) {
            let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            let labels = pod.metadata.labels.as_ref();
            let status = budget.status.as_ref();
            let disrupted = status.and_then(|status| status.disrupted_pods.as_ref());
            let is_counted = disrupted.is_some_and(|pods| pods.contains_key(&key.name));
            if is_counted || !selector.is_some_and(|selector| selects(selector, labels)) {
                continue;
            }
            let left = || status.map_or(0, |status| status.disruptions_allowed);
            let left = self.0.entry(of.clone()).or_insert_with(left);
            *left -= 1;
            allowed &= *left >= 0;
        }
        allowed
    }

    fn copy(&self) -> Self {
        Self(self.0.clone())
    }
}

/// A pod that may have to leave.
struct Tenant<'a> {
    key: &'a ObjectKey,
    pod: &'a Pod,
    demand: Arc<Demand>,
    traits: Arc<PodTraits>,
}

impl Tenant<'_> {
    /// The less important first: by priority, then the youngest.
    fn importance(&self) -> (i32, Reverse<Timestamp>) {
        let status = self.pod.status.as_ref();
        let started = status.and_then(|status| status.start_time.as_ref());
        let started = started.map_or(Timestamp::MAX, |time| time.0);
        (self.demand.priority, Reverse(started))
    }
}

/// What a node's victims cost; the least is best. The last entry prefers the node that was chosen before.
type Price = (usize, i32, i64, usize, Reverse<Timestamp>, bool);

/// The pod, as a search for victims sees it.
pub(super) struct Preemptor<'a, 'b> {
    pub(super) key: &'a ObjectKey,
    pub(super) pod: &'a Pod,
    pub(super) demand: &'a Demand,
    pub(super) needs: &'a Needs<'a>,
    pub(super) neighbours: &'b mut Neighbours<'a>,
}

impl Preemptor<'_, '_> {
    /// Finds the node where the cheapest pods have to leave. The budgets pay for them.
    pub(super) fn search(
        mut self,
        cluster: &Cluster,
        cache: &Cache,
        budgets: &mut Budgets,
        entropy: &mut dyn RngCore,
    ) -> Option<Preemption> {
        let spec = self.pod.spec.as_ref()?;
        if spec.preemption_policy.as_deref() == Some("Never") || cluster.nodes.is_empty() {
            return None;
        }
        let nominated = self.pod.status.as_ref();
        let nominated = nominated.and_then(|status| status.nominated_node_name.as_deref());
        let first = nominated.and_then(|node| cluster.nodes.get_key_value(node));
        let start = entropy.random_range(0..cluster.nodes.len());
        let others = cluster
            .nodes
            .iter()
            .skip(start)
            .chain(cluster.nodes.iter().take(start));
        let others = others.filter(|(name, _)| nominated != Some(&***name));
        let found = first.into_iter().chain(others).filter_map(|(name, state)| {
            let (victims, violations) = self.victims(name, state, cluster, cache, budgets)?;
            let is_other = nominated != Some(&**name);
            Some((price(&victims, violations, is_other), name, victims))
        });
        let found = found.take(NODES_COMPARED_MAX);
        let (_, node, victims) = found.min_by(|(one, ..), (other, ..)| one.cmp(other))?;
        for victim in &victims {
            budgets.spend(cache, victim.key, victim.pod);
        }
        Some(Preemption {
            pod: self.key.clone(),
            node: node.to_string(),
            victims: victims
                .into_iter()
                .map(|victim| victim.key.clone())
                .collect(),
        })
    }

    /// Those who must leave a node, with the number of them that a budget protects. `None` if that does not help.
    fn victims<'c>(
        &mut self,
        name: &str,
        state: &NodeState,
        cluster: &Cluster,
        cache: &'c Cache,
        budgets: &Budgets,
    ) -> Option<(Vec<Tenant<'c>>, usize)> {
        let priority = self.demand.priority;
        if state
            .priorities
            .get_min()
            .is_none_or(|(least, _)| *least >= priority)
        {
            return None;
        }
        let reasons = refusals(self.wanted(), state)?;
        if !reasons.iter().all(Reason::ends_with_pods) {
            return None;
        }
        let tenants = cache.pods_on(name).filter_map(|(key, pod)| {
            let (demand, traits) = cluster.placed_on(key, name)?;
            (demand.priority < priority).then(|| Tenant {
                key,
                pod,
                demand,
                traits,
            })
        });
        let (leaving, mut tenants): (Vec<_>, Vec<_>) =
            tenants.partition(|tenant| is_terminating(tenant.pod));
        let mut state = state.clone();
        for tenant in leaving.iter().chain(&tenants) {
            self.change(&mut state, tenant, false);
        }
        let found = self.fits(&state).then(|| {
            tenants.sort_by_key(|tenant| Reverse(tenant.importance()));
            let mut budgets = budgets.copy();
            // Those whom a budget protects are the first to stay.
            let (free, protected): (Vec<_>, Vec<_>) = tenants
                .drain(..)
                .partition(|tenant| budgets.spend(cache, tenant.key, tenant.pod));
            let mut victims = Vec::new();
            let mut violations = 0;
            for (tenant, is_protected) in protected
                .into_iter()
                .map(|tenant| (tenant, true))
                .chain(free.into_iter().map(|tenant| (tenant, false)))
            {
                self.change(&mut state, &tenant, true);
                if !self.fits(&state) {
                    self.change(&mut state, &tenant, false);
                    violations += usize::from(is_protected);
                    victims.push(tenant);
                }
            }
            (victims, violations)
        });
        // What pods say about each other counts for all nodes.
        let gone = match &found {
            Some((victims, _)) => leaving.iter().chain(victims),
            None => leaving.iter().chain(&tenants),
        };
        let node = state.node.clone()?;
        for tenant in gone {
            self.neighbours.on_change(&tenant.traits, &node, 1);
        }
        found
    }

    fn wanted(&self) -> Wanted<'_> {
        Wanted::of(self.pod, self.demand, self.needs, self.neighbours)
    }

    fn fits(&self, state: &NodeState) -> bool {
        refusals(self.wanted(), state).is_some_and(|reasons| reasons.is_empty())
    }

    /// Lets a tenant come back, or leave.
    fn change(&mut self, state: &mut NodeState, tenant: &Tenant<'_>, stays: bool) {
        if stays {
            state.add(&tenant.demand);
        } else {
            state.subtract(&tenant.demand);
        }
        if let Some(node) = &state.node {
            let pods = if stays { 1 } else { -1 };
            self.neighbours.on_change(&tenant.traits, node, pods);
        }
    }
}

fn price(victims: &[Tenant<'_>], violations: usize, is_other: bool) -> Price {
    let highest = victims.iter().map(|victim| victim.demand.priority).max();
    // Priorities may be negative, but each victim must cost something.
    let cost = |victim: &Tenant<'_>| i64::from(victim.demand.priority) - i64::from(i32::MIN) + 1;
    let important = victims
        .iter()
        .filter(|victim| Some(victim.demand.priority) == highest);
    let started = important.map(|victim| victim.importance().1.0).min();
    (
        violations,
        highest.unwrap_or(i32::MIN),
        victims.iter().map(cost).sum(),
        victims.len(),
        Reverse(started.unwrap_or(Timestamp::MAX)),
        is_other,
    )
}

#[cfg(test)]
mod tests;
