//! What a termination notice means for the pods on the machine: until when each may serve, and its grace period.
//!
//! Pure arithmetic. `replica_set.rs` replaces pods before they are deleted; `node_lifecycle/notice.rs` ensures that
//! every pod is deleted in time.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};

use crate::resource::cache::controller_of;
use crate::resource::cache::nodes::{TerminationNotice, eviction};
use crate::resource::cache::pods::node_name;
use crate::resource::cache::storage::{claims_of, class_of, follows_pods, volume_name};
use crate::resource::{Cache, ObjectKey};

/// Time reserved before the deadline, because the pods' last reports must reach the leader, and the cloud's clock may
/// differ.
const DEADLINE_MARGIN: SignedDuration = SignedDuration::from_secs(2);
/// Shortest grace period: with 0 a pod would be removed without asking its node.
const GRACE_SECONDS_MIN: i64 = 1;
/// Kubernetes' default, which every stored pod contains.
const GRACE_SECONDS_DEFAULT: i64 = 30;

/// The termination notice of the machine that a pod runs on.
pub(crate) fn notice_of(cache: &Cache, pod: &Pod) -> Option<TerminationNotice> {
    let node = cache.get::<Node>(&ObjectKey::new("", node_name(pod)?))?;
    eviction(node)
}

/// Whether a volume of the pod follows it to another node. Such a volume can be saved only after the pod has ended,
/// even if the pod was created when the volume was already moving.
pub(crate) fn brings_volume(cache: &Cache, pod: &Pod) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut claims = claims_of(pod).filter(|claim_use| !claim_use.ephemeral);
    claims.any(|claim_use| {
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

/// The latest time at which a pod is deleted. One that `brings_volume` is deleted at once. A ReplicaSet's pod serves for at
/// least half of the notice, even if its grace period is longer than the other half. Any other pod gets its whole grace
/// period, as far as there is time.
pub(crate) fn deletion_deadline(
    pod: &Pod,
    eviction: &TerminationNotice,
    brings_volume: bool,
) -> Timestamp {
    if brings_volume {
        return eviction.since;
    }
    let end = eviction.deadline - DEADLINE_MARGIN;
    let notice = end.duration_since(eviction.since).max(SignedDuration::ZERO);
    let is_replaced = controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "ReplicaSet");
    let grace_max = if is_replaced { notice / 2 } else { notice };
    end - own_grace(pod).min(grace_max)
}

/// The grace period in seconds for a pod that is deleted now: its own, or the time until shortly before the deadline.
/// With `brings_volume` the pod gets a third of that time, and the rest is left for saving the volume.
pub(crate) fn grace_seconds(
    pod: &Pod,
    eviction: &TerminationNotice,
    now: Timestamp,
    brings_volume: bool,
) -> i64 {
    let mut time_left = (eviction.deadline - DEADLINE_MARGIN).duration_since(now);
    if brings_volume {
        time_left /= 3;
    }
    own_grace(pod)
        .min(time_left)
        .as_secs()
        .max(GRACE_SECONDS_MIN)
}

fn own_grace(pod: &Pod) -> SignedDuration {
    let spec = pod.spec.as_ref();
    let seconds = spec.and_then(|spec| spec.termination_grace_period_seconds);
    SignedDuration::from_secs(seconds.unwrap_or(GRACE_SECONDS_DEFAULT).max(0))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn pod(grace: i64, owner: &Value) -> Pod {
        let meta = json!({"name": "p", "ownerReferences": owner});
        let spec = json!({"containers": [], "terminationGracePeriodSeconds": grace});
        serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap()
    }

    #[test]
    fn grace_ends_two_seconds_before_the_machine() {
        let eviction = |notice: i64| TerminationNotice {
            incarnation: String::new(),
            since: at(100),
            deadline: at(100 + notice),
        };
        let set = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "u", "controller": true}]);
        let no_owner = json!([]);
        // Notice, own grace period, owner, whether it brings a volume; latest time of deletion, and the grace period then.
        for (notice, own, owner, brings_volume, after, grace) in [
            (30, 30, &set, false, 14, 14),
            (30, 5, &set, false, 23, 5),
            (120, 30, &set, false, 88, 30),
            (30, 30, &no_owner, false, 0, 28),
            (30, 10, &no_owner, false, 18, 10),
            (0, 30, &set, false, -2, 1),
            (30, 0, &set, false, 28, 1),
            (30, 30, &no_owner, true, 0, 9),
            (30, 5, &set, true, 0, 5),
            (120, 30, &no_owner, true, 0, 30),
            (0, 30, &no_owner, true, 0, 1),
        ] {
            let (pod, eviction) = (pod(own, owner), eviction(notice));
            let deletion_deadline = deletion_deadline(&pod, &eviction, brings_volume);
            let deleted_at = deletion_deadline.max(at(100));
            let actual = (
                deletion_deadline.as_second() - 100,
                grace_seconds(&pod, &eviction, deleted_at, brings_volume),
            );
            assert_eq!(
                actual,
                (after, grace),
                "{notice} s, own grace {own} s, {owner}, {brings_volume}"
            );
        }
    }
}
