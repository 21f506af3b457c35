//! The cluster has ten machines and three voters. Every 20 s the machine of a random voter vanishes (it is "evicted" by
//! the cloud). This voter may be the leader. Each lost voter is replaced before the next one vanishes, so the quorum is
//! never lost. The machines return later, but do not vote at first.
//!
//! In [`play_announced`], the cloud announces each loss in advance. The machine must stop leading and voting before it
//! vanishes, and there must be no outage.

use std::time::Duration;

use super::steps::{deploy, leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::world::faults::quorum::keeps_majority_without;
use crate::world::{DriverAction, Plan, World};

const MACHINES: usize = 10;
const POD_COUNT: usize = 10;
const VOTERS: usize = 3;
/// Time between two losses.
const EVICTION_INTERVAL: Duration = Duration::from_secs(20);
/// Number of lost machines in a run: on average each of the ten machines is lost once.
const EVICTIONS: usize = 10;
/// How long a machine stays away. Longer than `EVICTION_INTERVAL`, so that several machines are missing at once.
const AWAY_MS: (u64, u64) = (21_000, 45_000);
/// After the loss of its leader, the cluster must have a new leader within this time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        time_limit: EVICTION_INTERVAL * EVICTIONS as u32 + Duration::from_secs(180),
        ..Plan::new(seed, MACHINES)
    }
}

/// Time from the announcement to the loss. Real clouds give 30 s, which is more than twice as long.
const NOTICE_PERIOD: Duration = Duration::from_secs(12);

pub(super) async fn play(world: World) -> turmoil::Result {
    let is_announced = false;
    evict_voters(world, is_announced).await
}

pub(super) async fn play_announced(world: World) -> turmoil::Result {
    let is_announced = true;
    evict_voters(world, is_announced).await
}

async fn evict_voters(world: World, is_announced: bool) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    for index in world.steps(EVICTIONS) {
        world.dice().action(&["evict"], &"evict")?;
        let eviction_number = index + 1;
        let next_eviction_at = tokio::time::Instant::now() + EVICTION_INTERVAL;
        let current_leader = wait_until(&world, "a leader", async || leader(&world)).await;
        let voters = voter_machines(&world, &current_leader)?;
        let index = usize::try_from(world.dice().number("voter", 0..=VOTERS as u64 - 1))
            .expect("a small index fits into usize");
        let lost_machine = voters[index].clone();
        if !keeps_majority_without(&world, &lost_machine) {
            return Err(format!(
                "eviction {eviction_number}, of {lost_machine}, would destroy the quorum"
            )
            .into());
        }
        let pre_votes_before = world.raft_event_count("pre_vote");
        if is_announced {
            world.ask_driver(DriverAction::AnnounceTermination(
                lost_machine.clone(),
                NOTICE_PERIOD,
            ));
            tokio::time::sleep(NOTICE_PERIOD).await;
            let leader = leader(&world).ok_or("no leader at the deadline")?;
            if voter_machines(&world, &leader)?.contains(&lost_machine) {
                return Err(format!("{lost_machine} still votes at its deadline").into());
            }
        }
        world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
        tokio::task::spawn_local(return_machine_later(world.clone(), lost_machine.clone()));
        tokio::time::sleep(FAILOVER_TIMEOUT).await;
        if is_announced && world.raft_event_count("pre_vote") != pre_votes_before {
            return Err(format!("the announced loss of {lost_machine} caused an election").into());
        }
        let new_leader = leader(&world).filter(|new_leader| *new_leader != lost_machine);
        let new_leader = new_leader.ok_or_else(|| {
            format!("no leader {FAILOVER_TIMEOUT:?} after eviction {eviction_number}")
        })?;
        world
            .client(&new_leader)
            .get("/api/v1/namespaces/default")
            .await?;
        tokio::time::sleep_until(next_eviction_at).await;
    }
    wait_until(&world, "all machines back", async || {
        world
            .machines()
            .all(|name| world.is_running(name))
            .then_some(())
    })
    .await;
    Ok(())
}

async fn return_machine_later(world: World, lost_machine: String) {
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(lost_machine));
}

/// The machines of the voters. Fails if a voter is dead, because 20 s are enough to replace a dead voter.
fn voter_machines(world: &World, leader: &str) -> Result<Vec<String>, String> {
    let (living_machines, voter_count) =
        living_voters(world, leader).ok_or("the leader holds no replica")?;
    if living_machines.len() == VOTERS && voter_count == VOTERS {
        return Ok(living_machines);
    }
    Err(format!(
        "of {voter_count} voters {living_machines:?} are alive, {EVICTION_INTERVAL:?} after the last eviction"
    ))
}
