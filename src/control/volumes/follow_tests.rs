//! A volume follows its pod from a machine with a termination notice, and exists once at any time.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

use super::local_path::{self, is_leaving, saved};
use super::tests::{CLAIM, bound, phase, select, settle, use_on};
use crate::control::world::{World, key};
use crate::resource::cache::nodes::{EVICTION, INCARNATION, TerminationNotice};
use crate::resource::cache::split_key;
use crate::resource::cache::storage::{
    FOLLOW, LEAVING, LOCAL_PATH, RESTORE, SELECTED_NODE, bound_volume, class_of, folder_node,
};

/// A claim that follows, and whose folder and pod are on `n1`.
fn following() -> (World, String) {
    let (mut world, volume) = bound(None);
    let follow = json!({"metadata": {"annotations": {FOLLOW: "true"}}});
    world.patch(CLAIM, follow);
    use_on(&mut world, "db", "n1");
    settle(&mut world);
    (world, volume)
}

fn announce(world: &mut World) {
    let notice = TerminationNotice {
        incarnation: "first".into(),
        since: world.now,
        deadline: world.now + Duration::from_secs(30),
    };
    let annotations = json!({INCARNATION: "first", EVICTION: notice.encode()});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    settle(world);
}

fn read(world: &World, volume: &str) -> PersistentVolume {
    let (_, key) = split_key(volume).unwrap();
    (**world.cache.get::<PersistentVolume>(&key).unwrap()).clone()
}

fn node_of(world: &World, volume: &str) -> String {
    folder_node(&read(world, volume)).unwrap().to_owned()
}

fn folder(world: &World, volume: &str) -> String {
    let path = read(world, volume).spec.unwrap().local.unwrap().path;
    path.rsplit('/').next().unwrap().to_owned()
}

fn restore(world: &World) -> Value {
    world.get(CLAIM).unwrap()["metadata"]["annotations"][RESTORE].clone()
}

#[test]
fn a_volume_is_saved_after_its_pod_and_goes_to_the_next_node() {
    let (mut world, volume) = following();
    announce(&mut world);
    assert_eq!(
        is_leaving(&read(&world, &volume), "n1"),
        None,
        "a pod uses it"
    );
    let before = folder(&world, &volume);
    world.remove("pods/default/db");
    settle(&mut world);
    let mark = is_leaving(&read(&world, &volume), "n1").unwrap();
    assert!(
        bound_volume(&world.cache, &key("data")).is_none(),
        "no pod may begin to use it"
    );
    assert_eq!(
        phase(&world, CLAIM),
        "Bound",
        "nothing is lost if it cannot be saved"
    );

    world.submit(&saved(&read(&world, &volume), mark));
    assert!(
        settle(&mut world).is_empty(),
        "no node was told to remove its folder"
    );
    assert_eq!(phase(&world, CLAIM), "Pending");
    assert!(world.get(&volume).is_none());
    assert_eq!(restore(&world), mark.to_string());

    select(&mut world, "n2");
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM), "Bound");
    assert_eq!(node_of(&world, &volume), "n2");
    assert_eq!(
        restore(&world),
        Value::Null,
        "the saved object is not needed any more"
    );
    assert!(bound_volume(&world.cache, &key("data")).is_some());
    let after = folder(&world, &volume);
    assert_ne!(before, after, "an outdated copy is never taken for it");
}

#[test]
fn a_volume_stays_if_its_machine_does() {
    let (mut world, volume) = following();
    world.remove("pods/default/db");
    announce(&mut world);
    assert!(is_leaving(&read(&world, &volume), "n1").is_some());
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": {EVICTION: null}}}),
    );
    settle(&mut world);
    assert_eq!(
        world.get(&volume).unwrap()["metadata"]["annotations"][LEAVING],
        Value::Null
    );
    assert!(bound_volume(&world.cache, &key("data")).is_some());
    assert!(
        world.events.last().unwrap().starts_with("VolumeStays"),
        "{:?}",
        world.events
    );
    assert_eq!(
        world.get(CLAIM).unwrap()["status"]["conditions"],
        Value::Null
    );
}

#[test]
fn only_a_claim_that_opts_in_follows() {
    let (mut world, volume) = bound(None);
    announce(&mut world);
    assert_eq!(is_leaving(&read(&world, &volume), "n1"), None);
    let class = json!({
        "provisioner": LOCAL_PATH,
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {FOLLOW: "true"},
    });
    let (mut world, volume) = bound(Some(class));
    announce(&mut world);
    assert!(is_leaving(&read(&world, &volume), "n1").is_some());
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": {EVICTION: null}}}),
    );
    settle(&mut world);
    world.patch(
        CLAIM,
        json!({"metadata": {"annotations": {FOLLOW: "false"}}}),
    );
    announce(&mut world);
    assert_eq!(
        is_leaving(&read(&world, &volume), "n1"),
        None,
        "the claim's word counts more"
    );
}

#[test]
fn a_volume_without_the_saved_data_is_not_taken() {
    let (mut world, volume) = following();
    let old = world
        .cache
        .get::<PersistentVolumeClaim>(&key("data"))
        .unwrap()
        .clone();
    let class = class_of(&world.cache, &old).unwrap().clone();
    world.remove("pods/default/db");
    announce(&mut world);
    let mark = is_leaving(&read(&world, &volume), "n1").unwrap();
    world.submit(&saved(&read(&world, &volume), mark));
    settle(&mut world);
    // A node acts on an order that it received before.
    world.submit(&local_path::volume(&old, &class, "n1", "/old"));
    settle(&mut world);
    assert!(world.get(&volume).is_none());
    assert_eq!(restore(&world), mark.to_string());
}

#[test]
fn a_volume_that_arrives_on_a_terminating_machine_is_restored_again_from_the_object_store() {
    let (mut world, volume) = following();
    world.remove("pods/default/db");
    announce(&mut world);
    let mark = is_leaving(&read(&world, &volume), "n1").unwrap();
    world.submit(&saved(&read(&world, &volume), mark));
    settle(&mut world);
    let notice = world.get("nodes//n1").unwrap()["metadata"]["annotations"].clone();
    select(&mut world, "n2");
    world.patch("nodes//n2", json!({"metadata": {"annotations": notice}}));
    settle(&mut world);
    assert!(world.get(&volume).is_none());
    assert_eq!(restore(&world), mark.to_string(), "the saved data counts");
    assert_eq!(
        world.get(CLAIM).unwrap()["metadata"]["annotations"][SELECTED_NODE],
        Value::Null,
        "another node is chosen"
    );
}
