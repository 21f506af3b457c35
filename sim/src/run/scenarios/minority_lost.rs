//! Nine machines in three zones, with five voters. One zone vanishes at once, with one or two of the voters; later two
//! more voters vanish. The remaining voters always have a quorum. Standbys replace the dead voters until no standby is
//! left.

use std::collections::BTreeMap;

use super::steps::{all_running, deploy, leader, living_voters, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "minority: two voters at once",
    "minority: with the leader",
    "minority: two replaced in one change",
];

const MACHINES: usize = 9;
const ZONES: usize = 3;
const VOTERS: usize = 5;
const PODS: usize = 9;
/// Maximum number of the five voters in one zone.
const VOTERS_IN_A_ZONE_MAX: usize = 2;
/// Pause between two losses.
const LOSS_DELAY_MS: (u64, u64) = (0, 10_000);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        voters: VOTERS,
        zones: ZONES,
        ..Plan::of(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), PODS).await?;
    wait_for_spread_voters(&world).await;
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    let lost_zone = world.random_range(1..=ZONES as u64);
    let lost_zone = Some(format!("z{lost_zone}"));
    let machines: Vec<String> = world.machines().map(str::to_owned).collect();
    let mut lost: Vec<String> = machines
        .into_iter()
        .filter(|name| world.plan().zone(name) == lost_zone)
        .collect();
    lose_and_wait_for_leader(&world, &lost).await;
    // Six machines are left: five voters and one standby.
    wait_for_voter_count(&world, VOTERS).await;

    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    let voters = voters(&world).await;
    let (one, other) = pick_two(&world, &voters);
    lose_and_wait_for_leader(&world, &[one.clone(), other.clone()]).await;
    lost.extend([one, other]);
    // The four remaining machines all vote. One dead voter stays in the configuration, because removing it gains
    // nothing: with five voters or with four, the cluster survives one more loss.
    wait_for_voter_count(&world, MACHINES - lost.len()).await;

    for name in lost {
        world.inflict(DriverAction::ReturnMachine(name));
    }
    wait_for_spread_voters(&world).await;
    until(&world, "all pods running", async || {
        let leader = leader(&world)?;
        all_running(&world, &world.client(&leader), PODS).await
    })
    .await;
    Ok(())
}

/// Makes the machines in `lost` vanish at once, and waits for a living leader.
async fn lose_and_wait_for_leader(world: &World, lost: &[String]) {
    let (old_voters, old_leader) = (voters(world).await, leader(world));
    let lost_voters = lost.iter().filter(|name| old_voters.contains(name)).count();
    let changes_before = joint_changes(world);
    world.count(REQUIRED_COVERAGE[0], u64::from(lost_voters > 1));
    world.count(
        REQUIRED_COVERAGE[1],
        u64::from(old_leader.is_some_and(|old_leader| lost.contains(&old_leader))),
    );
    for name in lost {
        world.allow_container_ends(name);
        world.inflict(DriverAction::LoseMachine(name.clone()));
    }
    until(world, "the end of the lost machines", async || {
        let are_gone = lost.iter().all(|name| !world.is_running(name));
        are_gone.then_some(())
    })
    .await;
    until(world, "a leader that lives", async || {
        leader(world).filter(|leader| !lost.contains(leader))
    })
    .await;
    if lost_voters > 1 {
        let remaining = world
            .machines()
            .filter(|name| world.is_running(name))
            .count();
        wait_for_voter_count(world, remaining.min(VOTERS)).await;
        world.count(
            REQUIRED_COVERAGE[2],
            u64::from(joint_changes(world) == changes_before + 1),
        );
    }
}

fn joint_changes(world: &World) -> u64 {
    world.coverage().of("membership: joint change")
}

/// The machines of the living voters.
async fn voters(world: &World) -> Vec<String> {
    until(world, "a leader", async || {
        Some(living_voters(world, &leader(world)?)?.0)
    })
    .await
}

/// Waits until this many living machines vote.
async fn wait_for_voter_count(world: &World, wanted: usize) {
    let what = format!("{wanted} living voters");
    until(world, &what, async || {
        let (living, _) = living_voters(world, &leader(world)?)?;
        (living.len() == wanted).then_some(())
    })
    .await;
}

/// Waits until all wanted voters live, and no zone has so many of them that its loss would cost the quorum.
async fn wait_for_spread_voters(world: &World) {
    until(world, "voters in all zones", async || {
        let (living, voters) = living_voters(world, &leader(world)?)?;
        let mut zones: BTreeMap<_, usize> = BTreeMap::new();
        for name in &living {
            *zones.entry(world.plan().zone(name)).or_default() += 1;
        }
        let zone_voters_max = zones.values().max();
        let is_spread = zones.len() == ZONES && zone_voters_max <= Some(&VOTERS_IN_A_ZONE_MAX);
        (is_spread && living.len() == VOTERS && voters == VOTERS).then_some(())
    })
    .await;
}

/// Two of the voters, at random.
fn pick_two(world: &World, voters: &[String]) -> (String, String) {
    let mut remaining = voters.to_vec();
    let mut draw = || {
        let at = world.random_range(0..=remaining.len() as u64 - 1);
        remaining.swap_remove(usize::try_from(at).expect("the index is below five"))
    };
    (draw(), draw())
}
