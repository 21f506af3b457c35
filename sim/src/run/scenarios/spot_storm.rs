//! A storm: one minute of the typical faults of Spot machines, in a cluster of five to ten machines. Machines vanish,
//! return, restart, are cut off in one or both directions, are slow, are paused or get a wrong clock. The faults hit
//! single machines and groups. They may take the majority of the voters, and the cluster must then come back by
//! itself. In half of the seeds the machines have disks. In the others, an operator restarts all nodes if no member is left.
//!
//! The scenario only checks what new epochs have lost; all other checks are in `checkers` and `settle.rs`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero_raft::Config;
use kagero_store::HistoryBounds;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::everything_lost::{RESTORE_TIMEOUT, newest_snapshot};
use super::services::{create_service, isolate_pods};
use super::steps::{all_running, deploy, leader, wait_for_cluster};
use super::wait_until;
use crate::checkers::initial_states;
use crate::checkers::stops::PowerCut;
use crate::history::epochs::epoch_of;
use crate::world::faults::draw::{ScheduleShape, draw};
use crate::world::faults::injector::MAJORITY_TAKEN;
use crate::world::{DriverAction, Plan, StormPhase, World};

const POD_COUNT: usize = 6;
/// Minimum and maximum number of machines.
const MACHINES: (u64, u64) = (5, 10);
/// Time limit of a run. Forming the cluster takes at most 20 s. Faults are injected for a minute, and the last one ends
/// at most 30 s later. Then the cluster has a minute to regain all members, and the pods have another minute to start.
const TIME_LIMIT: Duration = Duration::from_secs(300);
/// `auto-recover` needs an object store, and so does a cluster without disks that loses all members.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(60);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An arbitrary number that is mixed into the seed, so that [`maybe_shrink_limits`] gets its own random numbers.
const LIMITS_SEED_SALT: u64 = 0xb0d5_5a11;
/// The limit on uncommitted bytes in runs with small limits. It is many times larger than the writes that clients and
/// controllers have in flight.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 10;

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: mute", // A machine's outgoing messages are dropped.
    "fault: deaf", // A machine's incoming messages are dropped.
    "fault: slow",
    "fault: pause",
    "fault: skew",
    "fault: split",
    "fault: link",
    MAJORITY_TAKEN,
    super::EPOCH_BEGUN,
    "split: with the leader in the minority",
    "split: with the leader in the majority",
    "link: of the leader",
    "link: of others",
    // A pattern says how a fault hits a group of machines (see `world/faults`).
    "pattern: single",
    "pattern: together",
    "pattern: swizzle",
    "pattern: rolling",
    "rolling: the one before was Ready",
    "rolling: the leader last",
    "pattern: join-storm",
    "raft: election_won",
    "raft: snapshot_sent",
    "raft: snapshot_installed",
    "membership: joint change",
    "membership: promotion",
    "watch: 410 Gone",
    "watch: 410 from a floor of history", // The size limit of the history caused the 410.
    "raft: compacted",
    "raft: laggard_restored",
    "plan: small bounds",
    "cluster: node NotReady",
    "client: conflict",
];

/// Like [`REQUIRED_COVERAGE`], for a batch in which the cloud announces terminations with a "notice".
pub(super) const NOTICES_REQUIRED_COVERAGE: &[&str] = &[
    "fault: notice",
    "fault: lose",
    "notice: to leader",
    "notice: to voter",
    "notice: to standby",
    "notice: to worker",
    "notice: 0 s",
    "notice: 0 s, heard", // The node received the notice although it came with no lead time.
    "notice: 30 s",
    "notice: 120 s",
    "notice: taken away as worker",
    "raft: election_won",
    "membership: joint change",
    "membership: promotion",
];

/// Like [`REQUIRED_COVERAGE`], for a batch with a pod network.
pub(super) const NETWORK_REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: pause",
    "services: endpoints found right",
    crate::checkers::routes::AGREED,
    crate::checkers::routes::AGREED_AFTER_ONE_WAY,
    "policies: pairs of pods kept apart",
];

/// The same storm on machines with a pod network.
pub(super) fn plan_with_pod_network(seed: u64) -> Plan {
    Plan {
        pod_network: true,
        ..plan(seed)
    }
}

pub(super) fn plan(seed: u64) -> Plan {
    maybe_shrink_limits(storm_plan(seed, ScheduleShape::storm, TIME_LIMIT))
}

/// The same storm with termination notices, which may come two minutes ahead.
pub(super) fn plan_with_notices(seed: u64) -> Plan {
    let time_limit = TIME_LIMIT + Duration::from_secs(120);
    maybe_shrink_limits(storm_plan(
        seed,
        ScheduleShape::storm_with_notices,
        time_limit,
    ))
}

fn storm_plan(seed: u64, shape: fn(u8) -> ScheduleShape, time_limit: Duration) -> Plan {
    // Consecutive seeds get different numbers of machines, so that even a small batch has clusters of all sizes.
    let sizes = MACHINES.1 - MACHINES.0 + 1;
    let machines = MACHINES.0 + seed % sizes;
    let shape = shape(u8::try_from(machines).expect("the count is at most ten"));
    Plan {
        time_limit,
        schedule: draw(seed, &shape),
        spares_majority: false,
        auto_recover: true,
        snapshot_interval: Some(SNAPSHOT_INTERVAL),
        has_disks: (seed / sizes) % 2 == 1,
        ..Plan::new(
            seed,
            usize::try_from(machines).expect("the count is at most ten"),
        )
    }
}

/// For half of the seeds, makes the Raft log and the watch history so small that the thousand writes of a storm
/// overflow them many times. The other seeds use the default limits. The limits come from a separate random generator,
/// so they do not affect the run's other random choices.
pub(super) fn maybe_shrink_limits(plan: Plan) -> Plan {
    let mut rng = StdRng::seed_from_u64(plan.seed ^ LIMITS_SEED_SALT);
    if rng.random::<bool>() {
        return plan;
    }
    Plan {
        consensus: Config {
            log_entries_kept: rng.random_range(10..=200),
            log_bytes_kept: rng.random_range(32..=128) << 10,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
            snapshot_chunk_bytes: rng.random_range(8..=64) << 10,
            ..plan.consensus
        },
        watch_history: HistoryBounds {
            events_max: rng.random_range(50..=400),
            bytes_max: rng.random_range(64..=256) << 10,
        },
        ..plan
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    if world.plan().watch_history != HistoryBounds::default() {
        world.count("plan: small bounds", 1);
    }
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    if world.plan().pod_network {
        create_service(&api).await?;
        isolate_pods(&world, &api).await?;
    }
    deploy(&world, &api, POD_COUNT).await?;
    let led_at = Rc::new(RefCell::new(BTreeMap::new()));
    let watch = spawn_local(watch_leaders(world.clone(), led_at.clone()));
    if !world.plan().spares_majority {
        let deployed = world.cluster_views()[&first_leader].view.revision();
        wait_until(&world, "a snapshot with the application", async || {
            (newest_snapshot(&world)?.1.revision >= deployed).then_some(())
        })
        .await;
    }
    world.start_faults();
    wait_until(&world, "the storm's end", async || {
        (world.storm_phase() == StormPhase::Over).then_some(())
    })
    .await;
    if !world.plan().has_disks && world.cluster_views().is_empty() {
        // Only the object store has the state. It is restored once no process is in the cluster, so the operator acts.
        world.count("storm: all members lost without disks", 1);
        for name in world.machines() {
            world.ask_driver(DriverAction::RestartProcess(name.to_owned()));
        }
    }
    wait_until(&world, "all pods running again", async || {
        let leader = leader(&world)?;
        all_running(&world, &world.client(&leader), POD_COUNT).await
    })
    .await;
    watch.abort();
    judge_new_epochs(&world, &led_at.take())
}

/// Notes when each epoch last had a leader. A new epoch takes longer than an election, so it has a limit of its own.
async fn watch_leaders(world: World, led_at: Rc<RefCell<BTreeMap<u64, Duration>>>) {
    while !world.plan().spares_majority {
        world.for_each_cluster_view(|_, view, _| {
            let (state, now) = (&view.soft_state, world.elapsed());
            if !state.is_leading
                || led_at
                    .borrow_mut()
                    .insert(state.cluster.epoch, now)
                    .is_some()
            {
                return;
            }
            let fault_at = world.quiet_period().last_fault_at();
            if fault_at.is_some_and(|time| now > time + RESTORE_TIMEOUT) {
                world.report_violation(format!("no epoch began within {RESTORE_TIMEOUT:?}"));
            }
            world.record_able_to_serve();
        });
        sleep(LEADER_POLL_INTERVAL).await;
    }
}

/// A new epoch may lose writes only if its record says so, and with disks only what a power cut may lose.
fn judge_new_epochs(world: &World, led_at: &BTreeMap<u64, Duration>) -> turmoil::Result {
    let history = world.applied_history();
    for (start, base) in initial_states::bases_after(&history, 0)? {
        if world.plan().has_disks {
            let last_led = led_at.range(..=epoch_of(base)).next_back();
            let power_cut = last_led.map(|(_, time)| PowerCut {
                at: *time,
                follows_crash: true,
            });
            let power_cut = power_cut.filter(|_| world.coverage().of("fault: lose") > 0);
            world.stops().check_epoch(base, start, power_cut)?;
        }
        if history.epoch_starts()[&start].admits_loss() {
            let lost_count = world.acknowledged().allow_loss_between(base, start);
            world.count("storm: writes lost with a majority", lost_count as u64);
        }
    }
    Ok(())
}
