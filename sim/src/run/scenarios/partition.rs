//! The leader is cut off from both followers for 20 s, while clients still reach all three nodes. The leader must step
//! down, another node must lead, and no acknowledged write may be lost. Afterwards the old leader must rejoin without a
//! restart.

use std::time::Duration;

use super::steps::{all_running, deploy, wait_for_cluster, wait_for_new_leader};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 6;
const CUT_OFF_MS: u64 = 20_000;
/// A leader that reaches no majority must step down within this time (Raft's CheckQuorum).
const STEP_DOWN_TIMEOUT_MS: u64 = 3_000;

pub(super) async fn play(world: World) -> turmoil::Result {
    let old_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&old_leader), POD_COUNT).await?;
    let old_leader_raft_id = world.cluster_views()[&old_leader].soft_state.id;

    // The old leader's pods are replaced after 15 s, like those of any silent node. Their containers are stopped when
    // the old leader reconnects.
    world.allow_container_stops(&old_leader);
    world.ask_driver(DriverAction::CutOff(old_leader.clone()));
    tokio::time::sleep(Duration::from_millis(STEP_DOWN_TIMEOUT_MS)).await;
    if world.cluster_views()[&old_leader].soft_state.is_leading {
        return Err("the leader did not step down without a majority".into());
    }
    let new_leader = wait_for_new_leader(&world, &old_leader).await;
    tokio::time::sleep(Duration::from_millis(CUT_OFF_MS - STEP_DOWN_TIMEOUT_MS)).await;
    world.ask_driver(DriverAction::Heal(old_leader.clone()));

    let api = world.client(&new_leader);
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    if world.cluster_views()[&old_leader].soft_state.id != old_leader_raft_id {
        return Err("the old leader's process did not survive being cut off".into());
    }
    Ok(())
}
