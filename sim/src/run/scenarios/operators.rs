//! An operator's ordinary days on 1 to 7 machines with disks: random restarts, reboots, crashes, power cuts, evictions, and
//! machines that are added, replaced and removed. In half of the seeds the cluster has an object store.
//!
//! After each action, the cluster and its applications must come back without a command. Then the checker `stops`
//! judges the writes that are lost. The checkers `volume_data`, `volume_writers` and `forks` run all the time.

mod accidents;
mod actions;
mod apps;
mod losses;
mod machines;

use std::collections::BTreeSet;
use std::time::Duration;

use kagero_settings::choices::SyncChoice;
use kagero_store::Revision;
use tokio::time::sleep;

pub(super) use self::actions::Action;
use self::apps::App;
use super::steps::{leader, wait_for_cluster};
use crate::checkers::stops::PowerCut;
use crate::world::{Dice, Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "operator: restart",
    "operator: reboot",
    "operator: roll",
    "operator: restart all",
    "operator: reboot all",
    "operator: power cut",
    "operator: crash",
    "operator: partition",
    "operator: evict",
    "operator: replace",
    "operator: grow",
    "operator: shrink",
    "operator: redeploy",
    "operator: install",
    "operator: destroy",
    "operator: kill processes",
    "operator: one of two fails",
    "operator: three become two",
    "operator: one of three fails, then all",
    "operator: power cut while votes move",
    "operator: stalled disks",
    "operator: full disk",
    machines::OLD_DISK_RETURNS,
    apps::DATA_GIVEN_UP,
    losses::WRITES_LOST,
    losses::RESTORED_WHOLE,
    losses::SYNCED_KEPT,
    losses::LEASE_WRITTEN,
    losses::FROM_JOURNAL,
    losses::FROM_SURVIVOR,
    accidents::CHANGE_INTERRUPTED,
    accidents::TWO_LIVING_SYNCED,
    accidents::WRITE_DID_NOT_WAIT,
    accidents::WRITE_WAITED,
    "ended itself: for a newer state",
    "disk: write torn",
    "volumes: data found on another machine",
    "judged: a restored state",
];

const MACHINES_MAX: usize = 7;
/// The number of machines that the operator can add without removing one.
const SPARE_MACHINES: usize = 3;
const ACTION_COUNT: usize = 5;
/// How long the cluster and its applications may need after an action. A restore takes up to 90 s if the object store
/// fails often (`everything_lost.rs`), and unique pods wait 30 s more.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
const READINESS_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn plan(seed: u64) -> Plan {
    let machine_count = 1 + (seed % MACHINES_MAX as u64) as usize;
    Plan {
        has_disks: true,
        // The divisor shares no factor with those for the size and the object store.
        sync_writes: match seed % 9 {
            2 | 5 => SyncChoice::Always,
            4 => SyncChoice::Never,
            _ => SyncChoice::Auto,
        },
        spare_machine_count: SPARE_MACHINES.min(MACHINES_MAX + 1 - machine_count),
        // The defaults of `kagero run`.
        voters: 3,
        snapshot_interval: seed.is_multiple_of(2).then_some(Duration::from_secs(60)),
        client_pause_factor: 10,
        // A run lasts minutes, and most of its cost is in the steps.
        step: Duration::from_millis(20),
        time_limit: Duration::from_secs(1_800),
        ..Plan::new(seed, machine_count)
    }
}

/// What the operator knows.
pub(super) struct Operator {
    world: World,
    dice: Dice,
    /// The machines that the setting `seeds` names.
    seeds: Vec<String>,
    /// The spare machines that have been in service, and still have their disks.
    retired: BTreeSet<String>,
    apps: Vec<App>,
    /// The UIDs of the claims whose data the operator has given up.
    abandoned_claims: BTreeSet<String>,
    /// The first time that all voters lost their power during the current action.
    power_cut: Option<PowerCut>,
    /// The first revision of the last epoch that was judged.
    judged_up_to: Revision,
}

pub(super) async fn play(world: World) -> turmoil::Result {
    world.allow_container_stops_everywhere();
    wait_for_cluster(&world).await;
    let mut operator = Operator::new(&world);
    operator.add_app();
    operator.add_app();
    operator.wait_until_all_is_well().await?;
    for _ in world.steps(ACTION_COUNT) {
        // Only a written list says so.
        if !operator.dice.decide("at-once", false) {
            operator.pause().await?;
        }
        operator.act().await?;
        operator.end_action().await?;
    }
    world.record_able_to_serve();
    Ok(())
}

impl Operator {
    /// Without applications yet.
    pub(super) fn new(world: &World) -> Self {
        Self {
            seeds: world.machines_in_service()[..world.plan().seed_nodes].to_vec(),
            retired: BTreeSet::new(),
            apps: Vec::new(),
            abandoned_claims: BTreeSet::new(),
            power_cut: None,
            dice: Dice::new(world, world.plan().seed),
            judged_up_to: 0,
            world: world.clone(),
        }
    }

    /// Waits until all is well. From then on, the action's power cut excuses no loss.
    pub(super) async fn end_action(&mut self) -> Result<(), String> {
        self.wait_until_all_is_well().await?;
        self.power_cut = None;
        Ok(())
    }

    /// Waits until each node is ready, and each application writes to its volume.
    async fn wait_until_all_is_well(&mut self) -> Result<(), String> {
        let world = self.world.clone();
        wait_for(&world, "the cluster and its applications", async || {
            // A loss is the better explanation of whatever else is wrong, so it is judged first.
            if let Err(loss) = self.judge_new_epochs() {
                return Ok(Err(loss));
            }
            for name in world.machines_in_service() {
                readiness(&world, &name).await?;
            }
            let api = world.client(&leader(&world).ok_or("there is no leader")?);
            world.record_cluster_complete();
            self.delete_retired_nodes(&api).await?;
            self.tend_apps(&api).await.map(Ok)
        })
        .await??;
        // An epoch may have begun during the last poll.
        self.judge_new_epochs()
    }

    /// Most actions follow each other quickly. After a long pause, a power cut must keep the earlier writes.
    async fn pause(&mut self) -> Result<(), String> {
        let pause_ms = if self.dice.one_in("long-pause", 12) {
            60_000..=90_000
        } else {
            0..=4_000
        };
        self.world.sleep_random(pause_ms).await;
        self.wait_until_all_is_well().await
    }
}

/// Asks `/readyz` of a machine.
pub(super) async fn readiness(world: &World, name: &str) -> Result<(), String> {
    let api = world.client(name).with_timeout(READINESS_TIMEOUT);
    let answer = api.text("/readyz").await;
    answer
        .map(drop)
        .map_err(|error| format!("{name} is not ready: {error}"))
}

/// Polls until `poll` succeeds. Fails with its last error after [`RETURN_TIMEOUT`].
pub(super) async fn wait_for<T>(
    world: &World,
    description: &str,
    mut poll: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    world.set_waiting_for(description);
    let deadline = world.elapsed() + RETURN_TIMEOUT;
    let mut last_reason = String::new();
    loop {
        match poll().await {
            Ok(value) => {
                world.trace_line(&format!("seen: {description}"));
                return Ok(value);
            }
            Err(reason) if world.elapsed() > deadline => {
                return Err(format!("still after {RETURN_TIMEOUT:?}: {reason}"));
            }
            Err(reason) if reason != last_reason => {
                world.trace_line(&format!("the operator waits: {reason}"));
                last_reason = reason;
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}
