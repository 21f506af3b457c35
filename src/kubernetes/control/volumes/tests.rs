//! Tests PersistentVolumeClaims ("claims") and their volumes from creation to deletion. A provisioned volume is a
//! folder on a node. The helper `settle` simulates the nodes, which create and remove these folders.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{
    NODE_LOST_POLICY, RECREATE_EMPTY, SELECTED_NODE, SIZE_ENFORCED, SIZE_POLICY, class_of,
};
use serde_json::{Value, json};

use super::local_path::{self, FolderAction, folder_action, should_provision};
use super::{DrainedPods, EphemeralVolumes, VolumeClaims, Volumes};
use crate::Bootstrap;
use crate::world::{Reconcile, World, key};

pub(super) const CLAIM_KEY: &str = "persistentvolumeclaims/default/data";

pub(super) fn world(nodes: &[&str]) -> World {
    let mut world = World::new();
    for node in nodes {
        add_node(&mut world, node);
    }
    world.settle(&[&Bootstrap::default()]);
    world
}

fn add_node(world: &mut World, name: &str) {
    let labels = json!({"kubernetes.io/hostname": name});
    world.create(
        "nodes",
        json!({"metadata": {"name": name, "labels": labels}}),
    );
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": world.now});
    world.merge(
        &format!("nodes//{name}"),
        json!({"status": {"conditions": [ready]}}),
    );
}

pub(super) fn claim(overrides: Value) -> Value {
    let mut spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json_patch::merge(&mut spec, &overrides);
    json!({"metadata": {"name": "data", "namespace": "default"}, "spec": spec})
}

fn host_path_volume(name: &str, size: &str, overrides: Value) -> Value {
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": size},
        "hostPath": {"path": format!("/data/{name}")},
        "storageClassName": "manual",
    });
    json_patch::merge(&mut spec, &overrides);
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Reconciles everything, and sends the requests that the nodes would send. Returns the names of the volumes whose
/// folders were removed.
pub(super) fn settle(world: &mut World) -> Vec<String> {
    let mut removed = Vec::new();
    loop {
        world.settle(&[&VolumeClaims, &Volumes, &EphemeralVolumes, &DrainedPods]);
        let cache = world.cache.clone();
        let mut requests = Vec::new();
        let nodes: Vec<String> = cache
            .list::<k8s_openapi::api::core::v1::Node>()
            .map(|(key, _)| key.name.clone())
            .collect();
        for node in &nodes {
            for (_, claim) in cache.list::<PersistentVolumeClaim>() {
                let volume_key = ObjectKey::new("", local_path::volume_name(&claim.metadata));
                if should_provision(claim, node)
                    && cache.get::<PersistentVolume>(&volume_key).is_none()
                {
                    let class = class_of(&cache, claim).unwrap();
                    requests.push(local_path::create_volume_request(
                        claim,
                        class,
                        node,
                        &format!(
                            "/{node}/{}",
                            local_path::folder_name(&volume_key.name, &claim.metadata)
                        ),
                    ));
                }
            }
            for (key, volume) in cache.list::<PersistentVolume>() {
                if let Some(folder_action) = folder_action(volume, node) {
                    if folder_action == FolderAction::Remove {
                        removed.push(key.name.clone());
                    }
                    requests.push(local_path::remove_finalizer_request(volume));
                }
            }
        }
        if requests.is_empty() {
            return removed;
        }
        for request in &requests {
            world.submit(request);
        }
    }
}

pub(super) fn phase(world: &World, key: &str) -> String {
    let object = world.get(key).unwrap_or_else(|| panic!("{key} is gone"));
    object["status"]["phase"].as_str().unwrap().to_owned()
}

pub(super) fn run_pod_with_claim(world: &mut World, pod: &str, node: &str) {
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    world.create(
        "pods",
        json!({"metadata": {"name": pod, "namespace": "default"}, "spec": spec}),
    );
    world.run_pod(pod, node);
}

pub(super) fn select_node(world: &mut World, node: &str) {
    world.patch(
        CLAIM_KEY,
        json!({"metadata": {"annotations": {SELECTED_NODE: node}}}),
    );
}

/// A world with one claim whose volume is a folder on `n1`. The claim uses `class`, or the default StorageClass if
/// `class` is `None`. Also returns the store key of the volume.
pub(super) fn world_with_bound_claim(class: Option<Value>) -> (World, String) {
    let mut world = world(&["n1", "n2"]);
    let class_name = class.map(|mut class| {
        class["metadata"] = json!({"name": "custom"});
        world.create("storageclasses.storage.k8s.io", class);
        "custom"
    });
    let uid = world.create(
        "persistentvolumeclaims",
        claim(json!({"storageClassName": class_name})),
    );
    settle(&mut world);
    select_node(&mut world, "n1");
    settle(&mut world);
    (world, format!("persistentvolumes//pvc-{uid}"))
}

#[test]
fn a_claim_waits_for_its_first_pod_and_then_gets_a_folder_on_its_node() {
    let mut world = world(&["n1", "n2"]);
    let uid = world.create("persistentvolumeclaims", claim(json!({})));
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["spec"]["storageClassName"],
        "local-path"
    );
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    let expected_event =
        "WaitForFirstConsumer waiting for first consumer to be created before binding";
    assert_eq!(
        world.events,
        [expected_event],
        "the Event should be written once"
    );
    select_node(&mut world, "n2");
    settle(&mut world);
    let claim = world.get(CLAIM_KEY).unwrap();
    assert_eq!(claim["status"]["phase"], "Bound");
    assert_eq!(claim["status"]["capacity"]["storage"], "1Gi");
    assert_eq!(
        claim["status"]["conditions"],
        Value::Null,
        "the waiting condition should be removed"
    );
    assert_eq!(claim["spec"]["volumeName"], format!("pvc-{uid}"));
    let volume = world.get(&format!("persistentvolumes//pvc-{uid}")).unwrap();
    assert_eq!(volume["status"]["phase"], "Bound");
    let term = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    assert_eq!(term["matchExpressions"][0]["values"], json!(["n2"]));
}

#[test]
fn a_deleted_claim_and_its_folder_stay_until_no_pod_uses_the_claim() {
    let (mut world, volume) = world_with_bound_claim(None);
    run_pod_with_claim(&mut world, "db", "n1");
    world.delete(CLAIM_KEY, "Background");
    world.delete(&volume, "Background");
    assert!(
        settle(&mut world).is_empty(),
        "no folder should be removed yet"
    );
    assert!(
        world.get(CLAIM_KEY).is_some() && world.get(&volume).is_some(),
        "the claim and the volume should stay while a pod uses them"
    );
    world.remove("pods/default/db");
    assert_eq!(settle(&mut world).len(), 1, "the folder should be removed");
    assert!(world.get(CLAIM_KEY).is_none() && world.get(&volume).is_none());
}

#[test]
fn a_retained_volume_stays_with_its_data() {
    let class = json!({"provisioner": "rancher.io/local-path", "reclaimPolicy": "Retain", "volumeBindingMode": "WaitForFirstConsumer"});
    let (mut world, volume) = world_with_bound_claim(Some(class));
    world.delete(CLAIM_KEY, "Background");
    assert!(settle(&mut world).is_empty(), "no folder should be removed");
    assert_eq!(phase(&world, &volume), "Released");
    world.delete(&volume, "Background");
    assert!(settle(&mut world).is_empty(), "the folder should be kept");
    assert!(world.get(&volume).is_none());
}

#[test]
fn a_larger_storage_request_expands_the_volume_and_the_claim() {
    let (mut world, volume) = world_with_bound_claim(None);
    world.patch(
        CLAIM_KEY,
        json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}}),
    );
    settle(&mut world);
    assert_eq!(
        world.get(&volume).unwrap()["spec"]["capacity"]["storage"],
        "3Gi"
    );
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["status"]["capacity"]["storage"],
        "3Gi"
    );
}

#[test]
fn a_claim_waits_for_its_lost_node_to_return() {
    let (mut world, volume) = world_with_bound_claim(None);
    world.remove("nodes//n1");
    settle(&mut world);
    let event = world.events.last().unwrap();
    assert!(
        event.starts_with("NodeLost Its volume pvc-") && event.contains("on node n1"),
        "{event}"
    );
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    add_node(&mut world, "n1");
    settle(&mut world);
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["status"]["conditions"],
        Value::Null,
        "the condition should be removed when the node is back"
    );
    world.remove("nodes//n1");
    world.delete(CLAIM_KEY, "Background");
    settle(&mut world);
    assert!(
        world.get(&volume).is_none(),
        "deleting the claim should delete the volume"
    );
    assert!(
        world.events.last().unwrap().starts_with("FolderLeft"),
        "{:?}",
        world.events
    );
}

#[test]
fn the_policy_recreate_empty_replaces_a_lost_nodes_volume_with_an_empty_one() {
    let class = json!({
        "provisioner": "rancher.io/local-path",
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {NODE_LOST_POLICY: RECREATE_EMPTY},
    });
    let (mut world, volume) = world_with_bound_claim(Some(class));
    let unknown_condition =
        json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": world.now});
    world.merge(
        "nodes//n1",
        json!({"status": {"conditions": [unknown_condition]}}),
    );
    settle(&mut world);
    assert_eq!(
        phase(&world, CLAIM_KEY),
        "Bound",
        "the claim should stay bound before the timeout"
    );
    world.advance_clock(Duration::from_secs(301));
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    assert!(world.get(&volume).is_none());
    assert!(
        world
            .events
            .iter()
            .any(|event| event.starts_with("VolumeRecreated Node n1 has been silent"))
    );
    select_node(&mut world, "n2");
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    let term =
        &world.get(&volume).unwrap()["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    assert_eq!(term["matchExpressions"][0]["values"], json!(["n2"]));
}

#[test]
fn a_volume_has_a_size_limit_only_if_its_class_enforces_sizes() {
    let class = |parameters: Value| {
        json!({
            "provisioner": "rancher.io/local-path",
            "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": parameters,
        })
    };
    for (parameters, expected) in [
        (json!({}), None),
        (json!({SIZE_POLICY: SIZE_ENFORCED}), Some(1 << 30)),
    ] {
        let (world, volume) = world_with_bound_claim(Some(class(parameters)));
        let volume: PersistentVolume = serde_json::from_value(world.get(&volume).unwrap()).unwrap();
        assert_eq!(local_path::enforced_size(&volume), expected);
    }
}

#[test]
fn a_claim_takes_the_smallest_free_volume_that_fits() {
    let mut world = world(&["n1"]);
    for (name, size, overrides) in [
        ("tiny", "1Mi", json!({})),
        ("large", "9Gi", json!({})),
        ("fits", "2Gi", json!({})),
        ("other", "1Gi", json!({"storageClassName": "x"})),
        ("shared", "1Gi", json!({"accessModes": ["ReadOnlyMany"]})),
        (
            "taken",
            "1Gi",
            json!({"claimRef": {"namespace": "default", "name": "another"}}),
        ),
    ] {
        world.create("persistentvolumes", host_path_volume(name, size, overrides));
    }
    world.create(
        "persistentvolumeclaims",
        claim(json!({"storageClassName": "manual"})),
    );
    settle(&mut world);
    assert_eq!(world.get(CLAIM_KEY).unwrap()["spec"]["volumeName"], "fits");
    assert_eq!(
        world.get(CLAIM_KEY).unwrap()["status"]["capacity"]["storage"],
        "2Gi"
    );
    assert_eq!(phase(&world, "persistentvolumes//fits"), "Bound");
    assert_eq!(phase(&world, "persistentvolumes//large"), "Available");
    world.delete(CLAIM_KEY, "Background");
    settle(&mut world);
    assert_eq!(
        phase(&world, "persistentvolumes//fits"),
        "Released",
        "the default reclaim policy should be Retain"
    );
}

#[test]
fn a_claim_and_a_volume_are_bound_if_either_names_the_other() {
    let mut world = world(&["n1"]);
    let reserved_for_claim = json!({"claimRef": {"namespace": "default", "name": "data"}});
    world.create(
        "persistentvolumes",
        host_path_volume("mine", "5Gi", reserved_for_claim),
    );
    world.create(
        "persistentvolumes",
        host_path_volume("fits", "1Gi", json!({})),
    );
    world.create(
        "persistentvolumeclaims",
        claim(json!({"storageClassName": "manual"})),
    );
    settle(&mut world);
    assert_eq!(world.get(CLAIM_KEY).unwrap()["spec"]["volumeName"], "mine");
    let spec_with_volume_name = json!({"storageClassName": "manual", "volumeName": "fits"});
    let mut other_claim = claim(spec_with_volume_name);
    other_claim["metadata"]["name"] = json!("other");
    world.create("persistentvolumeclaims", other_claim);
    settle(&mut world);
    assert_eq!(
        phase(&world, "persistentvolumeclaims/default/other"),
        "Bound"
    );
    assert_eq!(phase(&world, "persistentvolumes//fits"), "Bound");
}

#[test]
fn a_claim_reports_why_it_gets_no_volume() {
    for (class, expected) in [
        (
            "",
            "FailedBinding no persistent volumes available for this claim and no storage class is set",
        ),
        (
            "fast",
            concat!(
                r#"ProvisioningFailed storageclass.storage.k8s.io "fast" not found. Create it with `echo '{"apiVersion":"#,
                r#""storage.k8s.io/v1","kind":"StorageClass","metadata":{"name":"fast"},"provisioner":"#,
                r#""rancher.io/local-path","volumeBindingMode":"WaitForFirstConsumer"}' | kubectl create -f -` "#,
                "to keep its volumes in folders on the nodes' disks"
            ),
        ),
    ] {
        let mut world = world(&["n1"]);
        world.create(
            "persistentvolumeclaims",
            claim(json!({"storageClassName": class})),
        );
        settle(&mut world);
        assert_eq!(world.events, [expected]);
    }
}

#[test]
fn an_ephemeral_volume_gets_a_claim_owned_by_its_pod() {
    let mut world = world(&["n1"]);
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": claim(json!({}))["spec"]});
    let volume = json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    let uid = world.create(
        "pods",
        json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec}),
    );
    settle(&mut world);
    let claim = world
        .cache
        .get::<PersistentVolumeClaim>(&key("p-scratch"))
        .unwrap();
    assert_eq!(
        claim.metadata.owner_references.as_ref().unwrap()[0].uid,
        uid
    );
    assert_eq!(claim.metadata.labels.as_ref().unwrap()["a"], "b");
}
