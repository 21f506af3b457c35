//! Tests unique pods during faults that last up to a minute. A node that cannot reach the leader must stop its unique
//! pods when their leases end. The node may reconnect before or after the leases end. Meanwhile leaders change,
//! processes restart, and a user deletes pods.
//!
//! `checkers/unique.rs` checks that no unique pod ever runs twice. This scenario checks that a process restart does not
//! stop a unique pod, and that all unique pods run again in the end.

use std::time::Duration;

use super::stateful::{create_stateful_set, delete_random_pod, random_pod_name, wait_for_all_pods};
use super::steps::{deploy, wait_for_cluster};
use super::until;
use crate::world::faults::draw::{Shape, draw};
use crate::world::{DriverAction, Plan, Storm, World};

/// Number of ordinary pods. They must keep running even if their node cannot reach a leader.
const OTHER_PODS: usize = 3;
const MACHINES: (u64, u64) = (5, 7);
/// Longest duration of a fault: twice as long as a leader waits before it replaces a unique pod.
const LONGEST_FAULT_MS: u64 = 60_000;
/// Time limit of a run. It allows for forming the cluster and one restart, a minute in which faults begin and another
/// until the last ends, the leader's wait of 30 s and the pods' restart, and a minute until the cluster is quiet.
const TIME_LIMIT: Duration = Duration::from_secs(420);
/// Pause between two deletions by the user.
const DELETE_DELAY_MS: (u64, u64) = (2_000, 20_000);
/// How long to watch after the restart: longer than any lease that was granted before the restart.
const OBSERVATION_TIME: Duration = Duration::from_secs(15);

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: mute",
    "fault: deaf",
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
    let shape = Shape {
        longest_ms: LONGEST_FAULT_MS,
        ..Shape::storm(u8::try_from(machines).expect("the count is at most seven"))
    };
    Plan {
        limit: TIME_LIMIT,
        schedule: draw(seed, &shape),
        ..Plan::of(
            seed,
            usize::try_from(machines).expect("the count is at most seven"),
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), OTHER_PODS).await?;
    create_stateful_set(&world).await;
    wait_for_all_pods(&world, OTHER_PODS).await;
    restart_without_faults(&world).await?;

    world.start_faults();
    until(&world, "the storm's end", async || {
        world
            .sleep_random(DELETE_DELAY_MS.0..=DELETE_DELAY_MS.1)
            .await;
        delete_random_pod(&world).await;
        (world.storm() == Storm::Over).then_some(())
    })
    .await;
    wait_for_all_pods(&world, OTHER_PODS).await;
    Ok(())
}

/// Restarts the process on a machine that runs a unique pod, perhaps the leader's machine. No container may stop.
async fn restart_without_faults(world: &World) -> turmoil::Result {
    let name = random_pod_name(world);
    let runs_pod = |machine: &&str| world.machine(machine).running_pods().contains(&name);
    let machine = world
        .machines()
        .find(runs_pod)
        .ok_or("no machine runs the pod")?;
    let before = world.machine(machine).running_containers();
    world.inflict(DriverAction::RestartProcess(machine.to_owned()));
    tokio::time::sleep(OBSERVATION_TIME).await;
    let after = world.machine(machine).running_containers();
    if before != after {
        return Err(format!("a restart of {machine} changed {before:?} to {after:?}").into());
    }
    wait_for_all_pods(world, OTHER_PODS).await;
    Ok(())
}
