//! Ten machines: three voters, two standbys (Raft learners), and five workers. A worker has no replica of the cluster's
//! state, but still answers API requests. A voter's machine vanishes, and a standby replaces it.

use super::steps::{deploy, leader, list_items, nodes_in_role, pods, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 20;
/// How long the machine stays away after a standby has replaced it.
const DOWNTIME_MS: (u64, u64) = (20_000, 40_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    let standbys = wait_until(&world, "two standbys", async || {
        nodes_in_role(&api, &["learner"])
            .await
            .filter(|standbys| standbys.len() == 2)
    })
    .await;
    deploy(&world, &api, POD_COUNT).await?;
    let voters = nodes_in_role(&api, &["leader", "voter"])
        .await
        .ok_or("the leader does not report its members")?;
    let members: Vec<&String> = voters.iter().chain(&standbys).collect();
    let is_worker = |name: &&str| !members.iter().any(|member| member == name);
    let workers: Vec<String> = world
        .machines()
        .filter(is_worker)
        .map(str::to_owned)
        .collect();
    check_workers(&world, &workers).await?;

    let index = usize::try_from(world.dice().number("voter", 0..=2)).expect("the index is small");
    let lost_machine = voters[index].clone();
    world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
    wait_until(&world, "a standby in the lost voter's place", async || {
        let leader = leader(&world).filter(|leader| *leader != lost_machine)?;
        let voters = nodes_in_role(&world.client(&leader), &["leader", "voter"]).await?;
        let is_promoted = standbys.iter().any(|standby| voters.contains(standby));
        (voters.len() == 3 && is_promoted && !voters.contains(&lost_machine)).then_some(())
    })
    .await;
    check_workers(&world, &workers).await?;
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(lost_machine));
    let worker_api = world.client(&workers[0]);
    wait_until(&world, "a worker to report all pods running", async || {
        super::steps::all_running(&world, &worker_api, POD_COUNT).await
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
        let nodes = list_items(&api, "/api/v1/nodes").await?;
        let pods = pods(&api).await?;
        if nodes.len() != world.plan().machine_count || pods.len() < POD_COUNT {
            let (node_count, pod_count) = (nodes.len(), pods.len());
            return Err(format!("{name} lists {node_count} nodes and {pod_count} pods").into());
        }
    }
    Ok(())
}
