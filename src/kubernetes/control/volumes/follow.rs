//! Moves a volume to another node when its machine has a termination notice, or is drained. [`will_move`] says which
//! PersistentVolumeClaims ("claims") do that.
//!
//! At most one copy of a volume is ever in use, because each step waits until the result of the previous step is
//! stored:
//!
//! | step | done by | resulting [`Phase`] |
//! |---|---|---|
//! | the last pod that uses the volume has ended | `node_lifecycle/notice.rs`, or `kubectl drain`, which `drained.rs` keeps waiting | |
//! | no pod may use the volume | this file | `Leaving` |
//! | the volume's folder is in the object store | the old node (`node/volumes/moves.rs`) | `Saved` |
//! | the saved copy is the only valid copy | this file | `HandedOver` |
//! | the volume is deleted, and the claim waits for a node | this file | `Arriving` |
//! | the claim has a new volume with the same data | the new node | the same, and `awaits-snapshot` on the volume |
//! | a snapshot in the object store has the new volume | `node/epochs/archive/snapshots.rs` | no `awaits-snapshot` |
//! | the claim is bound, and the move is complete | this file | `Settled` |
//!
//! If the folder is not saved in time, or the node is uncordoned first, the volume stays on its node.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodTemplateSpec, Taint,
};
use kagero_records::losses::CLOSING_BACKUP;
use kagero_resource::cache::claim_phase::{Phase, moved_in};
use kagero_resource::cache::drain::is_held;
use kagero_resource::cache::nodes::{is_ready, join_token, termination_notice_of};
use kagero_resource::cache::pods::{is_active, is_terminated, node_name};
use kagero_resource::cache::storage::{
    AWAITS_SNAPSHOT, annotation, claims_of, class_of, folder_node, is_usable_on, phase,
    pods_using_claim, volume_name, will_move,
};
use kagero_resource::cache::taints::{UNSCHEDULABLE, tolerates};
use kagero_resource::cache::{PodSummary, controller_of};
use kagero_resource::{Cache, ObjectKey};

use super::super::Level;
use super::WRITER;
use super::claims::ClaimReconciler;
use super::found::{generation_after, volume_generation};
use super::local_path::{is_cordoned, takes_volumes};
use crate::mobility::admits;

/// How often to check whether the pods that use a volume have ended. Polling is needed because a pod can end without
/// being deleted, and only a pod's deletion triggers a reconciliation of the claim.
const IN_USE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to look for a node that could take a drained pod.
const DRAIN_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Whether volumes may have to leave the node.
pub(super) fn sheds_volumes(node: &Node) -> bool {
    termination_notice_of(node).is_some() || is_cordoned(node)
}

pub(super) fn moves_from(
    cache: &Cache,
    node: &Node,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> bool {
    let class = class_of(cache, claim).map(|class| &**class);
    folder_node(volume) == node.metadata.name.as_deref() && will_move(claim, class, volume, node)
}

/// Whether the pod could start on another node, once its volumes have left `node`.
fn has_other_home(cache: &Cache, node: &Node, namespace: &str, pod: &Pod) -> bool {
    let volumes = claims_of(pod).filter_map(|used| {
        let claim = cache.get::<PersistentVolumeClaim>(&ObjectKey::new(namespace, used.claim))?;
        let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", volume_name(claim)?))?;
        (!moves_from(cache, node, claim, volume)).then_some(volume)
    });
    let staying: Vec<_> = volumes.collect();
    other_homes(cache)
        .any(|other| admits(other, pod) && staying.iter().all(|volume| is_usable_on(volume, other)))
}

/// The nodes to which a volume can move.
fn other_homes(cache: &Cache) -> impl Iterator<Item = &Node> {
    let nodes = cache.list::<Node>().map(|(_, node)| &**node);
    nodes.filter(|node| takes_volumes(node) && join_token(node).is_none())
}

/// Whether a workload is about to make a pod for the claim.
fn is_awaited(cache: &Cache, claim: &ObjectKey) -> bool {
    let names_it = |template: &PodTemplateSpec| {
        let volumes = template
            .spec
            .iter()
            .flat_map(|it| it.volumes.iter().flatten());
        let mut sources = volumes.filter_map(|it| it.persistent_volume_claim.as_ref());
        sources.any(|it| it.claim_name == claim.name)
    };
    let mut deployments = cache.in_namespace::<Deployment>(&claim.namespace);
    let mut daemon_sets = cache.in_namespace::<DaemonSet>(&claim.namespace);
    let mut sets = cache.in_namespace::<StatefulSet>(&claim.namespace);
    deployments.any(|(_, it)| {
        it.spec
            .as_ref()
            .is_some_and(|it| it.replicas != Some(0) && names_it(&it.template))
    }) || daemon_sets.any(|(_, it)| it.spec.as_ref().is_some_and(|it| names_it(&it.template)))
        || sets.any(|(key, set)| {
            let Some(spec) = &set.spec else { return false };
            let first = spec.ordinals.as_ref().and_then(|it| it.start).unwrap_or(0);
            let wanted = first..first.saturating_add(spec.replicas.unwrap_or(1));
            let templates = spec.volume_claim_templates.iter().flatten();
            let mut ordinals = templates.filter_map(|it| {
                let prefix = format!("{}-{}-", it.metadata.name.as_ref()?, key.name);
                claim.name.strip_prefix(&prefix)?.parse().ok()
            });
            ordinals.any(|it: i32| wanted.contains(&it))
                || !wanted.is_empty() && names_it(&spec.template)
        })
}

/// Whether a pod of the claim that cannot start on this cordoned node could start on another; `None` if no pod is in that
/// need. A held pod stands for its successor, which a StatefulSet makes only afterwards.
pub(super) fn is_drained_from(cache: &Cache, node: &Node, claim: &ObjectKey) -> Option<bool> {
    let cordon = Taint {
        key: UNSCHEDULABLE.to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    let pods = cache.pods_matching(&claim.namespace, PodSummary::has_claims);
    let waiting = pods.map(|(_, pod)| pod).filter(|pod| {
        let needs_node = node_name(pod).is_none() && is_active(pod)
            || is_held(pod) && controller_of(&pod.metadata).is_some();
        needs_node
            && is_ready(node)
            && !tolerates(pod, &cordon)
            && claims_of(pod)
                .any(|used| used.claim == claim.name && !(used.ephemeral && is_held(pod)))
    });
    waiting
        .map(|pod| has_other_home(cache, node, &claim.namespace, pod))
        .max()
}

impl ClaimReconciler<'_> {
    /// Begins a move once the volume must leave its node, and no pod uses it.
    pub(super) fn begin_move_if_due(&mut self, volume: &PersistentVolume) {
        let cache = self.cache;
        let node = self.node_of(volume).filter(|node| sheds_volumes(node));
        let Some(node) = node.filter(|node| moves_from(cache, node, self.claim, volume)) else {
            return;
        };
        if termination_notice_of(node).is_none() {
            match is_drained_from(cache, node, self.key) {
                // The last backup shows that the node can save the volume.
                None if annotation(&self.claim.metadata, CLOSING_BACKUP).is_none() => return,
                None if is_ready(node) && self.is_idle() && other_homes(cache).next().is_some() => {
                }
                None | Some(false) => return self.outcome.requeue_within(DRAIN_RETRY_DELAY),
                Some(true) => {}
            }
        }
        if pods_using_claim(cache, self.key).any(|pod| !is_terminated(pod)) {
            return self.outcome.requeue_within(IN_USE_RETRY_DELAY);
        }
        let move_id = generation_after(volume_generation(volume), self.events.now);
        self.enter(&Phase::Leaving(move_id), Some(volume));
    }

    /// Whether the claim outlives its pods, and has none nor is about to get one. Otherwise those decide about a move.
    fn is_idle(&self) -> bool {
        let mut pods = self
            .cache
            .pods_matching(&self.key.namespace, PodSummary::has_claims);
        let has_pod = pods.any(|(_, pod)| {
            (!is_terminated(pod) || is_held(pod))
                && claims_of(pod).any(|used| used.claim == self.key.name)
        });
        !has_pod
            && controller_of(&self.claim.metadata).is_none_or(|owner| owner.kind != "Pod")
            && !is_awaited(self.cache, self.key)
    }

    /// Waits for the node to save the volume, or cancels the move if the node stays.
    pub(super) fn await_or_cancel_move(&mut self, volume: &PersistentVolume, move_id: u64) {
        let name = folder_node(volume).unwrap_or_default();
        let node = self.node_of(volume);
        let Some(node) = node.filter(|node| sheds_volumes(node) && join_token(node).is_none())
        else {
            let message = format!("Node {name} stays, and the volume stays on it");
            let event = self
                .events
                .claim_event(self.claim, Level::Normal, "VolumeStays", &message);
            let cancel = Phase::Settled.volume_entry(volume).request(&WRITER);
            return self.outcome.write_with_event(cancel, event);
        };
        // A node that takes a folder back uses up the id of that move. Such a move begins again.
        if move_id <= volume_generation(volume) {
            return self.enter(&Phase::Settled, Some(volume));
        }
        let cause = match termination_notice_of(node) {
            Some(_) => format!("The machine of node {name} will be terminated"),
            None => format!("Node {name} is drained"),
        };
        let message = format!(
            "{cause}. The node saves the volume, which then follows its pods to another node"
        );
        self.report_waiting(Level::Normal, "VolumeLeaving", &message);
    }

    /// Deletes the volume that a move has saved.
    pub(super) fn drop_saved_volume(&mut self, volume: &PersistentVolume) {
        // Set the claim to `Pending` first: a `Bound` claim without a volume would count as lost.
        if phase(self.claim) == "Pending" {
            self.force_delete_volume(volume);
        } else {
            let pending = self.reset_to_pending_request();
            self.outcome.write(pending);
        }
    }

    /// Takes the next step with the new volume of a move. Returns false if the claim may be bound to it.
    pub(super) fn finish_move(&mut self, volume: &PersistentVolume, move_id: u64) -> bool {
        let node = self.node_of(volume);
        let node_stays = node.is_some_and(|node| termination_notice_of(node).is_none());
        if phase(self.claim) == "Bound" {
            self.enter(&Phase::Settled, Some(volume));
        } else if !node_stays || moved_in(volume) != Some(move_id) {
            // Either the new machine will be terminated too, or a node that was unreachable for a long time has created
            // the volume from an outdated version of the claim. The object store still has the data.
            self.force_delete_volume(volume);
        } else if annotation(&volume.metadata, AWAITS_SNAPSHOT).is_some() {
            let message = "The volume has moved. Its pods start once the leader has saved a snapshot that says so; \
                           `kagero status` shows whether snapshots are saved";
            self.report_waiting(Level::Normal, "VolumeAwaitsSnapshot", message);
        } else {
            return false;
        }
        true
    }
}
