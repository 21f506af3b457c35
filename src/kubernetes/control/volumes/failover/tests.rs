//! How long the leader must wait for a volume, and when it must not give the volume up at all.

use kagero_records::claim_backups::{ClaimBackups, ENTRY, REFILL_FROM};
use kagero_records::volume_leases::{ANSWER_CONDITION, FENCED, NOT_FENCED};
use kagero_resource::cache::drain::AWAITS_BACKUP;
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::cache::pods::is_tied;
use kagero_resource::cache::storage::{GENERATION, LEAVING, SAVED, SELECTED_NODE};
use serde_json::{Value, json};

use super::*;
use crate::volumes::tests::{CLAIM_KEY, claim, run_pod_with_claim, settle, world_with_bound_claim};
use crate::world::{Reconcile, World, key};
use crate::{NodeLifecycle, PodCleanup};

const POD_KEY: &str = "pods/default/db";

fn annotate(world: &mut World, key: &str, annotations: Value) {
    world.merge(key, json!({"metadata": {"annotations": annotations}}));
    world.settle(&[&Failovers]);
}

fn answer(world: &mut World, reason: Option<&str>) {
    let volumes = world.cache.list::<PersistentVolume>();
    let ids: Vec<String> = volumes
        .filter_map(|(_, volume)| Some(VolumeLease::of(volume)?.id))
        .collect();
    let condition = json!({"type": ANSWER_CONDITION, "status": "True", "reason": reason, "message": ids.join(" ")});
    world.merge(
        POD_KEY,
        json!({"status": {"startTime": world.now, "conditions": [condition]}}),
    );
    world.settle(&[&Failovers]);
}

/// Gives a claim the annotations and a backup.
fn protect(world: &mut World, name: &str, after: &str) {
    let path = format!("persistentvolumeclaims/default/{name}");
    let uid = world.get(&path).unwrap()["metadata"]["uid"]
        .as_str()
        .unwrap()
        .to_owned();
    let record = json!({"newest": format!("backups/volumes/default/{name}/000001_20260101T000000Z_{uid}_0_m")});
    let map = ClaimBackups::config_map(&key(name));
    let meta = json!({"name": map.name, "namespace": map.namespace});
    world.create(
        "configmaps",
        json!({"metadata": meta, "data": {ENTRY: record.to_string()}}),
    );
    annotate(world, &path, json!({FAILOVER_AFTER: after, INTERVAL: "1m"}));
}

fn wait_minutes(world: &World) -> Option<u64> {
    plan(&world.cache, &key("data"))
        .ok()
        .map(|plan| plan.lease.as_secs() / 60)
}

/// Also returns the volume's key.
fn protected_world() -> (World, String) {
    let (mut world, volume) = world_with_bound_claim(None);
    run_pod_with_claim(&mut world, "db", "n1");
    protect(&mut world, "data", "5m");
    assert_eq!(wait_minutes(&world), None, "the node may be away");
    answer(&mut world, Some(FENCED));
    assert_eq!(wait_minutes(&world), Some(5));
    (world, volume)
}

#[test]
fn the_wait_grows_at_once_and_shrinks_only_on_the_nodes_word() {
    let (mut world, _) = protected_world();
    for (after, minutes) in [("1m", 5), ("9m", 9), ("5m", 9)] {
        annotate(&mut world, CLAIM_KEY, json!({FAILOVER_AFTER: after}));
        assert_eq!(wait_minutes(&world), Some(minutes), "{after}");
    }
    answer(&mut world, Some(FENCED));
    world.remove("nodes//n1");
    world.settle(&[&PodCleanup, &Failovers]);
    annotate(&mut world, CLAIM_KEY, json!({FAILOVER_AFTER: "1m"}));
    assert_eq!(
        wait_minutes(&world),
        Some(5),
        "without the Node and the pod"
    );
}

#[test]
fn a_node_that_may_run_a_pod_without_a_lease_must_confirm_again() {
    let changes: [fn(&mut World); 4] = [
        |world| answer(world, None),
        |world| answer(world, Some(NOT_FENCED)),
        |world| annotate(world, "nodes//n1", json!({INCARNATION: "2"})),
        |world| annotate(world, CLAIM_KEY, json!({FAILOVER_AFTER: null})),
    ];
    let (mut world, _) = protected_world();
    for change in changes {
        change(&mut world);
        annotate(&mut world, CLAIM_KEY, json!({FAILOVER_AFTER: "5m"}));
        assert_eq!(wait_minutes(&world), None);
        answer(&mut world, Some(FENCED));
        assert_eq!(wait_minutes(&world), Some(5));
    }
}

#[test]
fn each_obstacle_is_told() {
    for (key, change, text) in [
        (
            Some(CLAIM_KEY),
            json!({FAILOVER_AFTER: "59s"}),
            "from 1m to 24h",
        ),
        (
            Some(CLAIM_KEY),
            json!({FAILOVER_AFTER: "soon"}),
            "from 1m to 24h",
        ),
        (Some(CLAIM_KEY), json!({INTERVAL: null}), "gets no backups"),
        (None, json!({GENERATION: "7"}), "has no backup yet"),
    ] {
        let (mut world, volume) = protected_world();
        annotate(&mut world, key.unwrap_or(&volume), change);
        assert_eq!(wait_minutes(&world), None, "{text}");
        assert!(
            world.events.last().unwrap().contains(text),
            "{:?}",
            world.events
        );
    }
}

#[test]
fn the_claims_of_a_pod_go_together() {
    let (mut world, _) = protected_world();
    let mut log = claim(json!({}));
    log["metadata"] =
        json!({"name": "log", "namespace": "default", "annotations": {SELECTED_NODE: "n1"}});
    world.create("persistentvolumeclaims", log);
    settle(&mut world);
    let volumes = ["data", "log"]
        .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    world.merge(POD_KEY, json!({"spec": {"volumes": volumes}}));
    assert_eq!(wait_minutes(&world), None);
    protect(&mut world, "log", "7m");
    answer(&mut world, Some(FENCED));
    assert_eq!(wait_minutes(&world), Some(7));
    assert_eq!(plan(&world.cache, &key("data")).unwrap().refills.len(), 2);

    let mut record = refill::record_of(&world.cache, &key("data"));
    let shared = record.newest.clone().unwrap();
    let (sequence, time) = (2, shared.time + Duration::from_secs(60));
    record.add(
        &Backup {
            sequence,
            time,
            ..shared.clone()
        },
        std::slice::from_ref(&shared),
    );
    let map = format!("configmaps/{}", ClaimBackups::config_map(&key("data")));
    world.merge(&map, json!({"data": {ENTRY: json!(record).to_string()}}));
    let refill = plan(&world.cache, &key("data")).unwrap().refills.remove(0);
    let ordered = annotation(&refill.volume.metadata, REFILL_FROM);
    assert_eq!(
        ordered,
        Some(&*shared.object()),
        "the log lacks the later moment"
    );
}

#[test]
fn only_a_move_that_has_saved_the_volume_goes_first() {
    let (mut world, volume) = protected_world();
    for (name, count) in [(LEAVING, 1), (SAVED, 0)] {
        annotate(&mut world, &volume, json!({name: "9"}));
        assert_eq!(
            plan(&world.cache, &key("data")).unwrap().refills.len(),
            count
        );
    }
}

#[test]
fn a_pod_that_a_drain_holds_needs_its_claim_and_denies_no_lease() {
    let (mut world, _) = protected_world();
    let metadata = json!({"deletionTimestamp": world.now, "deletionGracePeriodSeconds": 1});
    let held = json!({"type": AWAITS_BACKUP, "status": "True"});
    let status = json!({"phase": "Failed", "conditions": [held]});
    world.merge(POD_KEY, json!({"metadata": metadata, "status": status}));
    assert_eq!(plan(&world.cache, &key("data")).unwrap().pods.len(), 1);
}

#[test]
fn a_failover_removes_a_tied_pod_from_its_silent_node() {
    let (mut world, volume) = protected_world();
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true});
    world.merge(POD_KEY, json!({"metadata": {"ownerReferences": [owner]}}));
    world.settle(&[&NodeLifecycle]);
    assert!(world.pods().iter().any(|(_, pod)| is_tied(pod)));
    world.merge(
        "nodes//n1",
        json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
    );
    let refill = plan(&world.cache, &key("data")).unwrap().refills.remove(0);
    annotate(
        &mut world,
        &volume,
        json!(refill.volume.metadata.annotations),
    );
    settle(&mut world);
    assert!(world.get(POD_KEY).is_none() && world.get(&volume).is_none());
}
