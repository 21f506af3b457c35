//! Tests what a refill records, where it goes, and that a copy of its claim does not repeat it.

use kagero_records::backups::INTERVAL;
use kagero_records::claim_backups::Backup;
use kagero_records::losses::{CLOSING_BACKUP, Loss};
use kagero_records::volume_leases::{LEASE, VolumeLease};
use kagero_resource::cache::claim_phase::{FillAhead, Phase, Progress};
use kagero_resource::cache::storage::{
    LOCAL_PATH, NODE_LOST_POLICY, RECREATE_EMPTY, RESTORE_FROM, SELECTED_NODE,
};
use kagero_resource::request::FORMER_UIDS;
use serde_json::{Value, json};

use super::WRITER;
use super::attach_tests::{annotate, annotation, backup, create_volume, read_claim, settle_leader};
use super::follow_tests::{add_termination_notice, read_volume, shut_down};
use super::found::claim_generation;
use super::local_path::{folder_name, should_provision};
use super::refill::named_backup;
use super::tests::{CLAIM_KEY, claim, phase, run_pod_with_claim, world, world_with_bound_claim};
use crate::world::World;

fn enter(world: &mut World, volume_key: &str, phase: &Phase) {
    let volume = read_volume(world, volume_key);
    world.submit(&phase.volume_entry(&volume).request(&WRITER));
    settle_leader(world);
}

/// When the writes that the claim has lost begin.
fn losses(world: &World) -> Vec<Option<jiff::Timestamp>> {
    Vec::from_iter(Loss::of(&read_claim(world).metadata).map(|loss| loss.after))
}

#[test]
fn only_a_lost_folder_is_a_loss() {
    for (is_lost, has_backup) in [(false, true), (true, true), (true, false)] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let ordered = has_backup.then(|| backup(&read_claim(&world), 1, 0));
        if is_lost {
            world.remove("nodes//n1");
        }
        let given_up = Phase::GivenUp(ordered.as_ref().map(Backup::object));
        enter(&mut world, &volume_key, &given_up);
        let expected = is_lost.then(|| ordered.map(|backup| backup.time));
        assert_eq!(losses(&world), Vec::from_iter(expected));
    }
}

#[test]
fn a_closing_backup_lacks_nothing_until_the_node_goes_on() {
    for goes_on in [false, true] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let closing = backup(&read_claim(&world), 1, 0).object();
        if !goes_on {
            add_termination_notice(&mut world);
        }
        annotate(&mut world, CLOSING_BACKUP, &closing);
        world.remove("nodes//n1");
        enter(&mut world, &volume_key, &Phase::GivenUp(Some(closing)));
        assert_eq!(losses(&world).len(), usize::from(goes_on));
    }
}

#[test]
fn a_closing_backup_outlasts_a_bound_pod_only_if_that_cannot_start_without_a_leader() {
    for (is_shutdown, confirmed, stays) in [
        (true, Some(60), true),
        (true, None, false),
        (false, Some(60), false),
    ] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        run_pod_with_claim(&mut world, "db", "n1");
        if is_shutdown {
            shut_down(&mut world);
        } else {
            add_termination_notice(&mut world);
        }
        let lease = VolumeLease {
            confirmed,
            ..VolumeLease::default()
        };
        let leased = json!({"metadata": {"annotations": {LEASE: lease.encode()}}});
        world.merge(&volume_key, leased);
        let closing = backup(&read_claim(&world), 1, 0).object();
        annotate(&mut world, CLOSING_BACKUP, &closing);
        assert_eq!(annotation(&world, CLOSING_BACKUP) == closing, stays);
    }
}

#[test]
fn a_class_that_recreates_its_volumes_loses_nothing_unless_the_claim_has_backups() {
    for (interval, expected) in [("never", vec![]), ("1h", vec![None])] {
        let class = json!({
            "provisioner": LOCAL_PATH,
            "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": {NODE_LOST_POLICY: RECREATE_EMPTY},
        });
        let (mut world, _) = world_with_bound_claim(Some(class));
        annotate(&mut world, INTERVAL, interval);
        world.remove("nodes//n1");
        settle_leader(&mut world);
        assert_eq!(phase(&world, CLAIM_KEY), "Pending");
        assert_eq!(losses(&world), expected);
    }
}

#[test]
fn an_earlier_backup_in_place_of_a_damaged_one_is_a_loss() {
    let (mut world, volume_key) = world_with_bound_claim(None);
    let [used, ordered] = [1, 2].map(|sequence| backup(&read_claim(&world), sequence, 0));
    enter(
        &mut world,
        &volume_key,
        &Phase::GivenUp(Some(ordered.object())),
    );
    let folder = folder_name("pvc-x", &read_claim(&world).metadata);
    create_volume(&mut world, &folder, Some((RESTORE_FROM, &used.object())));
    assert_eq!(losses(&world), [Some(used.time)]);
}

#[test]
fn a_claim_switches_to_a_folder_that_was_filled_ahead_only_if_that_is_complete() {
    for (progress, node) in [
        (Progress::Filled, json!("n1")),
        (Progress::Filling, Value::Null),
    ] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let order = FillAhead {
            backup: backup(&read_claim(&world), 1, 0).object(),
            generation: 70,
        };
        for progress in [Progress::Ordered, progress] {
            let phase = Phase::FillingAhead(order.clone(), progress);
            enter(&mut world, &volume_key, &phase);
            let volume = read_volume(&world, &volume_key);
            assert_eq!(Phase::of(&read_claim(&world), Some(&volume)), phase);
        }
        enter(&mut world, &volume_key, &Phase::GivenUp(Some(order.backup)));
        assert_eq!(annotation(&world, SELECTED_NODE), node);
        let generation = claim_generation(&read_claim(&world), None);
        assert_eq!(generation == 70, !node.is_null());
    }
}

fn annotations(world: &World) -> Value {
    world.get(CLAIM_KEY).unwrap()["metadata"]["annotations"].clone()
}

#[test]
fn a_copy_obeys_the_backup_that_a_user_has_named_but_not_that_of_a_restore() {
    for (former_uids, edited, expected) in [
        (Some("u"), None, None),
        (Some("u"), Some("june"), Some("june")),
        (None, None, Some("january")),
    ] {
        let mut world = world(&["n1"]);
        world.create("persistentvolumeclaims", claim(json!({})));
        let restored = json!({FORMER_UIDS: former_uids, RESTORE_FROM: "january"});
        let restored = json!({"metadata": {"annotations": restored}});
        world.patch(CLAIM_KEY, restored);
        settle_leader(&mut world);
        assert_eq!(named_backup(&read_claim(&world)), Some("january"));
        let mut copy = claim(json!({}));
        copy["metadata"]["annotations"] = annotations(&world);
        copy["metadata"]["annotations"][RESTORE_FROM] = json!(edited.unwrap_or("january"));
        world.remove(CLAIM_KEY);
        world.create("persistentvolumeclaims", copy);
        settle_leader(&mut world);
        assert_eq!(named_backup(&read_claim(&world)), expected);
    }
}

#[test]
fn a_copy_of_a_claim_between_two_folders_begins_anew() {
    for phase in [Phase::Saved(70), Phase::GivenUp(Some("january".into()))] {
        let (mut world, volume_key) = world_with_bound_claim(None);
        enter(&mut world, &volume_key, &phase);
        annotate(&mut world, SELECTED_NODE, "n2");
        assert!(Phase::of(&read_claim(&world), None).is_between_folders());
        let mut copy = claim(json!({}));
        copy["metadata"]["annotations"] = annotations(&world);
        world.remove(CLAIM_KEY);
        world.create("persistentvolumeclaims", copy);
        assert!(!should_provision(&read_claim(&world), "n2"));
        settle_leader(&mut world);
        let copy = read_claim(&world);
        assert_eq!(Phase::of(&copy, None), Phase::Settled);
        assert_eq!(claim_generation(&copy, None), 0);
    }
}
