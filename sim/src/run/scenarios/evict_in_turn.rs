//! The cluster has ten machines and three voters. Every 20 s the machine of a random voter vanishes, which may be the
//! leader. By then the previously lost voter has been replaced, so the quorum is never lost. The machines return later,
//! as standbys or workers.
//!
//! In the second variant each loss is announced. The machine must stop leading and voting before it vanishes, and there
//! must be no outage.

use std::time::Duration;

use super::steps::{deploy, leader, living_voters, wait_for_cluster};
use super::until;
use crate::world::faults::quorum::keeps_majority_without;
use crate::world::{DriverAction, Plan, World};

const MACHINES: usize = 10;
const PODS: usize = 10;
const VOTERS: usize = 3;
/// Time between two losses.
const EVICTION_INTERVAL: Duration = Duration::from_secs(20);
/// Number of losses: on average one for each of the ten machines.
const EVICTIONS: usize = 10;
/// How long a machine stays away. Longer than `EVICTION_INTERVAL`, so that several machines are missing at once.
const AWAY_MS: (u64, u64) = (21_000, 45_000);
/// After the loss of its leader, the cluster must have another within this time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        limit: EVICTION_INTERVAL * EVICTIONS as u32 + Duration::from_secs(180),
        ..Plan::of(seed, MACHINES)
    }
}

/// How long ahead a loss is announced: less than half of the 30 s that clouds give.
const NOTICE_PERIOD: Duration = Duration::from_secs(12);

pub(super) async fn play(world: World) -> turmoil::Result {
    evict(world, false).await
}

pub(super) async fn play_noticed(world: World) -> turmoil::Result {
    evict(world, true).await
}

async fn evict(world: World, is_announced: bool) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), PODS).await?;
    for turn in 1..=EVICTIONS {
        let next_eviction_at = tokio::time::Instant::now() + EVICTION_INTERVAL;
        let current_leader = until(&world, "a leader", async || leader(&world)).await;
        let voters = voters(&world, &current_leader)?;
        let chosen = usize::try_from(world.random_range(0..=VOTERS as u64 - 1))
            .expect("a small index fits into usize");
        let lost = voters[chosen].clone();
        if !keeps_majority_without(&world, &lost) {
            return Err(format!("eviction {turn}, of {lost}, would destroy the quorum").into());
        }
        let elections = world.raft_events("pre_vote");
        if is_announced {
            world.inflict(DriverAction::Announce(lost.clone(), NOTICE_PERIOD));
            tokio::time::sleep(NOTICE_PERIOD).await;
            let leader = leader(&world).ok_or("no leader at the deadline")?;
            if self::voters(&world, &leader)?.contains(&lost) {
                return Err(format!("{lost} still votes at its deadline").into());
            }
        }
        world.inflict(DriverAction::LoseMachine(lost.clone()));
        tokio::task::spawn_local(return_machine_later(world.clone(), lost.clone()));
        tokio::time::sleep(FAILOVER_TIMEOUT).await;
        if is_announced && world.raft_events("pre_vote") != elections {
            return Err(
                format!("an election around the end of {lost}, which was announced").into(),
            );
        }
        let new_leader = leader(&world).filter(|new_leader| *new_leader != lost);
        let new_leader = new_leader
            .ok_or_else(|| format!("no leader {FAILOVER_TIMEOUT:?} after eviction {turn}"))?;
        world
            .client(&new_leader)
            .get("/api/v1/namespaces/default")
            .await?;
        tokio::time::sleep_until(next_eviction_at).await;
    }
    until(&world, "all machines back", async || {
        world
            .machines()
            .all(|name| world.is_running(name))
            .then_some(())
    })
    .await;
    Ok(())
}

async fn return_machine_later(world: World, lost: String) {
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost));
}

/// The machines of the voters. Fails if a voter is dead, because 20 s are enough to replace a dead voter.
fn voters(world: &World, leader: &str) -> Result<Vec<String>, String> {
    let (alive, voters) = living_voters(world, leader).ok_or("the leader holds no replica")?;
    if alive.len() == VOTERS && voters == VOTERS {
        return Ok(alive);
    }
    Err(format!(
        "of {voters} voters {alive:?} are alive, {EVICTION_INTERVAL:?} after the last eviction"
    ))
}
