//! Tests that a volume moves away from a machine that has a termination notice (it will soon be stopped), and that only
//! one copy is in use at a time.
//!
//! A volume is a folder on a node. In a move, the old node saves the folder in an object store. The claim (the
//! PersistentVolumeClaim) then gets the annotation `restore`, and the new node restores the folder.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_resource::cache::nodes::{CONTACT, INCARNATION, TERMINATION_NOTICE, TerminationNotice};
use kagero_resource::cache::shutdown::SHUTDOWN;
use kagero_resource::cache::split_key;
use kagero_resource::cache::storage::{
    FAILOVER_AFTER, FOLLOW_PODS, LEAVING, LOCAL_PATH, RESTORE, SELECTED_NODE, bound_volume,
    class_of, folder_node,
};
use serde_json::{Value, json};

use super::local_path::{self, mark_saved_request, pending_move_id};
use super::tests::{
    CLAIM_KEY, phase, run_pod_with_claim, select_node, settle, world_with_bound_claim,
};
use crate::world::{World, key};

/// A world with a claim whose annotation `kagero.dev/follow` lets its volume move. The volume and its pod are on `n1`.
/// Also returns the store key of the volume.
fn world_with_movable_volume() -> (World, String) {
    let (mut world, volume_key) = world_with_bound_claim(None);
    let follow = json!({"metadata": {"annotations": {FOLLOW_PODS: "true"}}});
    world.patch(CLAIM_KEY, follow);
    run_pod_with_claim(&mut world, "db", "n1");
    settle(&mut world);
    (world, volume_key)
}

/// Gives `n1` a termination notice, and reconciles.
pub(super) fn add_termination_notice(world: &mut World) {
    let notice = TerminationNotice {
        incarnation: "first".into(),
        since: world.now,
        deadline: world.now + Duration::from_secs(30),
    };
    let annotations = json!({INCARNATION: "first", TERMINATION_NOTICE: notice.encode()});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    settle(world);
}

/// Lets `n1` shut down, and reconciles.
pub(super) fn shut_down(world: &mut World) {
    let annotations = json!({SHUTDOWN: world.now + Duration::from_secs(30)});
    world.merge(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    add_termination_notice(world);
}

pub(super) fn read_volume(world: &World, volume_key: &str) -> PersistentVolume {
    let (_, key) = split_key(volume_key).unwrap();
    (**world.cache.get::<PersistentVolume>(&key).unwrap()).clone()
}

fn node_of(world: &World, volume_key: &str) -> String {
    folder_node(&read_volume(world, volume_key))
        .unwrap()
        .to_owned()
}

fn folder_name(world: &World, volume_key: &str) -> String {
    let path = read_volume(world, volume_key)
        .spec
        .unwrap()
        .local
        .unwrap()
        .path;
    path.rsplit('/').next().unwrap().to_owned()
}

fn restore_annotation(world: &World) -> Value {
    world.get(CLAIM_KEY).unwrap()["metadata"]["annotations"][RESTORE].clone()
}

#[test]
fn a_volume_is_saved_after_its_pod_ends_and_is_restored_on_the_next_node() {
    let (mut world, volume_key) = world_with_movable_volume();
    add_termination_notice(&mut world);
    assert_eq!(
        pending_move_id(&read_volume(&world, &volume_key), "n1"),
        None,
        "the move should not begin while a pod uses the volume"
    );
    let old_folder = folder_name(&world, &volume_key);
    world.remove("pods/default/db");
    settle(&mut world);
    let move_id = pending_move_id(&read_volume(&world, &volume_key), "n1").unwrap();
    assert!(
        bound_volume(&world.cache, &key("data")).is_none(),
        "no pod may begin to use the volume"
    );
    assert_eq!(
        phase(&world, CLAIM_KEY),
        "Bound",
        "the claim should stay bound until the volume is saved"
    );

    world.submit(&mark_saved_request(
        &read_volume(&world, &volume_key),
        move_id,
    ));
    let removed_folders = settle(&mut world);
    assert!(removed_folders.is_empty(), "no node should remove a folder");
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    assert!(world.get(&volume_key).is_none());
    assert_eq!(restore_annotation(&world), move_id.to_string());

    select_node(&mut world, "n2");
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    assert_eq!(node_of(&world, &volume_key), "n2");
    assert_eq!(
        restore_annotation(&world),
        Value::Null,
        "the restore annotation should be removed after the move"
    );
    assert!(bound_volume(&world.cache, &key("data")).is_some());
    let new_folder = folder_name(&world, &volume_key);
    assert_ne!(
        old_folder, new_folder,
        "a moved volume should get a new folder name"
    );
}

#[test]
fn a_volume_stays_if_the_termination_notice_is_withdrawn() {
    let (mut world, volume_key) = world_with_movable_volume();
    world.remove("pods/default/db");
    add_termination_notice(&mut world);
    assert!(pending_move_id(&read_volume(&world, &volume_key), "n1").is_some());
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": {TERMINATION_NOTICE: null}}}),
    );
    settle(&mut world);
    assert_eq!(
        world.get(&volume_key).unwrap()["metadata"]["annotations"][LEAVING],
        Value::Null
    );
    assert!(bound_volume(&world.cache, &key("data")).is_some());
    assert!(
        world.events.last().unwrap().starts_with("VolumeStays"),
        "{:?}",
        world.events
    );
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["status"]["conditions"],
        Value::Null
    );
}

#[test]
fn a_volume_moves_only_if_its_claim_or_class_opts_in() {
    let (mut world, volume_key) = world_with_bound_claim(None);
    add_termination_notice(&mut world);
    assert_eq!(
        pending_move_id(&read_volume(&world, &volume_key), "n1"),
        None
    );
    let class = json!({
        "provisioner": LOCAL_PATH,
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {FOLLOW_PODS: "true"},
    });
    let (mut world, volume_key) = world_with_bound_claim(Some(class));
    add_termination_notice(&mut world);
    assert!(pending_move_id(&read_volume(&world, &volume_key), "n1").is_some());
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": {TERMINATION_NOTICE: null}}}),
    );
    settle(&mut world);
    world.patch(
        CLAIM_KEY,
        json!({"metadata": {"annotations": {FOLLOW_PODS: "false"}}}),
    );
    add_termination_notice(&mut world);
    assert_eq!(
        pending_move_id(&read_volume(&world, &volume_key), "n1"),
        None,
        "the claim's annotation should override the class's parameter"
    );
}

fn is_leaving(world: &World, volume_key: &str) -> bool {
    pending_move_id(&read_volume(world, volume_key), "n1").is_some()
}

pub(super) fn make_worker(world: &mut World, node: &str) {
    let contact = json!({"api": "", "token": "t"}).to_string();
    let patch = json!({"metadata": {"annotations": {CONTACT: contact}}});
    world.merge(&format!("nodes//{node}"), patch);
}

#[test]
fn a_claim_that_may_fail_over_moves_unless_it_refuses_or_is_on_a_worker() {
    for (follow, is_worker, expected) in [
        (None, false, true),
        (Some("false"), false, false),
        (None, true, false),
        (Some("true"), true, false),
    ] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let annotations = json!({FAILOVER_AFTER: "5m", FOLLOW_PODS: follow});
        world.patch(CLAIM_KEY, json!({"metadata": {"annotations": annotations}}));
        if is_worker {
            make_worker(&mut world, "n1");
        }
        add_termination_notice(&mut world);
        assert_eq!(is_leaving(&world, &volume_key), expected, "{follow:?}");
    }
}

#[test]
fn only_a_claim_that_asks_to_follow_moves_at_a_reboot() {
    for (follow, expected) in [(None, false), (Some("true"), true)] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let annotations = json!({FAILOVER_AFTER: "5m", FOLLOW_PODS: follow});
        world.patch(CLAIM_KEY, json!({"metadata": {"annotations": annotations}}));
        shut_down(&mut world);
        assert_eq!(is_leaving(&world, &volume_key), expected, "{follow:?}");
    }
}

pub(super) fn cordon(world: &mut World, node: &str, is_cordoned: bool) {
    let patch = json!({"spec": {"unschedulable": is_cordoned}});
    world.patch(&format!("nodes//{node}"), patch);
    settle(world);
}

/// Creates a pod of the claim that has no node.
fn create_waiting_pod(world: &mut World, mut spec: Value) {
    spec["containers"] = json!([{"name": "c", "image": "i"}]);
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let meta = json!({"name": "next", "namespace": "default"});
    world.create("pods", json!({"metadata": meta, "spec": spec}));
    settle(world);
}

#[test]
fn a_drain_moves_the_volume_of_a_waiting_pod_until_the_node_is_uncordoned() {
    let (mut world, volume_key) = world_with_movable_volume();
    cordon(&mut world, "n1", true);
    world.remove("pods/default/db");
    settle(&mut world);
    assert!(!is_leaving(&world, &volume_key), "no pod waits");
    create_waiting_pod(&mut world, json!({}));
    assert!(is_leaving(&world, &volume_key));
    cordon(&mut world, "n1", false);
    assert!(bound_volume(&world.cache, &key("data")).is_some());
}

#[test]
fn a_drain_leaves_a_volume_whose_pod_gains_nothing_by_a_move() {
    type Change = fn(&mut World);
    let cases: [(Value, Change); 5] = [
        (json!({"tolerations": [{"operator": "Exists"}]}), |_| {}),
        (
            json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}}),
            |_| {},
        ),
        (json!({}), |world| cordon(world, "n2", true)),
        (json!({}), |world| make_worker(world, "n2")),
        (json!({}), |world| run_pod_with_claim(world, "other", "n1")),
    ];
    for (number, (spec, change)) in cases.into_iter().enumerate() {
        let (mut world, volume_key) = world_with_movable_volume();
        world.remove("pods/default/db");
        change(&mut world);
        cordon(&mut world, "n1", true);
        create_waiting_pod(&mut world, spec);
        assert!(!is_leaving(&world, &volume_key), "case {number}");
    }
}

#[test]
fn a_new_volume_without_the_saved_data_is_deleted() {
    let (mut world, volume_key) = world_with_movable_volume();
    let outdated_claim = world
        .cache
        .get::<PersistentVolumeClaim>(&key("data"))
        .unwrap()
        .clone();
    let class = class_of(&world.cache, &outdated_claim).unwrap().clone();
    world.remove("pods/default/db");
    add_termination_notice(&mut world);
    let move_id = pending_move_id(&read_volume(&world, &volume_key), "n1").unwrap();
    world.submit(&mark_saved_request(
        &read_volume(&world, &volume_key),
        move_id,
    ));
    settle(&mut world);
    // A node creates a volume from an outdated version of the claim, which has no `restore` annotation.
    world.submit(&local_path::create_volume_request(
        &outdated_claim,
        &class,
        "n1",
        "/old",
    ));
    settle(&mut world);
    assert!(world.get(&volume_key).is_none());
    assert_eq!(restore_annotation(&world), move_id.to_string());
}

#[test]
fn a_volume_that_arrives_on_a_terminating_machine_is_restored_again_from_the_object_store() {
    let (mut world, volume_key) = world_with_movable_volume();
    world.remove("pods/default/db");
    add_termination_notice(&mut world);
    let move_id = pending_move_id(&read_volume(&world, &volume_key), "n1").unwrap();
    world.submit(&mark_saved_request(
        &read_volume(&world, &volume_key),
        move_id,
    ));
    settle(&mut world);
    let notice_annotations = world.get("nodes//n1").unwrap()["metadata"]["annotations"].clone();
    select_node(&mut world, "n2");
    // `n2` gets the same termination notice as `n1`.
    world.patch(
        "nodes//n2",
        json!({"metadata": {"annotations": notice_annotations}}),
    );
    settle(&mut world);
    assert!(world.get(&volume_key).is_none());
    assert_eq!(
        restore_annotation(&world),
        move_id.to_string(),
        "the claim should still refer to the saved data"
    );
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["metadata"]["annotations"][SELECTED_NODE],
        Value::Null,
        "the terminating node should be deselected"
    );
}
