//! Simulates a day or a month of three Spot machines that keep their disks. They are in one capacity pool (one size in one
//! zone) or in three.
//!
//! The cloud evicts each machine once a day on average. Once a week on average it also reclaims each whole pool, which then
//! has no capacity for a while. Each eviction is announced 30 s ahead, and ends as a power cut. The cluster starts its
//! machines again, and so does a timer outside, like that of the modules in `deploy/cloud`.
//!
//! Hours in which nothing happens are skipped, and count as available time. `sim run` prints the availability.

mod downtime;

use std::time::Duration;

use kagero_control::machines::{MachineOptions, PoolSize};
use tokio::time::{Instant, sleep};

use super::everything_lost::newest_snapshot;
use super::steps::{all_running, deploy, leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::checkers::problems::check_quiet;
use crate::measure::availability::{DAYS, LEADERLESS_MS};
use crate::run::settle::wait_for_all_members;
use crate::world::edges::POOL;
use crate::world::{DriverAction, Plan, World};
use tokio::task::{JoinHandle, spawn_local};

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
/// The mean time between two reclaims of one pool.
const RECLAIM_INTERVAL_DAYS: u64 = 7;
/// How long a reclaimed pool has no capacity.
const SHORTAGE_SECONDS: (u64, u64) = (300, 1_800);
/// How often the timer outside starts the stopped machines: the default of the modules' `timer_minutes`.
const TIMER_PERIOD: Duration = Duration::from_secs(600);
/// Maximum time without a leader per day, apart from waiting for machines after all were lost. It corresponds to an
/// availability of 99.9 %.
const DAILY_OUTAGE_MAX: Duration = Duration::from_millis(86_400);

const RECLAIMS: &str = "spot: pools reclaimed";
const STARTS: &str = "spot: machine started again";
const TIMER_STARTS: &str = "spot: machine started by the timer";
pub(super) const DAY_COVERAGE: &[&str] = &["fault: lose", "fault: notice", STARTS];
pub(super) const RECLAIM_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: notice",
    STARTS,
    RECLAIMS,
    TIMER_STARTS,
];

/// Each capacity pool is a zone.
pub(super) fn plan(seed: u64, capacity_pools: usize) -> Plan {
    let pool_size = PoolSize {
        min: MACHINES,
        max: MACHINES,
    };
    Plan {
        zones: capacity_pools,
        has_disks: true,
        cloud_reports_state: true,
        auto_recover: true,
        snapshot_interval: Some(Duration::from_secs(60)),
        machine_options: MachineOptions {
            pools: [(POOL.to_owned(), pool_size)].into(),
            ..MachineOptions::default()
        },
        time_limit: 2 * DAY,
        step: Duration::from_millis(50),
        client_pause_factor: 50,
        ..Plan::new(seed, MACHINES)
    }
}

/// What the cloud takes.
#[derive(Clone, Copy, Debug)]
enum Loss {
    /// A whole capacity pool.
    Reclaim,
    /// One machine.
    Evict,
}

pub(super) async fn play_days(world: World, days: u32) -> turmoil::Result {
    let tasks = begin(&world, TIMER_PERIOD).await?;
    let pools = world.plan().zones as u64;
    // The mean number of evictions, of pools and of single machines, in `RECLAIM_INTERVAL_DAYS`.
    let eviction_count = pools + MACHINES as u64 * RECLAIM_INTERVAL_DAYS;
    let mean_delay = DAY * RECLAIM_INTERVAL_DAYS as u32 / eviction_count as u32;
    // Unlike the simulation's clock, `scenario_time` includes the skipped hours.
    let mut scenario_time = Duration::ZERO;
    let dice = world.dice();
    loop {
        let delay = draw_delay(&world, mean_delay);
        scenario_time += delay;
        if !world.begin_step(scenario_time < days * DAY) {
            break;
        }
        let delay = dice.amount("after-ms", 0..=u64::MAX, delay.as_millis() as u64);
        wait_for_next_eviction(&world, Duration::from_millis(delay)).await;
        let number = world.random_range(1..=eviction_count);
        let drawn = if number <= pools {
            Loss::Reclaim
        } else {
            Loss::Evict
        };
        match dice.action(&[Loss::Reclaim, Loss::Evict], &drawn)? {
            Loss::Reclaim => {
                let zone = format!("z{}", dice.amount("pool", 1..=pools, number));
                let shortage = dice.number("seconds", SHORTAGE_SECONDS.0..=SHORTAGE_SECONDS.1);
                reclaim_pool(&world, &zone, Duration::from_secs(shortage));
            }
            Loss::Evict => {
                let drawn = format!("n{}", 1 + number % MACHINES as u64);
                let name = dice.select("on", &world.machines_in_service(), &drawn);
                spawn_local(evict(world.clone(), name));
            }
        }
    }
    end(&world, tasks).await;
    world.count(DAYS, days.into());
    let counts = world.coverage();
    let outage =
        Duration::from_millis(counts.of(LEADERLESS_MS) - counts.of(downtime::AWAITING_MACHINES_MS));
    if outage > days * DAILY_OUTAGE_MAX {
        return Err(format!("{outage:?} without a leader in {days} days").into());
    }
    Ok(())
}

/// A day that ends with the loss of a whole pool. The phone must get heartbeats, and hear only of real outages.
pub(super) async fn play_quiet_day(world: World) -> turmoil::Result {
    /// The pause between two messages, and a margin.
    const TELLING_TIME: Duration = Duration::from_secs(90);
    play_days(world.clone(), 1).await?;
    let tasks = start_tasks(&world, TIMER_PERIOD);
    let shortage = world
        .dice()
        .number("seconds", SHORTAGE_SECONDS.0..=SHORTAGE_SECONDS.1);
    reclaim_pool(&world, "z1", Duration::from_secs(shortage));
    end(&world, tasks).await;
    // Only a message about the past can follow an empty list.
    wait_until(&world, "an empty list of problems", async || {
        let overview = super::problems::list(&world).await.ok()?;
        overview.problems.is_empty().then_some(())
    })
    .await;
    wait_for_all_members(&world).await;
    sleep(TELLING_TIME).await;
    let outages = world.coverage().of(downtime::OUTAGES);
    check_quiet(&world.phone().messages(), outages)?;
    match world.phone().heartbeat_count() {
        0 => Err("the phone got no heartbeat".into()),
        _ => Ok(()),
    }
}

/// Reclaims the only pool once. The shortage and the timer's period are short, so that the run is.
pub(super) async fn play_all_evicted(world: World) -> turmoil::Result {
    const SHORT_TIME: Duration = Duration::from_secs(20);
    let tasks = begin(&world, SHORT_TIME).await?;
    reclaim_pool(&world, "z1", SHORT_TIME);
    end(&world, tasks).await;
    Ok(())
}

/// Deploys the application, and starts the timer and the measurement.
async fn begin(world: &World, timer_period: Duration) -> turmoil::Result<[JoinHandle<()>; 2]> {
    let first_leader = wait_for_cluster(world).await;
    deploy(world, &world.client(&first_leader), POD_COUNT).await?;
    // The first eviction comes hours later, when the application has long been saved.
    let deployed = world.cluster_views()[&first_leader].view.revision();
    wait_until(world, "a snapshot with the application", async || {
        (newest_snapshot(world)?.1.revision >= deployed).then_some(())
    })
    .await;
    Ok(start_tasks(world, timer_period))
}

/// The measurement also judges what each restore has lost.
fn start_tasks(world: &World, timer_period: Duration) -> [JoinHandle<()>; 2] {
    [
        spawn_local(run_timer(world.clone(), timer_period)),
        spawn_local(downtime::measure(world.clone())),
    ]
}

/// Waits until the machines and the application are back, and ends the tasks of [`begin`].
async fn end(world: &World, tasks: [JoinHandle<()>; 2]) {
    wait_for_next_eviction(world, Duration::MAX).await;
    wait_until(world, "all pods running again", async || {
        all_running(world, &world.client(&leader(world)?), POD_COUNT).await
    })
    .await;
    for task in tasks {
        task.abort();
    }
}

/// Evicts all machines of a zone at once. None of them can start for `shortage` after that.
fn reclaim_pool(world: &World, zone: &str, shortage: Duration) {
    world.count(RECLAIMS, 1);
    world.trace_line(&format!("{zone} is reclaimed for {shortage:?}"));
    for name in world
        .machines()
        .filter(|name| world.plan().zone(name).as_deref() == Some(zone))
    {
        world
            .cloud()
            .withhold_capacity(name, world.elapsed() + NOTICE_PERIOD + shortage);
        spawn_local(evict(world.clone(), name.to_owned()));
    }
}

async fn run_timer(world: World, period: Duration) {
    world.sleep_random(0..=period.as_millis() as u64).await;
    loop {
        for name in world.machines() {
            if world
                .cloud()
                .start_from_outside(name, world.random_range(0..=99))
            {
                world.count(TIMER_STARTS, 1);
                world.trace_line(&format!("the timer starts {name}"));
            }
        }
        sleep(period).await;
    }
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

/// The time until the next eviction, drawn from an exponential distribution.
fn draw_delay(world: &World, mean: Duration) -> Duration {
    const RESOLUTION: u64 = 1_000_000;
    let uniform_sample = world.random_range(1..=RESOLUTION) as f64 / RESOLUTION as f64;
    mean.mul_f64(-uniform_sample.ln())
}

/// Evicts a machine, and brings it back when the cluster or the timer has asked the cloud to start it.
async fn evict(world: World, name: String) {
    if !world.is_running(&name) || world.cloud().is_announced(&name) {
        return; // The machine is already being evicted.
    }
    world.count("spot: evictions", 1);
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
    world.count(STARTS, 1);
    world.sleep_random(BOOT_MS.0..=BOOT_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(name));
}
