//! Plays most simulation scenarios with one to three random seeds, and checks that a seed gives the same trace twice.
//! `pinned.rs` plays some of the other scenarios.
//!
//! A *storm* is a minute of random faults. A *termination notice* is the cloud's warning before it removes a machine. A *unique pod* must never run on two machines at once. An *epoch* is a generation of the cluster; a recovery begins a new epoch.

use sim::measure::page::Page;
use sim::run::play::{divergence, play, play_with, repeat_command};
use sim::run::scenarios::find;

const SEED: u64 = 1;
/// How many lines from the end of the trace a failed test prints.
const TAIL_LINES: usize = 60;

/// Plays a seed, which must pass; returns its trace.
fn play_passing_seed(name: &str, seed: u64) -> Vec<String> {
    let scenario = find(name).expect("the scenario should exist");
    let run_result = play(scenario, seed);
    if let Some(failure) = run_result.failure {
        let tail = run_result.lines[run_result.lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        panic!(
            "{name} {seed}: {failure}\n{tail}\n{}",
            repeat_command(scenario, seed)
        );
    }
    run_result.lines
}

fn assert_trace_contains(lines: &[String], expected: &str) {
    let has_expected_line = lines.iter().any(|line| line.contains(expected));
    assert!(has_expected_line, "the trace has no {expected:?}");
}

#[test]
fn all_pods_run_again_after_the_leaders_machine_vanishes() {
    let lines = play_passing_seed("leader_lost", SEED);
    assert_trace_contains(&lines, "fault LoseMachine");
    assert_trace_contains(&lines, "fault ReturnMachine");
    assert_trace_contains(&lines, "settled");
}

#[test]
fn the_leader_stays_when_a_follower_vanishes() {
    play_passing_seed("follower_lost", SEED);
}

#[test]
fn processes_restart_and_adopt_their_containers() {
    play_passing_seed("process_restarts", SEED);
}

#[test]
fn a_rollout_continues_while_a_machine_vanishes() {
    play_passing_seed("rolling_update", SEED);
}

#[test]
fn a_service_forwards_to_running_pods_while_a_machine_vanishes() {
    play_passing_seed("services", SEED);
}

#[test]
fn an_address_moves_in_time_and_ends_with_one_holder() {
    play_passing_seed("moving_addresses", SEED);
}

#[test]
fn the_list_of_problems_is_empty_exactly_if_all_is_in_order() {
    assert_trace_contains(
        &play_passing_seed("problems", SEED),
        "problems: all in order",
    );
}

#[test]
fn a_volume_comes_back_from_its_backup_and_never_has_two_writers() {
    assert_trace_contains(
        &play_passing_seed("restores", SEED),
        "restores: failed over",
    );
}

#[test]
fn a_rolled_back_disk_starts_no_pod_until_somebody_decides() {
    assert_trace_contains(
        &play_passing_seed("copies", 4),
        "the operator reads [VolumeOutdated",
    );
}

#[test]
fn a_disk_follows_its_pod_and_never_has_two_writers() {
    assert_trace_contains(
        &play_passing_seed("disks", SEED),
        "seen: a writer for each disk",
    );
}

#[test]
fn each_index_of_a_job_ends_as_its_policy_says() {
    for seed in [SEED, SEED + 1] {
        play_passing_seed("indexed_job", seed);
    }
}

#[test]
fn a_job_keeps_its_retries_in_a_storm_with_evictions() {
    play_passing_seed("job_storm", SEED);
}

#[test]
fn disruption_budgets_and_quotas_are_respected_on_full_machines_in_a_storm() {
    assert_trace_contains(
        &play_passing_seed("full_house", SEED),
        "seen: a relaxed budget",
    );
}

#[test]
fn deployments_that_are_deleted_in_a_storm_leave_no_dependents() {
    play_passing_seed("deleted_owners", SEED);
}

#[test]
fn a_changed_config_map_reaches_its_pod() {
    play_passing_seed("config_map", SEED);
}

#[test]
fn the_cluster_recovers_when_the_cloud_reports_that_machines_have_stopped() {
    // Three consecutive seeds select all three providers: Azure, AWS and Google Cloud.
    for seed in SEED..=SEED + 2 {
        play_passing_seed("cloud_tells", seed);
    }
}

#[test]
fn the_application_returns_after_all_machines_are_evicted_and_started_from_outside() {
    let lines = play_passing_seed("spot_all_evicted", SEED);
    assert_trace_contains(&lines, "the timer starts");
    assert_trace_contains(&lines, "seen: all pods running again");
}

#[test]
fn a_completely_lost_cluster_restores_its_snapshot() {
    for seed in [SEED, SEED + 1] {
        let lines = play_passing_seed("everything_lost", seed);
        assert_trace_contains(&lines, "recovery point");
        assert_trace_contains(&lines, "settled");
    }
}

#[test]
fn the_cluster_survives_losing_a_zone_and_then_two_voters() {
    play_passing_seed("minority_lost", SEED);
}

#[test]
fn an_operator_recovers_from_the_loss_of_a_majority() {
    for seed in [SEED, SEED + 1] {
        assert_trace_contains(&play_passing_seed("majority_lost", seed), "settled");
    }
}

#[test]
fn a_leader_that_is_cut_off_steps_down_and_rejoins() {
    play_passing_seed("partition", SEED);
}

#[test]
fn a_leader_with_a_termination_notice_is_replaced_in_time() {
    let lines = play_passing_seed("noticed_eviction", SEED);
    assert_trace_contains(&lines, "leadership transferred to");
    assert_trace_contains(&lines, "replaced all pods in");
}

/// With these seeds the cluster never came back: a standby that had not learned of its admission counted as silent, and
/// one that had dropped its log for a new epoch held up the restore.
#[test]
fn the_cluster_comes_back_from_storms_that_take_its_majority() {
    for seed in [28, 46] {
        play_passing_seed("spot_storm", seed);
    }
}

/// In seed 55, only a standby has the configuration in which the living voters are a majority. In seed 73, a recovery's
/// winner dies after others have joined its epoch, and before they have its state. In seed 158, it has only written to
/// the object store.
#[test]
fn the_cluster_comes_back_if_its_leader_dies_before_the_others_have_its_state() {
    for seed in [55, 73, 158] {
        play_passing_seed("spot_storm", seed);
    }
}

#[test]
fn announced_losses_never_stop_the_cluster() {
    // Three machines, and five voters.
    for seed in [1, 7] {
        play_passing_seed("notices", seed);
    }
}

#[test]
fn the_cluster_survives_a_storm_with_termination_notices() {
    let lines = play_passing_seed("noticed_storm", SEED);
    assert_trace_contains(&lines, "is taken away as");
}

#[test]
fn no_unique_pod_runs_twice_during_long_faults() {
    let lines = play_passing_seed("unique_pods", SEED);
    assert_trace_contains(&lines, "the user deletes db-");
    assert_trace_contains(&lines, "settled");
}

#[test]
fn no_unique_pod_runs_twice_when_the_epoch_changes() {
    for seed in [SEED, SEED + 1] {
        assert_trace_contains(&play_passing_seed("unique_over", seed), "settled");
    }
}

#[test]
fn the_cluster_survives_a_minute_of_faults() {
    let lines = play_passing_seed("spot_storm", SEED);
    assert_trace_contains(&lines, "seen: the storm's end");
    assert_trace_contains(&lines, "settled");
}

#[test]
fn an_operators_ordinary_days_lose_no_data() {
    // One, two and five machines; only the second seed has an object store.
    for seed in [7, 8, 11] {
        assert_trace_contains(&play_passing_seed("operators", seed), "settled");
    }
}

#[test]
fn equal_seeds_give_equal_traces_and_different_seeds_do_not() {
    let (first, second) = (
        play_passing_seed("leader_lost", SEED),
        play_passing_seed("leader_lost", SEED),
    );
    assert_eq!(divergence(&first, &second), None);
    assert_ne!(first, play_passing_seed("leader_lost", SEED + 1));
}

#[test]
fn a_storm_with_real_tls_and_forged_pod_reports_is_deterministic() {
    let [first, second] = [SEED; 2].map(|seed| play_passing_seed("tls_storm", seed));
    assert_trace_contains(&first, "a worker spoke of pods that it does not have");
    assert_eq!(divergence(&first, &second), None);
}

#[test]
fn a_printed_list_replays_its_run_and_the_page_shows_it() {
    // One machine, with a repository and a tenant.
    let (scenario, seed) = (find("mixed").unwrap(), 2);
    let drawn = play(scenario, seed);
    assert_eq!(drawn.failure, None);
    assert_trace_contains(&drawn.lines, "seen: a tenant that serves");
    let list = drawn.actions.to_string().parse().unwrap();
    let run = &play_with(scenario, seed, Some(&list), true);
    assert_eq!(divergence(&drawn.lines, &run.lines), None);
    assert_eq!((&run.actions, run.unused.len()), (&list, 0));
    let (title, command) = ("mixed 2", "");
    let page = Page {
        title,
        command,
        run,
    }
    .to_string();
    for part in [
        "<h3>n1</h3>",
        "class=leader",
        "member-1-",
        ">create-tenant<",
    ] {
        assert!(page.contains(part), "the page lacks {part}");
    }
}
