//! Computes how many more machines the unscheduled pods need.
//!
//! The result is an estimate from the pods' requests, selectors and tolerations. The scheduler decides where the pods
//! really run. If the estimate is too high, the extra machine stays idle and is soon stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{Requests, condition, is_active, node_name, requests};
use kagero_resource::grounds::scheduling::Obstacle;
use serde_json::json;

use super::is_daemon;
use super::templates::{PoolTemplates, Room, Template};
use crate::daemon_set::admits;

/// An additional machine can solve these problems.
const CAPACITY_PROBLEMS: [Obstacle; 7] = [
    Obstacle::NoNodes,
    Obstacle::VolumeLimit,
    Obstacle::Insufficient,
    Obstacle::TooManyPods,
    Obstacle::HostPortInUse,
    Obstacle::TerminationNotice,
    Obstacle::Unschedulable,
];
/// It can also stand in for a node with one of these taints.
const OUTAGE_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
];
/// A machine of another kind can solve these, unless the pod also has one of [`LASTING_PROBLEMS`].
const KIND_PROBLEMS: [Obstacle; 2] = [Obstacle::NodeAffinity, Obstacle::Untolerated];
/// These are about a node of the right kind that has room, so another one would probably be refused too.
const LASTING_PROBLEMS: [Obstacle; 6] = [
    Obstacle::VolumeElsewhere,
    Obstacle::NoVolume,
    Obstacle::Spread,
    Obstacle::PodAffinity,
    Obstacle::PodAntiAffinity,
    Obstacle::ExistingAntiAffinity,
];

/// Whether a pod has no node, and might be scheduled if there were an additional machine.
fn waits_for_capacity(pod: &Pod) -> bool {
    let scheduled = condition(pod, "PodScheduled").filter(|condition| condition.status == "False");
    let Some(message) = scheduled.and_then(|condition| condition.message.as_deref()) else {
        return false;
    };
    let has = |obstacles: &[Obstacle]| obstacles.iter().any(|it| it.is_in(message));
    let has_taint = |key| Obstacle::Untolerated.is_about(key, message);
    let lacks_machine = has(&CAPACITY_PROBLEMS)
        || OUTAGE_TAINTS.into_iter().any(has_taint)
        || (has(&KIND_PROBLEMS) && !has(&LASTING_PROBLEMS));
    node_name(pod).is_none() && is_active(pod) && !is_daemon(pod) && lacks_machine
}

/// Waiting pods that ask the same of a machine.
#[derive(Debug)]
struct Group {
    requests: Requests,
    /// Only their selectors and tolerations.
    pod: Pod,
    count: u64,
    last_created: Timestamp,
}

/// The pods that wait for capacity. The set is updated whenever a pod changes. Scanning all pods instead would take
/// seconds in a large cluster.
///
/// Invariant: a group's `count` is the number of pods that have its id in `group_ids`, and is not zero.
#[derive(Debug, Default)]
pub struct PendingPods {
    group_ids: BTreeMap<ObjectKey, Arc<str>>,
    groups: BTreeMap<Arc<str>, Group>,
}

impl PendingPods {
    /// Records the new state of a pod. `pod` is `None` if the pod was removed.
    pub fn update(&mut self, key: &ObjectKey, pod: Option<&Pod>) {
        if let Some(id) = self.group_ids.remove(key) {
            let group = self
                .groups
                .get_mut(&id)
                .expect("each waiting pod has a group");
            group.count -= 1;
            if group.count == 0 {
                self.groups.remove(&id);
            }
        }
        let Some(pod) = pod.filter(|pod| waits_for_capacity(pod)) else {
            return;
        };
        let (Some(spec), Ok(requests)) = (&pod.spec, requests(pod)) else {
            return;
        };
        let wishes = PodSpec {
            node_selector: spec.node_selector.clone(),
            affinity: spec.affinity.clone(),
            tolerations: spec.tolerations.clone(),
            ..PodSpec::default()
        };
        let id = json!([requests.cpu_millis, requests.memory_bytes, wishes]).to_string();
        let entry = self.groups.entry(id.into());
        self.group_ids.insert(key.clone(), entry.key().clone());
        let group = entry.or_insert_with(|| Group {
            requests,
            pod: Pod {
                spec: Some(wishes),
                ..Pod::default()
            },
            count: 0,
            last_created: Timestamp::default(),
        });
        group.count += 1;
        if let Some(created) = &pod.metadata.creation_timestamp {
            group.last_created = group.last_created.max(created.0);
        }
    }

    /// The number of pods.
    pub fn count(&self) -> usize {
        self.group_ids.len()
    }
}

/// The groups of waiting pods, the largest pods first, each with the number of pods that no pool has planned for.
pub(super) struct PendingRequests<'a>(Vec<(&'a Group, u64)>);

impl<'a> PendingRequests<'a> {
    pub(super) fn of(pending: &'a PendingPods) -> Self {
        let mut groups: Vec<_> = pending
            .groups
            .values()
            .map(|group| (group, group.count))
            .collect();
        groups.sort_by_key(|(group, _)| {
            std::cmp::Reverse((group.requests.cpu_millis, group.requests.memory_bytes))
        });
        Self(groups)
    }

    /// Returns how many empty machines of a pool the pods need, at most `limit`. The pods that these machines hold are
    /// removed from `self`, so that the next pool does not count them.
    ///
    /// A pod that fits none of the `known` pools, but is younger than this pool's templates, gets one machine, which shows
    /// what the pool offers.
    pub(super) fn machines_needed(
        &mut self,
        templates: &PoolTemplates,
        known: &[&PoolTemplates],
        limit: usize,
    ) -> usize {
        let kinds = &templates.kinds;
        let mut machines: Vec<(usize, Room)> = Vec::new();
        let mut needs_a_look = false;
        for (group, left) in self.0.iter_mut().filter(|(_, left)| *left > 0 && limit > 0) {
            let suits = |kind: &Template| {
                kind.room.fitting(group.requests) > 0 && admits(&kind.node, &group.pod)
            };
            let suitable: Vec<bool> = kinds.iter().map(suits).collect();
            let Some(kind) = suitable.iter().position(|suits| *suits) else {
                let fits_elsewhere = known.iter().flat_map(|pool| &pool.kinds).any(suits);
                needs_a_look |=
                    kinds.is_empty() || (!fits_elsewhere && group.last_created > templates.seen);
                continue;
            };
            for (_, room) in machines.iter_mut().filter(|(kind, _)| suitable[*kind]) {
                *left -= room.take(group.requests, *left);
            }
            while *left > 0 && machines.len() < limit {
                let mut room = kinds[kind].room;
                *left -= room.take(group.requests, *left);
                machines.push((kind, room));
            }
        }
        machines.len().max(usize::from(needs_a_look))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_in_a_cluster_without_nodes_waits_for_a_machine() {
        let message = "no nodes available to schedule pods";
        let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
        let pod = json!({"status": {"conditions": [condition]}});
        assert!(waits_for_capacity(&serde_json::from_value(pod).unwrap()));
    }

    #[test]
    fn obstacles_decide_in_whatever_words_the_scheduler_has_for_them() {
        use Obstacle::{Insufficient, Spread, Untolerated};
        let down = OUTAGE_TAINTS[0];
        for (message, waits) in [
            (format!("{Insufficient}cpu, {Spread}"), true),
            (format!("{Untolerated} {{gpu: }}"), true),
            (format!("{Untolerated} {{gpu: }}, {Spread}"), false),
            (format!("{Untolerated} {{{down}: }}, {Spread}"), true),
        ] {
            let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
            let pod = serde_json::from_value(json!({"status": {"conditions": [condition]}}));
            assert_eq!(waits_for_capacity(&pod.unwrap()), waits, "{message}");
        }
    }
}
