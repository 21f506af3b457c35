//! Tests unique pods (pods that must never run twice at the same time). Each fault lasts up to a minute. A node may run
//! a unique pod only while it holds a lease from the leader. A node that cannot reach the leader must stop its unique
//! pods when their leases end. The node may reconnect before or after the leases end. Meanwhile leaders change,
//! processes restart, and a user deletes pods.
//!
//! `checkers/unique.rs` checks that no unique pod ever runs twice. This scenario checks that a process restart does not
//! stop a unique pod, and that all unique pods run again in the end.

use std::time::Duration;

use super::stateful::{create_stateful_set, delete_random_pod, random_pod_name, wait_for_all_pods};
use super::steps::{deploy, wait_for_cluster};
use super::wait_until;
use crate::world::faults::draw::{ScheduleShape, draw};
use crate::world::{DriverAction, Plan, StormPhase, World};

/// Number of ordinary pods. They must keep running even if their node cannot reach a leader.
const ORDINARY_PODS: usize = 3;
/// Minimum and maximum number of machines.
const MACHINES: (u64, u64) = (5, 7);
/// Longest duration of a fault: twice as long as a leader waits before it replaces a unique pod.
const LONGEST_FAULT_MS: u64 = 60_000;
/// Time limit of a run. The cluster must form, and one process restarts. New faults are injected for a minute, and the
/// last fault may last another minute. The leader waits 30 s before it replaces unique pods, and the pods must start.
/// Then the cluster has a minute to settle.
const TIME_LIMIT: Duration = Duration::from_secs(420);
/// Pause between two deletions by the user.
const DELETE_DELAY_MS: (u64, u64) = (2_000, 20_000);
/// How long [`check_restart_keeps_containers`] waits after the restart before it compares the containers. It is longer
/// than any lease that was granted before the restart.
const OBSERVATION_TIME: Duration = Duration::from_secs(15);

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: mute", // A machine's outgoing messages are dropped.
    "fault: deaf", // A machine's incoming messages are dropped.
    "fault: slow",
    "fault: pause",
    "fault: skew",
    "fault: split",
    "fault: link",
    "raft: election_won",
    "client: unique pod deleted",
    "unique: stopped for want of a lease",
    "unique: started again where it was stopped",
    "unique: replaced after its node had stopped it",
    "unique: replaced after its machine was lost",
];

pub(super) fn plan(seed: u64) -> Plan {
    let machines = MACHINES.0 + seed % (MACHINES.1 - MACHINES.0 + 1);
    let shape = ScheduleShape {
        duration_max_ms: LONGEST_FAULT_MS,
        ..ScheduleShape::storm(u8::try_from(machines).expect("the count is at most seven"))
    };
    Plan {
        time_limit: TIME_LIMIT,
        schedule: draw(seed, &shape),
        ..Plan::new(
            seed,
            usize::try_from(machines).expect("the count is at most seven"),
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), ORDINARY_PODS).await?;
    create_stateful_set(&world).await;
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    check_restart_keeps_containers(&world).await?;

    world.start_faults();
    wait_until(&world, "the storm's end", async || {
        world
            .sleep_random(DELETE_DELAY_MS.0..=DELETE_DELAY_MS.1)
            .await;
        delete_random_pod(&world).await;
        (world.storm_phase() == StormPhase::Over).then_some(())
    })
    .await;
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    Ok(())
}

/// Restarts the process on a machine that runs a unique pod, perhaps the leader's machine. No container may stop.
async fn check_restart_keeps_containers(world: &World) -> turmoil::Result {
    let pod_name = random_pod_name(world);
    let runs_pod = |machine: &&str| world.machine(machine).running_pods().contains(&pod_name);
    let machine = world
        .machines()
        .find(runs_pod)
        .ok_or("no machine runs the pod")?;
    let containers_before = world.machine(machine).running_containers();
    world.ask_driver(DriverAction::RestartProcess(machine.to_owned()));
    tokio::time::sleep(OBSERVATION_TIME).await;
    let containers_after = world.machine(machine).running_containers();
    if containers_before != containers_after {
        return Err(format!(
            "a restart of {machine} changed {containers_before:?} to {containers_after:?}"
        )
        .into());
    }
    wait_for_all_pods(world, ORDINARY_PODS).await;
    Ok(())
}
