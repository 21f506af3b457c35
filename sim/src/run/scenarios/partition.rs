//! The leader is cut off from both followers for 20 s, while clients still reach all three. It steps down, another node
//! leads, no acknowledged write is lost, and the old leader's process rejoins.

use std::time::Duration;

use super::steps::{all_running, deploy, wait_for_cluster, wait_for_new_leader};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 6;
const CUT_OFF_MS: u64 = 20_000;
/// Check quorum: a leader that reaches no majority must step down within this time.
const STEP_DOWN_TIMEOUT_MS: u64 = 3_000;

pub(super) async fn play(world: World) -> turmoil::Result {
    let old_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&old_leader), PODS).await?;
    let incarnation = world.cluster_views()[&old_leader].soft_state.id;

    // The old leader's pods are replaced after 15 s, like those of any silent node. They end when it reconnects.
    world.allow_container_ends(&old_leader);
    world.inflict(DriverAction::CutOff(old_leader.clone()));
    tokio::time::sleep(Duration::from_millis(STEP_DOWN_TIMEOUT_MS)).await;
    if world.cluster_views()[&old_leader].soft_state.leads {
        return Err("the leader still leads, alone".into());
    }
    let new_leader = wait_for_new_leader(&world, &old_leader).await;
    tokio::time::sleep(Duration::from_millis(CUT_OFF_MS - STEP_DOWN_TIMEOUT_MS)).await;
    world.inflict(DriverAction::Heal(old_leader.clone()));

    let api = world.client(&new_leader);
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    if world.cluster_views()[&old_leader].soft_state.id != incarnation {
        return Err("the old leader's process did not survive being cut off".into());
    }
    Ok(())
}
