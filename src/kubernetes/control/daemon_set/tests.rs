//! Tests of the DaemonSet controller: which nodes get a pod, and how the pods are updated.

use std::collections::BTreeMap;

use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE, TerminationNotice};
use kagero_resource::cache::pods::is_active;
use kagero_resource::{PatchType, ResourceName, Verb};

use super::*;
use crate::trial::TRIAL_END;
use crate::world::{Reconcile, World, key, template};

const SET: &str = "daemonsets.apps/default/d";

/// A world with the nodes `n1`, `n2`, … and the DaemonSet `d`. `spec` is merged into the DaemonSet's spec.
fn world(node_count: usize, spec: Value) -> World {
    let mut world = World::new();
    for number in 1..=node_count {
        add_node(&mut world, &format!("n{number}"));
    }
    let mut set = json!({"metadata": {"name": "d", "namespace": "default"}, "spec": {
        "selector": {"matchLabels": {"app": "d"}},
        "template": template(&json!({"app": "d"}), "d:1"),
    }});
    json_patch::merge(&mut set["spec"], &spec);
    world.create("daemonsets.apps", set);
    world.settle(&[&DaemonSets]);
    world
}

fn add_node(world: &mut World, name: &str) {
    let labels = json!({"kubernetes.io/hostname": name});
    world.create(
        "nodes",
        json!({"metadata": {"name": name, "labels": labels}}),
    );
}

/// The active pod of each node, by node name, as `(image, pod name)`.
fn pods(world: &World) -> BTreeMap<String, (String, String)> {
    let pods = world.pods().into_iter().filter(|(_, pod)| is_active(pod));
    pods.map(|(key, pod)| {
        let image = pod.spec.as_ref().unwrap().containers[0].image.clone();
        (
            target_node(&pod).unwrap().to_owned(),
            (image.unwrap(), key.name),
        )
    })
    .collect()
}

/// Binds each pod to the node for which it was made, and makes it ready.
fn run_all_pods(world: &mut World) {
    for (node, (_, name)) in pods(world) {
        world.run_pod(&name, &node);
    }
}

/// Lets the controller and the nodes work, until nothing is left to do.
fn finish_rollout(world: &mut World) {
    for _ in 0..20 {
        world.settle(&[&DaemonSets]);
        world.remove_terminating_pods();
        run_all_pods(world);
        world.advance_clock(TRIAL_END);
    }
    world.settle(&[&DaemonSets]);
}

fn set_image(world: &mut World, image: &str) {
    let containers = json!([{"name": "c", "image": image}]);
    world.patch(
        SET,
        json!({"spec": {"template": {"spec": {"containers": containers}}}}),
    );
}

fn images(world: &World) -> Vec<String> {
    pods(world).into_values().map(|(image, _)| image).collect()
}

/// Conformance: `daemonset-basic`.
#[test]
fn each_node_gets_one_pod_and_a_removed_pod_is_replaced() {
    let mut world = world(2, json!({}));
    finish_rollout(&mut world);
    assert_eq!(pods(&world).into_keys().collect::<Vec<_>>(), ["n1", "n2"]);
    let status = world.get(SET).unwrap()["status"].clone();
    assert_eq!(status["desiredNumberScheduled"], 2);
    assert_eq!(status["numberAvailable"], 2);
    assert_eq!(status["updatedNumberScheduled"], 2);
    let (_, name) = pods(&world)["n1"].clone();
    world.remove(&format!("pods/default/{name}"));
    world.settle(&[&DaemonSets]);
    assert_ne!(
        pods(&world)["n1"].1,
        name,
        "a new pod should replace the removed pod"
    );
    add_node(&mut world, "n3");
    world.settle(&[&DaemonSets]);
    assert_eq!(
        pods(&world).len(),
        3,
        "a new node should get its pod at once"
    );
}

#[test]
fn daemon_pods_tolerate_only_the_standard_taints() {
    let mut world = world(3, json!({}));
    let taint =
        |key: &str, effect: &str| json!({"spec": {"taints": [{"key": key, "effect": effect}]}});
    world.merge(
        "nodes//n1",
        taint("node.kubernetes.io/unreachable", "NoExecute"),
    );
    world.merge("nodes//n2", taint("mine", "NoExecute"));
    world.merge("nodes//n3", taint("mine", "NoSchedule"));
    world.settle(&[&DaemonSets]);
    assert_eq!(
        pods(&world).into_keys().collect::<Vec<_>>(),
        ["n1", "n3"],
        "NoSchedule should not evict the pod on n3"
    );
    let (_, name) = pods(&world)["n3"].clone();
    world.remove(&format!("pods/default/{name}"));
    world.settle(&[&DaemonSets]);
    assert_eq!(pods(&world).into_keys().collect::<Vec<_>>(), ["n1"]);
}

#[test]
fn a_node_with_a_termination_notice_gets_no_new_pod() {
    let mut world = world(1, json!({}));
    // The notice says that the machine will be shut down. It is valid only for one incarnation (one run of the node's
    // process), so the node's annotation must name the same incarnation.
    let notice = TerminationNotice {
        incarnation: "0a".into(),
        since: world.now,
        deadline: world.now + jiff::SignedDuration::from_secs(30),
    };
    let annotations = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.encode()});
    world.merge(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    world.settle(&[&DaemonSets]);
    assert_eq!(
        pods(&world).len(),
        1,
        "the existing pod should stay until it is evicted"
    );
    let (_, name) = pods(&world)["n1"].clone();
    world.remove(&format!("pods/default/{name}"));
    world.settle(&[&DaemonSets]);
    assert_eq!(pods(&world).len(), 0);
}

/// Conformance: `daemonset-node-selector`.
#[test]
fn pods_follow_changes_of_node_labels_and_of_the_node_selector() {
    let spec = json!({"template": {"spec": {"nodeSelector": {"color": "blue"}}}});
    let mut world = world(2, spec);
    assert_eq!(pods(&world).len(), 0);
    world.merge(
        "nodes//n1",
        json!({"metadata": {"labels": {"color": "blue"}}}),
    );
    world.settle(&[&DaemonSets]);
    assert_eq!(pods(&world).into_keys().collect::<Vec<_>>(), ["n1"]);
    world.merge(
        "nodes//n1",
        json!({"metadata": {"labels": {"color": "green"}}}),
    );
    finish_rollout(&mut world);
    assert_eq!(pods(&world).len(), 0);
    let green = json!({"spec": {"template": {"spec": {"nodeSelector": {"color": "green"}}}}});
    world.patch(SET, green);
    finish_rollout(&mut world);
    assert_eq!(pods(&world).into_keys().collect::<Vec<_>>(), ["n1"]);
}

/// Conformance: `daemonset-replaces-failed`.
#[test]
fn a_failed_pod_is_replaced_after_a_back_off() {
    let mut world = world(1, json!({}));
    let (_, name) = pods(&world)["n1"].clone();
    world.merge(
        &format!("pods/default/{name}"),
        json!({"status": {"phase": "Failed"}}),
    );
    world.settle(&[&DaemonSets]);
    let outcome = DaemonSets.reconcile(&world.cache, &key("d"), world.now, &mut world.entropy);
    assert_eq!(
        outcome.unwrap().requeue_after,
        Some(FAILURE_BACKOFF),
        "the failed pod should be replaced only after a back-off"
    );
    world.advance_clock(FAILURE_BACKOFF);
    finish_rollout(&mut world);
    assert_ne!(pods(&world)["n1"].1, name);
    assert_eq!(world.names::<Pod>().len(), 1);
}

/// Conformance: `daemonset-rolling-update`.
#[test]
fn a_new_template_replaces_the_pods_one_node_at_a_time() {
    let mut world = world(3, json!({}));
    finish_rollout(&mut world);
    let old_pods = pods(&world);
    set_image(&mut world, "d:2");
    world.settle(&[&DaemonSets]);
    assert_eq!(
        pods(&world).len(),
        2,
        "only one node at a time should be without a pod"
    );
    finish_rollout(&mut world);
    assert_eq!(images(&world), ["d:2"; 3]);
    let newest = world
        .cache
        .list::<CachedRevision>()
        .max_by_key(|(_, r)| r.revision);
    let hash = history::revision_label(&newest.unwrap().1.metadata);
    for (key, pod) in world.pods() {
        assert_eq!(history::revision_label(&pod.metadata), hash);
        assert!(old_pods.values().all(|(_, name)| *name != key.name));
    }
}

#[test]
fn an_update_with_surge_never_leaves_a_node_without_a_daemon() {
    let rolling = json!({"maxSurge": 1, "maxUnavailable": 0});
    let mut world = world(3, json!({"updateStrategy": {"rollingUpdate": rolling}}));
    finish_rollout(&mut world);
    set_image(&mut world, "d:2");
    for _ in 0..20 {
        world.settle(&[&DaemonSets]);
        let all_pods = world.pods().into_iter();
        let nodes_with_ready_pod: BTreeSet<_> = all_pods
            .filter(|(_, pod)| is_active(pod) && kagero_resource::cache::pods::is_ready(pod))
            .map(|(_, pod)| target_node(&pod).unwrap().to_owned())
            .collect();
        assert_eq!(nodes_with_ready_pod.len(), 3);
        assert!(
            world
                .pods()
                .iter()
                .filter(|(_, pod)| is_active(pod))
                .count()
                <= 4
        );
        world.remove_terminating_pods();
        for (key, pod) in world.pods() {
            world.run_pod(&key.name, target_node(&pod).unwrap());
        }
        world.advance_clock(TRIAL_END);
    }
    assert_eq!(images(&world), ["d:2"; 3]);
}

#[test]
fn pods_that_keep_starting_replace_no_other() {
    for (surge, old_count) in [(0, 2), (1, 3)] {
        let rolling = json!({"maxSurge": surge, "maxUnavailable": 1 - surge});
        let mut world = world(3, json!({"updateStrategy": {"rollingUpdate": rolling}}));
        finish_rollout(&mut world);
        set_image(&mut world, "d:2");
        for _ in 0..10 {
            world.settle(&[&DaemonSets]);
            world.remove_terminating_pods();
            for (key, pod) in world.pods() {
                world.run_pod(&key.name, target_node(&pod).unwrap());
            }
            world.advance_clock(TRIAL_END / 2);
        }
        let mut pods = world.pods();
        pods.retain(|(_, pod)| json!(pod.spec)["containers"][0]["image"] == "d:1");
        assert_eq!(pods.len(), old_count, "maxSurge {surge}");
    }
}

/// Conformance: `daemonset-rollback`.
#[test]
fn a_rollback_does_not_restart_pods_that_were_not_updated() {
    let mut world = world(3, json!({}));
    finish_rollout(&mut world);
    let old_pods = pods(&world);
    set_image(&mut world, "bad");
    world.settle(&[&DaemonSets]);
    world.remove_terminating_pods();
    world.settle(&[&DaemonSets]);
    // The pod with the bad image never becomes ready, so the pods on the other nodes are not replaced.
    set_image(&mut world, "d:1");
    finish_rollout(&mut world);
    let new_pods = pods(&world);
    assert_eq!(images(&world), ["d:1"; 3]);
    let kept = new_pods
        .iter()
        .filter(|(node, pod)| old_pods[*node] == **pod);
    assert_eq!(kept.count(), 2, "pods that never changed are not restarted");
}

/// Each template has one ControllerRevision. Old revisions are deleted, and a kept revision can be restored.
#[test]
fn each_template_has_one_controller_revision() {
    let mut world = world(1, json!({"revisionHistoryLimit": 1}));
    let revisions = |world: &World| {
        let all = world.cache.list::<CachedRevision>();
        let mut all: Vec<i64> = all.map(|(_, revision)| revision.revision).collect();
        all.sort_unstable();
        all
    };
    finish_rollout(&mut world);
    assert_eq!(revisions(&world), [1]);
    set_image(&mut world, "d:2");
    finish_rollout(&mut world);
    assert_eq!(revisions(&world), [1, 2]);
    set_image(&mut world, "d:1");
    finish_rollout(&mut world);
    assert_eq!(
        revisions(&world),
        [2, 3],
        "the restored template should get the newest revision number"
    );
    set_image(&mut world, "d:3");
    finish_rollout(&mut world);
    assert_eq!(
        revisions(&world),
        [3, 4],
        "the oldest revision should be deleted"
    );
    // This is the patch that `kubectl rollout undo` sends.
    let all = world.cache.list::<CachedRevision>();
    let (_, previous_revision) = all.min_by_key(|(_, revision)| revision.revision).unwrap();
    let stored: Value = serde_json::from_slice(&previous_revision.json).unwrap();
    let patch = stored["data"].clone();
    let resource = ResourceName::of::<DaemonSet>();
    let verb = Verb::Patch(PatchType::StrategicMerge, patch);
    world.submit(&WRITER.request(resource, "default", Some("d"), verb));
    finish_rollout(&mut world);
    assert_eq!(images(&world), ["d:1"]);
}

#[test]
fn a_revision_that_kubernetes_has_encoded_is_kept() {
    let mut world = world(0, json!({}));
    let (revision_key, _) = world.cache.list::<CachedRevision>().next().unwrap();
    let store_key = format!("controllerrevisions.apps/default/{}", revision_key.name);
    // Kubernetes writes `creationTimestamp: null`, but a merge patch cannot add a null. Any ignored field will do.
    let template = json!({"metadata": {"ignored": 1}});
    world.merge(
        &store_key,
        json!({"data": {"spec": {"template": template}}}),
    );
    world.settle(&[&DaemonSets]);
    assert_eq!(world.cache.list::<CachedRevision>().count(), 1);
}

#[test]
fn a_selector_with_the_revision_label_is_refused_and_creates_no_revisions() {
    use kagero_resource::validate::{Causes, workload};

    let mut world = world(0, json!({}));
    let labels = json!({"app": "d", REVISION_LABEL: "x"});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template(&labels, "d:1")});
    // Validation rejects such a DaemonSet, but a snapshot from an earlier Kagero version may contain one.
    world.merge(SET, json!({ "spec": spec }));
    let result = DaemonSets.reconcile(&world.cache, &key("d"), world.now, &mut world.entropy);
    assert!(result.unwrap_err().to_string().contains(REVISION_LABEL));
    for check in [workload::daemon_set, workload::stateful_set] {
        let mut causes = Causes::default();
        check(&world.get(SET).unwrap(), &mut causes);
        assert!(causes.to_string().contains("may not select by"), "{causes}");
    }
}
