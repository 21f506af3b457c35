//! A database with a backup each minute and `failover-after`, on three members and a worker. It loses its machine in
//! several ways (`losses.rs`), and an operator restores it (`commands.rs`). Each time it must write again.
//!
//! The pod writes the time, in milliseconds. Before each action the scenario tells the checker `volume_data` how far back
//! the data may go. `volume_writers` runs all the time.

mod commands;
mod losses;

use std::time::Duration;

use kagero_records::backups::INTERVAL;
use kagero_records::claim_backups::ClaimBackups;
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::FOLLOW_PODS;
use rand::Rng;
use serde_json::json;
use tokio::time::sleep;

use super::operators::{readiness, wait_for};
use super::shop::{NAME, NAMESPACE, Shop, TIME_SLACK_MS, number_of};
use super::steps::{has_condition, wait_for_cluster};
use crate::world::{Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "restores: Machine",
    "restores: Process",
    "restores: Hang",
    "restores: Peers",
    "restores: Network",
    "restores: LateReturn",
    "restores: StoreDown",
    "restores: NodeDeleted",
    "restores: Shortened",
    "restores: NoRoom",
    "restores: failed over",
    "restores: a worker is lost",
    "restores: namespace deleted",
    "restores: an older backup",
    "volumes: a writer killed by the fence",
];

const ACTION_COUNT: usize = 3;
/// The most that a lost machine may cost while all works: the interval, the 10 s between two looks at the schedule, and
/// the upload.
const LOSS_MS_MAX: u64 = 80_000;

const PAUSE_MS_MAX: u64 = 150_000;

#[derive(Clone, Copy, Debug)]
enum Step {
    LoseNode,
    RestoreNamespace,
    RestoreOlderBackup,
}

const STEPS: [Step; 3] = [
    Step::LoseNode,
    Step::RestoreNamespace,
    Step::RestoreOlderBackup,
];

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        has_disks: true,
        tls_worker_count: Some(1),
        snapshot_interval: Some(Duration::from_secs(60)),
        clients_begin_late: true,
        step: Duration::from_millis(40),
        time_limit: Duration::from_secs(1_800),
        ..Plan::new(seed, 4)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let seed = world.plan().seed;
    let mut shop = Shop::new(&world);
    wait_for_cluster(&world).await;
    let follows = shop.dice.ratio("follows", 1, 4).to_string();
    shop.install(json!({INTERVAL: "1m", FAILOVER_AFTER: "1m", FOLLOW_PODS: follows}))
        .await?;
    shop.back_up().await?;
    shop.wait_until_all_is_well().await?;
    for index in world.steps(ACTION_COUNT) {
        // After a short pause, a restored volume has no backup of its own.
        let pause_ms_max = if shop.dice.draw(|rng| rng.random_ratio(1, 3)) {
            PAUSE_MS_MAX
        } else {
            5_000
        };
        let pause_ms = shop.dice.draw(|rng| rng.random_range(0..pause_ms_max));
        let pause_ms = shop.dice.amount("after-ms", 0..=PAUSE_MS_MAX, pause_ms);
        sleep(Duration::from_millis(pause_ms)).await;
        shop.note_backups()?;
        // The first action goes through all ways to lose a machine, seed by seed.
        let (drawn, way) = match (index, shop.dice.draw(|rng| rng.random_range(0..4))) {
            (0, _) => (Step::LoseNode, seed),
            (_, 0) => (Step::RestoreNamespace, 0),
            (_, 1) => (Step::RestoreOlderBackup, 0),
            _ => (Step::LoseNode, shop.dice.draw(Rng::random)),
        };
        match shop.dice.action(&STEPS, &drawn)? {
            Step::LoseNode => shop.lose_node(way).await?,
            Step::RestoreNamespace => shop.restore_namespace().await?,
            Step::RestoreOlderBackup => shop.restore_older_backup().await?,
        }
        shop.wait_until_all_is_well().await?;
        world.allow_backups(NAME, 0..0);
    }
    world.record_able_to_serve();
    Ok(())
}

impl Shop {
    fn count(&self, what: &str) {
        let counter = format!("restores: {what}");
        self.world.trace_line(&counter);
        self.world.count(&counter, 1);
    }

    /// Waits until all nodes are ready, the pod writes, and its claim could fail over.
    async fn wait_until_all_is_well(&mut self) -> Result<(), String> {
        let world = &self.world;
        for name in world.machines() {
            wait_for(world, "ready nodes", async || readiness(world, name).await).await?;
        }
        world.record_cluster_complete();
        let is_well =
            || self.writer().is_some() && has_condition(&self.claim(), "kagero.dev/Failover");
        self.expect("a writer that could fail over", &is_well)
            .await?;
        // The checker sees the first write.
        sleep(2 * world.plan().step).await;
        (self.machine, self.folder) = self.writer().ok_or("the writer has stopped")?;
        self.well_since = self.now();
        Ok(())
    }

    /// Works out what the next action must not lose, and checks that the backups have kept their schedule.
    fn note_backups(&mut self) -> Result<(), String> {
        let newest = ClaimBackups::of(&self.view(), &ObjectKey::new(NAMESPACE, NAME)).newest;
        let number = newest.as_ref().map_or(0, number_of);
        if self.now() > number.max(self.well_since) + LOSS_MS_MAX {
            return Err(format!("the newest backup is too old: {newest:?}"));
        }
        if number > self.well_since {
            self.saved = number - TIME_SLACK_MS;
        }
        Ok(())
    }
}
