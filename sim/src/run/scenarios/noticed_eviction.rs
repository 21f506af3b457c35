//! The cloud announces the termination of the leader's machine 30 s ahead; this announcement is the *notice*. At the
//! deadline, when the 30 s are over, another node must lead, three other machines must vote, and all pods must run on
//! other machines. Until the deadline, no election may start by timeout, and enough pods must always be ready. After
//! the deadline no Service may forward to the machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::services::create_service;
use super::steps::{
    all_running, deploy, is_ready, leader, list_items, nodes_in_role, pods, wait_for_cluster,
};
use super::wait_until;
use crate::measure::figures::Figure;
use crate::world::{DriverAction, World};

/// Three voters, two standbys (Raft learners), and one node that only runs pods.
pub(super) const MACHINES: usize = 6;
const POD_COUNT: usize = 8;
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// Once the leader has received the notice, another node must lead within this time.
const LEADER_TRANSFER_TIME_MAX: Duration = Duration::from_millis(100);
/// Once the leader has received the notice, all pods must run on other machines within this time.
const REPLACEMENT_TIME_MAX: Duration = Duration::from_secs(1);
/// The length of one step of the simulation.
const STEP: Duration = Duration::from_millis(5);
/// How often the pods are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to check for elections and missing pods after the machine is terminated.
const OBSERVATION_TIME: Duration = Duration::from_secs(10);
/// How long the machine stays away.
const DOWNTIME_MS: (u64, u64) = (100, 30_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let evicted_machine = wait_for_cluster(&world).await;
    let api = world.client(&evicted_machine);
    wait_until(&world, "two standbys", async || {
        let standbys = nodes_in_role(&api, &["learner"]).await?;
        (standbys.len() == 2).then_some(())
    })
    .await;
    create_service(&api).await?;
    deploy(&world, &api, POD_COUNT).await?;
    world.sleep_random(0..=3_000).await;

    let pre_votes_before = world.raft_event_count("pre_vote");
    let old_pod_ips: BTreeSet<_> = world
        .machine(&evicted_machine)
        .addresses()
        .into_iter()
        .collect();
    let announced_at = world.elapsed();
    let deadline = announced_at + NOTICE_PERIOD;
    world.ask_driver(DriverAction::AnnounceTermination(
        evicted_machine.clone(),
        NOTICE_PERIOD,
    ));
    let (new_leader, took) = wait_for_leader_transfer(&world, &evicted_machine).await?;
    world.trace_line(&format!(
        "leadership transferred to {new_leader} in {took:?}"
    ));
    world.record_figure(Figure::HandOver, took);
    if took >= LEADER_TRANSFER_TIME_MAX {
        return Err(format!("the leadership transfer took {took:?}").into());
    }
    check_until_deadline(&world, &evicted_machine, deadline).await?;
    let voters = nodes_in_role(&world.client(&new_leader), &["leader", "voter"]).await;
    let voters = voters.ok_or("the new leader does not report its members")?;
    if voters.len() != 3 || voters.contains(&evicted_machine) {
        return Err(format!("at the deadline of {evicted_machine} {voters:?} vote").into());
    }

    world.ask_driver(DriverAction::LoseMachine(evicted_machine.clone()));
    check_after_loss(
        &world,
        &evicted_machine,
        &old_pod_ips,
        deadline + OBSERVATION_TIME,
    )
    .await?;
    if leader(&world).as_ref() != Some(&new_leader)
        || world.raft_event_count("pre_vote") != pre_votes_before
    {
        return Err(format!("an election after the leadership transfer to {new_leader}").into());
    }
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(evicted_machine.clone()));
    let api = world.client(&new_leader);
    wait_until(&world, "the returned node to be schedulable", async || {
        all_running(&world, &api, POD_COUNT).await?;
        is_schedulable(&world, &new_leader, &evicted_machine).await
    })
    .await;
    Ok(())
}

/// Waits until another node leads. Returns its name, and the time since the old leader learned of the notice.
async fn wait_for_leader_transfer(
    world: &World,
    evicted_machine: &str,
) -> Result<(String, Duration), String> {
    world.set_waiting_for("another leader after the notice");
    loop {
        tokio::time::sleep(STEP).await;
        let new_leader = leader(world).filter(|new_leader| new_leader != evicted_machine);
        let noticed_at = world.cloud().notice_received_at(evicted_machine);
        match (noticed_at, new_leader) {
            (Some(noticed_at), Some(new_leader)) => {
                return Ok((new_leader, world.elapsed().saturating_sub(noticed_at)));
            }
            (None, Some(new_leader)) => {
                return Err(format!(
                    "{new_leader} leads before {evicted_machine} learned of its notice"
                ));
            }
            (_, None) => {}
        }
    }
}

/// Checks until the deadline that enough pods are always ready, and that all of them soon run on other machines.
async fn check_until_deadline(
    world: &World,
    evicted_machine: &str,
    deadline: Duration,
) -> turmoil::Result {
    let mut replacement_time = None;
    while world.elapsed() < deadline {
        if let Some(leader) = leader(world) {
            let pods = pods(&world.client(&leader)).await?;
            let ready = pods.iter().filter(|pod| is_ready(pod));
            if ready.count() < POD_COUNT {
                return Err(format!("fewer than {POD_COUNT} pods are ready: {pods:?}").into());
            }
        }
        if replacement_time.is_none() && count_pods_elsewhere(world, evicted_machine) >= POD_COUNT {
            let noticed_at = world.cloud().notice_received_at(evicted_machine);
            let took = world
                .elapsed()
                .saturating_sub(noticed_at.unwrap_or_default());
            world.trace_line(&format!("replaced all pods in {took:?}"));
            world.record_figure(Figure::Replaced, took);
            replacement_time = Some(took);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match replacement_time {
        Some(took) if took <= REPLACEMENT_TIME_MAX => Ok(()),
        other => Err(format!("all pods ran elsewhere {other:?} after the notice").into()),
    }
}

/// Checks until `end_time` that enough pods run on the remaining machines, and that these machines send no
/// connections to the lost machine's pods.
async fn check_after_loss(
    world: &World,
    lost_machine: &str,
    old_pod_ips: &BTreeSet<IpAddr>,
    end_time: Duration,
) -> turmoil::Result {
    while world.elapsed() < end_time {
        for name in world.other_machines(lost_machine) {
            let endpoints = world.machine(&name).endpoints();
            if endpoints.iter().any(|pod| old_pod_ips.contains(pod)) {
                return Err(format!("{name} still sends connections to {lost_machine}").into());
            }
        }
        let running = count_pods_elsewhere(world, lost_machine);
        if running < POD_COUNT {
            return Err(format!("{running} of {POD_COUNT} pods run without {lost_machine}").into());
        }
        tokio::time::sleep(STEP).await;
    }
    Ok(())
}

/// The number of running pods on all machines except `excluded_machine`.
fn count_pods_elsewhere(world: &World, excluded_machine: &str) -> usize {
    let others = world.other_machines(excluded_machine);
    let running = others
        .iter()
        .map(|name| world.machine(name).running_pods().len());
    running.sum()
}

/// Returns `Some` if the scheduler may place pods on the node `name`. Asks the API of `api_node`.
async fn is_schedulable(world: &World, api_node: &str, name: &str) -> Option<()> {
    let nodes = list_items(&world.client(api_node), "/api/v1/nodes")
        .await
        .ok()?;
    let node = nodes.iter().find(|node| node["metadata"]["name"] == name)?;
    let spec = &node["spec"];
    let is_tainted = spec["taints"]
        .as_array()
        .is_some_and(|taints| !taints.is_empty());
    (!is_tainted && spec["unschedulable"] != true).then_some(())
}
