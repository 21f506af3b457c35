//! Ten machines: three voters, two standbys, and five workers, which have no replica but still answer API requests. A
//! voter's machine vanishes, and a standby replaces it.

use super::steps::{deploy, items, leader, nodes_in_role, pods, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 20;
const DOWNTIME_MS: (u64, u64) = (20_000, 40_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    let standbys = until(&world, "two standbys", async || {
        nodes_in_role(&api, &["learner"])
            .await
            .filter(|standbys| standbys.len() == 2)
    })
    .await;
    deploy(&world, &api, PODS).await?;
    let voters = nodes_in_role(&api, &["leader", "voter"])
        .await
        .ok_or("the leader does not describe the cluster")?;
    let members: Vec<&String> = voters.iter().chain(&standbys).collect();
    let is_worker = |name: &&str| !members.iter().any(|member| member == name);
    let workers: Vec<String> = world
        .machines()
        .filter(is_worker)
        .map(str::to_owned)
        .collect();
    check_workers(&world, &workers).await?;

    let chosen = usize::try_from(world.random_range(0..=2)).expect("the index is small");
    let lost = voters[chosen].clone();
    world.inflict(DriverAction::LoseMachine(lost.clone()));
    until(&world, "a standby in the lost voter's place", async || {
        let leader = leader(&world).filter(|leader| *leader != lost)?;
        let voters = nodes_in_role(&world.client(&leader), &["leader", "voter"]).await?;
        let is_promoted = standbys.iter().any(|standby| voters.contains(standby));
        (voters.len() == 3 && is_promoted && !voters.contains(&lost)).then_some(())
    })
    .await;
    check_workers(&world, &workers).await?;
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost));
    let worker = world.client(&workers[0]);
    until(&world, "all pods running, says a worker", async || {
        super::steps::all_running(&world, &worker, PODS).await
    })
    .await;
    Ok(())
}

/// Checks that every worker has no replica and still answers requests for nodes and pods.
async fn check_workers(world: &World, workers: &[String]) -> turmoil::Result {
    for name in workers {
        if world.cluster_views().contains_key(name) {
            return Err(format!("{name} has an unexpected replica").into());
        }
        let api = world.client(name);
        let nodes = items(&api, "/api/v1/nodes").await?;
        let pods = pods(&api).await?;
        if nodes.len() != world.plan().nodes || pods.len() < PODS {
            let (nodes, pods) = (nodes.len(), pods.len());
            return Err(format!("{name} knows {nodes} nodes and {pods} pods").into());
        }
    }
    Ok(())
}
