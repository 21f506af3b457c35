//! [`PodCleanup`] deletes pods that are bound to a node whose Node object no longer exists. It also removes the Job
//! tracking finalizer from pods that no longer belong to a Job. How many finished pods stay is in `ended_pods.rs`.
//!
//! The pods are deleted without delay. This is safe because the cache applies the leader's changes in order, so a Node
//! that is missing from the cache was really deleted. Only a pod with kept last words stays for a while (`lost_pods.rs`).

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, Pod};
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::{Cached, Change, controller_of};
use kagero_resource::{Cache, Deletion, ObjectKey, Writer};
use rand::RngCore;

use super::job::{TRACKING_FINALIZER, untrack_pod};
use super::kinds::has_finalizer;
use super::{Controller, Outcome, ReconcileError, first_batch, lost_pods};

const WRITER: Writer = Writer {
    user: "system:kagero:pod-garbage-collector",
};

/// `changed_owner_id` returns an id of the Node or Job whose pods must be checked. The id is either a Job's UID, or
/// this prefix followed by a node's name.
const NODE_OWNER_PREFIX: &str = "node ";

/// How often to check whether a pod may still stay for its last words. No change of the pod tells that.
const STAY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The controller of pods whose Node or Job no longer exists.
#[derive(Debug, Default)]
pub struct PodCleanup;

impl Controller for PodCleanup {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let is_due =
            change.kind_prefix == Pod::KIND_PREFIX && pod_to_check(cache, &change.key).is_some();
        is_due.then(|| change.key.clone()).into_iter().collect()
    }

    /// Returns an owner id if a Node was deleted, or if a Job is being deleted or is gone.
    fn changed_owner_id(&self, change: &Change, cache: &Cache) -> Option<String> {
        match change.kind_prefix.as_str() {
            Node::KIND_PREFIX if cache.get::<Node>(&change.key).is_none() => {
                Some(format!("{NODE_OWNER_PREFIX}{}", change.key.name))
            }
            Job::KIND_PREFIX if change.deletion_progressed => Some(change.uid.clone()),
            _ => None,
        }
    }

    fn dependents(&self, owner: &str, cache: &Cache, last: Option<&ObjectKey>) -> Vec<ObjectKey> {
        match owner.strip_prefix(NODE_OWNER_PREFIX) {
            Some(node) => first_batch(cache.pod_summaries_on(node, last).map(|(key, _)| key)),
            None => first_batch(cache.owned_keys::<Pod>(owner, last)),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Pod::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(pod) = pod_to_check(cache, key) else {
            return Ok(outcome);
        };
        if has_finalizer(&pod.metadata, TRACKING_FINALIZER) && !owning_job_exists(cache, key, pod) {
            outcome.write(untrack_pod(key, pod));
        }
        if !is_gone(cache, node_name(pod)) && !lost_pods::is_retired(pod) {
            return Ok(outcome);
        }
        if lost_pods::stays(cache, key, pod) {
            outcome.requeue_within(STAY_CHECK_INTERVAL);
        } else if let Some(request) = lost_pods::retire(cache, (key, pod), WRITER, now) {
            outcome.write(request);
        } else {
            let deletion = Deletion {
                grace_period_seconds: Some(0),
                ..Deletion::default()
            };
            outcome.write(WRITER.delete_with_options::<Pod>(key, &pod.metadata, deletion));
        }
        Ok(outcome)
    }
}

/// The pod, unless its summary shows that there is nothing to do.
fn pod_to_check<'a>(cache: &'a Cache, key: &ObjectKey) -> Option<&'a Pod> {
    let summary = cache.pod_summary(key)?;
    let is_due = summary.has_finalizers() || is_gone(cache, summary.node_name());
    let pod = (is_due || summary.phase() == "Failed").then(|| cache.get::<Pod>(key))??;
    (is_due || lost_pods::is_retired(pod)).then_some(pod.as_ref())
}

fn is_gone(cache: &Cache, node: Option<&str>) -> bool {
    node.is_some_and(|name| cache.get::<Node>(&ObjectKey::new("", name)).is_none())
}

/// Whether the Job that manages the pod exists.
fn owning_job_exists(cache: &Cache, key: &ObjectKey, pod: &Pod) -> bool {
    let owner = controller_of(&pod.metadata).filter(|owner| owner.kind == Job::KIND);
    owner.is_some_and(|owner| {
        let job = cache.get::<Job>(&ObjectKey::new(&key.namespace, &owner.name));
        job.is_some_and(|job| job.metadata.uid.as_ref() == Some(&owner.uid))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::world::{Reconcile, World};

    #[test]
    fn pods_of_a_missing_node_are_deleted_and_others_stay() {
        let mut world = World::new();
        world.create("nodes", json!({"metadata": {"name": "n1"}}));
        for (name, node) in [("a", json!("n1")), ("b", json!("gone")), ("c", json!(null))] {
            let meta = json!({"name": name, "namespace": "default"});
            let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
            world.create("pods", json!({"metadata": meta, "spec": spec}));
        }
        world.settle(&[&PodCleanup]);
        assert_eq!(world.names::<Pod>(), ["a", "c"]);
        world.remove("nodes//n1");
        let change = Change {
            kind_prefix: "nodes".into(),
            key: ObjectKey::new("", "n1"),
            uid: String::new(),
            owners: Vec::new(),
            is_deleted_or_deleting: true,
            deletion_progressed: true,
            labels_before: None,
        };
        let owner_id = PodCleanup.changed_owner_id(&change, &world.cache).unwrap();
        let keys = PodCleanup.dependents(&owner_id, &world.cache, None);
        assert_eq!(keys, [ObjectKey::new("default", "a")]);
        world.settle(&[&PodCleanup]);
        assert_eq!(world.names::<Pod>(), ["c"]);
    }
}
