//! The leader's machine vanishes without closing its connections, perhaps while pods are still starting. All pods must
//! then run on the other machines. The machine returns sooner or later, and votes again.

use super::steps::{DEPLOYMENTS, all_running, deployment, wait_for_cluster, wait_for_new_leader};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 6;
/// Time from the Deployment's creation to the loss of the leader.
const LOSS_DELAY_MS: (u64, u64) = (0, 6_000);
/// How long the machine stays away. The minimum is shorter than an election. The maximum is long enough for the cluster
/// to replace the machine's pods.
const DOWNTIME_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let old_leader = wait_for_cluster(&world).await;
    world
        .client(&old_leader)
        .post(DEPLOYMENTS, &deployment(POD_COUNT))
        .await?;
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;

    world.ask_driver(DriverAction::LoseMachine(old_leader.clone()));
    let new_leader = wait_for_new_leader(&world, &old_leader).await;
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(old_leader));
    let api = world.client(&new_leader);
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    Ok(())
}
