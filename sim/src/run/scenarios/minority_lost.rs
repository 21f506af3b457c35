//! Nine machines in three zones, with five voters. One zone vanishes at once, with one or two of the voters; later two
//! more voters vanish. The remaining voters always have a quorum. Standbys (Raft learners) replace the dead voters
//! until no standby is left.

use std::collections::BTreeMap;

use super::steps::{all_running, deploy, leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::world::{DriverAction, Plan, World};

const TWO_VOTERS_LOST: &str = "minority: two voters at once";
const LEADER_LOST: &str = "minority: with the leader";
const TWO_REPLACED_AT_ONCE: &str = "minority: two replaced in one change";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[TWO_VOTERS_LOST, LEADER_LOST, TWO_REPLACED_AT_ONCE];

const MACHINES: usize = 9;
const ZONES: usize = 3;
const VOTERS: usize = 5;
const POD_COUNT: usize = 9;
/// At most this many of the five voters may be in one zone.
const VOTERS_IN_A_ZONE_MAX: usize = 2;
/// Pause between two losses.
const LOSS_DELAY_MS: (u64, u64) = (0, 10_000);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        voters: VOTERS,
        zones: ZONES,
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    wait_for_spread_voters(&world).await;
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    let lost_zone = world.dice().number("zone", 1..=ZONES as u64);
    let lost_zone = Some(format!("z{lost_zone}"));
    let machines: Vec<String> = world.machines().map(str::to_owned).collect();
    let mut lost_machines: Vec<String> = machines
        .into_iter()
        .filter(|name| world.plan().zone(name) == lost_zone)
        .collect();
    lose_and_wait_for_leader(&world, &lost_machines).await;
    // Six machines are left: five voters and one standby.
    wait_for_voter_count(&world, VOTERS).await;

    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    let voters = voter_machines(&world).await;
    let (first_voter, second_voter) = pick_two(&world, &voters);
    lose_and_wait_for_leader(&world, &[first_voter.clone(), second_voter.clone()]).await;
    lost_machines.extend([first_voter, second_voter]);
    // The four remaining machines all vote. One dead voter stays in the configuration, because removing it gains
    // nothing: whether the configuration has five voters or four, the cluster survives exactly one more loss.
    wait_for_voter_count(&world, MACHINES - lost_machines.len()).await;

    for name in lost_machines {
        world.ask_driver(DriverAction::ReturnMachine(name));
    }
    wait_for_spread_voters(&world).await;
    wait_until(&world, "all pods running", async || {
        let leader = leader(&world)?;
        all_running(&world, &world.client(&leader), POD_COUNT).await
    })
    .await;
    Ok(())
}

/// Makes the machines in `lost_machines` vanish at once, and waits for a living leader.
async fn lose_and_wait_for_leader(world: &World, lost_machines: &[String]) {
    let (old_voters, old_leader) = (voter_machines(world).await, leader(world));
    let lost_voter_count = lost_machines
        .iter()
        .filter(|name| old_voters.contains(name))
        .count();
    let changes_before = joint_change_count(world);
    world.count(TWO_VOTERS_LOST, u64::from(lost_voter_count > 1));
    world.count(
        LEADER_LOST,
        u64::from(old_leader.is_some_and(|old_leader| lost_machines.contains(&old_leader))),
    );
    for name in lost_machines {
        world.allow_container_stops(name);
        world.ask_driver(DriverAction::LoseMachine(name.clone()));
    }
    wait_until(world, "the lost machines to stop", async || {
        let are_gone = lost_machines.iter().all(|name| !world.is_running(name));
        are_gone.then_some(())
    })
    .await;
    wait_until(world, "a living leader", async || {
        leader(world).filter(|leader| !lost_machines.contains(leader))
    })
    .await;
    if lost_voter_count > 1 {
        let remaining = world
            .machines()
            .filter(|name| world.is_running(name))
            .count();
        wait_for_voter_count(world, remaining.min(VOTERS)).await;
        world.count(
            TWO_REPLACED_AT_ONCE,
            u64::from(joint_change_count(world) == changes_before + 1),
        );
    }
}

/// The number of membership changes so far that used a joint configuration.
fn joint_change_count(world: &World) -> u64 {
    world.coverage().of("membership: joint change")
}

/// The machines of the living voters.
async fn voter_machines(world: &World) -> Vec<String> {
    wait_until(world, "a leader", async || {
        let (living_machines, _) = living_voters(world, &leader(world)?)?;
        Some(living_machines)
    })
    .await
}

/// Waits until this many living machines vote.
async fn wait_for_voter_count(world: &World, wanted: usize) {
    let description = format!("{wanted} living voters");
    wait_until(world, &description, async || {
        let (living_machines, _) = living_voters(world, &leader(world)?)?;
        (living_machines.len() == wanted).then_some(())
    })
    .await;
}

/// Waits until five voters are alive and are spread over the zones, so that the quorum survives the loss of any zone.
async fn wait_for_spread_voters(world: &World) {
    wait_until(world, "voters in all zones", async || {
        let (living_machines, voter_count) = living_voters(world, &leader(world)?)?;
        let mut voters_per_zone: BTreeMap<_, usize> = BTreeMap::new();
        for name in &living_machines {
            *voters_per_zone.entry(world.plan().zone(name)).or_default() += 1;
        }
        let zone_voters_max = voters_per_zone.values().max();
        let is_spread =
            voters_per_zone.len() == ZONES && zone_voters_max <= Some(&VOTERS_IN_A_ZONE_MAX);
        (is_spread && living_machines.len() == VOTERS && voter_count == VOTERS).then_some(())
    })
    .await;
}

/// Two of the voters, at random.
fn pick_two(world: &World, voters: &[String]) -> (String, String) {
    let mut remaining = voters.to_vec();
    let mut take_random = || {
        let index = world.dice().number("voter", 0..=remaining.len() as u64 - 1);
        remaining.swap_remove(usize::try_from(index).expect("the index is below five"))
    };
    (take_random(), take_random())
}
