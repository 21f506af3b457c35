//! [`Budget`]: what the stop of a machine would take from a PodDisruptionBudget.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_resource::cache::controller_of;
use kagero_resource::cache::pods::{is_active, is_ready};
use kagero_resource::selector::selects;

/// A PodDisruptionBudget, and its pods on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// How many of its ready pods may stop now.
    pub allowed: usize,
    /// The names of its ready pods on the node. As for `kubectl drain`, those of DaemonSets do not count.
    pub pods: Vec<String>,
}

impl Budget {
    /// `pods` are those of the node. `None` for a budget without a selector, which selects nothing.
    pub fn of(budget: &PodDisruptionBudget, pods: &[Pod]) -> Option<Self> {
        let (meta, selector) = (&budget.metadata, budget.spec.as_ref()?.selector.as_ref()?);
        let counted = pods.iter().filter(|pod| {
            pod.metadata.namespace == meta.namespace
                && is_active(pod)
                && is_ready(pod)
                && controller_of(&pod.metadata).is_none_or(|owner| owner.kind != "DaemonSet")
                && selects(selector, pod.metadata.labels.as_ref())
        });
        let status = budget.status.as_ref();
        let status = status.filter(|status| status.observed_generation >= meta.generation);
        Some(Self {
            namespace: meta.namespace.clone()?,
            name: meta.name.clone()?,
            allowed: status.map_or(0, |status| status.disruptions_allowed.max(0) as usize),
            pods: counted.filter_map(|it| it.metadata.name.clone()).collect(),
        })
    }

    /// Whether the node has more of its pods than may stop.
    pub fn is_exceeded(&self) -> bool {
        self.pods.len() > self.allowed
    }
}
