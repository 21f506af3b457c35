//! The cloud reports which machines are gone. A lost voter is then replaced at once, without waiting for a timeout. If
//! a majority is lost, the survivor recovers by itself, but only after the cloud has confirmed that every missing
//! machine has stopped. The survivor must not recover while a missing machine is only cut off.
//!
//! The leader survives, for the same reason as in `majority_lost`.

use std::time::Duration;

use super::steps::{all_running, deploy, leader, lose, nodes_in_role, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, Plan, World};

pub(super) const MACHINES: usize = 5;
const PODS: usize = 6;
/// Without the cloud, a replacement would take this long.
const REPLACEMENT_TIMEOUT_MS: u128 = 10_000;
/// How long a living voter is cut off. A recovery, if it were allowed, would take only a fraction of this time.
const CUT_OFF_MS: (u64, u64) = (15_000, 40_000);
/// How long the survivor is alone after it leads again.
const ALONE_MS: (u64, u64) = (0, 20_000);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        cloud_reports_state: true,
        auto_recover: true,
        snapshot_interval: Some(Duration::from_secs(10)),
        limit: Duration::from_secs(400),
        ..Plan::of(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let api = world.client(&wait_for_cluster(&world).await);
    deploy(&world, &api, PODS).await?;
    check_voter_replacement(&world).await?;
    check_majority_recovery(&world).await?;
    let survivor = until(&world, "a leader", async || leader(&world)).await;
    let api = world.client(&survivor);
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    Ok(())
}

async fn voters(world: &World, node: &str) -> Option<Vec<String>> {
    let voters = nodes_in_role(&world.client(node), &["leader", "voter"]).await?;
    (voters.len() == 3).then_some(voters)
}

async fn check_voter_replacement(world: &World) -> turmoil::Result {
    let (first_leader, before) = until(world, "three voters and two standbys", async || {
        let leader = leader(world)?;
        let standbys = nodes_in_role(&world.client(&leader), &["learner"]).await?;
        let voters = voters(world, &leader).await?;
        (standbys.len() == 2).then_some((leader, voters))
    })
    .await;
    let others: Vec<_> = before
        .iter()
        .filter(|name| **name != first_leader)
        .collect();
    let lost = others[usize::from(world.random_range(0..=1) == 1)].clone();
    let since = world.elapsed();
    world.inflict(DriverAction::LoseMachine(lost.clone()));
    until(world, "another in the lost voter's place", async || {
        let voters = voters(world, &first_leader).await?;
        (!voters.contains(&lost)).then_some(())
    })
    .await;
    let took = world.elapsed().saturating_sub(since).as_millis();
    if took >= REPLACEMENT_TIMEOUT_MS {
        return Err(
            format!("the replacement took {took} ms, although the cloud proved the death").into(),
        );
    }
    world.inflict(DriverAction::ReturnMachine(lost));
    // A recovery counts only members, so all five machines must be members again with their current processes.
    until(world, "five members that live", async || {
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
    let survivor = until(world, "a leader", async || leader(world)).await;
    let others = world.others(&survivor);
    let is_one_only_cut_off = world.random_range(0..=1) == 1;
    lose(world, &others, is_one_only_cut_off);
    if is_one_only_cut_off {
        world.sleep_random(CUT_OFF_MS.0..=CUT_OFF_MS.1).await;
        let views = world.cluster_views();
        if views.values().any(|view| view.soft_state.cluster.epoch > 0) {
            return Err("recovered while a member was not proven dead".into());
        }
        world.inflict(DriverAction::LoseMachine(others[0].clone()));
        world.inflict(DriverAction::Heal(others[0].clone()));
    }
    world.measure_recovery();
    let new_epoch = until(world, "the survivor leads a new epoch", async || {
        let views = world.cluster_views();
        let soft_state = &views.get(&survivor)?.soft_state;
        // The epoch is higher than 1 if the object store failed during an earlier attempt, which used up its epoch.
        let new_epoch = soft_state.cluster.epoch;
        (soft_state.leads && new_epoch > 0).then_some(new_epoch)
    })
    .await;
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    for name in others {
        world.inflict(DriverAction::ReturnMachine(name));
    }
    until(world, "everybody in the new epoch", async || {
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
