//! Tests the lease of a pod whose volume may fail over.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_records::volume_leases::{ANSWER_CONDITION, FENCED, LEASE, NOT_FENCED, VolumeLease};
use kagero_resource::ObjectKey;
use kagero_resource::cache::reads::ReadTarget;

use super::halt::play;
use super::*;

/// Sends the pod `p`, and its volume with these annotations. `None` withdraws the volume.
fn assign(world: &mut World, annotations: Option<Value>) {
    let data = annotations.map(|annotations| {
        let volume =
            json!({"metadata": {"annotations": annotations}, "spec": {"local": {"path": "/v"}}});
        Arc::new(Data::from(
            serde_json::from_value::<PersistentVolume>(volume).unwrap(),
        ))
    });
    world.feed(Input::Desired(Desired {
        leader_term: world.leader_term,
        full: true,
        maps: vec![(ReadTarget::Claim(ObjectKey::new("default", "data")), data)],
        upsert: vec![world.desired_pod("p")],
        ..Desired::default()
    }));
}

fn leased() -> Value {
    let lease = VolumeLease {
        id: "7".to_owned(),
        seconds: 60,
        ..VolumeLease::default()
    };
    json!({ LEASE: lease.encode() })
}

fn world_with(has_fence: bool, annotations: Value) -> World {
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    let spec = json!({"containers": [{"name": "c", "image": "i:1"}], "volumes": [volume]});
    let mut world = World::new();
    if has_fence {
        world.agent.inherit_fence(Leases::new());
    }
    play(&mut world, &format!("send-inventory; define-pod p {spec}"));
    assign(&mut world, Some(annotations));
    world
}

fn runs_after(world: &mut World, script: &str) -> bool {
    play(world, script);
    world.agent.running_container_count() == 1
}

fn answer(world: &World) -> [Option<&str>; 2] {
    let condition = &world.pods["p"]["status"]["conditions"][0];
    assert_eq!(condition["type"], ANSWER_CONDITION);
    ["reason", "message"].map(|field| condition[field].as_str())
}

#[test]
fn a_pod_runs_from_a_grant_until_its_lease_ends_also_under_the_next_process() {
    let mut world = world_with(true, leased());
    assert!(!runs_after(&mut world, "wait 1"));
    assert!(runs_after(&mut world, "grant-lease 11; wait 30"));
    let deadlines = world.agent.fence_deadlines();
    assert_eq!(deadlines["p"].as_secs(), 61);
    play(&mut world, "restart-agent");
    world.agent.inherit_fence(deadlines);
    assert!(runs_after(&mut world, "send-inventory; wait 29"));
    assert!(!runs_after(&mut world, "wait 1"));
}

#[test]
fn a_running_pod_gains_and_loses_its_lease_without_a_restart() {
    let mut world = world_with(true, json!({}));
    assign(&mut world, Some(leased()));
    assert_eq!(answer(&world), [Some(FENCED), None]);
    assert!(runs_after(&mut world, "grant-lease 10"));
    assert_eq!(answer(&world), [Some(FENCED), Some("7")]);
    assign(&mut world, Some(json!({})));
    assert!(runs_after(&mut world, "wait 70"));
    assert_eq!(
        (answer(&world), world.inventory.containers.len()),
        ([None, None], 1)
    );
}

#[test]
fn no_grant_renews_the_lease_of_a_withdrawn_volume() {
    let mut world = world_with(true, leased());
    assert!(runs_after(&mut world, "grant-lease 10; wait 50"));
    assign(&mut world, None);
    assert!(!runs_after(&mut world, "grant-lease 60; wait 10"));
}

#[test]
fn a_runtime_without_a_fence_says_so_and_runs_the_pod() {
    let mut world = world_with(false, leased());
    assert!(runs_after(&mut world, "grant-lease 10; wait 70"));
    assert_eq!(answer(&world)[0], Some(NOT_FENCED));
}
