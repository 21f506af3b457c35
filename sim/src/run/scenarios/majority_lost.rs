//! In a cluster of three nodes, both followers vanish at once, or one vanishes and the other is cut off. The cluster
//! then serves no requests, and refuses a recovery without proof that the followers are dead. When an operator declares
//! both dead, the surviving node begins a new epoch (generation of the cluster) from its log. None of the survivor's
//! containers may stop. The other machines must join the new epoch when they return, whether they run a new process or
//! still their old one.
//!
//! The survivor is always the leader: every run checks that all acknowledged writes are kept, and only the leader is
//! sure to have them all. `tests/cluster/recover.rs` shows with real processes
//! what is lost if a follower survives.

use std::time::Duration;

use serde_json::json;

use super::steps::{
    all_running, bring_machines_back, deploy, lose_machines, recover_as_operator, request_recovery,
    wait_for_cluster,
};
use super::wait_until;
use crate::world::World;

const POD_COUNT: usize = 6;
/// How long the survivor stays alone.
const ALONE_MS: (u64, u64) = (0, 40_000);
/// Timeout of API requests, which may wait for members that never answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn play(world: World) -> turmoil::Result {
    let survivor = wait_for_cluster(&world).await;
    let api = world.client(&survivor).with_timeout(REQUEST_TIMEOUT);
    deploy(&world, &api, POD_COUNT).await?;
    world.sleep_random(0..=5_000).await;
    let containers_before = world.machine(&survivor).running_containers();
    let others = world.other_machines(&survivor);
    // At most one of the machines declared dead may be alive. Two living machines would form a majority of the old
    // epoch as soon as they reach each other. They would then acknowledge writes that the new epoch does not have.
    let is_first_only_cut_off = world.dice().coin("cut-off");
    lose_machines(&world, &others, is_first_only_cut_off);
    wait_until(&world, "a refused recovery", async || {
        let error = request_recovery(&world, &survivor, json!({})).await.err()?;
        error.contains("not proven dead").then_some(())
    })
    .await;
    recover_as_operator(&world, &survivor, &others).await?;
    wait_until(&world, "the survivor leads a new epoch", async || {
        let views = world.cluster_views();
        let soft_state = &views.get(&survivor)?.soft_state;
        (soft_state.is_leading && soft_state.cluster.epoch == 1).then_some(())
    })
    .await;
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    bring_machines_back(&world, &others, is_first_only_cut_off);
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    wait_until(&world, "all nodes in the new epoch", async || {
        let mut machines = world.machines();
        machines
            .all(|name| is_in_new_epoch(&world, name))
            .then_some(())
    })
    .await;
    let containers_after = world.machine(&survivor).running_containers();
    if !containers_before
        .iter()
        .all(|container| containers_after.contains(container))
    {
        return Err("the recovery ended containers of the survivor".into());
    }
    Ok(())
}

fn is_in_new_epoch(world: &World, name: &str) -> bool {
    let views = world.cluster_views();
    let view = views.get(name);
    view.is_some_and(|view| view.soft_state.cluster.epoch == 1)
}
