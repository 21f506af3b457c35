//! Whether a pod's PodDisruptionBudget lets it go.
//!
//! The Eviction API decides by this rule, and charges the budget (`plan/eviction.rs`). Controllers ask [`Budgets`] first,
//! so that they send only evictions that will probably succeed.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::pods::{is_ready, is_terminating, phase};
use super::{Cache, ObjectKey};
use crate::selector::selects;

/// What a budget says to the eviction of one of its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ruling {
    /// The pod may go, and uses up nothing.
    Free,
    /// The pod may go, and uses up one disruption.
    Charged,
    /// The budget's status is older than its spec.
    Unprocessed,
    /// No disruption is left.
    Exhausted,
}

/// A pod that is not running, or is already being deleted, needs no budget's consent.
pub(crate) fn is_exempt(phase: &str, is_terminating: bool) -> bool {
    is_terminating || matches!(phase, "Succeeded" | "Failed" | "Pending")
}

/// `extra_pods` are healthy pods that the budget's status does not count yet. They are negative for pods that it still counts.
pub(crate) fn rule(budget: &PodDisruptionBudget, is_ready: bool, extra_pods: i32) -> Ruling {
    let (spec, status) = (budget.spec.as_ref(), budget.status.as_ref());
    let [healthy, desired, allowed] = status.map_or([0; 3], |it| {
        [
            it.current_healthy,
            it.desired_healthy,
            it.disruptions_allowed,
        ]
    });
    let healthy = healthy.saturating_add(extra_pods);
    let policy = spec.and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    if !is_ready && (policy == Some("AlwaysAllow") || desired > 0 && healthy >= desired) {
        return Ruling::Free;
    }
    let observed = status.and_then(|status| status.observed_generation);
    if observed.unwrap_or(0) < budget.metadata.generation.unwrap_or(0) {
        return Ruling::Unprocessed;
    }
    // More pods first make up for those that the budget lacks.
    let only_fills_a_gap = extra_pods > 0 && healthy <= desired;
    if allowed.saturating_add(extra_pods) > 0 && !only_fills_a_gap {
        Ruling::Charged
    } else {
        Ruling::Exhausted
    }
}

/// What the Eviction API would answer for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// No budget covers the pod.
    NotNeeded,
    /// Its budget lets it go.
    Given,
    /// Its budget holds it, or it has several budgets.
    Refused,
}

/// The budgets of a cache, less the disruptions that one decision has already used.
pub struct Budgets<'a> {
    cache: &'a Cache,
    used: BTreeMap<&'a ObjectKey, i32>,
}

impl<'a> Budgets<'a> {
    /// With nothing used.
    pub fn of(cache: &'a Cache) -> Self {
        let used = BTreeMap::new();
        Self { cache, used }
    }

    /// Whether the pod may go now.
    pub fn ask(&self, pod: &'a Pod) -> Consent {
        self.ask_with(pod, |_| 0)
    }

    /// Whether the pod may go once another pod with these labels is ready.
    pub fn ask_with_replacement(
        &self,
        pod: &'a Pod,
        labels: Option<&BTreeMap<String, String>>,
    ) -> Consent {
        self.ask_with(pod, |budget| covers(budget, labels).into())
    }

    /// Notes that the pod goes.
    pub fn charge(&mut self, pod: &'a Pod) {
        for (key, _) in self.covering(pod).filter(|_| is_ready(pod)) {
            *self.used.entry(key).or_default() += 1;
        }
    }

    fn ask_with(&self, pod: &'a Pod, new_pods: impl Fn(&PodDisruptionBudget) -> i32) -> Consent {
        let mut budgets = self.covering(pod);
        let Some((key, budget)) = budgets.next() else {
            return Consent::NotNeeded;
        };
        let extra_pods = new_pods(budget) - self.used.get(key).unwrap_or(&0);
        match rule(budget, is_ready(pod), extra_pods) {
            Ruling::Free | Ruling::Charged if budgets.next().is_none() => Consent::Given,
            _ => Consent::Refused,
        }
    }

    fn covering(
        &self,
        pod: &'a Pod,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a PodDisruptionBudget)> + use<'a> {
        let (cache, meta) = (self.cache, &pod.metadata);
        let counts = !is_exempt(phase(pod), is_terminating(pod));
        cache
            .in_namespace::<PodDisruptionBudget>(meta.namespace.as_deref().unwrap_or_default())
            .filter(move |(_, budget)| counts && covers(budget, meta.labels.as_ref()))
            .map(|(key, budget)| (key, &**budget))
    }
}

fn covers(budget: &PodDisruptionBudget, labels: Option<&BTreeMap<String, String>>) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| selects(selector, labels))
}
