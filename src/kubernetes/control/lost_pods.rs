//! Lets a pod of a lost or deleted node stay while its last words are kept, because `kubectl logs` needs the pod.
//!
//! A pod that has failed simply stays. One that was crashing gets three writes, after which it holds up nothing:
//!
//! 1. The reason [`NODE_LOST`], which tells its deletion from a user's.
//! 2. A deletion with a grace period, so that its node ends it if that comes back.
//! 3. The phase `Failed`, so that Jobs, rollouts, quotas and the scheduler no longer count it.
//!
//! [`PodCleanup`](crate::PodCleanup) removes both kinds when they may no longer stay.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod, ResourceQuota};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::controller_of;
use kagero_resource::cache::pods::{is_terminated, is_terminating, is_unique, node_name, phase};
use kagero_resource::cache::storage::claims_of;
use kagero_resource::request::time;
use kagero_resource::{Cache, Deletion, ObjectKey, PatchType, Request, ResourceName, Verb, Writer};
use serde_json::{Value, json};

use crate::patches::version_precondition;

/// As in Kubernetes. kubectl shows such a pod as `Unknown`.
const NODE_LOST: &str = "NodeLost";
/// A pod counts as crashing for this long after a failure. The longest back-off and a usual toleration are five minutes each.
const CRASHING_TIME: SignedDuration = SignedDuration::from_mins(15);

/// Whether this module has deleted the pod, and has left it for its last words.
pub(crate) fn is_retired(pod: &Pod) -> bool {
    // Without a grace period, it has been deleted again, and waits only for a finalizer.
    let has_grace = pod.metadata.deletion_grace_period_seconds != Some(0);
    has_reason(pod) && is_terminating(pod) && is_terminated(pod) && has_grace
}

/// Whether a pod that has ended stays, although its node is lost.
pub(crate) fn stays(cache: &Cache, key: &ObjectKey, pod: &Pod) -> bool {
    phase(pod) == "Failed"
        && (!is_terminating(pod) || is_retired(pod))
        && cache.last_kept_failure(key, pod).is_some()
        && !is_in_the_way(cache, key, pod)
}

/// The next write for a pod that has not ended and whose node is lost; `None` if it should be removed at once.
pub(crate) fn retire(
    cache: &Cache,
    (key, pod): (&ObjectKey, &Pod),
    writer: Writer,
    now: Timestamp,
) -> Option<Request> {
    let is_crashing = now.duration_since(cache.last_kept_failure(key, pod)?) < CRASHING_TIME
        && fails_repeatedly(pod);
    // Whoever has made a pod without a controller may wait for its name, and volumes wait for its removal.
    let may_stay = is_crashing
        && controller_of(&pod.metadata).is_some()
        && !is_terminated(pod)
        && pod.metadata.deletion_grace_period_seconds != Some(0)
        && claims_of(pod).next().is_none()
        && !is_in_the_way(cache, key, pod);
    match (may_stay, has_reason(pod), is_terminating(pod)) {
        (false, ..) | (true, false, true) => None,
        (true, false, false) => {
            let message = format!(
                "Node {} is lost. The pod stays for a while, so that `kubectl logs` can show why it had failed",
                node_name(pod)?
            );
            let status = json!({"reason": NODE_LOST, "message": message});
            Some(patch_status(writer, key, pod, &status))
        }
        (true, true, false) => {
            // 0 would remove the pod.
            let seconds = pod.spec.as_ref()?.termination_grace_period_seconds;
            let deletion = Deletion {
                grace_period_seconds: seconds.map(|seconds| seconds.max(1)),
                ..Deletion::default()
            };
            Some(writer.delete_with_options::<Pod>(key, &pod.metadata, deletion))
        }
        (true, true, true) => {
            // With this condition, a Job does not count the pod against its `backoffLimit`.
            let disrupted = json!({"type": "DisruptionTarget", "status": "True", "reason": NODE_LOST, "lastTransitionTime": time::text(now)});
            let [ready, containers] =
                ["Ready", "ContainersReady"].map(|kind| json!({"type": kind, "status": "False"}));
            let status = json!({"phase": "Failed", "conditions": [disrupted, ready, containers]});
            Some(patch_status(writer, key, pod, &status))
        }
    }
}

/// A reboot also ends each container with an error, but only once.
fn fails_repeatedly(pod: &Pod) -> bool {
    let statuses = pod.status.iter();
    let lists =
        statuses.flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    lists.flatten().flatten().any(|container| {
        let waiting = container
            .state
            .as_ref()
            .and_then(|state| state.waiting.as_ref());
        container.restart_count > 1
            || waiting.is_some_and(|waiting| waiting.reason.as_deref() == Some("CrashLoopBackOff"))
    })
}

fn has_reason(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    status.is_some_and(|status| status.reason.as_deref() == Some(NODE_LOST))
}

/// Whether something waits for the pod's removal: its successor of the same name or under a quota of objects, or the
/// deletion of its namespace, its owner or a claim.
fn is_in_the_way(cache: &Cache, key: &ObjectKey, pod: &Pod) -> bool {
    let is_alive = |meta: &ObjectMeta| meta.deletion_timestamp.is_none();
    let sibling = |name: &str| ObjectKey::new(&key.namespace, name);
    let namespace = cache.get::<Namespace>(&ObjectKey::new("", &key.namespace));
    let has_waiting_owner = controller_of(&pod.metadata).is_some_and(|owner| {
        let key = sibling(&owner.name);
        let meta = match owner.kind.as_str() {
            ReplicaSet::KIND => cache.get::<ReplicaSet>(&key).map(|it| &it.metadata),
            Job::KIND => cache.get::<Job>(&key).map(|it| &it.metadata),
            // It may give its next pod the same name.
            _ => return true,
        };
        !meta.is_some_and(|meta| is_alive(meta) && meta.uid.as_ref() == Some(&owner.uid))
    });
    let is_counted = cache
        .in_namespace::<ResourceQuota>(&key.namespace)
        .filter_map(|(_, quota)| quota.spec.as_ref()?.hard.as_ref())
        .any(|hard| hard.contains_key("count/pods"));
    let mut claims =
        claims_of(pod).filter_map(|used| cache.get::<PersistentVolumeClaim>(&sibling(&used.claim)));
    is_unique(pod)
        || has_waiting_owner
        || is_counted
        || namespace.is_some_and(|namespace| !is_alive(&namespace.metadata))
        || claims.any(|claim| !is_alive(&claim.metadata))
}

/// It applies only to this version of the pod, because the node may come back and report.
fn patch_status(writer: Writer, key: &ObjectKey, pod: &Pod, status: &Value) -> Request {
    let patch = json!({"metadata": version_precondition(&pod.metadata), "status": status});
    let verb = Verb::Patch(PatchType::StrategicMerge, patch);
    let request = writer.request(
        ResourceName::of::<Pod>(),
        &key.namespace,
        Some(&key.name),
        verb,
    );
    request.on("status")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kagero_resource::cache::last_words::WordsKey;
    use kagero_store::Operation;

    use super::*;
    use crate::world::{Reconcile, World, key, template};
    use crate::{Jobs, NodeLifecycle, PodCleanup, ReplicaSets};

    fn settle(world: &mut World) {
        world.settle(&[&NodeLifecycle, &PodCleanup, &ReplicaSets, &Jobs]);
    }

    fn set_ready(world: &mut World, node: &str, status: &str) {
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": world.now});
        world.merge(
            &format!("nodes//{node}"),
            json!({"status": {"conditions": [ready]}}),
        );
    }

    fn set_restart_count(world: &mut World, pod: &str, count: u32) {
        let container = json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": count});
        world.merge(
            &format!("pods/default/{pod}"),
            json!({"status": {"containerStatuses": [container]}}),
        );
    }

    /// Creates an object, and runs its only pod on `n1` with kept words. Returns the pod's name and the words' key.
    fn crashing(kind: &str, spec: &Value) -> (World, String, String) {
        let mut world = World::new();
        for node in ["n1", "n2"] {
            world.create("nodes", json!({"metadata": {"name": node}}));
            set_ready(&mut world, node, "True");
        }
        world.create(
            kind,
            json!({"metadata": {"name": "a", "namespace": "default"}, "spec": spec}),
        );
        settle(&mut world);
        let (pod_key, pod) = world.pods().remove(0);
        world.run_pod(&pod_key.name, "n1");
        set_restart_count(&mut world, &pod_key.name, 2);
        let words = WordsKey {
            namespace: "default",
            pod: &pod_key.name,
            uid: pod.metadata.uid.as_ref().unwrap(),
            ended_at: world.now,
            run: 1,
        };
        let (key, value) = (words.to_string(), "{}".into());
        world.apply(vec![Operation::Put { key, value }]);
        (world, pod_key.name.clone(), words.to_string())
    }

    fn crashing_replica() -> (World, String, String) {
        let labels = json!({"app": "a"});
        let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template(&labels, "i")});
        crashing("replicasets.apps", &spec)
    }

    fn lose_node(world: &mut World) {
        set_ready(world, "n1", "Unknown");
        settle(world);
        world.advance_clock(Duration::from_secs(6));
        settle(world);
    }

    fn exists(world: &World, pod: &str) -> bool {
        world.cache.get::<Pod>(&key(pod)).is_some()
    }

    #[test]
    fn a_crashing_pod_is_replaced_and_stays_as_long_as_its_words() {
        let (mut world, pod, words) = crashing_replica();
        lose_node(&mut world);
        assert!(is_retired(world.cache.get::<Pod>(&key(&pod)).unwrap()));
        assert_eq!(world.pods().len(), 2);
        world.remove("nodes//n1");
        world.advance_clock(Duration::from_hours(3));
        settle(&mut world);
        assert!(exists(&world, &pod));
        world.remove(&words);
        settle(&mut world);
        assert!(!exists(&world, &pod));
    }

    #[test]
    fn a_pod_goes_at_once_if_it_is_in_no_crash_loop_or_a_user_has_deleted_it() {
        let (mut world, pod, _) = crashing_replica();
        set_restart_count(&mut world, &pod, 1);
        lose_node(&mut world);
        assert!(!exists(&world, &pod));

        let (mut world, pod, _) = crashing_replica();
        world.advance_clock(CRASHING_TIME.unsigned_abs());
        lose_node(&mut world);
        assert!(!exists(&world, &pod));

        let (mut world, pod, _) = crashing_replica();
        world.delete(&format!("pods/default/{pod}"), "Background");
        lose_node(&mut world);
        assert!(!exists(&world, &pod));
    }

    #[test]
    fn a_pod_goes_at_once_if_its_successor_may_need_its_name_or_its_quota() {
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        let (mut world, pod, _) = crashing("pods", &spec);
        lose_node(&mut world);
        assert!(!exists(&world, &pod));

        let (mut world, pod, _) = crashing("pods", &spec);
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Db", "name": "a", "uid": "1", "controller": true});
        let failed =
            json!({"metadata": {"ownerReferences": [owner]}, "status": {"phase": "Failed"}});
        world.merge("pods/default/a", failed);
        world.remove("nodes//n1");
        settle(&mut world);
        assert!(!exists(&world, &pod));

        let (mut world, pod, _) = crashing_replica();
        let metadata = json!({"name": "q", "namespace": "default"});
        let quota = json!({"metadata": metadata, "spec": {"hard": {"count/pods": "1"}}});
        world.create("resourcequotas", quota);
        world.remove("nodes//n1");
        world.settle(&[&PodCleanup]);
        assert!(!exists(&world, &pod));
    }

    #[test]
    fn a_pod_that_stays_holds_up_no_deletion() {
        let deleted = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
        for object in ["replicasets.apps/default/a", "namespaces//default", "pod"] {
            let (mut world, pod, _) = crashing_replica();
            lose_node(&mut world);
            match object {
                "pod" => world.delete(&format!("pods/default/{pod}"), "Background"),
                object => world.merge(object, deleted.clone()),
            }
            world.settle(&[&PodCleanup]);
            assert!(!exists(&world, &pod), "{object}");
        }
    }

    #[test]
    fn a_job_replaces_a_crashing_pod_of_a_deleted_node_without_using_a_retry() {
        let containers = json!([{"name": "c", "image": "i"}]);
        let template = json!({"spec": {"restartPolicy": "OnFailure", "containers": containers}});
        let spec =
            json!({"backoffLimit": 5, "podReplacementPolicy": "Failed", "template": template});
        let (mut world, pod, _) = crashing("jobs.batch", &spec);
        world.remove("nodes//n1");
        settle(&mut world);
        assert!(exists(&world, &pod));
        let status = &world.get("jobs.batch/default/a").unwrap()["status"];
        assert_eq!(
            [&status["active"], &status["failed"]],
            [&json!(1), &Value::Null]
        );
    }

    #[test]
    fn a_failed_pod_of_a_deleted_node_stays_until_its_claim_is_deleted() {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": volumes});
        let (mut world, pod, _) = crashing("pods", &spec);
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let metadata =
            json!({"name": "data", "namespace": "default", "finalizers": ["example.com/hold"]});
        world.create(
            "persistentvolumeclaims",
            json!({"metadata": metadata, "spec": claim}),
        );
        world.merge("pods/default/a", json!({"status": {"phase": "Failed"}}));
        world.remove("nodes//n1");
        settle(&mut world);
        assert!(exists(&world, &pod));
        world.delete("persistentvolumeclaims/default/data", "Background");
        settle(&mut world);
        assert!(!exists(&world, &pod));
    }
}
