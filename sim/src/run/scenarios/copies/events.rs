//! What happens to the database. Each event begins while it writes, and ends with all machines switched on.

use std::time::Duration;

use kagero_records::claim_backups::FOLDER;
use serde_json::json;
use tokio::time::sleep;

use super::{Sort, Story};
use crate::checkers::losses::Rollback;
use crate::run::scenarios::operators::wait_for;
use crate::run::scenarios::shop::{NAME, NAMESPACE, WORKER};
use crate::run::scenarios::steps::has_condition;
use crate::world::DriverAction::{self, AnnounceTermination, LoseMachine, ReturnMachine};
use crate::world::edges::EdgeBug;
use crate::world::{TWIN, TWINS_NUMBER};

/// The shortest notice that the clouds give.
const NOTICE: Duration = Duration::from_secs(30);
/// Longer than a client's request may take.
const BOOT_TIME: Duration = Duration::from_secs(5);
/// How long a node may take to tell the cluster of a folder's new pod.
const MARK_TIME: Duration = Duration::from_secs(2);
/// The claims of epochs in the store.
const EPOCHS_FOLDER: &str = "generations/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Event {
    Notice,
    Rollback,
    Loss,
    Clone,
    Drain,
    EmptyStore,
}

pub(super) const EVENTS: [Event; 8] = [
    Event::Notice,
    Event::Rollback,
    Event::Loss,
    Event::Clone,
    Event::Drain,
    Event::EmptyStore,
    Event::Rollback,
    Event::Loss,
];

impl Story {
    pub(in super::super) async fn play_event(&mut self, event: Event) -> turmoil::Result {
        self.count(&format!("{event:?}"));
        match event {
            Event::Notice => self.evict().await,
            Event::Rollback => self.roll_back().await,
            Event::Loss => self.lose_machine().await,
            Event::Clone if self.is_single() => self.boot_twin().await,
            Event::Clone => self.boot_clone().await,
            Event::Drain => self.drain().await,
            Event::EmptyStore => self.empty_store().await,
        }
    }

    fn is_single(&self) -> bool {
        self.world.plan().machine_count == 1
    }

    fn allow_loss(&mut self) {
        self.may_lose = true;
        self.world.allow_newest_copy(NAME);
    }

    async fn inject(&self, action: fn(String) -> DriverAction, name: &str) {
        self.world.ask_driver(action(name.to_owned()));
        sleep(2 * self.world.plan().step).await;
    }

    async fn boot(&self, name: &str) {
        sleep(BOOT_TIME).await;
        self.inject(ReturnMachine, name).await;
    }

    /// Any machine but the database's.
    fn other_machine(&self) -> String {
        let others = self.world.other_machines(&self.shop.machine);
        self.shop.dice.pick("other", &others)
    }

    /// A worker has no access to the store of its own, so its volumes do not move.
    fn must_move(&self) -> bool {
        self.sort != Sort::Backups && self.shop.machine != WORKER
    }

    async fn expect_writer_elsewhere(&self) -> Result<(), String> {
        let shop = &self.shop;
        let has_moved = || {
            shop.writer()
                .is_some_and(|(machine, _)| machine != shop.machine)
        };
        shop.expect("a writer on another machine", &has_moved).await
    }

    /// The machine goes after a notice, in most cases with its disk.
    async fn evict(&mut self) -> turmoil::Result {
        let (name, must_move) = (self.shop.machine.clone(), self.must_move());
        self.inject(|name| AnnounceTermination(name, NOTICE), &name)
            .await;
        sleep(NOTICE).await;
        self.inject(LoseMachine, &name).await;
        if must_move {
            self.expect_writer_elsewhere().await?;
            self.count("moved at a notice");
        }
        // Nothing saves a worker's volume that asks only to follow.
        let is_saved = self.sort != Sort::Follow || name != WORKER;
        if !is_saved || self.shop.dice.ratio("keeps-disk", 1, 4) {
            self.boot(&name).await;
            return Ok(());
        }
        self.replace_machine(&name).await?;
        self.wait_until_all_is_well().await?;
        if self.told.was_asked {
            self.count("restored whole after a notice");
        }
        Ok(())
    }

    /// A machine that is off comes back with an empty disk. The operator may go on without it first.
    async fn replace_machine(&mut self, name: &str) -> turmoil::Result {
        self.world
            .trace_line(&format!("the disk of {name} is gone"));
        self.world.machine(name).erase_disk();
        self.images.remove(name);
        if !self.is_single() && self.shop.dice.coin("deletes-node") {
            self.shop
                .change(&format!("/api/v1/nodes/{name}"), None)
                .await?;
            self.tend().await?;
        }
        self.boot(name).await;
        Ok(())
    }

    /// The machine goes without a notice, with or without its disk.
    async fn lose_machine(&mut self) -> turmoil::Result {
        let name = self.shop.machine.clone();
        let must_fail_over = has_condition(&self.shop.claim(), "kagero.dev/Failover")
            && self.newest_backup().is_some();
        let keeps_disk = self.sort == Sort::Failover && self.shop.dice.coin("keeps-disk");
        self.allow_loss();
        self.inject(LoseMachine, &name).await;
        if must_fail_over {
            self.expect_writer_elsewhere().await?;
            self.count("failed over");
        }
        if !keeps_disk {
            return self.replace_machine(&name).await;
        }
        self.boot(&name).await;
        if must_fail_over && self.shop.dice.coin("takes-folder-back") {
            let folder = self.shop.folder.clone();
            self.wait_until_all_is_well().await?;
            self.judge_losses().await?;
            self.take_folder_back(&name, &folder).await?;
        }
        Ok(())
    }

    /// Whether the pod has started since the images, long enough ago for another disk or the store to have heard of it.
    fn is_new_pod_known(&self) -> bool {
        let (machine, plan) = (self.world.machine(&self.shop.machine), self.world.plan());
        // The state of a single machine leaves its disk only in a snapshot.
        let upload_time = plan.snapshot_interval.filter(|_| self.is_single());
        let delay = MARK_TIME + upload_time.map_or(Duration::ZERO, |time| time + MARK_TIME);
        let start = machine.with(|it| it.start_times.get(it.writers.keys().next()?).copied());
        let has_backups = self.sort != Sort::Follow || self.shop.machine != WORKER;
        has_backups
            && self.run_of_pod() != self.imaged_run
            && start.is_some_and(|start| start + delay <= self.world.elapsed())
    }

    /// The provider puts an image back. On another machine than the database's, that may revive an old folder.
    async fn roll_back(&mut self) -> turmoil::Result {
        let is_holder = self.is_single() || self.shop.dice.ratio("holder", 3, 4);
        let name = if is_holder {
            self.shop.machine.clone()
        } else {
            self.other_machine()
        };
        if !self.images.contains_key(&name) {
            self.take_images();
        }
        let is_new_pod_known = self.is_new_pod_known();
        self.inject(LoseMachine, &name).await;
        let (machine, image) = (self.world.machine(&name), &self.images[&name]);
        if self.world.plan().edge_bug == Some(EdgeBug::RollbackSparesRecords) {
            image.folders().copy_records_from(machine.folders());
        }
        machine.copy_disk_from(image);
        if is_holder {
            self.allow_loss();
            let folder = &self.shop.folder;
            let number = self.images[&name].folders().content(folder).ok();
            let is_behind_backup = number < self.newest_backup();
            let has_witness = is_behind_backup || is_new_pod_known || number < self.emptied_backup;
            self.rolled_back = number.map(|number| Rollback {
                folder: folder.clone(),
                number,
                has_witness,
            });
            self.count(match number {
                None => "rolled back to before the folder",
                Some(_) if is_behind_backup => "rolled back behind a backup",
                Some(_) if has_witness => "rolled back behind a mark",
                Some(_) => "rolled back without a witness",
            });
        }
        self.boot(&name).await;
        Ok(())
    }

    /// Another machine boots from a copy of the database's disk, and joins under its own name.
    async fn boot_clone(&mut self) -> turmoil::Result {
        let name = self.other_machine();
        self.inject(LoseMachine, &name).await;
        self.world
            .machine(&name)
            .copy_disk_from(self.world.machine(&self.shop.machine));
        self.boot(&name).await;
        self.wait_until_all_is_well().await?;
        self.count("a clone has joined");
        Ok(())
    }

    /// A copy of the only machine runs for a trial, with the same name and store. The original must keep the store.
    async fn boot_twin(&mut self) -> turmoil::Result {
        let world = self.world.clone();
        let epochs = world.bucket().names(EPOCHS_FOLDER);
        world
            .machine(TWIN)
            .copy_disk_from(world.machine(&self.shop.machine));
        world.bucket().set_failures(TWIN, 0);
        self.boot(TWIN).await;
        sleep(Duration::from_secs(
            self.shop.dice.number("seconds", 60..=149),
        ))
        .await;
        self.inject(LoseMachine, TWIN).await;
        if world
            .machine(TWIN)
            .folders()
            .contents()
            .into_values()
            .any(|number| number == TWINS_NUMBER)
        {
            self.count("a twin has run");
        }
        if world.bucket().whole_backups(NAME).contains(&TWINS_NUMBER) {
            return Err("a twin has made a backup".into());
        }
        let mut claims = world.bucket().names(EPOCHS_FOLDER).into_iter();
        if let Some(claim) = claims.find(|claim| !epochs.contains(claim)) {
            return Err(format!("a twin has taken the store with {claim}").into());
        }
        self.shop.save_state().await?;
        self.shop.back_up().await?;
        Ok(())
    }

    /// `kubectl drain`, and later `kubectl uncordon`.
    async fn drain(&mut self) -> turmoil::Result {
        let (shop, node) = (&self.shop, format!("/api/v1/nodes/{}", self.shop.machine));
        let cordon =
            |is_cordoned| shop.change(&node, Some(json!({"spec": {"unschedulable": is_cordoned}})));
        cordon(true).await?;
        let (_, writer) = shop.container().ok_or("the writer has stopped")?;
        let pod = writer.pod.name;
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/eviction");
        shop.api().post(&path, &eviction).await?;
        if self.must_move() {
            self.expect_writer_elsewhere().await?;
            self.count("moved at a drain");
        } else {
            sleep(NOTICE).await;
        }
        Ok(cordon(false).await?)
    }

    /// The next event may come before the cluster has noticed. A single machine needs the store to outlive that event.
    async fn empty_store(&mut self) -> turmoil::Result {
        self.emptied_backup = self.emptied_backup.max(self.newest_backup());
        self.world.bucket().empty();
        if self.is_single() {
            self.shop.save_state().await?;
        } else if self.sort == Sort::Follow || self.shop.dice.coin("unnoticed") {
            return Ok(());
        }
        wait_for(&self.world, "a new backup", async || {
            let names = || {
                format!(
                    "no whole backup among {:?}",
                    self.world.bucket().names(FOLDER)
                )
            };
            self.newest_backup().map(drop).ok_or_else(names)
        })
        .await?;
        self.count("backed up again");
        Ok(())
    }
}
