//! Simulates a day or a month of a cluster of three Spot machines. Each machine is evicted once a day on average, 30 s
//! after its notice. Evictions are independent, so sometimes a second machine goes before the first is back. The
//! cluster itself starts the machines again.
//!
//! Hours in which nothing happens are skipped, and count as available time. `sim run` prints three downtimes in
//! milliseconds: that of the cluster, the sum over all pods, and the sum over all machines.

use std::time::Duration;

use kagero::control::machines::{MachineOptions, PoolSize};
use tokio::time::{Instant, sleep};

use super::steps::{deploy, leader, living_voters, wait_for_cluster};
use super::until;
use crate::world::edges::POOL;
use crate::world::{DriverAction, Plan, World};

const MACHINES: usize = 3;
const PODS: usize = 6;
const DAY: Duration = Duration::from_secs(24 * 3_600);
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// Once all machines and pods have been back for this long, the scenario skips ahead to the next eviction.
const SKIP_AFTER: Duration = Duration::from_secs(10);
/// How long a machine takes from its start to its first process.
const BOOT_MS: (u64, u64) = (20_000, 90_000);
/// How often to check for a leader and for running pods.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time without a leader per day. It corresponds to an availability of 99.9 %.
const OUTAGE_MAX: Duration = Duration::from_millis(86_400);

pub(super) fn plan(seed: u64) -> Plan {
    let pool_size = PoolSize {
        min: MACHINES,
        max: MACHINES,
    };
    Plan {
        cloud_reports_state: true,
        auto_recover: true,
        snapshot_interval: Some(Duration::from_secs(60)),
        machines: MachineOptions {
            pools: [(POOL.to_owned(), pool_size)].into(),
            ..MachineOptions::default()
        },
        limit: DAY,
        step: Duration::from_millis(50),
        client_pause: 50,
        ..Plan::of(seed, MACHINES)
    }
}

pub(super) async fn play(world: World, days: u32) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), PODS).await?;
    let meter = tokio::task::spawn_local(measure_downtime(world.clone()));
    let mut elapsed = Duration::ZERO;
    loop {
        let pause = draw_eviction_delay(&world);
        elapsed += pause;
        wait_for_next_eviction(&world, pause).await;
        if elapsed >= days * DAY {
            break;
        }
        let chosen = world.random_range(1..=MACHINES as u64);
        let evicted = format!("n{chosen}");
        if !world.is_running(&evicted) || world.cloud().is_announced(&evicted) {
            continue; // The machine is already being evicted.
        }
        world.count("spot: evictions", 1);
        tokio::task::spawn_local(evict(world.clone(), evicted));
    }
    meter.abort();
    world.count("spot: days", days.into());
    let outage = Duration::from_millis(world.coverage().of("spot: ms without a leader"));
    if outage > days * OUTAGE_MAX {
        return Err(format!("{outage:?} without a leader in {days} days").into());
    }
    Ok(())
}

/// Waits for the pause between two evictions. Returns early once the cluster has been complete for [`SKIP_AFTER`].
async fn wait_for_next_eviction(world: &World, pause: Duration) {
    world.wait_for("the cluster to be whole after an eviction");
    let started_at = Instant::now();
    let mut last_degraded_at = started_at;
    while started_at.elapsed() < pause && last_degraded_at.elapsed() < SKIP_AFTER {
        sleep(POLL_INTERVAL).await;
        if !is_fully_recovered(world) {
            last_degraded_at = Instant::now();
        }
    }
}

/// Whether all machines are back and vote, and all pods run.
fn is_fully_recovered(world: &World) -> bool {
    let is_staying = |name| world.is_running(name) && !world.cloud().is_announced(name);
    if !world.machines().all(is_staying) || running_pods(world) < PODS {
        return false;
    }
    let voters = leader(world).and_then(|leader| living_voters(world, &leader));
    voters.is_some_and(|(living, all)| (living.len(), all) == (MACHINES, MACHINES))
}

fn running_pods(world: &World) -> usize {
    let machines = world.machines();
    let running = machines.map(|name| world.machine(name).running_pods().len());
    running.sum()
}

/// The time until the next eviction of any machine, drawn from an exponential distribution.
fn draw_eviction_delay(world: &World) -> Duration {
    const STEPS: u64 = 1_000_000;
    let share = world.random_range(1..=STEPS) as f64 / STEPS as f64;
    DAY.mul_f64(-share.ln() / MACHINES as f64)
}

/// Evicts a machine, and brings it back when the cluster has asked the cloud to start it.
async fn evict(world: World, name: String) {
    world.inflict(DriverAction::Announce(name.clone(), NOTICE_PERIOD));
    sleep(NOTICE_PERIOD).await;
    world.inflict(DriverAction::LoseMachine(name.clone()));
    until(&world, "somebody starts the machine again", async || {
        world.cloud().is_start_requested(&name).then_some(())
    })
    .await;
    world.count("spot: machine started again", 1);
    world.sleep_random(BOOT_MS.0..=BOOT_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(name));
}

/// Adds up three downtimes: of the leader, of all pods, and of all machines.
async fn measure_downtime(world: World) {
    let mut last = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let elapsed = last.elapsed().as_millis() as u64;
        last = Instant::now();
        if leader(&world).is_none() {
            world.count("spot: ms without a leader", elapsed);
        }
        let missing_pods = PODS.saturating_sub(running_pods(&world)) as u64;
        world.count("spot: ms that pods did not run", missing_pods * elapsed);
        let away = world.machines().filter(|name| !world.is_running(name));
        world.count(
            "spot: ms that machines were off",
            away.count() as u64 * elapsed,
        );
    }
}
