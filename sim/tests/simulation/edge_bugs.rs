//! Plants one bug at a time in the simulated disk, runtime or network of a scenario. The checker that is meant for
//! the bug's effect must find it, before any other check does.

use sim::run::play::play_with_edge_bug;
use sim::run::scenarios::find;
use sim::world::edges::EdgeBug;

/// A bug has an effect only in a seed with the right action. It must be found within this many seeds.
const SEEDS_MAX: u64 = 10;

/// Plays seeds until one fails, and checks the failure's text.
fn assert_found(scenario: &str, bug: EdgeBug, expected: &str) {
    let scenario = find(scenario).expect("the scenario should exist");
    // Odd seeds have no object store, which would make up for a copy that a disk has dropped.
    let mut seeds = (0..SEEDS_MAX).map(|index| 2 * index + 1);
    let first_failure =
        seeds.find_map(|seed| Some((seed, play_with_edge_bug(scenario, seed, bug).failure?)));
    let (seed, failure) = first_failure.expect("a seed should fail");
    assert!(failure.contains(expected), "seed {seed}: {failure}");
}

#[test]
fn a_copy_that_is_dropped_at_a_clean_stop_is_found() {
    assert_found(
        "operators",
        EdgeBug::DropsLastCopy,
        "a write is lost without a power cut",
    );
}

#[test]
fn a_folder_with_old_content_is_found() {
    assert_found(
        "operators",
        EdgeBug::ReturnsOldFolders,
        "a pod sees old data",
    );
}

#[test]
fn a_pod_on_a_folder_that_is_older_than_a_backup_is_found() {
    assert_found(
        "copies",
        EdgeBug::RollbackSparesRecords,
        "a pod sees old data",
    );
}

#[test]
fn a_loss_that_is_on_no_list_is_found() {
    assert_found(
        "copies",
        EdgeBug::AcknowledgesLosses,
        "writes are lost in silence",
    );
}

#[test]
fn a_stopped_pod_that_continues_to_write_is_found() {
    assert_found(
        "operators",
        EdgeBug::LeavesWriterRunning,
        "two pods write to the volume",
    );
}

#[test]
fn a_pod_that_outlives_the_lease_of_its_volume_is_found() {
    assert_found(
        "restores",
        EdgeBug::FenceKillsNothing,
        "two pods write to the volume",
    );
}

#[test]
fn a_second_holder_of_an_address_is_found() {
    assert_found(
        "moving_addresses",
        EdgeBug::HolderHearsNoRival,
        "must have exactly one holder",
    );
}

#[test]
fn a_pod_that_outlives_the_lease_of_its_disk_is_found() {
    assert_found("disks", EdgeBug::FenceKillsNothing, "a pod sees old data");
}
