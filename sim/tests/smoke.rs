//! Plays one seed of each scenario (`pinned.rs` has those with ten machines), and checks that a seed gives the same
//! trace twice.

use sim::run::play::{command, divergence, play};
use sim::run::scenarios::find;

const SEED: u64 = 1;

/// Plays a seed, which must pass; returns its trace.
fn play_and_pass(name: &str, seed: u64) -> Vec<String> {
    let scenario = find(name).expect("the scenario should exist");
    let played = play(scenario, seed);
    if let Some(failure) = played.failure {
        let tail = played.lines[played.lines.len().saturating_sub(60)..].join("\n");
        panic!(
            "{name} {seed}: {failure}\n{tail}\n{}",
            command(scenario, seed)
        );
    }
    played.lines
}

fn assert_traced(lines: &[String], expected: &str) {
    let is_traced = lines.iter().any(|line| line.contains(expected));
    assert!(is_traced, "the trace has no {expected:?}");
}

#[test]
fn the_leaders_machine_vanishes_and_all_pods_run_again() {
    let lines = play_and_pass("leader_lost", SEED);
    assert_traced(&lines, "fault LoseMachine");
    assert_traced(&lines, "fault ReturnMachine");
    assert_traced(&lines, "settled");
}

#[test]
fn a_follower_vanishes_and_the_leader_stays() {
    play_and_pass("follower_lost", SEED);
}

#[test]
fn processes_restart_and_adopt_their_containers() {
    play_and_pass("process_restarts", SEED);
}

#[test]
fn a_rollout_continues_while_a_machine_vanishes() {
    play_and_pass("rolling_update", SEED);
}

#[test]
fn a_service_forwards_to_running_pods_while_a_machine_vanishes() {
    play_and_pass("services", SEED);
}

#[test]
fn each_index_of_a_job_ends_as_its_policy_says() {
    for seed in [SEED, SEED + 1] {
        play_and_pass("indexed_job", seed);
    }
}

#[test]
fn a_job_keeps_its_retries_in_a_storm_with_evictions() {
    play_and_pass("job_storm", SEED);
}

#[test]
fn budget_and_quota_hold_on_full_machines_in_a_storm() {
    assert_traced(&play_and_pass("full_house", SEED), "seen: a relaxed budget");
}

#[test]
fn deployments_that_are_deleted_in_a_storm_leave_nothing() {
    play_and_pass("deleted_owners", SEED);
}

#[test]
fn a_changed_config_map_reaches_its_pod() {
    play_and_pass("config_map", SEED);
}

#[test]
fn the_cloud_proves_deaths_for_replacement_and_recovery() {
    // Azure, AWS and Google Cloud, in whichever order.
    for seed in SEED..=SEED + 2 {
        play_and_pass("cloud_tells", seed);
    }
}

#[test]
fn a_completely_lost_cluster_restores_its_snapshot() {
    for seed in [SEED, SEED + 1] {
        let lines = play_and_pass("everything_lost", seed);
        assert_traced(&lines, "recovery point");
        assert_traced(&lines, "settled");
    }
}

#[test]
fn the_cluster_survives_losing_a_zone_and_then_two_voters() {
    play_and_pass("minority_lost", SEED);
}

#[test]
fn an_operator_recovers_from_the_loss_of_a_majority() {
    for seed in [SEED, SEED + 1] {
        assert_traced(&play_and_pass("majority_lost", seed), "settled");
    }
}

#[test]
fn a_leader_that_is_cut_off_steps_down_and_rejoins() {
    play_and_pass("partition", SEED);
}

#[test]
fn a_leader_with_notice_is_replaced_before_its_machine_goes() {
    let lines = play_and_pass("noticed_eviction", SEED);
    assert_traced(&lines, "leadership transferred to");
    assert_traced(&lines, "replaced all pods in");
}

#[test]
fn the_cluster_survives_a_storm_with_termination_notices() {
    let lines = play_and_pass("noticed_storm", SEED);
    assert_traced(&lines, "is taken away as");
}

#[test]
fn unique_pods_run_once_whatever_happens() {
    let lines = play_and_pass("unique_pods", SEED);
    assert_traced(&lines, "the user deletes db-");
    assert_traced(&lines, "settled");
}

#[test]
fn unique_pods_run_once_over_a_change_of_epochs() {
    for seed in [SEED, SEED + 1] {
        assert_traced(&play_and_pass("unique_over", seed), "settled");
    }
}

#[test]
fn the_cluster_survives_a_minute_of_faults() {
    let lines = play_and_pass("spot_storm", SEED);
    assert_traced(&lines, "seen: the storm's end");
    assert_traced(&lines, "settled");
}

#[test]
fn equal_seeds_give_equal_traces_and_different_seeds_do_not() {
    let (first, second) = (
        play_and_pass("leader_lost", SEED),
        play_and_pass("leader_lost", SEED),
    );
    assert_eq!(divergence(&first, &second), None);
    assert_ne!(first, play_and_pass("leader_lost", SEED + 1));
}

#[test]
fn a_storm_with_real_tls_repeats_and_the_leader_gets_forged_reports() {
    let [first, second] = [SEED; 2].map(|seed| play_and_pass("tls_storm", seed));
    assert_traced(&first, "a worker spoke of pods that it does not have");
    assert_eq!(divergence(&first, &second), None);
}
