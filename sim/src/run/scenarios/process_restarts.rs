//! The nodes' processes die and start again, one after the other. Each new process must adopt the running containers,
//! so the containers' ids stay the same. The new process must also become a voter, with a new Raft id.

use super::steps::{all_running, deploy, leader, member_roles, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 6;
/// Pause between two restarts.
const RESTART_DELAY_MS: (u64, u64) = (0, 3_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    let machines: Vec<String> = world.machines().map(str::to_owned).collect();
    let first_index =
        usize::try_from(world.dice().number("first", 0..=2)).expect("the index is small");
    let containers_before = world.running_containers();
    for offset in 0..machines.len() {
        let name = &machines[(first_index + offset) % machines.len()];
        let old_id = world.cluster_views()[name].soft_state.id.to_string();
        world.ask_driver(DriverAction::RestartProcess(name.clone()));
        wait_until(&world, "the new process to be a voter", async || {
            let views = world.cluster_views();
            let new_id = views.get(name)?.soft_state.id.to_string();
            let roles = member_roles(&world.client(&leader(&world)?)).await?;
            let is_voter = roles
                .get(&new_id)
                .is_some_and(|role| role == "voter" || role == "leader");
            (is_voter && !roles.contains_key(&old_id)).then_some(())
        })
        .await;
        world
            .sleep_random(RESTART_DELAY_MS.0..=RESTART_DELAY_MS.1)
            .await;
    }
    let leader = wait_until(&world, "a leader", async || leader(&world)).await;
    let api = world.client(&leader);
    wait_until(&world, "all pods running", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    let containers_after = world.running_containers();
    if containers_after != containers_before {
        return Err(format!(
            "containers changed from {containers_before:?} to {containers_after:?}"
        )
        .into());
    }
    Ok(())
}
