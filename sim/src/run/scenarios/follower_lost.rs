//! A follower's machine vanishes without closing its connections. The leader keeps leading, the pods run on other
//! machines, and the machine returns.

use super::steps::{all_running, deploy, is_running, leader, pods, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 6;
/// How long the machine stays away. After a short absence its pods may still be bound to the machine. After a long
/// absence the pods have been replaced.
const AWAY_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    deploy(&world, &api, PODS).await?;
    let term = world.cluster_views()[&first_leader].soft_state.term;
    let followers = world.others(&first_leader);
    let lost = &followers[usize::from(world.random_range(0..=1) == 1)];
    let surviving_containers: Vec<Vec<String>> = followers
        .iter()
        .filter(|name| *name != lost)
        .chain([&first_leader])
        .map(|name| world.machine(name).running_containers())
        .collect();

    world.inflict(DriverAction::LoseMachine(lost.clone()));
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost.clone()));
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    if leader(&world).as_ref() != Some(&first_leader)
        || world.cluster_views()[&first_leader].soft_state.term != term
    {
        return Err("the loss of a follower changed the leader".into());
    }
    for containers in surviving_containers {
        let still_runs = |id: &String| {
            let machines = world.machines();
            let mut machines = machines.filter(|name| name != lost);
            machines.any(|name| world.machine(name).running_containers().contains(id))
        };
        if !containers.iter().all(still_runs) {
            return Err("a follower's loss ended containers elsewhere".into());
        }
    }
    let pods = pods(&api).await?;
    if !pods.iter().all(is_running) {
        return Err("a pod does not run any more".into());
    }
    Ok(())
}
