//! Simulates a day or a month of a cluster of three Spot machines. The cloud evicts each machine once a day on average,
//! and announces each eviction 30 s ahead. Evictions are independent, so sometimes a second machine is evicted before
//! the first is back. The cluster itself starts the machines again.
//!
//! Hours in which nothing happens are skipped, and count as available time. `sim run` prints three downtimes in
//! milliseconds: the time without a leader, the total downtime of all pods, and the total downtime of all machines.

use std::time::Duration;

use kagero_control::machines::{MachineOptions, PoolSize};
use tokio::time::{Instant, sleep};

use super::steps::{deploy, leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::world::edges::POOL;
use crate::world::{DriverAction, Plan, World};

const MACHINES: usize = 3;
const POD_COUNT: usize = 6;
const DAY: Duration = Duration::from_secs(24 * 3_600);
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// Once all machines and pods have been back for this long, the scenario skips ahead to the next eviction.
const SKIP_AFTER: Duration = Duration::from_secs(10);
/// How long a machine takes to boot, until its Kagero process starts.
const BOOT_MS: (u64, u64) = (20_000, 90_000);
/// How often to check for a leader and for running pods.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time without a leader per day. It corresponds to an availability of 99.9 %.
const DAILY_OUTAGE_MAX: Duration = Duration::from_millis(86_400);

pub(super) fn plan(seed: u64) -> Plan {
    let pool_size = PoolSize {
        min: MACHINES,
        max: MACHINES,
    };
    Plan {
        cloud_reports_state: true,
        auto_recover: true,
        snapshot_interval: Some(Duration::from_secs(60)),
        machine_options: MachineOptions {
            pools: [(POOL.to_owned(), pool_size)].into(),
            ..MachineOptions::default()
        },
        time_limit: DAY,
        step: Duration::from_millis(50),
        client_pause_factor: 50,
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play_days(world: World, days: u32) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    let downtime_meter = tokio::task::spawn_local(measure_downtime(world.clone()));
    // Unlike the simulation's clock, `scenario_time` includes the skipped hours.
    let mut scenario_time = Duration::ZERO;
    loop {
        let delay = draw_eviction_delay(&world);
        scenario_time += delay;
        wait_for_next_eviction(&world, delay).await;
        if scenario_time >= days * DAY {
            break;
        }
        let machine_number = world.random_range(1..=MACHINES as u64);
        let evicted_machine = format!("n{machine_number}");
        if !world.is_running(&evicted_machine) || world.cloud().is_announced(&evicted_machine) {
            continue; // The machine is already being evicted.
        }
        world.count("spot: evictions", 1);
        tokio::task::spawn_local(evict(world.clone(), evicted_machine));
    }
    downtime_meter.abort();
    world.count("spot: days", days.into());
    let outage = Duration::from_millis(world.coverage().of("spot: ms without a leader"));
    if outage > days * DAILY_OUTAGE_MAX {
        return Err(format!("{outage:?} without a leader in {days} days").into());
    }
    Ok(())
}

/// Waits for `delay`, the time between two evictions. Returns early once the cluster has been fully recovered for
/// [`SKIP_AFTER`].
async fn wait_for_next_eviction(world: &World, delay: Duration) {
    world.set_waiting_for("the cluster to recover from an eviction");
    let started_at = Instant::now();
    let mut last_degraded_at = started_at;
    while started_at.elapsed() < delay && last_degraded_at.elapsed() < SKIP_AFTER {
        sleep(POLL_INTERVAL).await;
        if !is_fully_recovered(world) {
            last_degraded_at = Instant::now();
        }
    }
}

/// Whether all machines are back and vote, and all pods run.
fn is_fully_recovered(world: &World) -> bool {
    let is_up_without_notice = |name| world.is_running(name) && !world.cloud().is_announced(name);
    if !world.machines().all(is_up_without_notice) || running_pod_count(world) < POD_COUNT {
        return false;
    }
    let voters = leader(world).and_then(|leader| living_voters(world, &leader));
    voters.is_some_and(|(living, total)| (living.len(), total) == (MACHINES, MACHINES))
}

fn running_pod_count(world: &World) -> usize {
    let machines = world.machines();
    let running = machines.map(|name| world.machine(name).running_pods().len());
    running.sum()
}

/// The time until the next eviction of any machine, drawn from an exponential distribution.
fn draw_eviction_delay(world: &World) -> Duration {
    const RESOLUTION: u64 = 1_000_000;
    let uniform_sample = world.random_range(1..=RESOLUTION) as f64 / RESOLUTION as f64;
    DAY.mul_f64(-uniform_sample.ln() / MACHINES as f64)
}

/// Evicts a machine, and brings it back when the cluster has asked the cloud to start it.
async fn evict(world: World, name: String) {
    world.ask_driver(DriverAction::AnnounceTermination(
        name.clone(),
        NOTICE_PERIOD,
    ));
    sleep(NOTICE_PERIOD).await;
    world.ask_driver(DriverAction::LoseMachine(name.clone()));
    wait_until(&world, "a request to start the machine", async || {
        world.cloud().is_start_requested(&name).then_some(())
    })
    .await;
    world.count("spot: machine started again", 1);
    world.sleep_random(BOOT_MS.0..=BOOT_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(name));
}

/// Adds up the time without a leader, the downtime of all pods, and the downtime of all machines.
async fn measure_downtime(world: World) {
    let mut last_poll_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let elapsed_ms = last_poll_at.elapsed().as_millis() as u64;
        last_poll_at = Instant::now();
        if leader(&world).is_none() {
            world.count("spot: ms without a leader", elapsed_ms);
        }
        let missing_pods = POD_COUNT.saturating_sub(running_pod_count(&world)) as u64;
        world.count("spot: ms that pods did not run", missing_pods * elapsed_ms);
        let stopped_machines = world.machines().filter(|name| !world.is_running(name));
        world.count(
            "spot: ms that machines were off",
            stopped_machines.count() as u64 * elapsed_ms,
        );
    }
}
