//! Ten machines: a voter is cut off until a standby has replaced it. When it is back, it is no longer a member, and its
//! node continues as a worker: its pods run and its API answers.

use std::time::Duration;

use super::steps::{all_running, deploy, leader, nodes_in_role, ready_nodes, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 10;
/// How much longer the voter stays cut off after its replacement; by then its pods are being replaced too.
const HEAL_DELAY_MS: (u64, u64) = (0, 10_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    let voters = until(&world, "two standbys", async || {
        let standbys = nodes_in_role(&api, &["learner"]).await?;
        let voters = nodes_in_role(&api, &["leader", "voter"]).await?;
        (standbys.len() == 2 && voters.len() == 3).then_some(voters)
    })
    .await;
    deploy(&world, &api, PODS).await?;

    let lost = &voters[usize::try_from(world.random_range(0..=2)).expect("the index is small")];
    world.allow_container_ends(lost);
    world.inflict(DriverAction::CutOff(lost.clone()));
    until(&world, "a standby in its place", async || {
        let leader = leader(&world).filter(|leader| leader != lost)?;
        let voters = nodes_in_role(&world.client(&leader), &["leader", "voter"]).await?;
        (voters.len() == 3 && !voters.contains(lost)).then_some(())
    })
    .await;
    world.sleep_random(HEAL_DELAY_MS.0..=HEAL_DELAY_MS.1).await;
    world.inflict(DriverAction::Heal(lost.clone()));

    let api = world.client(lost).with_deadline(Duration::from_secs(2));
    until(&world, "its node answers for all that runs", async || {
        all_running(&world, &api, PODS).await?;
        (ready_nodes(&api).await.len() == world.plan().nodes).then_some(())
    })
    .await;
    Ok(())
}
