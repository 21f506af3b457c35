//! Slows down an owner, such as a ReplicaSet, whose new pods are deleted right after their creation. For example, the
//! template of a ReplicaSet may name a node that is missing, or that has a taint which the pods do not tolerate.
//! Without a delay, the ReplicaSet would create and lose hundreds of pods every few milliseconds, forever.
//!
//! Only the creation of pods is delayed; all other writes of the controller go through. A pod that lived for a few
//! seconds may be replaced at once, because thousands of pods must be replaced when machines fail. The reason for a
//! deletion does not matter, with one exception: deletions by a ReplicaSet that scales down are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kagero_backoff::Backoff;
use kagero_control::{Outcome, Write, replica_set};
use kagero_resource::cache::pods::is_active;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Verb};

/// A pod that is deleted or fails within this time after its creation counts as *lost*. An owner whose pods live longer
/// may always replace them at once.
const SHORT_LIVED_AGE: Duration = Duration::from_secs(5);
/// The first delay. Each later delay is twice as long as the previous one.
const BACKOFF_INITIAL: Duration = Duration::from_millis(10);
/// The longest delay. After an operator has fixed the cause, pods are created again within this time.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX);
/// An owner that has created no pods for this long is forgotten.
const OWNER_TTL: Duration = Duration::from_secs(180);

/// The owners that created pods lately. Times are from the node's monotonic clock.
#[derive(Default)]
pub(super) struct PodChurn {
    /// The backoff of each owner, by the owner's UID.
    owners: BTreeMap<String, OwnerBackoff>,
    /// Pods that are deleted because their ReplicaSet scales down. They do not count as lost.
    scaled_down_pods: BTreeSet<ObjectKey>,
    /// When expired entries are removed next.
    next_prune: Duration,
}

#[derive(Default)]
struct OwnerBackoff {
    /// The number of pods in the last group of pods that the owner created.
    created_count: usize,
    /// When the owner created that group.
    created_at: Duration,
    /// How many pods of that group were lost within [`SHORT_LIVED_AGE`].
    lost_count: usize,
    /// How often the next delay is doubled: the number of consecutive times that the owner lost most of its new pods.
    doublings: u32,
    /// The owner creates no pods before this time.
    blocked_until: Duration,
}

impl OwnerBackoff {
    /// Whether a delay was set after the owner last created pods. This stays true until the owner creates pods again.
    fn is_backing_off(&self) -> bool {
        self.blocked_until > self.created_at
    }
}

impl PodChurn {
    /// Adds each pod that was lost in `changes` to its owner's `lost_count`. `old` and `new` are the caches before and
    /// after these changes.
    pub(super) fn record_lost_pods(
        &mut self,
        changes: &[Change],
        old: &Cache,
        new: &Cache,
        now: Timestamp,
    ) {
        let pods = changes
            .iter()
            .filter(|change| change.kind_prefix == Pod::KIND_PREFIX);
        for change in pods {
            if self.scaled_down_pods.remove(&change.key) {
                continue;
            }
            let Some(owner) = change.owners.iter().find(|owner| owner.controller) else {
                continue;
            };
            let Some(backoff) = self.owners.get_mut(&owner.uid) else {
                continue;
            };
            // A pod that has succeeded is not lost: a Job's pod may finish its work within a second.
            let after = new.pod_summary(&change.key);
            if after.is_some_and(|pod| pod.is_active() || pod.phase() == "Succeeded") {
                continue;
            }
            // A pod that is in neither cache was created and deleted in between.
            let before = old.get::<Pod>(&change.key);
            let was_active = before.is_none_or(|pod| is_active(pod));
            let is_young = before.is_none_or(|pod| is_young(pod, now));
            if was_active && is_young && !backoff.is_backing_off() {
                backoff.lost_count += 1;
            }
        }
    }

    /// Removes the pod creations from a reconciliation's outcome if the owner lost most of the pods that it created
    /// last time. Also remembers the pods that the outcome deletes to scale down.
    pub(super) fn delay_pod_creations(&mut self, outcome: &mut Outcome, now: Duration) {
        self.scaled_down_pods
            .extend(outcome.writes.iter().filter_map(scaled_down_pod));
        // This yields one item for each new pod. All new pods of one outcome have the same owner.
        let mut owners = outcome.writes.iter().filter_map(owner_of_new_pod);
        let Some(owner) = owners.next() else { return };
        let count = 1 + owners.count();
        self.prune(now);
        let backoff = self.owners.entry(owner.to_owned()).or_default();
        if let Some(wait) = backoff.wait_before_creating(count, now) {
            let is_other_write = |write: &Write| owner_of_new_pod(write).is_none();
            outcome.writes.retain(is_other_write);
            outcome.requeue_within(wait);
        }
    }

    fn prune(&mut self, now: Duration) {
        if now >= self.next_prune {
            self.next_prune = now + OWNER_TTL;
            let is_recent = |backoff: &OwnerBackoff| {
                backoff.created_at.max(backoff.blocked_until) + OWNER_TTL > now
            };
            self.owners.retain(|_, backoff| is_recent(backoff));
            // A pod that is still in this set was never deleted, for example because the request failed.
            self.scaled_down_pods.clear();
        }
    }
}

impl OwnerBackoff {
    /// Returns how long the owner must still wait before it creates pods. If it need not wait, records that it creates
    /// `count` pods now, and returns `None`.
    fn wait_before_creating(&mut self, count: usize, now: Duration) -> Option<Duration> {
        let mostly_lost = self.lost_count > 0 && 2 * self.lost_count >= self.created_count;
        if mostly_lost && !self.is_backing_off() {
            self.blocked_until = now + BACKOFF.delay(self.doublings);
            self.doublings = self.doublings.saturating_add(1);
        }
        let wait = self.blocked_until.saturating_sub(now);
        if !wait.is_zero() {
            return Some(wait);
        }
        if !self.is_backing_off() && now >= self.created_at + SHORT_LIVED_AGE {
            self.doublings = 0;
        }
        (self.created_count, self.created_at, self.lost_count) = (count, now, 0);
        None
    }
}

/// Returns the pod that this write deletes because its ReplicaSet scales down.
fn scaled_down_pod(write: &Write) -> Option<ObjectKey> {
    let request = &write.request;
    let is_pod_deletion =
        matches!(request.verb, Verb::Delete(_)) && request.resource.plural == "pods";
    let is_scale_down = is_pod_deletion && request.user == replica_set::WRITER.user;
    let (namespace, name) = (request.namespace.as_ref()?, request.name.as_ref()?);
    is_scale_down.then(|| ObjectKey::new(namespace, name))
}

fn is_young(pod: &Pod, now: Timestamp) -> bool {
    let created_at = pod.metadata.creation_timestamp.as_ref();
    let age = created_at.map_or(SignedDuration::ZERO, |time| now.duration_since(time.0));
    Duration::try_from(age).unwrap_or_default() < SHORT_LIVED_AGE
}

/// If the write creates a pod, returns the UID of the pod's owner.
fn owner_of_new_pod(write: &Write) -> Option<&str> {
    let Verb::Create(object) = &write.request.verb else {
        return None;
    };
    let is_pod = write.request.resource.plural == "pods";
    let owner = &object["metadata"]["ownerReferences"][0];
    owner["uid"].as_str().filter(|_| is_pod)
}

#[cfg(test)]
mod tests {
    use kagero_control::world::World;
    use kagero_resource::cache::Owner;
    use serde_json::json;

    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    /// Runs rounds as fast as the backoff allows. Each round creates `created_count` pods, loses `lost_count` of them,
    /// and takes 5 ms. Returns the number of rounds before the time `end`.
    fn count_rounds(
        backoff: &mut OwnerBackoff,
        created_count: usize,
        lost_count: usize,
        end: Duration,
    ) -> usize {
        let (mut now, mut rounds) = (backoff.created_at.max(backoff.blocked_until), 0);
        while now < end {
            if let Some(wait) = backoff.wait_before_creating(created_count, now) {
                now += wait;
            } else {
                rounds += 1;
                backoff.lost_count += lost_count;
                now += ms(5);
            }
        }
        rounds
    }

    #[test]
    fn an_owner_that_keeps_losing_pods_backs_off() {
        let mut backoff = OwnerBackoff::default();
        let minute = ms(60_000);
        let rounds = count_rounds(&mut backoff, 100, 100, minute);
        // Thirteen delays that start at 10 ms and double each time add up to more than a minute.
        assert!((12..=14).contains(&rounds), "{rounds}");
        // From now on, each round is followed by the longest delay, which is one minute.
        assert!(count_rounds(&mut backoff, 100, 60, 10 * minute) <= 10);
    }

    #[test]
    fn an_owner_that_loses_few_pods_does_not_wait() {
        let mut backoff = OwnerBackoff::default();
        // Without any delay, 200 rounds fit into one second.
        assert_eq!(count_rounds(&mut backoff, 500, 110, ms(1_000)), 200);
    }

    #[test]
    fn surviving_pods_reset_the_backoff() {
        let mut backoff = OwnerBackoff::default();
        count_rounds(&mut backoff, 1, 1, ms(60_000));
        let now = backoff.blocked_until.max(backoff.created_at) + ms(100_000);
        assert_eq!(backoff.wait_before_creating(1, now), None);
        backoff.lost_count = 0;
        assert_eq!(backoff.wait_before_creating(1, now + SHORT_LIVED_AGE), None);
        backoff.lost_count = 1;
        let soon = now + SHORT_LIVED_AGE + ms(5);
        assert_eq!(backoff.wait_before_creating(1, soon), Some(BACKOFF_INITIAL));
    }

    /// If succeeded pods counted as lost, a Job with short tasks would be delayed more after each task.
    #[test]
    fn a_succeeded_pod_is_not_counted_as_lost_but_a_failed_pod_is() {
        for (phase, lost_count) in [("Succeeded", 0), ("Failed", 1)] {
            let mut world = World::new();
            let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u", "controller": true});
            let metadata = json!({"name": "a", "namespace": "default", "ownerReferences": [owner]});
            let spec = json!({"containers": [{"name": "c", "image": "i"}]});
            world.create("pods", json!({"metadata": metadata, "spec": spec}));
            let old = world.cache.clone();
            world.merge("pods/default/a", json!({"status": {"phase": phase}}));
            let change = Change {
                kind_prefix: "pods".into(),
                key: ObjectKey::new("default", "a"),
                uid: String::new(),
                owners: vec![Owner {
                    kind: "Job".into(),
                    name: "j".into(),
                    uid: "u".into(),
                    controller: true,
                }],
                is_deleted_or_deleting: false,
                deletion_progressed: false,
                labels_before: None,
            };
            let mut churn = PodChurn::default();
            churn.owners.insert("u".into(), OwnerBackoff::default());
            churn.record_lost_pods(std::slice::from_ref(&change), &old, &world.cache, world.now);
            assert_eq!(churn.owners["u"].lost_count, lost_count, "{phase}");
        }
    }

    #[test]
    fn pod_deleted_by_its_owner_is_not_counted_as_lost() {
        let mut world = World::new();
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u", "controller": true});
        let metadata = json!({"name": "a", "namespace": "default", "ownerReferences": [owner]});
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        world.create("pods", json!({"metadata": metadata, "spec": spec}));
        let old = world.cache.clone();
        world.remove("pods/default/a");
        let key = ObjectKey::new("default", "a");
        let change = Change {
            kind_prefix: "pods".into(),
            key: key.clone(),
            uid: String::new(),
            owners: vec![Owner {
                kind: "ReplicaSet".into(),
                name: "r".into(),
                uid: "u".into(),
                controller: true,
            }],
            is_deleted_or_deleting: true,
            deletion_progressed: true,
            labels_before: None,
        };
        for is_scaled_down in [true, false] {
            let mut churn = PodChurn::default();
            churn.owners.insert("u".into(), OwnerBackoff::default());
            if is_scaled_down {
                let meta = old.get::<Pod>(&key).unwrap().metadata.clone();
                let request = replica_set::WRITER.delete::<Pod>(&key, &meta);
                let mut outcome = Outcome::default();
                outcome.writes.push(Write {
                    request,
                    event: None,
                });
                churn.delay_pod_creations(&mut outcome, Duration::ZERO);
            }
            let changes = std::slice::from_ref(&change);
            churn.record_lost_pods(changes, &old, &world.cache, world.now);
            assert_eq!(churn.owners["u"].lost_count, usize::from(!is_scaled_down));
        }
    }
}
