//! A database meets notices, drains, lost machines, rolled-back disks, clones and an emptied store (`events.rs`), on one
//! machine, on three, or on three and a worker. Its operator decides only what the list of problems asks (`decisions.rs`).
//!
//! - `volume_data` lets a pod start on old data only after a lost machine or a rollback, and then on nothing older than the
//!   newest whole backup, unless the operator has chosen that. So a notice, a drain, a clone and an emptied store lose nothing.
//! - `losses` demands that each loss is on the list.
//! - After each event and the operator's decisions, the database must write again.

mod decisions;
mod events;

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_records::backups::INTERVAL;
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::cache::storage::FOLLOW_PODS;
use rand::Rng;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::events::EVENTS;
pub(super) use self::events::Event;
use super::operators::{readiness, wait_for};
use super::restores;
use super::shop::{NAME, Shop};
use super::steps::wait_for_cluster;
use crate::checkers::losses::{Rollback, Told};
use crate::run::settle::wait_for_all_members;
use crate::world::machine::Machine;
use crate::world::{Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "copies: a claim with Backups",
    "copies: a claim with Failover",
    "copies: a claim with Follow",
    "copies: moved at a notice",
    "copies: moved at a drain",
    "copies: restored whole after a notice",
    "copies: failed over",
    "copies: rolled back behind a backup",
    "copies: rolled back behind a mark",
    "copies: a clone has joined",
    "copies: a twin has run",
    "copies: EmptyStore",
    "copies: the operator restores",
    "copies: the operator discards",
    "copies: the operator chooses a folder",
    "copies: a loss is Listed",
    "copies: a loss is Excused",
];

const EVENT_COUNT: usize = 4;

pub(super) fn plan(seed: u64) -> Plan {
    let machine_count = [1, 3, 4, 3][(seed % 4) as usize];
    let sized = Plan::new(seed, machine_count);
    Plan {
        machine_count,
        seed_nodes: sized.seed_nodes,
        voters: sized.voters,
        tls_worker_count: (machine_count == 4).then_some(1),
        has_twin: machine_count == 1,
        twin_has_same_id: seed % 64 < 32,
        lists_problems: true,
        time_limit: Duration::from_secs(3_600),
        ..restores::plan(seed)
    }
}

/// What the claim asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    Backups,
    Failover,
    Follow,
}

pub(super) const SORTS: [Sort; 3] = [Sort::Backups, Sort::Failover, Sort::Follow];

impl Sort {
    fn annotations(self) -> Value {
        match self {
            Self::Backups => json!({INTERVAL: "1m"}),
            Self::Failover => json!({INTERVAL: "1m", FAILOVER_AFTER: "1m"}),
            Self::Follow => json!({FOLLOW_PODS: "true"}),
        }
    }
}

/// The state of a run.
pub(super) struct Story {
    pub(super) shop: Shop,
    world: World,
    pub(super) sort: Sort,
    /// The provider's last image of each machine's disk.
    images: BTreeMap<String, Machine>,
    /// The result of [`Self::run_of_pod`] when those were taken.
    imaged_run: Option<(String, String)>,
    /// The number in the newest backup that was lost when the store was emptied.
    emptied_backup: Option<u64>,
    /// Whether the present event takes the newest data away without a warning.
    may_lose: bool,
    /// During the present event.
    pub(super) told: Told,
    /// Set if the present event has rolled the claim's folder back.
    rolled_back: Option<Rollback>,
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let (seed, mut story) = (world.plan().seed, Story::new(&world));
    // A single machine has no other to go to.
    let drawn = match story.shop.dice.draw(|rng| rng.random_range(0..4)) {
        _ if world.plan().has_twin => Sort::Backups,
        0 => Sort::Backups,
        1 => Sort::Follow,
        _ => Sort::Failover,
    };
    wait_for_cluster(&world).await;
    story
        .install(story.shop.dice.select("sort", &SORTS, &drawn))
        .await?;
    for index in world.steps(EVENT_COUNT) {
        let dice = &story.shop.dice;
        let takes_images = dice.decide("images", index == 0 || dice.draw(Rng::random));
        // The long pause has a scheduled backup.
        let pause_ms = if index == 0 || dice.draw(|rng| rng.random_ratio(1, 3)) {
            50_000..90_000
        } else {
            0..5_000
        };
        let pause_ms = dice.amount(
            "after-ms",
            0..=90_000,
            dice.draw(|rng| rng.random_range(pause_ms)),
        );
        if takes_images {
            story.take_images();
        }
        sleep(Duration::from_millis(pause_ms)).await;
        // The first event goes through all, seed by seed.
        let drawn = match index {
            0 => &EVENTS[(seed / 4) as usize % EVENTS.len()],
            _ => story.shop.dice.any(&EVENTS),
        };
        story
            .play_event(story.shop.dice.action(&EVENTS, drawn)?)
            .await?;
        story.settle().await?;
    }
    world.record_able_to_serve();
    Ok(())
}

impl Story {
    /// Without a database yet.
    pub(super) fn new(world: &World) -> Self {
        Self {
            shop: Shop::new(world),
            world: world.clone(),
            sort: Sort::Backups,
            images: BTreeMap::new(),
            imaged_run: None,
            emptied_backup: None,
            may_lose: false,
            told: Told::default(),
            rolled_back: None,
        }
    }

    pub(super) async fn install(&mut self, sort: Sort) -> turmoil::Result {
        self.sort = sort;
        self.shop.install(sort.annotations()).await?;
        self.count(&format!("a claim with {sort:?}"));
        self.wait_until_all_is_well().await
    }

    /// Ends an event: waits until the database writes, and judges what it has lost.
    pub(super) async fn settle(&mut self) -> turmoil::Result {
        self.wait_until_all_is_well().await?;
        self.judge_losses().await?;
        self.may_lose = false;
        Ok(())
    }

    fn count(&self, what: &str) {
        let counter = format!("copies: {what}");
        self.world.trace_line(&counter);
        self.world.count(&counter, 1);
    }

    /// The boot of the machine on which the pod writes, and the pod's UID.
    fn run_of_pod(&self) -> Option<(String, String)> {
        let (name, writer) = self.shop.container()?;
        Some((self.world.machine(name).boot_id(name), writer.pod.uid))
    }

    fn take_images(&mut self) {
        self.imaged_run = self.run_of_pod();
        for name in self.world.machines() {
            let image = self.images.entry(name.to_owned()).or_default();
            image.copy_disk_from(self.world.machine(name));
        }
    }

    /// The number in the newest whole backup from which the present data stems.
    fn newest_backup(&self) -> Option<u64> {
        let backups = self.world.bucket().whole_backups(NAME);
        self.world.volume_data().newest_among(NAME, backups)
    }

    /// Waits until all nodes are ready and the pod writes. From then on, the data may not go back.
    async fn wait_until_all_is_well(&mut self) -> turmoil::Result {
        let world = self.world.clone();
        for name in world.machines() {
            wait_for(&world, "ready nodes", async || {
                readiness(&world, name).await
            })
            .await?;
        }
        wait_for_all_members(&world).await;
        self.tend().await?;
        world.allow_backups(NAME, 0..0);
        Ok(())
    }
}
