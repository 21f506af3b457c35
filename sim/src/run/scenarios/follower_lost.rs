//! A follower's machine vanishes without closing its connections. The leader keeps leading, the follower's pods move to
//! other machines, and the machine returns.

use super::steps::{all_running, deploy, is_running, leader, pods, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 6;
/// How long the machine stays away. After a short absence, the machine may still have its pods. After a long absence,
/// pods on other machines have replaced them.
const AWAY_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    deploy(&world, &api, POD_COUNT).await?;
    let term_before = world.cluster_views()[&first_leader].soft_state.term;
    let followers = world.other_machines(&first_leader);
    let lost_machine = &followers[usize::from(world.dice().coin("second-follower"))];
    let surviving_containers: Vec<Vec<String>> = followers
        .iter()
        .filter(|name| *name != lost_machine)
        .chain([&first_leader])
        .map(|name| world.machine(name).running_containers())
        .collect();

    world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(lost_machine.clone()));
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    if leader(&world).as_ref() != Some(&first_leader)
        || world.cluster_views()[&first_leader].soft_state.term != term_before
    {
        return Err("the loss of a follower changed the leader".into());
    }
    for containers in surviving_containers {
        let still_runs = |id: &String| {
            let machines = world.machines();
            let mut machines = machines.filter(|name| name != lost_machine);
            machines.any(|name| world.machine(name).running_containers().contains(id))
        };
        if !containers.iter().all(still_runs) {
            return Err("the loss of a follower stopped containers on another machine".into());
        }
    }
    let pods = pods(&api).await?;
    if !pods.iter().all(is_running) {
        return Err("a pod does not run any more".into());
    }
    Ok(())
}
