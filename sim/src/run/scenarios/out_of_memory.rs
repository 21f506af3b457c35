//! The leader's process runs out of memory. It refuses what would take more, still reads and deletes, stays the leader,
//! and takes all writes again when memory is back.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use super::steps::{deploy, wait_for_cluster};
use crate::world::{DriverAction, World};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    let api = world.client(&leader);
    deploy(&world, &api, 3).await?;
    let term = || world.cluster_views()[&leader].soft_state.term;
    let large =
        |name: &str| json!({ "metadata": { "name": name }, "data": { "a": "x".repeat(200_000) } });
    api.post(CONFIG_MAPS, &large("before")).await?;
    let term_before = term();

    world.ask_driver(DriverAction::FillMemory(
        leader.clone(),
        world.dice().number("percent", 60..=99),
    ));
    sleep(Duration::from_secs(1)).await;
    for node in world.machines() {
        let client = world.client(node);
        match client.post(CONFIG_MAPS, &large("later")).await {
            Err(error) if matches!(error.code(), Some(429 | 507)) => {}
            other => {
                return Err(format!(
                    "{node} did not refuse a write for want of memory: {:?}",
                    other.map(drop)
                )
                .into());
            }
        }
        client.get("/api/v1/nodes").await?;
    }
    api.delete(&format!("{CONFIG_MAPS}/before")).await?;
    world.sleep_random(1_000..=20_000).await;

    world.ask_driver(DriverAction::FillMemory(leader.clone(), 0));
    sleep(Duration::from_secs(1)).await;
    api.post(CONFIG_MAPS, &large("later")).await?;
    if term() != term_before {
        return Err("a want of memory caused an election".into());
    }
    Ok(())
}
