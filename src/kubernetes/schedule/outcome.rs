//! The result of scheduling a batch of pods: [`Plan`] and its [`Binding`]s.

use std::collections::BTreeMap;

use kagero_resource::ObjectKey;

use super::preemption::Preemption;

/// The node chosen for a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The pod.
    pub pod: ObjectKey,
    /// The node's name.
    pub node: String,
}

/// The result for a batch of pending pods. Each pod is in exactly one of `bindings`, `unschedulable`, `postponed` and
/// `awaiting_volumes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Pods for which a node was chosen, in the order in which they were placed.
    pub bindings: Vec<Binding>,
    /// Pods that fit on no node, each with a message that gives the reason.
    pub unschedulable: Vec<(ObjectKey, String)>,
    /// Pods that were not considered, for example because the scheduler reached its work limit for the batch.
    pub postponed: Vec<ObjectKey>,
    /// Pods that can be bound only when their volumes exist.
    pub awaiting_volumes: Vec<ObjectKey>,
    /// PersistentVolumeClaims that need a volume, each with the node that was selected for the volume.
    pub selected_nodes: BTreeMap<ObjectKey, String>,
    /// The evictions that will make room for some of the pods in `unschedulable`.
    pub preemptions: Vec<Preemption>,
}
