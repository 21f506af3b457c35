//! The cloud reports which machines are gone. A lost voter is then replaced at once, without waiting for a timeout. If
//! a majority is lost, the surviving node recovers the cluster by itself, and so begins a new epoch (generation of the
//! cluster). It may do so only after the cloud has confirmed that every missing machine has stopped, and never while a
//! missing machine is only cut off.
//!
//! The survivor is always the leader, because only the leader is sure to have all acknowledged writes.

use std::time::Duration;

use super::steps::{all_running, deploy, leader, lose_machines, nodes_in_role, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, Plan, World};

pub(super) const MACHINES: usize = 5;
const POD_COUNT: usize = 6;
/// Without the cloud's report, a lost voter is replaced only after this timeout.
const REPLACEMENT_TIMEOUT_MS: u128 = 10_000;
/// How long a living member is cut off. A node that wrongly recovered the cluster would do so well within this time.
const CUT_OFF_MS: (u64, u64) = (15_000, 40_000);
/// How long the survivor is alone after it leads again.
const ALONE_MS: (u64, u64) = (0, 20_000);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        cloud_reports_state: true,
        auto_recover: true,
        snapshot_interval: Some(Duration::from_secs(10)),
        time_limit: Duration::from_secs(400),
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let api = world.client(&wait_for_cluster(&world).await);
    deploy(&world, &api, POD_COUNT).await?;
    check_voter_replacement(&world).await?;
    check_majority_recovery(&world).await?;
    let survivor = wait_until(&world, "a leader", async || leader(&world)).await;
    let api = world.client(&survivor);
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    Ok(())
}

/// The voters' names according to `node`; `None` unless there are exactly three voters.
async fn three_voters(world: &World, node: &str) -> Option<Vec<String>> {
    let voters = nodes_in_role(&world.client(node), &["leader", "voter"]).await?;
    (voters.len() == 3).then_some(voters)
}

async fn check_voter_replacement(world: &World) -> turmoil::Result {
    let (first_leader, old_voters) =
        wait_until(world, "three voters and two standbys", async || {
            let leader = leader(world)?;
            let standbys = nodes_in_role(&world.client(&leader), &["learner"]).await?;
            let voters = three_voters(world, &leader).await?;
            (standbys.len() == 2).then_some((leader, voters))
        })
        .await;
    let followers: Vec<_> = old_voters
        .iter()
        .filter(|name| **name != first_leader)
        .collect();
    let lost_machine = followers[usize::from(world.dice().coin("second-follower"))].clone();
    let lost_at = world.elapsed();
    world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
    wait_until(world, "a replacement for the lost voter", async || {
        let voters = three_voters(world, &first_leader).await?;
        (!voters.contains(&lost_machine)).then_some(())
    })
    .await;
    let took_ms = world.elapsed().saturating_sub(lost_at).as_millis();
    if took_ms >= REPLACEMENT_TIMEOUT_MS {
        return Err(format!(
            "the replacement took {took_ms} ms, although the cloud proved the death"
        )
        .into());
    }
    world.ask_driver(DriverAction::ReturnMachine(lost_machine));
    // The recovery in the next phase considers only members, so wait until all five current processes are members.
    wait_until(world, "five living members", async || {
        let views = world.cluster_views();
        let configuration = &views.get(&first_leader)?.soft_state.configuration;
        let is_member = |name: &str| {
            let view = views.get(name);
            view.is_some_and(|view| configuration.is_member(view.soft_state.id))
        };
        world.machines().all(is_member).then_some(())
    })
    .await;
    Ok(())
}

async fn check_majority_recovery(world: &World) -> turmoil::Result {
    let survivor = wait_until(world, "a leader", async || leader(world)).await;
    let others = world.other_machines(&survivor);
    let is_first_only_cut_off = world.dice().coin("cut-off");
    lose_machines(world, &others, is_first_only_cut_off);
    if is_first_only_cut_off {
        world.sleep_random(CUT_OFF_MS.0..=CUT_OFF_MS.1).await;
        let views = world.cluster_views();
        if views.values().any(|view| view.soft_state.cluster.epoch > 0) {
            return Err("recovered while a member was not proven dead".into());
        }
        world.ask_driver(DriverAction::LoseMachine(others[0].clone()));
        world.ask_driver(DriverAction::Heal(others[0].clone()));
    }
    world.start_measuring_recovery();
    let new_epoch = wait_until(world, "the survivor leads a new epoch", async || {
        let views = world.cluster_views();
        let soft_state = &views.get(&survivor)?.soft_state;
        // The epoch is higher than 1 if the object store failed during an earlier attempt. Each attempt uses a new
        // epoch.
        let new_epoch = soft_state.cluster.epoch;
        (soft_state.is_leading && new_epoch > 0).then_some(new_epoch)
    })
    .await;
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    for name in others {
        world.ask_driver(DriverAction::ReturnMachine(name));
    }
    wait_until(world, "all nodes in the new epoch", async || {
        let views = world.cluster_views();
        let mut machines = world.machines();
        machines
            .all(|name| {
                views
                    .get(name)
                    .is_some_and(|view| view.soft_state.cluster.epoch == new_epoch)
            })
            .then_some(())
    })
    .await;
    Ok(())
}
