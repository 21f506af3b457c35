//! A termination notice announces that a machine will soon be stopped. This module computes how long each pod on the
//! machine may keep running, and which grace period the pod gets.
//!
//! This module writes nothing. `replica_set.rs` replaces pods before they are deleted, and `node_lifecycle/notice.rs`
//! ensures that every pod is deleted in time.
//!
//! Before a [shutdown](kagero_resource::cache::shutdown), only some pods leave. The node stops the others itself.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_csi::report::Report;
use kagero_csi::volumes::{DriverVolume, registries_of};
use kagero_resource::cache::controller_of;
use kagero_resource::cache::nodes::{TerminationNotice, termination_notice_of};
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::shutdown::shuts_down;
use kagero_resource::cache::storage::{claims_of, class_of, follows_pods, volume_name};
use kagero_resource::{Cache, ObjectKey};

use crate::mobility::can_move;

/// Pods must end this long before the notice's deadline, because their last statuses must reach the leader, and the
/// cloud's clock may differ from the leader's clock.
const DEADLINE_MARGIN: SignedDuration = SignedDuration::from_secs(2);
/// The shortest grace period. With 0, a pod would be removed without waiting for its node to stop the pod.
const GRACE_SECONDS_MIN: i64 = 1;
/// Kubernetes' default for `terminationGracePeriodSeconds`. It is only a fallback: every stored pod has this field.
const GRACE_SECONDS_DEFAULT: i64 = 30;

/// How a pod leaves a machine with a notice.
pub(crate) struct Departure<'a> {
    pod: &'a Pod,
    notice: TerminationNotice,
    is_shutdown: bool,
    has_moving_volume: bool,
    /// It is a storage driver, and the machine has volumes to unmount.
    must_unmount: bool,
}

impl<'a> Departure<'a> {
    /// `None` if the pod stays.
    pub(crate) fn of(cache: &Cache, pod: &'a Pod) -> Option<Self> {
        let node = cache.get::<Node>(&ObjectKey::new("", node_name(pod)?))?;
        let notice = termination_notice_of(node)?;
        let is_shutdown = shuts_down(node);
        let has_moving_volume = has_moving_volume(cache, pod);
        // A Job's pod may finish meanwhile. If not, its node sees to it that the stop does not count as a success.
        let works_on = is_managed_by(pod, "Job") && !has_moving_volume;
        let stays = is_shutdown && (works_on || !can_move(cache, pod));
        (!stays).then_some(Self {
            pod,
            notice,
            is_shutdown,
            has_moving_volume,
            must_unmount: registries_of(pod).next().is_some()
                && Report::of(node).is_some_and(|it| !it.in_use.is_empty()),
        })
    }

    /// When the pod is deleted at the latest; `None` if it waits for a ready replacement, or until the volumes are unmounted.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        let awaits_replacement =
            self.is_shutdown && is_managed_by(self.pod, "ReplicaSet") && !self.has_moving_volume;
        (!awaits_replacement && !self.must_unmount)
            .then(|| deletion_deadline(self.pod, &self.notice, self.has_moving_volume))
    }

    /// The grace period of a deletion at `now`.
    pub(crate) fn grace_seconds(&self, now: Timestamp) -> i64 {
        if self.is_shutdown {
            return configured_grace_period(self.pod)
                .as_secs()
                .max(GRACE_SECONDS_MIN);
        }
        grace_seconds(self.pod, &self.notice, now, self.has_moving_volume)
    }
}

fn is_managed_by(pod: &Pod, kind: &str) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == kind)
}

/// Whether the pod has a volume that moves with the pod to another node. The node uploads such a volume to an object
/// store, or gives a driver's disk back, but only after the pod has ended. It does not matter whether the move has
/// begun yet.
fn has_moving_volume(cache: &Cache, pod: &Pod) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut claims = claims_of(pod).filter(|claim_use| !claim_use.ephemeral);
    let is_disk = |volume: DriverVolume<'_>| volume.is_exclusive() && volume.needs_attaching(cache);
    DriverVolume::of_pod(cache, pod).any(|(_, volume)| is_disk(volume))
        || claims.any(|claim_use| {
            let key = ObjectKey::new(namespace, claim_use.claim);
            let claim = cache.get::<PersistentVolumeClaim>(&key);
            claim.is_some_and(|claim| {
                let name = volume_name(claim).unwrap_or_default();
                let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", name));
                let class = class_of(cache, claim).map(|class| &**class);
                volume.is_some_and(|volume| follows_pods(claim, class, volume))
            })
        })
}

/// The latest time at which a pod is deleted. The "notice period" is the time from the notice until pods must end.
///
/// - A pod with a moving volume is deleted at once.
/// - A ReplicaSet's pod may run for at least half of the notice period, even if that shortens its grace period.
/// - Any other pod is deleted early enough to get its whole grace period, if the notice period is long enough.
fn deletion_deadline(pod: &Pod, notice: &TerminationNotice, has_moving_volume: bool) -> Timestamp {
    if has_moving_volume {
        return notice.since;
    }
    let end = notice.deadline - DEADLINE_MARGIN;
    let notice_period = end.duration_since(notice.since).max(SignedDuration::ZERO);
    let grace_max = if is_managed_by(pod, "ReplicaSet") {
        notice_period / 2
    } else {
        notice_period
    };
    end - configured_grace_period(pod).min(grace_max)
}

/// The grace period in seconds for a pod that is deleted now: the pod's own grace period, but at most the time left
/// before the deadline. A pod with a moving volume gets at most a third of that time; the rest is for uploading the
/// volume.
fn grace_seconds(
    pod: &Pod,
    notice: &TerminationNotice,
    now: Timestamp,
    has_moving_volume: bool,
) -> i64 {
    let mut time_left = (notice.deadline - DEADLINE_MARGIN).duration_since(now);
    if has_moving_volume {
        time_left /= 3;
    }
    configured_grace_period(pod)
        .min(time_left)
        .as_secs()
        .max(GRACE_SECONDS_MIN)
}

fn configured_grace_period(pod: &Pod) -> SignedDuration {
    let spec = pod.spec.as_ref();
    let seconds = spec.and_then(|spec| spec.termination_grace_period_seconds);
    SignedDuration::from_secs(seconds.unwrap_or(GRACE_SECONDS_DEFAULT).max(0))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn timestamp(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn pod(grace: i64, owner: &Value) -> Pod {
        let meta = json!({"name": "p", "ownerReferences": owner});
        let spec = json!({"containers": [], "terminationGracePeriodSeconds": grace});
        serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap()
    }

    #[test]
    fn the_grace_period_ends_two_seconds_before_the_machine_is_terminated() {
        let notice_with = |period: i64| TerminationNotice {
            incarnation: String::new(),
            since: timestamp(100),
            deadline: timestamp(100 + period),
        };
        let replica_set_owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "u", "controller": true}]);
        let no_owner = json!([]);
        // Inputs: notice period, the pod's own grace period, its owner, and whether it has a moving volume.
        // Expected: seconds from the notice to the deletion, and the grace period of that deletion.
        for (period, own_grace_seconds, owner, has_moving_volume, deleted_after, grace) in [
            (30, 30, &replica_set_owner, false, 14, 14),
            (30, 5, &replica_set_owner, false, 23, 5),
            (120, 30, &replica_set_owner, false, 88, 30),
            (30, 30, &no_owner, false, 0, 28),
            (30, 10, &no_owner, false, 18, 10),
            (0, 30, &replica_set_owner, false, -2, 1),
            (30, 0, &replica_set_owner, false, 28, 1),
            (30, 30, &no_owner, true, 0, 9),
            (30, 5, &replica_set_owner, true, 0, 5),
            (120, 30, &no_owner, true, 0, 30),
            (0, 30, &no_owner, true, 0, 1),
        ] {
            let (pod, notice) = (pod(own_grace_seconds, owner), notice_with(period));
            let deletion_deadline = deletion_deadline(&pod, &notice, has_moving_volume);
            let deleted_at = deletion_deadline.max(timestamp(100));
            let actual = (
                deletion_deadline.as_second() - 100,
                grace_seconds(&pod, &notice, deleted_at, has_moving_volume),
            );
            assert_eq!(
                actual,
                (deleted_after, grace),
                "{period} s, own grace {own_grace_seconds} s, {owner}, {has_moving_volume}"
            );
        }
    }
}
