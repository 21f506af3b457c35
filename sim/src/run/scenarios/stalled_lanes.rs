//! Lanes stall while unique pods run.
//!
//! First each of the leader's lanes but Raft's stalls alone: no election may follow, writes go on, and no ordinary pod
//! is replaced. Then random lanes stall while leaders are cut off and a user deletes pods; the checkers judge that part.

use std::collections::BTreeSet;
use std::time::Duration;

use kagero_client::client::Patch;
use kagero_interfaces::lanes::Lane;
use serde_json::json;

use super::stateful::{create_stateful_set, delete_random_pod, wait_for_all_pods};
use super::steps::{DEPLOYMENTS, deploy, leader, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, Plan, World};

const ORDINARY_PODS: usize = 3;
const RANDOM_STALLS: usize = 4;

pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: stall",
    "fault: cut-off",
    "raft: election_won",
    "unique: stopped for want of a lease",
];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        time_limit: Duration::from_secs(900),
        client_pause_factor: 4,
        ..Plan::new(seed, 4)
    }
}

/// The longest stall. That of most lanes outlasts every lease and every node's grace. The lane `node` itself stops the
/// pods whose lease has ended, so their uniqueness assumes that it runs (`wire/protocol/lease.rs`).
fn stall_ms_max(lane: Lane) -> u64 {
    if lane == Lane::Node { 8_000 } else { 40_000 }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), ORDINARY_PODS).await?;
    create_stateful_set(&world).await;
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    for lane in [Lane::Api, Lane::Control, Lane::Sessions, Lane::Node] {
        stall_alone(&world, &first_leader, lane).await?;
    }
    world.allow_container_stops_everywhere();
    for _ in world.steps(RANDOM_STALLS) {
        world.dice().action(&["stall"], &"stall")?;
        stall_among_faults(&world).await;
    }
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    Ok(())
}

async fn stall_alone(world: &World, leader: &str, lane: Lane) -> turmoil::Result {
    let observe = || {
        let pods = world
            .machines()
            .flat_map(|name| world.machine(name).running_pods());
        let pods: BTreeSet<_> = pods.filter(|pod| pod.starts_with("web")).collect();
        (world.cluster_views()[leader].soft_state.term, pods)
    };
    let before = observe();
    world.ask_driver(DriverAction::Stall(leader.to_owned(), lane));
    world.sleep_random(2_000..=stall_ms_max(lane)).await;
    let change = json!({ "metadata": { "annotations": { "stalled": lane.name() } } });
    let follower = world.client(&world.other_machines(leader)[0]);
    follower
        .patch(&format!("{DEPLOYMENTS}/web"), Patch::Merge, &change)
        .await?;
    world.ask_driver(DriverAction::EndStall(leader.to_owned(), lane));
    tokio::time::sleep(Duration::from_secs(5)).await;
    wait_for_all_pods(world, ORDINARY_PODS).await;
    let after = observe();
    if before != after {
        return Err(format!(
            "a stall of {lane:?} changed the term and the pods from {before:?} to {after:?}"
        )
        .into());
    }
    Ok(())
}

async fn stall_among_faults(world: &World) {
    let leader = wait_until(world, "a leader", async || leader(world)).await;
    let others = world.other_machines(&leader);
    // Half of the stalls are the leader's.
    let index = world.random_range(0..=2 * others.len() as u64 - 1) as usize;
    let (dice, machines) = (world.dice(), world.machines_in_service());
    let machine = dice.select("on", &machines, others.get(index).unwrap_or(&leader));
    let lane = dice.pick("lane", &Lane::ALL);
    let stall = async {
        world.ask_driver(DriverAction::Stall(machine.clone(), lane));
        dice.sleep("ms", 100..=stall_ms_max(lane)).await;
        world.ask_driver(DriverAction::EndStall(machine.clone(), lane));
    };
    // After two elections, the same node may lead again before its stalled lane has noticed anything.
    let faults = async {
        for _ in 0..dice.number("elections", 0..=2) {
            delete_random_pod(world).await;
            let victim = super::steps::leader(world).unwrap_or_else(|| leader.clone());
            world.ask_driver(DriverAction::CutOff(victim.clone()));
            world.sleep_random(1_000..=8_000).await;
            world.ask_driver(DriverAction::Heal(victim));
            world.sleep_random(1_000..=3_000).await;
        }
    };
    tokio::join!(stall, faults);
}
