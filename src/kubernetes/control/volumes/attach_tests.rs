//! Tests what a claim does about folders that nodes have found, and about a volume that is not yet what it must be.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_records::claim_backups::{Backup, ClaimBackups, REFILL_FROM};
use kagero_resource::cache::storage::{
    ATTACH, AWAITS_SNAPSHOT, GENERATION, RESTORE, RESTORE_FROM, SELECTED_NODE, START_EMPTY,
    USE_FOLDER, class_of,
};
use serde_json::{Value, json};

use super::found::{Attachment, FoundFolder};
use super::local_path::{create_annotated_volume_request, mark_in_snapshot_request, volume_name};
use super::refill::{GIVEN_UP_ON, backup_for};
use super::tests::{
    CLAIM_KEY, claim, phase, run_pod_with_claim, select_node, settle, world, world_with_bound_claim,
};
use super::{VolumeClaims, Volumes};
use crate::world::{Reconcile, World, key};

/// Runs the controllers, but no node.
pub(super) fn settle_leader(world: &mut World) {
    world.settle(&[&VolumeClaims, &Volumes]);
}

pub(super) fn read_claim(world: &World) -> PersistentVolumeClaim {
    (**world
        .cache
        .get::<PersistentVolumeClaim>(&key("data"))
        .unwrap())
    .clone()
}

pub(super) fn annotation(world: &World, name: &str) -> Value {
    world.get(CLAIM_KEY).unwrap()["metadata"]["annotations"][name].clone()
}

pub(super) fn annotate(world: &mut World, name: &str, value: &str) {
    world.patch(
        CLAIM_KEY,
        json!({"metadata": {"annotations": {name: value}}}),
    );
    settle_leader(world);
}

/// Lets `n2` announce a folder of the claim `data`. Returns the folder's name.
pub(super) fn announce(world: &mut World, claim_uid: &str, generation: u64) -> String {
    let found = FoundFolder {
        node: "n2".into(),
        folder: format!("pvc-{claim_uid}_default_data_{generation}"),
        claim: key("data"),
        claim_uid: claim_uid.into(),
        generation,
    };
    world.submit(&found.announce_request(&format!("/n2/{}", found.folder)));
    settle_leader(world);
    found.folder
}

/// Lets `n2` create the claim's volume.
pub(super) fn create_volume(world: &mut World, folder: &str, extra: Option<(&str, &str)>) {
    let claim = read_claim(world);
    let class = class_of(&world.cache, &claim).unwrap().clone();
    let path = format!("/n2/{folder}");
    world.submit(&create_annotated_volume_request(
        &claim, &class, "n2", &path, extra,
    ));
    settle_leader(world);
}

#[test]
fn a_newer_folder_of_the_same_claim_replaces_its_volume_once_its_pods_have_ended() {
    let (mut world, volume_key) = world_with_bound_claim(None);
    world.patch(
        &volume_key,
        json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
    );
    run_pod_with_claim(&mut world, "db", "n1");
    let uid = read_claim(&world).metadata.uid.unwrap();
    let folder = announce(&mut world, &uid, 70);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    assert_eq!(annotation(&world, SELECTED_NODE), "n2");
    assert_eq!(annotation(&world, GIVEN_UP_ON), "n1");
    assert!(world.get(&volume_key).is_some(), "the pod has not ended");
    world.remove_terminating_pods();
    settle_leader(&mut world);
    assert!(world.pods().is_empty() && world.get(&volume_key).is_none());

    create_volume(&mut world, &folder, Some((GENERATION, "71")));
    assert_eq!(
        settle(&mut world),
        Vec::<String>::new(),
        "no folder is removed"
    );
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    assert_eq!(annotation(&world, ATTACH), Value::Null);
    assert_eq!(
        world.cluster_scoped_names::<PersistentVolume>(),
        [format!("pvc-{uid}")]
    );
    assert_eq!(
        world.get(&volume_key).unwrap()["spec"]["persistentVolumeReclaimPolicy"],
        "Retain"
    );
    announce(&mut world, &uid, 69);
    assert_eq!(
        annotation(&world, ATTACH),
        Value::Null,
        "an older folder changes nothing"
    );
}

#[test]
fn a_bound_claim_takes_a_doubtful_folder_only_by_the_operators_choice() {
    for is_same_claim in [true, false] {
        let (mut world, _) = world_with_bound_claim(None);
        let uid = read_claim(&world).metadata.uid.unwrap();
        let folder = if is_same_claim {
            announce(&mut world, &uid, 0)
        } else {
            announce(&mut world, "former", 70)
        };
        assert_eq!(phase(&world, CLAIM_KEY), "Bound");
        annotate(&mut world, USE_FOLDER, &folder);
        let generation = world.now.as_second() as u64;
        let attachment = Attachment::of(&read_claim(&world).metadata);
        assert_eq!(attachment, Some(Attachment { folder, generation }));
        assert_eq!(annotation(&world, USE_FOLDER), Value::Null);
    }
}

#[test]
fn a_new_claim_does_not_start_empty_on_any_node_while_a_folder_with_its_name_is_found() {
    let mut world = world(&["n1", "n2"]);
    let folder = announce(&mut world, "former", 0);
    world.create("persistentvolumeclaims", claim(json!({})));
    select_node(&mut world, "n1");
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    let event = world.events.last().unwrap();
    assert!(
        event.starts_with("FolderFound") && event.contains(&format!("{USE_FOLDER}={folder}")),
        "{event}"
    );
    annotate(&mut world, USE_FOLDER, START_EMPTY);
    assert_eq!(
        settle(&mut world),
        Vec::<String>::new(),
        "no folder is removed"
    );
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    assert_eq!(world.cluster_scoped_names::<PersistentVolume>().len(), 1);
}

#[test]
fn a_moved_volume_is_bound_only_when_a_snapshot_has_it() {
    let mut world = world(&["n1", "n2"]);
    world.create("persistentvolumeclaims", claim(json!({})));
    world.merge(
        CLAIM_KEY,
        json!({"metadata": {"annotations": {RESTORE: "70"}}}),
    );
    annotate(&mut world, SELECTED_NODE, "n2");
    create_volume(&mut world, "moved", Some((AWAITS_SNAPSHOT, "true")));
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    let name = volume_name(&read_claim(&world).metadata);
    let volume = world.get(&format!("persistentvolumes//{name}")).unwrap();
    let meta = serde_json::from_value(volume["metadata"].clone()).unwrap();
    world.submit(&mark_in_snapshot_request(&meta));
    settle_leader(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
}

/// A node of an earlier release ignores the annotation.
#[test]
fn a_claim_that_asks_for_a_backup_is_not_bound_to_an_empty_volume() {
    let backup = "backups/volumes/default/data/1";
    for (extra, expected) in [(None, "Pending"), (Some((RESTORE_FROM, backup)), "Bound")] {
        let mut world = world(&["n1", "n2"]);
        world.create("persistentvolumeclaims", claim(json!({})));
        annotate(&mut world, RESTORE_FROM, backup);
        annotate(&mut world, SELECTED_NODE, "n2");
        create_volume(&mut world, "first", extra);
        assert_eq!(phase(&world, CLAIM_KEY), expected);
    }
}

pub(super) fn backup(claim: &PersistentVolumeClaim, sequence: u64, generation: u64) -> Backup {
    let uid = claim.metadata.uid.as_ref().unwrap();
    Backup::parse(&format!(
        "backups/volumes/default/data/{sequence:06}_20270101T000000Z_{uid}_{generation}_0a"
    ))
    .unwrap()
}

#[test]
fn a_refill_waits_for_the_pods_and_outranks_all_earlier_folders_and_their_late_backups() {
    let (mut world, volume_key) = world_with_bound_claim(None);
    run_pod_with_claim(&mut world, "db", "n1");
    // It is of a folder that the state has forgotten, on a machine whose clock was ahead.
    let generation = world.now.as_second() as u64 + 1_000;
    let ordered = backup(&read_claim(&world), 1, generation);
    world.patch(
        &volume_key,
        json!({"metadata": {"annotations": {REFILL_FROM: ordered}}}),
    );
    settle_leader(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    assert!(world.get(&volume_key).is_some(), "the pod has not ended");
    world.remove_terminating_pods();
    assert_eq!(settle(&mut world), [""; 0], "no folder is removed");
    assert!(world.pods().is_empty() && world.get(&volume_key).is_none());

    annotate(&mut world, SELECTED_NODE, "n2");
    let (claim, name) = (read_claim(&world), ordered.object());
    create_volume(&mut world, "outdated", Some((RESTORE_FROM, &name)));
    assert!(world.get(&volume_key).is_none());
    let folder = format!(
        "{}_default_data_{}",
        volume_name(&claim.metadata),
        generation + 1
    );
    create_volume(&mut world, &folder, Some((RESTORE_FROM, &name)));
    announce(&mut world, &ordered.uid, generation);
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    assert_eq!(annotation(&world, REFILL_FROM), Value::Null);

    let volume = serde_json::from_value(world.get(&volume_key).unwrap()).unwrap();
    let (late, own) = (
        backup(&claim, 2, generation),
        backup(&claim, 3, generation + 1),
    );
    for (newest, expected) in [(late, ordered), (own.clone(), own)] {
        let record = ClaimBackups {
            newest: Some(newest),
            ..ClaimBackups::default()
        };
        assert_eq!(
            backup_for(&claim.metadata, Some(&volume), &record),
            Some(expected)
        );
    }
}

#[test]
fn a_refill_is_not_bound_to_the_empty_folder_of_an_earlier_release() {
    let (mut world, volume_key) = world_with_bound_claim(None);
    let ordered = backup(&read_claim(&world), 1, 0);
    world.patch(
        &volume_key,
        json!({"metadata": {"annotations": {REFILL_FROM: ordered}}}),
    );
    settle(&mut world);
    select_node(&mut world, "n2");
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Pending");
    assert!(world.events.last().unwrap().starts_with("RestoreFailed"));
}

#[test]
fn a_new_claim_gets_its_volume_on_the_node_of_a_pod_that_is_bound_already() {
    let mut world = world(&["n1", "n2"]);
    run_pod_with_claim(&mut world, "db", "n2");
    world.create("persistentvolumeclaims", claim(json!({})));
    settle(&mut world);
    assert_eq!(phase(&world, CLAIM_KEY), "Bound");
    assert_eq!(annotation(&world, SELECTED_NODE), "n2");
}

#[test]
fn a_chosen_name_means_the_original_and_not_its_clone() {
    for (clone, original) in [("n2", "n3"), ("n3", "n2")] {
        let (mut world, _) = world_with_bound_claim(None);
        let claim_uid = read_claim(&world).metadata.uid.unwrap();
        let folder = format!("pvc-{claim_uid}_default_data");
        for (node, original) in [(clone, Some(original)), (original, None)] {
            let found = FoundFolder {
                node: node.into(),
                folder: folder.clone(),
                claim: key("data"),
                claim_uid: claim_uid.clone(),
                generation: 0,
            };
            world.submit(&found.announce_copy_request(&format!("/disk/{folder}"), original));
        }
        annotate(&mut world, USE_FOLDER, &folder);
        assert_eq!(annotation(&world, SELECTED_NODE), original);
    }
}
