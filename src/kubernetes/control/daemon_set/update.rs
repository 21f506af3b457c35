//! Rolling updates of a DaemonSet: replaces the pods of old templates, a few nodes at a time.

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::Deletion;

use super::{DaemonPods, NodePods, OwnedPod};
use crate::Outcome;
use crate::pod_control::PodControl;
use crate::replicas::resolve_int_or_percent;
use crate::trial::is_on_trial;

impl DaemonPods<'_> {
    /// `maxSurge` and `maxUnavailable` as numbers of nodes. They are never both 0.
    pub(super) fn max_surge_and_unavailable(&self) -> (usize, usize) {
        let strategy = self.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let node_count = self
            .nodes
            .values()
            .filter(|node_pods| node_pods.should_run)
            .count() as i32;
        let surge = rolling.and_then(|r| r.max_surge.as_ref());
        let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
        let round_up = true;
        let surge = surge.map_or(0, |surge| {
            resolve_int_or_percent(surge, node_count, round_up)
        });
        let unavailable = unavailable.map_or(1, |unavailable| {
            resolve_int_or_percent(unavailable, node_count, round_up)
        });
        let min_unavailable = i32::from(surge == 0);
        (surge as usize, unavailable.max(min_unavailable) as usize)
    }

    /// Performs one step of the rolling update, if pods with an old template still exist.
    pub(super) fn rolling_update(&self, control: &mut PodControl<'_>, outcome: &mut Outcome) {
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
            return;
        }
        let mut pods = self.nodes.values().flat_map(|node_pods| &node_pods.pods);
        if pods.all(|(_, pod)| self.is_updated(pod)) {
            return;
        }
        let (surge, unavailable) = self.max_surge_and_unavailable();
        if surge > 0 {
            self.roll_with_surge(surge, control, outcome);
        } else {
            self.roll_without_surge(unavailable, control, outcome);
        }
    }

    /// Whether an old pod may go for this new one.
    fn is_proven(&self, new: &Pod, outcome: &mut Outcome) -> bool {
        self.is_available(new, outcome)
            && !is_on_trial(self.cache, new, self.min_ready(), self.now, outcome)
    }

    /// A node's pod with the current template, and its pod with an old template.
    fn new_and_old_pod<'p>(
        &self,
        node_pods: &NodePods<'p>,
    ) -> (Option<OwnedPod<'p>>, Option<OwnedPod<'p>>) {
        let find = |is_updated: bool| {
            let mut pods = node_pods.pods.iter().copied();
            pods.find(|(_, pod)| self.is_updated(pod) == is_updated)
        };
        (find(true), find(false))
    }

    /// Deletes old pods, starting with the unavailable ones. `sync_pods` creates the new pods.
    fn roll_without_surge(
        &self,
        max_unavailable: usize,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        let mut unavailable_nodes = 0;
        let (mut unavailable_old_pods, mut available_old_pods) = (Vec::new(), Vec::new());
        for node_pods in self.nodes.values().filter(|node_pods| node_pods.should_run) {
            match self.new_and_old_pod(node_pods) {
                (Some((_, new)), _) => {
                    unavailable_nodes += usize::from(!self.is_proven(new, outcome));
                }
                (None, Some(old)) if self.is_available(old.1, outcome) => {
                    available_old_pods.push(old);
                }
                (None, Some(old)) => {
                    unavailable_old_pods.push(old);
                    unavailable_nodes += 1;
                }
                (None, None) => unavailable_nodes += 1,
            }
        }
        let pods_within_limit = available_old_pods
            .into_iter()
            .take(max_unavailable.saturating_sub(unavailable_nodes));
        for (key, pod) in unavailable_old_pods.into_iter().chain(pods_within_limit) {
            control.delete(key, pod, Deletion::default(), outcome);
        }
    }

    /// Creates new pods beside the old ones, and deletes an old pod when its replacement is available.
    fn roll_with_surge(
        &self,
        max_surge: usize,
        control: &mut PodControl<'_>,
        outcome: &mut Outcome,
    ) {
        let (mut surge_pods, mut nodes_to_update) = (0, Vec::new());
        for (node, node_pods) in self
            .nodes
            .iter()
            .filter(|(_, node_pods)| node_pods.should_run)
        {
            match self.new_and_old_pod(node_pods) {
                (Some((_, new)), Some((key, old))) => {
                    if self.is_proven(new, outcome) {
                        control.delete(key, old, Deletion::default(), outcome);
                    } else {
                        surge_pods += 1;
                    }
                }
                (None, Some((_, old))) => {
                    let is_available = self.is_available(old, outcome);
                    nodes_to_update.push((is_available, *node));
                }
                _ => {}
            }
        }
        // Nodes whose old pod is unavailable sort first. They get their new pod at once, regardless of `max_surge`.
        nodes_to_update.sort_unstable();
        for (is_available, node) in nodes_to_update {
            if is_available && surge_pods >= max_surge || control.is_full() {
                return;
            }
            surge_pods += usize::from(is_available);
            let pod = self.new_pod(node, control);
            control.create(pod, outcome);
        }
    }
}
