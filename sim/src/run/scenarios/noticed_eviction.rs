//! The cloud announces the termination of the leader's machine 30 s ahead. At the deadline another node must lead,
//! three other machines must vote, and all pods must run on other machines. Until the deadline, no election may start
//! by timeout, and enough pods must always be ready. After the deadline no Service may forward to the machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::services::create_service;
use super::steps::{
    all_running, deploy, is_ready, items, leader, nodes_in_role, pods, wait_for_cluster,
};
use super::until;
use crate::measure::figures::Figure;
use crate::world::{DriverAction, World};

/// Three voters, two standbys and a worker.
pub(super) const MACHINES: usize = 6;
const REPLICAS: usize = 8;
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// Maximum time from the moment that the leader's process learns of the notice until another leader serves.
const HAND_OVER_MAX: Duration = Duration::from_millis(100);
/// Maximum time from the moment that the leader's process learns of the notice until all pods run on other machines.
const REPLACEMENT_TIME_MAX: Duration = Duration::from_secs(1);
/// A step of the simulation.
const STEP: Duration = Duration::from_millis(5);
/// How often the pods are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to watch, after the machine's end, for an election or a missing pod.
const OBSERVATION_TIME: Duration = Duration::from_secs(10);
/// How long the machine stays away.
const DOWNTIME_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let evicted = wait_for_cluster(&world).await;
    let api = world.client(&evicted);
    until(&world, "two standbys", async || {
        let standbys = nodes_in_role(&api, &["learner"]).await?;
        (standbys.len() == 2).then_some(())
    })
    .await;
    create_service(&api).await?;
    deploy(&world, &api, REPLICAS).await?;
    world.sleep_random(0..=3_000).await;

    let elections = world.raft_events("pre_vote");
    let old_pod_ips: BTreeSet<_> = world.machine(&evicted).addresses().into_iter().collect();
    let announced_at = world.elapsed();
    let deadline = announced_at + NOTICE_PERIOD;
    world.inflict(DriverAction::Announce(evicted.clone(), NOTICE_PERIOD));
    let (new_leader, took) = wait_for_leader_transfer(&world, &evicted).await?;
    world.note(&format!(
        "leadership transferred to {new_leader} in {took:?}"
    ));
    world.measure_time(Figure::HandOver, took);
    if took >= HAND_OVER_MAX {
        return Err(format!("the leadership transfer took {took:?}").into());
    }
    check_until_deadline(&world, &evicted, deadline).await?;
    let voters = nodes_in_role(&world.client(&new_leader), &["leader", "voter"]).await;
    let voters = voters.ok_or("the next leader does not describe the cluster")?;
    if voters.len() != 3 || voters.contains(&evicted) {
        return Err(format!("at the deadline of {evicted} {voters:?} vote").into());
    }

    world.inflict(DriverAction::LoseMachine(evicted.clone()));
    check_after_loss(&world, &evicted, &old_pod_ips, deadline + OBSERVATION_TIME).await?;
    if leader(&world).as_ref() != Some(&new_leader) || world.raft_events("pre_vote") != elections {
        return Err(format!("an election after the leadership transfer to {new_leader}").into());
    }
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(evicted.clone()));
    let api = world.client(&new_leader);
    until(&world, "the machine as good as new", async || {
        all_running(&world, &api, REPLICAS).await?;
        is_schedulable(&world, &new_leader, &evicted).await
    })
    .await;
    Ok(())
}

/// Waits until another node leads. Returns its name, and the time since the old leader learned of the notice.
async fn wait_for_leader_transfer(
    world: &World,
    evicted: &str,
) -> Result<(String, Duration), String> {
    world.wait_for("another leader after the notice");
    loop {
        tokio::time::sleep(STEP).await;
        let new_leader = leader(world).filter(|new_leader| new_leader != evicted);
        let noticed_at = world.cloud().notice_received_at(evicted);
        match (noticed_at, new_leader) {
            (Some(noticed_at), Some(new_leader)) => {
                return Ok((new_leader, world.elapsed().saturating_sub(noticed_at)));
            }
            (None, Some(new_leader)) => {
                return Err(format!(
                    "{new_leader} leads before {evicted} learned of its notice"
                ));
            }
            (_, None) => {}
        }
    }
}

/// Checks until the deadline that enough pods are always ready, and that all of them soon run on other machines.
async fn check_until_deadline(world: &World, evicted: &str, deadline: Duration) -> turmoil::Result {
    let mut replaced_after = None;
    while world.elapsed() < deadline {
        if let Some(leader) = leader(world) {
            let pods = pods(&world.client(&leader)).await?;
            let ready = pods.iter().filter(|pod| is_ready(pod));
            if ready.count() < REPLICAS {
                return Err(format!("fewer than {REPLICAS} pods are ready: {pods:?}").into());
            }
        }
        if replaced_after.is_none() && running_elsewhere(world, evicted) >= REPLICAS {
            let noticed_at = world.cloud().notice_received_at(evicted);
            let took = world
                .elapsed()
                .saturating_sub(noticed_at.unwrap_or_default());
            world.note(&format!("replaced all pods in {took:?}"));
            world.measure_time(Figure::Replaced, took);
            replaced_after = Some(took);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match replaced_after {
        Some(took) if took <= REPLACEMENT_TIME_MAX => Ok(()),
        other => Err(format!("all pods ran elsewhere {other:?} after the notice").into()),
    }
}

/// Checks until a given time that enough pods run on the remaining machines, and that these machines send no
/// connections to the lost machine's pods.
async fn check_after_loss(
    world: &World,
    lost: &str,
    old_pod_ips: &BTreeSet<IpAddr>,
    until: Duration,
) -> turmoil::Result {
    while world.elapsed() < until {
        for name in world.others(lost) {
            let endpoints = world.machine(&name).endpoints();
            if endpoints.iter().any(|pod| old_pod_ips.contains(pod)) {
                return Err(format!("{name} still sends connections to {lost}").into());
            }
        }
        let running = running_elsewhere(world, lost);
        if running < REPLICAS {
            return Err(format!("{running} of {REPLICAS} pods run without {lost}").into());
        }
        tokio::time::sleep(STEP).await;
    }
    Ok(())
}

fn running_elsewhere(world: &World, excluded: &str) -> usize {
    let others = world.others(excluded);
    let running = others
        .iter()
        .map(|name| world.machine(name).running_pods().len());
    running.sum()
}

/// Whether the scheduler may place pods on a node again.
async fn is_schedulable(world: &World, api_node: &str, name: &str) -> Option<()> {
    let nodes = items(&world.client(api_node), "/api/v1/nodes").await.ok()?;
    let node = nodes.iter().find(|node| node["metadata"]["name"] == name)?;
    let spec = &node["spec"];
    let is_tainted = spec["taints"]
        .as_array()
        .is_some_and(|taints| !taints.is_empty());
    (!is_tainted && spec["unschedulable"] != true).then_some(())
}
