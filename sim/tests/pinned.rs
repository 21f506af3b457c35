//! Seeds that once failed, each with the bug that it found. These tests make sure that the bugs do not return.

use sim::run::play::{command, play_with};
use sim::run::scenarios::find;
use sim::world::faults::{Fault, Schedule};

/// Kinds of faults that were added after these seeds had failed.
const ADDED_LATER: [Fault; 2] = [Fault::Split, Fault::Link];

/// Plays a seed without the faults that were added later.
fn assert_passes(name: &str, seed: u64) {
    assert_passes_without(&ADDED_LATER, name, seed);
}

/// Plays a seed without the given kinds of faults, because they did not exist when it failed.
fn assert_passes_without(added_later: &[Fault], name: &str, seed: u64) {
    let scenario = find(name).expect("the scenario should exist");
    let drawn = scenario.plan(seed).schedule;
    let faults = drawn.faults().iter().copied();
    let old_schedule = Schedule::new(
        faults
            .filter(|planned| !added_later.contains(&planned.fault))
            .collect(),
    );
    if let Some(failure) = play_with(scenario, seed, Some(&old_schedule), true).failure {
        let command = command(scenario, seed);
        panic!("{name} {seed}: {failure}\n{command} --schedule '{old_schedule}'");
    }
}

/// A worker treated its own empty state as a replica, and answered requests instead of forwarding them.
#[test]
fn a_worker_forwards_requests_to_a_replica() {
    assert_passes("ten_nodes", 1);
}

/// A voter that was replaced while it was cut off kept its replica forever: it served old data, or no requests.
#[test]
fn a_replaced_voter_continues_as_a_worker() {
    assert_passes("voter_demoted", 1);
}

/// All seeds returned empty while their cluster lived on other nodes, and bootstrapped another cluster.
#[test]
fn empty_seeds_bootstrap_no_second_cluster() {
    assert_passes("spot_storm", 25);
}

/// A leader that was replaced while it was paused woke up and refused writes because of its old state.
#[test]
fn a_deposed_leader_does_not_refuse_writes_from_old_state() {
    assert_passes("spot_storm", 21);
}

/// The simulation's own watcher continued from revision 0, which means "any version".
#[test]
fn a_watcher_does_not_continue_from_revision_0() {
    assert_passes("leader_lost", 9);
}

/// All objects of a collection were deleted at one revision; a watcher that continued from between two of them missed
/// the rest.
#[test]
fn each_object_of_a_deleted_collection_has_a_revision() {
    assert_passes("spot_storm", 44);
    assert_passes("spot_storm", 57);
}

/// The deletion of a collection was planned again after a conflict, and deleted an object that had been re-created.
#[test]
fn deleting_a_collection_spares_objects_created_later() {
    assert_passes("spot_storm", 36);
}

/// The session of a node's previous process marked the node as silent after the next process had connected, and the
/// node stayed NotReady forever.
#[test]
fn a_node_that_answers_becomes_ready() {
    assert_passes("noticed_storm", 60_021);
}

/// A process restarted on a machine with a termination notice; until it had reported the notice again, the pods'
/// replacements were ended.
#[test]
fn a_termination_notice_outlives_a_process_restart() {
    assert_passes("noticed_storm", 60_053);
}

/// A dead voter and a leaving voter were replaced by two standbys, although both standbys had just died.
#[test]
fn living_voters_are_a_quorum_of_the_next_configuration() {
    assert_passes("noticed_storm", 80_072);
}

/// All seeds had become workers, and no worker could find the API any more.
#[test]
fn a_worker_finds_the_api_without_seeds() {
    assert_passes("noticed_storm", 70_001);
}

/// A pod was deleted after the snapshot from which a cluster was restored. It was neither started again nor removed.
#[test]
fn a_pod_whose_deletion_was_lost_starts_again() {
    assert_passes("unique_over", 4);
}

/// The scenario expected epoch 1, but the object store had saved the claim for that epoch and reported an error.
#[test]
fn an_epoch_whose_claim_reported_an_error_is_skipped() {
    assert_passes("late_survivor", 800_039);
}

/// A standby was added while a voter was only silent; the voter returned, and no member was removed.
#[test]
fn a_surplus_standby_is_removed_when_a_silent_voter_returns() {
    assert_passes_without(&[], "spot_storm", 1_000_262);
}

/// A voter and a standby died together. A tenth of a second later the standby replaced a living voter, although the
/// leader had seen both connections end.
#[test]
fn a_peer_with_a_closed_connection_does_not_become_a_voter() {
    assert_passes_without(&[], "noticed_storm", 1_000_231);
}

/// Two voters were replaced because they were silent, but became standbys for another ten seconds, because their Nodes
/// were still Ready.
#[test]
fn a_voter_replaced_for_silence_does_not_become_a_standby() {
    assert_passes_without(&[], "minority_lost", 1_100_060);
}

/// A client learned where a snapshot's history begins, but the process ended before the simulation had recorded it.
#[test]
fn the_begin_of_a_history_is_recorded_before_its_replica_ends() {
    assert_passes_without(&[], "spot_storm", 1_100_313);
}

/// The checker asked a paused leader of an earlier term which pods are wanted, instead of its successor.
#[test]
fn a_paused_leader_of_an_earlier_term_does_not_count() {
    assert_passes_without(&[], "noticed_storm", 1_200_222);
}

/// A machine was lost before its announced termination, and returned. A replacement for one of its pods became surplus.
#[test]
fn a_replacement_is_surplus_when_its_machine_returns() {
    assert_passes_without(&[], "noticed_storm", 1_300_201);
}
