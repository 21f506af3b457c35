//! In a cluster of ten machines, a voter is cut off until a standby (a Raft learner) has replaced it. When the old
//! voter reconnects, it is no longer a Raft member. It must continue as a worker, which runs pods and answers API
//! requests.

use std::time::Duration;

use super::steps::{all_running, deploy, leader, nodes_in_role, ready_nodes, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 10;
/// How long the voter stays cut off after a standby has replaced it. During this time its pods may be replaced too.
const HEAL_DELAY_MS: (u64, u64) = (0, 10_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    let voters = wait_until(&world, "two standbys", async || {
        let standbys = nodes_in_role(&api, &["learner"]).await?;
        let voters = nodes_in_role(&api, &["leader", "voter"]).await?;
        (standbys.len() == 2 && voters.len() == 3).then_some(voters)
    })
    .await;
    deploy(&world, &api, POD_COUNT).await?;

    let old_voter =
        &voters[usize::try_from(world.dice().number("voter", 0..=2)).expect("the index is small")];
    world.allow_container_stops(old_voter);
    world.ask_driver(DriverAction::CutOff(old_voter.clone()));
    wait_until(&world, "a standby in the voter's place", async || {
        let leader = leader(&world).filter(|leader| leader != old_voter)?;
        let voters = nodes_in_role(&world.client(&leader), &["leader", "voter"]).await?;
        (voters.len() == 3 && !voters.contains(old_voter)).then_some(())
    })
    .await;
    world.sleep_random(HEAL_DELAY_MS.0..=HEAL_DELAY_MS.1).await;
    world.ask_driver(DriverAction::Heal(old_voter.clone()));

    let api = world.client(old_voter).with_timeout(Duration::from_secs(2));
    wait_until(&world, "the old voter to list pods and nodes", async || {
        all_running(&world, &api, POD_COUNT).await?;
        (ready_nodes(&api).await.len() == world.plan().machine_count).then_some(())
    })
    .await;
    Ok(())
}
