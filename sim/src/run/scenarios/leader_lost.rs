//! The leader's machine vanishes without closing its connections, perhaps while pods are still starting. All pods run
//! on the other machines. The machine returns sooner or later, and votes again.

use super::steps::{DEPLOYMENTS, all_running, deployment, wait_for_cluster, wait_for_new_leader};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 6;
/// Time from the Deployment's creation to the loss of the leader.
const LOSS_DELAY_MS: (u64, u64) = (0, 6_000);
/// How long the machine stays away: from less than an election to longer than the wait before its pods are replaced.
const DOWNTIME_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    world
        .client(&leader)
        .post(DEPLOYMENTS, &deployment(PODS))
        .await?;
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;

    world.inflict(DriverAction::LoseMachine(leader.clone()));
    let new_leader = wait_for_new_leader(&world, &leader).await;
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(leader));
    let api = world.client(&new_leader);
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    Ok(())
}
