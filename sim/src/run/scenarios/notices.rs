//! Three to five machines get termination notices in any order and overlap, and some notices are withdrawn. Each machine
//! vanishes exactly at its deadline, and returns later. At any time one machine stays, or returns in time to take over.
//! The cluster must always have a leader, and begin no new epoch.

use std::time::Duration;

use kagero_interfaces::cloud::detect::Provider;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};

use super::steps::{all_running, deploy, leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::run::settle::wait_for_all_members;
use crate::world::{DriverAction, Plan, World};

const POD_COUNT: usize = 4;
/// An arbitrary number that is mixed into the seed, so that the notices get their own random numbers.
const SEED_SALT: u64 = 0x0de9_a27e;
/// Notices are given during this time.
const SPAN_MS: u64 = 100_000;
/// How many notices are drawn. Those that would leave no machine are dropped.
const DRAWS: usize = 14;
const PERIODS_MS: [u64; 4] = [10_000, 30_000, 30_000, 60_000];
const AWAY_MS: (u64, u64) = (1_000, 50_000);
/// A machine counts as staying from this long after its return, until this long before its deadline.
const HAND_OVER_MS: u64 = 8_000;
/// No leader may be missed for longer. A transfer takes a few round trips.
const LEADERLESS_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const ONE_VOTER: &str = "notices: the voters shrank to one";
const ONE_MACHINE: &str = "notices: only one machine ran";
const ALL_NOTICED: &str = "notices: all running machines had one";
const WITHDRAWN: &str = "notices: withdrawn";
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    ONE_VOTER,
    ONE_MACHINE,
    ALL_NOTICED,
    WITHDRAWN,
    "membership: promotion",
];

/// One notice. Times are milliseconds after the application runs.
#[derive(Clone, Copy, Debug, Default)]
struct Notice {
    machine: usize,
    given_at: u64,
    deadline: u64,
    back_at: u64,
    withdrawn_at: Option<u64>,
}

pub(super) fn plan(seed: u64) -> Plan {
    // The remainder chooses the cloud.
    let machine_count = 3 + (seed / 3 % 3) as usize;
    Plan {
        voters: if machine_count == 5 && seed % 2 == 1 {
            5
        } else {
            3
        },
        has_disks: !seed.is_multiple_of(5),
        step: Duration::from_millis(10),
        client_pause_factor: 5,
        time_limit: Duration::from_secs(420),
        ..Plan::new(seed, machine_count)
    }
}

fn draw(world: &World) -> Vec<Notice> {
    let plan = world.plan();
    // Google's notice names no time, so a node takes it for 30 s.
    let periods = match world.cloud().provider() {
        Provider::Gcp => &[30_000][..],
        _ => &PERIODS_MS,
    };
    let mut rng = StdRng::seed_from_u64(plan.seed ^ SEED_SALT);
    let mut notices: Vec<Notice> = Vec::new();
    for _ in 0..DRAWS {
        // Clouds often take machines together.
        let given_at = match notices.last().filter(|_| rng.random_ratio(1, 3)) {
            Some(last) => last.given_at + rng.random_range(0..=2_000),
            None => rng.random_range(0..SPAN_MS),
        };
        let deadline = given_at + periods[rng.random_range(0..periods.len())];
        let new = Notice {
            machine: rng.random_range(0..plan.machine_count),
            given_at,
            deadline,
            back_at: deadline + rng.random_range(AWAY_MS.0..=AWAY_MS.1),
            withdrawn_at: {
                let withdrawn_at = rng.random_range(given_at..deadline);
                rng.random_ratio(1, 6).then_some(withdrawn_at)
            },
        };
        add_if_possible(&mut notices, new, plan.machine_count);
    }
    notices
}

fn add_if_possible(notices: &mut Vec<Notice>, new: Notice, machine_count: usize) -> bool {
    let collides = notices.iter().any(|old| {
        old.machine == new.machine && old.given_at <= new.back_at && new.given_at <= old.back_at
    });
    notices.push(new);
    let is_possible = !collides && one_always_stays(notices, machine_count);
    notices.pop_if(|_| !is_possible);
    is_possible
}

/// Each notice is a step. They overlap, so all are chosen before the first is given.
fn choose(world: &World) -> Result<Vec<Notice>, String> {
    let (dice, drawn, machine_count) = (world.dice(), draw(world), world.plan().machine_count);
    let mut notices = Vec::new();
    for index in world.steps(drawn.len()) {
        dice.action(&["notice"], &"notice")?;
        let drawn = drawn.get(index).copied().unwrap_or_default();
        let machine = dice.amount(
            "machine",
            1..=machine_count as u64,
            drawn.machine as u64 + 1,
        );
        let given_at = dice.amount("at-ms", 0..=2 * SPAN_MS, drawn.given_at);
        let deadline = dice.amount(
            "until-ms",
            given_at + PERIODS_MS[0]..=3 * SPAN_MS,
            drawn.deadline,
        );
        let new = Notice {
            machine: machine as usize - 1,
            given_at,
            deadline,
            back_at: dice.amount(
                "back-ms",
                deadline + AWAY_MS.0..=deadline + AWAY_MS.1,
                drawn.back_at,
            ),
            withdrawn_at: dice
                .decide("withdrawn", drawn.withdrawn_at.is_some())
                .then(|| {
                    dice.amount(
                        "withdrawn-ms",
                        given_at..=deadline,
                        drawn.withdrawn_at.unwrap_or_default(),
                    )
                }),
        };
        if !add_if_possible(&mut notices, new, machine_count) {
            world.skip_step();
        }
    }
    Ok(notices)
}

/// The nodes cannot know which notice will be withdrawn, so each counts.
fn one_always_stays(notices: &[Notice], machine_count: usize) -> bool {
    let absence = |it: &Notice| it.deadline - HAND_OVER_MS..it.back_at + HAND_OVER_MS;
    let stays = |machine, time| {
        let mut own = notices.iter().filter(|it| it.machine == machine);
        own.all(|it| !absence(it).contains(&time))
    };
    let mut beginnings = notices.iter().map(|it| absence(it).start);
    beginnings.all(|time| (0..machine_count).any(|machine| stays(machine, time)))
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    wait_until(&world, "all voters", async || {
        let (voters, _) = living_voters(&world, &leader(&world)?)?;
        (voters.len() == world.plan().voters).then_some(())
    })
    .await;
    let began = Instant::now();
    let notices = choose(&world)?.into_iter();
    let tasks: Vec<_> = notices
        .map(|notice| spawn_local(give(world.clone(), notice, began)))
        .collect();
    world.set_waiting_for("the end of all notices");
    let mut led_at = began;
    while !tasks.iter().all(tokio::task::JoinHandle::is_finished) {
        sleep(POLL_INTERVAL).await;
        if observe(&world)? {
            led_at = Instant::now();
        }
        if led_at.elapsed() > LEADERLESS_MAX {
            return Err(
                format!("no leader for {LEADERLESS_MAX:?}, although a machine stays").into(),
            );
        }
    }
    wait_for_all_members(&world).await;
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &world.client(&leader(&world)?), POD_COUNT).await
    })
    .await;
    observe(&world)?;
    Ok(())
}

/// Returns whether a leader has a living majority.
fn observe(world: &World) -> Result<bool, String> {
    if !world.applied_history().epoch_starts().is_empty() {
        return Err("announced losses have begun a new epoch".to_owned());
    }
    let running = world.incarnations();
    let all_noticed = running.keys().all(|it| world.cloud().is_announced(it));
    world.count(ALL_NOTICED, u64::from(all_noticed));
    world.count(ONE_MACHINE, u64::from(running.len() == 1));
    let Some((living, total)) = leader(world).and_then(|it| living_voters(world, &it)) else {
        return Ok(false);
    };
    world.count(ONE_VOTER, u64::from(total == 1));
    Ok(living.len() > total / 2)
}

async fn give(world: World, notice: Notice, began: Instant) {
    let name = format!("n{}", notice.machine + 1);
    let until = |millis| sleep_until(began + Duration::from_millis(millis));
    until(notice.given_at).await;
    world.allow_container_stops(&name);
    let period = Duration::from_millis(notice.deadline - notice.given_at);
    world.ask_driver(DriverAction::AnnounceTermination(name.clone(), period));
    if let Some(time) = notice.withdrawn_at {
        until(time).await;
        world.count(WITHDRAWN, 1);
        return world.ask_driver(DriverAction::WithdrawTermination(name));
    }
    until(notice.deadline).await;
    world.ask_driver(DriverAction::LoseMachine(name.clone()));
    until(notice.back_at).await;
    world.ask_driver(DriverAction::ReturnMachine(name));
}
