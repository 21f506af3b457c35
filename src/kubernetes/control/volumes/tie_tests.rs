//! Which volumes tie a unique pod to its node, and what can remove such a pod while that node is silent.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::pods::is_tied;
use kagero_resource::cache::storage::{FOLLOW_PODS, NODE_LOST_POLICY, RECREATE_EMPTY};
use kagero_resource::cache::taints::UNREACHABLE;
use serde_json::{Value, json};

use super::tests::{CLAIM_KEY, run_pod_with_claim, world_with_bound_claim};
use crate::world::{Reconcile, World};
use crate::{NodeLifecycle, PodCleanup};

const POD_KEY: &str = "pods/default/db";

/// The pod is created `delay` after its volume.
fn world_with_database(delay: Duration) -> World {
    let (mut world, _) = world_with_bound_claim(None);
    world.advance_clock(delay);
    run_pod_with_claim(&mut world, "db", "n1");
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true});
    world.merge(POD_KEY, json!({"metadata": {"ownerReferences": [owner]}}));
    world
}

fn ties(world: &mut World) -> bool {
    world.settle(&[&NodeLifecycle, &PodCleanup]);
    world.pods().iter().any(|(_, pod)| is_tied(pod))
}

fn ways_to_move() -> [(&'static str, Value); 4] {
    let toleration = json!({"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
    [
        (
            CLAIM_KEY,
            json!({"metadata": {"annotations": {FOLLOW_PODS: "true"}}}),
        ),
        (
            "storageclasses.storage.k8s.io//local-path",
            json!({"parameters": {NODE_LOST_POLICY: RECREATE_EMPTY}}),
        ),
        (
            CLAIM_KEY,
            json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
        ),
        (POD_KEY, json!({"spec": {"tolerations": [toleration]}})),
    ]
}

#[test]
fn a_pod_that_may_move_is_not_tied() {
    for (key, change) in ways_to_move() {
        let mut world = world_with_database(Duration::ZERO);
        world.merge(key, change.clone());
        assert!(!ties(&mut world), "{change}");
    }
}

#[test]
fn only_the_first_pod_of_a_volume_needs_a_lease_to_start() {
    for (seconds, expected) in [(0, false), (60, true)] {
        let mut world = world_with_database(Duration::from_secs(seconds));
        world.merge(POD_KEY, json!({"status": {"phase": "Pending"}}));
        assert_eq!(ties(&mut world), expected);
    }
}

#[test]
fn no_change_during_a_partition_removes_a_tied_pod_until_its_node_is_deleted() {
    let mut world = world_with_database(Duration::ZERO);
    assert!(ties(&mut world));
    let silent = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": world.now});
    world.merge("nodes//n1", json!({"status": {"conditions": [silent]}}));
    for (key, change) in ways_to_move() {
        world.merge(key, change.clone());
        world.advance_clock(Duration::from_hours(1));
        assert!(ties(&mut world), "{change}");
    }
    let advice = world
        .events
        .iter()
        .filter(|event| event.ends_with("kubectl delete node n1"));
    assert_eq!(advice.count(), 1, "{:?}", world.events);
    world.remove("nodes//n1");
    world.settle(&[&PodCleanup]);
    assert!(world.names::<Pod>().is_empty());
}
