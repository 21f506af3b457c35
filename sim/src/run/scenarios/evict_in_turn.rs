//! Ten machines, three voters: every 20 s the machine of a random voter or of the leader vanishes. By then the previous
//! one has been replaced, so the quorum is never lost. The machines return later, as standbys or workers. In the second
//! variant each loss is announced: the machine must neither lead nor vote any more when it goes, and there must be no
//! outage.

use std::time::Duration;

use super::steps::{deploy, wait_for_cluster, leader, living_voters};
use super::until;
use crate::world::faults::quorum::keeps_majority_without;
use crate::world::{DriverAction, Plan, World};

const MACHINES: usize = 10;
const PODS: usize = 10;
const VOTERS: usize = 3;
/// Time between two losses.
const INTERVAL: Duration = Duration::from_secs(20);
/// Number of losses: on average one for each of the ten machines.
const EVICTIONS: usize = 10;
/// How long a machine stays away; always longer than the interval, so that more than one is missing.
const AWAY_MS: (u64, u64) = (21_000, 45_000);
/// After the loss of its leader, the cluster must have another within this time.
const SERVES_AGAIN: Duration = Duration::from_secs(5);

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        limit: INTERVAL * EVICTIONS as u32 + Duration::from_secs(180),
        ..Plan::of(seed, MACHINES)
    }
}

/// How long ahead a loss is announced: less than half of the 30 s that clouds give.
const NOTICE: Duration = Duration::from_secs(12);

pub(super) async fn play(world: World) -> turmoil::Result {
    evict(world, false).await
}

pub(super) async fn play_noticed(world: World) -> turmoil::Result {
    evict(world, true).await
}

async fn evict(world: World, announced: bool) -> turmoil::Result {
    let first = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first), PODS).await?;
    for turn in 1..=EVICTIONS {
        let next = tokio::time::Instant::now() + INTERVAL;
        let leader_then = until(&world, "a leader", async || leader(&world)).await;
        let voters = voters(&world, &leader_then)?;
        let chosen = usize::try_from(world.random_range(0..=VOTERS as u64 - 1)).expect("one of three");
        let lost = voters[chosen].clone();
        if !keeps_majority_without(&world, &lost) {
            return Err(format!("eviction {turn}, of {lost}, would take the quorum").into());
        }
        let elections = world.raft_events("pre_vote");
        if announced {
            world.inflict(DriverAction::Announce(lost.clone(), NOTICE));
            tokio::time::sleep(NOTICE).await;
            let leader = leader(&world).ok_or("no leader at the deadline")?;
            if self::voters(&world, &leader)?.contains(&lost) {
                return Err(format!("{lost} still votes at its deadline").into());
            }
        }
        world.inflict(DriverAction::LoseMachine(lost.clone()));
        tokio::task::spawn_local(come_back(world.clone(), lost.clone()));
        tokio::time::sleep(SERVES_AGAIN).await;
        if announced && world.raft_events("pre_vote") != elections {
            return Err(
                format!("an election around the end of {lost}, which was announced").into(),
            );
        }
        let again = leader(&world).filter(|again| *again != lost);
        let again =
            again.ok_or_else(|| format!("no leader {SERVES_AGAIN:?} after eviction {turn}"))?;
        world
            .client(&again)
            .get("/api/v1/namespaces/default")
            .await?;
        tokio::time::sleep_until(next).await;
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

async fn come_back(world: World, lost: String) {
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost));
}

/// The machines of the voters; an error if one of them is dead, because 20 s are enough to replace it.
fn voters(world: &World, leader: &str) -> Result<Vec<String>, String> {
    let (alive, voters) = living_voters(world, leader).ok_or("the leader holds no replica")?;
    if alive.len() == VOTERS && voters == VOTERS {
        return Ok(alive);
    }
    Err(format!(
        "of {voters} voters {alive:?} are alive, {INTERVAL:?} after the last eviction"
    ))
}
