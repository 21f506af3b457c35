//! Tests the placement of pods that use PersistentVolumeClaims, and the messages for pods that must wait.

use kagero_resource::cache::storage::{LOCAL_PATH, RESTORE, RESTORE_FROM};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::super::placing::SELECTED_CLAIMS_MAX;
use super::super::tests::{cache, node};
use super::super::{Cluster, Plan, needs_scheduling, plan};
use super::*;

const CLASS_NAME: &str = "local-path";

/// Places the pods that have no node.
fn place(cache: &Cache) -> Plan {
    let pending = cache.list::<Pod>().filter(|(_, pod)| needs_scheduling(pod));
    let pending: Vec<_> = pending
        .map(|(key, pod)| (key.clone(), pod.clone()))
        .collect();
    let cluster = Cluster::of(cache).with_cache(cache);
    plan(&cluster, &pending, &mut StdRng::seed_from_u64(3))
}

fn storage_class() -> (&'static str, Value) {
    let object = json!({"metadata": {"name": CLASS_NAME}, "provisioner": LOCAL_PATH, "volumeBindingMode": "WaitForFirstConsumer"});
    ("storageclasses.storage.k8s.io", object)
}

fn claim(overrides: Value) -> (&'static str, Value) {
    let mut object = json!({
        "metadata": {"name": "data", "namespace": "default", "uid": "u"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": CLASS_NAME},
        "status": {"phase": "Pending"},
    });
    json_patch::merge(&mut object, &overrides);
    ("persistentvolumeclaims", object)
}

/// Returns a bound claim and its volume. The volume is on `node`.
fn claim_and_volume(node: &str, overrides: Value) -> [(&'static str, Value); 2] {
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let volume = json!({"metadata": {"name": "v"}, "spec": {
        "claimRef": {"namespace": "default", "name": "data", "uid": "u"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }});
    let mut patch = json!({"spec": {"volumeName": "v"}, "status": {"phase": "Bound"}});
    json_patch::merge(&mut patch, &overrides);
    [claim(patch), ("persistentvolumes", volume)]
}

/// A pod that uses the claim `data`.
fn pod(name: &str) -> (&'static str, Value) {
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    let spec = json!({"containers": [{"name": "c"}], "volumes": [volume]});
    (
        "pods",
        json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}),
    )
}

fn nodes() -> Vec<(&'static str, Value)> {
    ["n1", "n2", "n3"].map(|name| node(name, "4", "4Gi")).into()
}

#[test]
fn a_pod_is_placed_on_the_node_of_its_volume() {
    let mut objects = nodes();
    objects.extend(claim_and_volume("n2", json!({})));
    objects.push(pod("p"));
    let plan = place(&cache(&objects));
    assert_eq!(plan.bindings[0].node, "n2");
}

#[test]
fn a_node_is_selected_once_for_a_new_volume_and_its_pods_wait() {
    let mut objects = nodes();
    objects.extend([storage_class(), claim(json!({})), pod("p"), pod("q")]);
    let plan = place(&cache(&objects));
    assert!(plan.bindings.is_empty());
    assert_eq!(plan.selected_nodes.len(), 1);
    assert_eq!(plan.awaiting_volumes.len(), 2, "both pods should wait");
    // Now the claim already has a selected node.
    let annotations = json!({"metadata": {"annotations": {SELECTED_NODE: "n3"}}});
    let mut objects = nodes();
    objects.extend([storage_class(), claim(annotations), pod("p")]);
    let plan = place(&cache(&objects));
    assert!(
        plan.selected_nodes.is_empty(),
        "the claim should keep its node"
    );
    assert_eq!(plan.awaiting_volumes.len(), 1);
}

#[test]
fn only_pods_with_new_claims_are_postponed_when_a_plan_has_selected_nodes_for_many_claims() {
    let mut objects = nodes();
    objects.push(storage_class());
    for pod_name in ["p", "q"] {
        let names = (0..SELECTED_CLAIMS_MAX).map(|number| format!("{pod_name}{number}"));
        let volumes = names.map(|name| {
            objects.push(claim(json!({"metadata": {"name": name}})));
            json!({"name": name, "persistentVolumeClaim": {"claimName": name}})
        });
        let mut pod = pod(pod_name);
        pod.1["spec"]["volumes"] = volumes.collect();
        objects.push(pod);
    }
    objects.extend(claim_and_volume("n1", json!({})));
    objects.push(pod("r"));
    let plan = place(&cache(&objects));
    assert_eq!(plan.selected_nodes.len(), SELECTED_CLAIMS_MAX);
    assert_eq!(plan.bindings[0].pod.name, "r");
    assert_eq!((plan.awaiting_volumes.len(), plan.postponed.len()), (1, 1));
}

#[test]
fn the_message_of_a_waiting_pod_explains_the_problem_with_its_claim() {
    let terminating_patch = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    let condition = json!([{"type": BOUND_CONDITION, "status": "False", "message": "Its volume is on node n9, which is gone"}]);
    let read_write_once_pod = json!({"spec": {"accessModes": ["ReadWriteOncePod"]}});
    let mut other_pod = pod("other");
    other_pod.1["spec"]["nodeName"] = json!("n1");
    for (other_objects, expected) in [
        (vec![], "persistentvolumeclaim \"data\" not found"),
        (
            vec![storage_class(), claim(terminating_patch)],
            "persistentvolumeclaim \"data\" is being deleted",
        ),
        (
            vec![claim(json!({}))],
            "persistentvolumeclaim \"data\" has no volume",
        ),
        (
            claim_and_volume("n9", json!({"status": {"conditions": condition}})).into(),
            "persistentvolumeclaim \"data\": Its volume is on node n9, which is gone",
        ),
        (
            claim_and_volume("n1", read_write_once_pod)
                .into_iter()
                .chain([other_pod])
                .collect(),
            "persistentvolumeclaim \"data\" is ReadWriteOncePod and another pod uses it",
        ),
    ] {
        let mut objects = nodes();
        objects.extend(other_objects);
        objects.push(pod("p"));
        let plan = place(&cache(&objects));
        assert_eq!(
            plan.unschedulable[0].1,
            format!("0/3 nodes are available: {expected}.")
        );
    }
}

#[test]
fn a_pod_that_no_longer_waits_is_removed_from_the_awaited_claims() {
    let (pod, key) = (pod("p").1, ObjectKey::new("default", "p"));
    let pod: Arc<Pod> = Arc::new(serde_json::from_value(pod).unwrap());
    let claim = ObjectKey::new("default", "data");
    let mut awaited_claims = AwaitedClaims::default();
    awaited_claims.set(&key, Some(&pod));
    awaited_claims.on_claim_changed(&claim);
    assert_eq!(
        awaited_claims.take_pods_to_wake(),
        std::slice::from_ref(&key)
    );
    awaited_claims.set(&key, None);
    assert!(awaited_claims.claims.is_empty() && awaited_claims.pods.is_empty());
}

#[test]
fn many_changes_of_a_claim_wake_its_pods_once_and_in_batches() {
    let pod: Arc<Pod> = Arc::new(serde_json::from_value(pod("p").1).unwrap());
    let mut awaited_claims = AwaitedClaims::default();
    for number in 0..=WOKEN_PER_CALL_MAX {
        awaited_claims.set(&ObjectKey::new("default", format!("p{number}")), Some(&pod));
    }
    for _ in 0..3 {
        awaited_claims.on_claim_changed(&ObjectKey::new("default", "data"));
    }
    let mut batch_sizes = Vec::new();
    while awaited_claims.has_pods_to_wake() {
        batch_sizes.push(awaited_claims.take_pods_to_wake().len());
    }
    assert_eq!(batch_sizes, [WOKEN_PER_CALL_MAX, 1]);
}

#[test]
fn a_long_message_of_a_claim_is_shortened_for_its_pods() {
    let condition =
        json!({"type": BOUND_CONDITION, "status": "False", "message": "é".repeat(100_000)});
    let mut objects = nodes();
    objects.extend([
        claim(json!({"status": {"conditions": [condition]}})),
        pod("p"),
    ]);
    let plan = place(&cache(&objects));
    assert!(plan.unschedulable[0].1.len() < 2_000);
}

#[test]
fn a_worker_gets_a_new_volume_unless_it_moves() {
    for (annotation, expected) in [("other", 1), (RESTORE, 0), (RESTORE_FROM, 1)] {
        let mut worker = node("n1", "4", "4Gi");
        let contact = json!({"api": "n1:6443", "token": "t"}).to_string();
        worker.1["metadata"]["annotations"] =
            json!({kagero_resource::cache::nodes::CONTACT: contact});
        let claim = claim(json!({"metadata": {"annotations": {annotation: "1"}}}));
        let plan = place(&cache(&[worker, storage_class(), claim, pod("p")]));
        assert_eq!(plan.selected_nodes.len(), expected, "{annotation}");
    }
}
