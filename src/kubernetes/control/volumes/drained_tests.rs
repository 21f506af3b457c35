//! Tests that a drain ends only when the volumes of its pods are saved.

use std::time::Duration;

use kagero_records::backups::{ANSWER, Answer, INTERVAL, REQUEST};
use kagero_records::losses::CLOSING_BACKUP;
use kagero_resource::cache::nodes::REGISTRAR;
use kagero_resource::cache::storage::{FAILOVER_AFTER, FOLLOW_PODS};
use kagero_resource::world::template;
use kagero_resource::{Deletion, ResourceName, Verb, Writer};
use serde_json::{Value, json};

use super::follow_tests::{add_termination_notice, cordon, make_worker, read_volume};
use super::local_path::{mark_saved_request, pending_move_id};
use super::tests::{CLAIM_KEY, run_pod_with_claim, settle, world_with_bound_claim};
use crate::NodeLifecycle;
use crate::world::{Reconcile, World};

const POD_KEY: &str = "pods/default/db";
const USER: &str = "admin";

/// The pod `db` runs on the cordoned node `n1`. Also returns the store key of its volume.
fn cordoned_world(annotations: &Value) -> (World, String) {
    let (mut world, volume_key) = world_with_bound_claim(None);
    world.patch(CLAIM_KEY, json!({"metadata": {"annotations": annotations}}));
    run_pod_with_claim(&mut world, "db", "n1");
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "1", "controller": true});
    world.patch(POD_KEY, json!({"metadata": {"ownerReferences": [owner]}}));
    cordon(&mut world, "n1", true);
    (world, volume_key)
}

fn send(
    world: &mut World,
    user: &'static str,
    (pod, subresource): (&str, Option<&str>),
    verb: Verb,
) {
    let pods = ResourceName::new("", "v1", "pods");
    let mut request = Writer { user }.request(pods, "default", Some(pod), verb);
    request.subresource = subresource.map(str::to_owned);
    world.submit(&request);
    settle(world);
}

fn evict(world: &mut World, pod: &str, options: &Value) {
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}, "deleteOptions": options});
    send(world, USER, (pod, Some("eviction")), Verb::Create(eviction));
}

fn delete_at_once(world: &mut World, user: &'static str, pod: &str) {
    let deletion = Deletion {
        grace_period_seconds: Some(0),
        ..Deletion::default()
    };
    send(world, user, (pod, None), Verb::Delete(deletion));
}

/// Evicts the pod, which its node then reports gone.
fn drain(world: &mut World, pod: &str) {
    evict(world, pod, &json!({}));
    delete_at_once(world, REGISTRAR, pod);
}

fn request(world: &World) -> Option<String> {
    let claim = world.get(CLAIM_KEY).unwrap();
    claim["metadata"]["annotations"][REQUEST]
        .as_str()
        .map(str::to_owned)
}

fn answer(world: &mut World, error: &str) {
    let answer = Answer {
        request: request(world).unwrap(),
        error: error.to_owned(),
        ..Answer::default()
    };
    let annotations = json!({ANSWER: json!(answer).to_string()});
    world.patch(CLAIM_KEY, json!({"metadata": {"annotations": annotations}}));
    settle(world);
}

fn has_pod(world: &World) -> bool {
    world.get(POD_KEY).is_some()
}

#[test]
fn a_pod_whose_volume_moves_stays_until_that_is_saved() {
    for annotations in [
        json!({FOLLOW_PODS: "true"}),
        json!({FAILOVER_AFTER: "5m", INTERVAL: "1h"}),
    ] {
        let (mut world, volume_key) = cordoned_world(&annotations);
        drain(&mut world, "db");
        assert!(has_pod(&world));
        assert_eq!(request(&world), None, "a move makes its own backup");
        let volume = read_volume(&world, &volume_key);
        let move_id = pending_move_id(&volume, "n1").unwrap();
        world.submit(&mark_saved_request(&volume, move_id));
        settle(&mut world);
        assert!(!has_pod(&world));
    }
}

#[test]
fn a_pod_whose_volume_cannot_move_stays_for_a_backup_from_after_its_end() {
    let changes: [fn(&mut World); 3] = [
        |world| make_worker(world, "n1"),
        |world| cordon(world, "n2", true),
        |world| run_pod_with_claim(world, "other", "n1"),
    ];
    for change in changes {
        let annotations = json!({FAILOVER_AFTER: "5m", INTERVAL: "1h", REQUEST: "earlier"});
        let (mut world, _) = cordoned_world(&annotations);
        change(&mut world);
        drain(&mut world, "db");
        answer(&mut world, "");
        assert!(has_pod(&world));
        answer(&mut world, "");
        assert!(!has_pod(&world));
    }
}

#[test]
fn a_pod_without_a_grace_period_or_a_running_container_stays_too() {
    for (phase, options) in [
        ("Running", json!({"gracePeriodSeconds": 0})),
        ("Succeeded", json!({})),
    ] {
        let (mut world, _) = cordoned_world(&json!({INTERVAL: "1h"}));
        world.patch(POD_KEY, json!({"metadata": {"ownerReferences": null}}));
        world.merge(POD_KEY, json!({"status": {"phase": phase}}));
        evict(&mut world, "db", &options);
        assert_eq!(request(&world), None);
        delete_at_once(&mut world, REGISTRAR, "db");
        evict(&mut world, "db", &options);
        assert!(has_pod(&world), "{phase}");
        answer(&mut world, "");
        assert!(!has_pod(&world), "{phase}");
    }
}

#[test]
fn a_failed_backup_is_explained_and_tried_again() {
    let (mut world, _) = cordoned_world(&json!({INTERVAL: "1h"}));
    drain(&mut world, "db");
    answer(&mut world, "the store is full");
    let (first, pod) = (request(&world), world.get(POD_KEY).unwrap().to_string());
    for text in ["the store is full", "kubectl uncordon n1", "pod db --force"] {
        assert!(pod.contains(text), "{pod}");
    }
    world.now += Duration::from_secs(15);
    settle(&mut world);
    assert_ne!(request(&world), first);
    answer(&mut world, "");
    assert!(!has_pod(&world));
}

#[test]
fn a_pod_stays_while_its_node_is_silent_and_has_ways_out() {
    let ways_out: [fn(&mut World); 3] = [
        |world| cordon(world, "n1", false),
        |world| delete_at_once(world, USER, "db"),
        add_termination_notice,
    ];
    for way_out in ways_out {
        let (mut world, _) = cordoned_world(&json!({INTERVAL: "1h"}));
        drain(&mut world, "db");
        let silent = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": world.now});
        world.merge("nodes//n1", json!({"status": {"conditions": [silent]}}));
        settle(&mut world);
        world.now += Duration::from_secs(60);
        world.settle(&[&NodeLifecycle]);
        let pod = world.get(POD_KEY).unwrap().to_string();
        assert!(pod.contains("Node n1 is not ready"), "{pod}");
        way_out(&mut world);
        assert!(!has_pod(&world));
    }
}

#[test]
fn a_claim_without_backups_holds_no_pod() {
    let (mut world, _) = cordoned_world(&json!({}));
    drain(&mut world, "db");
    assert!(!has_pod(&world));
    assert_eq!(request(&world), None);
}

#[test]
fn a_pod_stays_if_its_node_falls_silent_before_it_has_ended() {
    for (annotations, stays) in [(json!({INTERVAL: "1h"}), true), (json!({}), false)] {
        for options in [json!({}), json!({"gracePeriodSeconds": 0})] {
            let (mut world, _) = cordoned_world(&annotations);
            world.patch(POD_KEY, json!({"metadata": {"ownerReferences": null}}));
            let silent =
                json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": world.now});
            world.merge("nodes//n1", json!({"status": {"conditions": [silent]}}));
            evict(&mut world, "db", &options);
            world.now += Duration::from_secs(60);
            world.settle(&[&NodeLifecycle]);
            assert_eq!(has_pod(&world), stays, "{annotations} {options}");
            cordon(&mut world, "n1", false);
            world.settle(&[&NodeLifecycle]);
            assert!(!has_pod(&world));
        }
    }
}

/// The node reports its last backup. Returns whether the leader leaves that.
fn close(world: &mut World) -> bool {
    world.merge(
        CLAIM_KEY,
        json!({"metadata": {"annotations": {CLOSING_BACKUP: "last"}}}),
    );
    settle(world);
    world.get(CLAIM_KEY).unwrap()["metadata"]["annotations"][CLOSING_BACKUP].is_string()
}

#[test]
fn a_backup_is_the_last_only_on_a_drained_node_without_pods() {
    let (mut world, _) = cordoned_world(&json!({INTERVAL: "1h"}));
    assert!(!close(&mut world));
    world.remove(POD_KEY);
    assert!(close(&mut world));
    cordon(&mut world, "n1", false);
    assert!(!close(&mut world));
}

#[test]
fn a_claim_without_pods_moves_after_its_last_backup() {
    for (replicas, has_home, moves) in [(0, true, true), (1, true, false), (0, false, false)] {
        let (mut world, volume_key) = cordoned_world(&json!({FOLLOW_PODS: "true"}));
        cordon(&mut world, "n2", !has_home);
        let labels = json!({"app": "db"});
        let mut template = template(&labels, "db:1");
        template["spec"]["volumes"] =
            json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        world.create(
            "statefulsets.apps",
            json!({"metadata": {"name": "set", "namespace": "default"}, "spec": spec}),
        );
        world.remove(POD_KEY);
        settle(&mut world);
        let is_leaving =
            |world: &World| pending_move_id(&read_volume(world, &volume_key), "n1").is_some();
        assert!(!is_leaving(&world));
        close(&mut world);
        assert_eq!(is_leaving(&world), moves, "{replicas} {has_home}");
    }
}
