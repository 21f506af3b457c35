//! The result of scheduling a batch of pods: [`Plan`] and its [`Binding`]s.

use std::collections::BTreeMap;

use super::preemption::Preemption;
use crate::resource::ObjectKey;

/// The node chosen for a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The pod.
    pub pod: ObjectKey,
    /// The node's name.
    pub node: String,
}

/// The result for a batch of pending pods. Each pod is in one of the first four lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Pods that have a node, in the order in which they were placed.
    pub bindings: Vec<Binding>,
    /// Pods that fit on no node, and why, with Kubernetes' messages.
    pub unschedulable: Vec<(ObjectKey, String)>,
    /// Pods that were not considered, because the others were enough work.
    pub postponed: Vec<ObjectKey>,
    /// Pods that get their node once their volumes are there.
    pub awaiting_volumes: Vec<ObjectKey>,
    /// Claims whose volumes shall be made, and the node for each.
    pub selections: BTreeMap<ObjectKey, String>,
    /// Who leaves a node for some of the pods that fit nowhere.
    pub preemptions: Vec<Preemption>,
}
