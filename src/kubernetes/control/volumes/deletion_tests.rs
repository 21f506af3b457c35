//! Tests that a deleted claim ends with a backup, and does not hold up its namesake.

use std::time::Duration;

use kagero_records::backups::{ANSWER, INTERVAL, REQUEST};
use kagero_records::claim_backups::is_users_request;
use kagero_records::claim_requests::HOLD;
use kagero_resource::cache::storage::FOLLOW_PODS;
use serde_json::{Value, json};

use super::VolumeClaims;
use super::attach_tests::{annotate, annotation, announce, read_claim};
use super::deleted::DeletedClaims;
use super::tests::{
    CLAIM_KEY, claim, phase, run_pod_with_claim, select_node, settle, world_with_bound_claim,
};
use crate::world::{Reconcile, World, key};

/// A deleted claim that waits for its last backup. Also returns its volume's key.
fn world_with_deleted_claim() -> (World, String) {
    let (mut world, volume_key) = world_with_bound_claim(None);
    annotate(&mut world, INTERVAL, "1h");
    run_pod_with_claim(&mut world, "db", "n1");
    world.delete(CLAIM_KEY, "Background");
    settle(&mut world);
    assert_eq!(annotation(&world, REQUEST), Value::Null, "its pod runs");
    world.remove("pods/default/db");
    assert!(settle(&mut world).is_empty());
    assert!(!is_users_request(
        annotation(&world, REQUEST).as_str().unwrap()
    ));
    (world, volume_key)
}

fn answer(world: &mut World, error: &str) {
    let answer = json!({"request": annotation(world, REQUEST), "error": error});
    annotate(world, ANSWER, &answer.to_string());
}

#[test]
fn a_folder_is_erased_after_its_last_backup() {
    let (mut world, _) = world_with_deleted_claim();
    answer(&mut world, "");
    assert_eq!(settle(&mut world).len(), 1);
    assert!(world.get(CLAIM_KEY).is_none());
}

#[test]
fn a_folder_without_its_last_backup_is_retained() {
    type Mishap = fn(&mut World);
    let mishaps: [(Mishap, &str); 3] = [
        (
            |world| answer(world, "the store is full"),
            "the store is full",
        ),
        (|world| world.now += Duration::from_secs(301), "within 5m"),
        (
            |world| world.merge("nodes//n1", json!({"status": {"conditions": []}})),
            "not ready",
        ),
    ];
    for (mishap, text) in mishaps {
        let (mut world, volume_key) = world_with_deleted_claim();
        mishap(&mut world);
        world.reconcile(&VolumeClaims, &key("data"));
        assert!(settle(&mut world).is_empty());
        assert!(world.get(CLAIM_KEY).is_none());
        assert_eq!(phase(&world, &volume_key), "Released");
        let event = world.events.last().unwrap();
        assert!(
            event.starts_with("VolumeRetained") && event.contains(text),
            "{event}"
        );
    }
}

#[test]
fn the_folder_of_a_deleted_claim_holds_up_its_namesake_only_if_its_namespace_went_too() {
    for (with_namespace, expected) in [(false, "Bound"), (true, "Pending")] {
        let (mut world, _) = world_with_bound_claim(None);
        let uid = read_claim(&world).metadata.uid.unwrap();
        world.remove("nodes//n1");
        delete(&mut world, with_namespace);
        announce(&mut world, &uid, 0);
        world.create("persistentvolumeclaims", claim(json!({})));
        select_node(&mut world, "n2");
        assert!(settle(&mut world).is_empty(), "no folder is erased");
        assert_eq!(phase(&world, CLAIM_KEY), expected);
    }
}

/// Deletes the claim, perhaps while its namespace is being deleted.
fn delete(world: &mut World, with_namespace: bool) {
    let set_deleted = |world: &mut World, time: Value| {
        let patch = json!({"metadata": {"deletionTimestamp": time}});
        world.merge("namespaces//default", patch);
    };
    set_deleted(world, json!(with_namespace.then_some(world.now)));
    world.delete(CLAIM_KEY, "Background");
    world.settle(&[&VolumeClaims]);
    set_deleted(world, Value::Null);
    settle(world);
}

#[test]
fn a_deletion_is_noted_only_for_a_claim_that_leaves_something() {
    for (key, value, with_namespace, expected) in [
        (FOLLOW_PODS, "false", false, false),
        (FOLLOW_PODS, "true", false, true),
        (FOLLOW_PODS, "true", true, true),
        (HOLD, "a-backup", true, true),
    ] {
        let (mut world, _) = world_with_bound_claim(None);
        let uid = read_claim(&world).metadata.uid.unwrap();
        annotate(&mut world, key, value);
        delete(&mut world, with_namespace);
        assert_eq!(DeletedClaims::of(&world.cache).has(&uid), expected);
    }
}
