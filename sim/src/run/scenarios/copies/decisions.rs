//! The operator reads the list of problems, decides where the claim's data comes from, and acknowledges losses.

use std::time::Duration;

use kagero_records::backup_tasks::Task;
use kagero_records::backups::{RestoreReport, RestoreRequest};
use kagero_records::losses::{LOST_WRITES, Loss};
use kagero_records::problems::{Overview, PATH, Problem, Reason};
use kagero_resource::cache::storage::USE_FOLDER;
use serde_json::json;
use tokio::time::sleep;

use super::Story;
use crate::checkers::losses::{self, Rollback, Told, Verdict};
use crate::run::scenarios::operators::wait_for;
use crate::run::scenarios::shop::{CLAIMS, NAME, NAMESPACE, number_at, request};
use crate::world::edges::EdgeBug;

const WAITING: [Reason; 2] = [Reason::ClaimWithoutData, Reason::ClaimPending];
/// How long a claim may be without a writer before it is listed. A failover and the patience of the list take less.
const SILENCE_MS_MAX: u64 = 300_000;
/// The operator leaves the cluster this long to repair by itself what it has listed.
const HESITATION: Duration = Duration::from_secs(20);
/// A power cut too may lose the writes of this long, which the kernel has not stored yet.
const WRITEBACK_MS: u64 = 30_000;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Story {
    /// The reasons of the claim's problems; none while there is no list.
    async fn reasons(&self) -> Vec<Reason> {
        let answer = self.shop.api().get(PATH).await.unwrap_or_default();
        let overview: Overview = serde_json::from_value(answer).unwrap_or_default();
        let all = overview.problems.iter().flat_map(Problem::with_effects);
        let own =
            all.filter(|it| it.object.kind == "PersistentVolumeClaim" && it.object.name == NAME);
        own.filter_map(|problem| Reason::of_name(&problem.reason))
            .collect()
    }

    /// Waits until the pod writes, after at most one decision.
    pub(super) async fn tend(&mut self) -> turmoil::Result {
        let (end, mut has_hesitated) = (self.shop.now() + SILENCE_MS_MAX, false);
        self.world
            .set_waiting_for("a writer, or a problem of its claim");
        while self.shop.writer().is_none() {
            let reasons = self.reasons().await;
            let is_outdated = reasons.contains(&Reason::VolumeOutdated);
            if !is_outdated && !reasons.iter().any(|reason| WAITING.contains(reason)) {
                if self.shop.now() > end {
                    return Err(format!(
                        "no pod writes, and its claim's problems are {reasons:?}: {}",
                        self.shop.claim()["status"]
                    )
                    .into());
                }
                sleep(POLL_INTERVAL).await;
            } else if !std::mem::replace(&mut has_hesitated, true) {
                sleep(HESITATION).await;
            } else if self.shop.writer().is_none() {
                self.world
                    .trace_line(&format!("the operator reads {reasons:?}"));
                self.told.was_asked = true;
                self.decide(is_outdated).await?;
                self.shop
                    .expect("a writer after the decision", &|| {
                        self.shop.writer().is_some()
                    })
                    .await?;
            }
        }
        // The checker sees the first write.
        sleep(2 * self.world.plan().step).await;
        (self.shop.machine, self.shop.folder) =
            self.shop.writer().ok_or("the writer has stopped")?;
        Ok(())
    }

    async fn decide(&mut self, is_outdated: bool) -> turmoil::Result {
        // No choice of the operator's may excuse a loss then.
        if !self.may_lose {
            return self.restore().await;
        }
        let backup = self.newest_backup();
        if let Some(Rollback { number, .. }) = self.rolled_back.clone().filter(|_| is_outdated)
            && (backup.is_none() || self.shop.dice.coin("discards"))
        {
            self.world.choose_data(NAME, number);
            return self.discard().await;
        }
        match self.newest_found_folder() {
            Some((number, folder)) if Some(number) > backup => {
                self.choose_folder(&folder, number).await
            }
            _ if backup.is_some() => self.restore().await,
            _ => self.start_empty().await,
        }
    }

    /// Of the folders that `kubectl get pv` offers, the one with the newest part of the present data, and its number.
    fn newest_found_folder(&self) -> Option<(u64, String)> {
        let view = self.shop.view();
        let offered = view
            .range("persistentvolumes//found-")
            .filter_map(|(key, _)| {
                let (volume, machine) = (self.shop.stored(key), key.rsplit('-').next()?);
                let folder = volume["spec"]["local"]["path"]
                    .as_str()?
                    .rsplit('/')
                    .next()?;
                let number = self.world.machine(machine).folders().content(folder).ok()?;
                Some((number, folder.to_owned()))
            });
        offered
            .filter(|(number, _)| self.world.volume_data().stems_from(NAME, *number))
            .max()
    }

    /// The operator names no backup, so this excuses no older one than the newest.
    async fn restore(&self) -> turmoil::Result {
        self.count("the operator restores");
        let (request, claim, backup) = (request(), NAME.to_owned(), None);
        self.run_restore(Task::Refill {
            request,
            claim,
            backup,
        })
        .await
    }

    async fn start_empty(&self) -> turmoil::Result {
        self.count("the operator starts empty");
        self.world.choose_data(NAME, 0);
        // A restore needs a snapshot, and an emptied store may have none yet.
        self.shop.save_state().await?;
        let request = RestoreRequest {
            allow_empty_volumes: true,
            ..request()
        };
        match self.run_restore(Task::Restore(request)).await {
            // The volume was filled from a backup that is gone. The message names this remedy.
            Err(error) if error.to_string().contains("kagero backup discard") => {
                self.discard().await
            }
            result => result,
        }
    }

    async fn run_restore(&self, task: Task) -> turmoil::Result {
        let report: RestoreReport = serde_json::from_value(self.shop.call(task).await?)?;
        match report.failed.first() {
            Some(failure) => Err(format!("the restore has failed: {failure:?}").into()),
            None => Ok(()),
        }
    }

    /// Goes on without the backups, with the folder that the claim has or an empty one.
    async fn discard(&self) -> turmoil::Result {
        self.count("the operator discards");
        let (namespace, claim) = (NAMESPACE.to_owned(), Some(NAME.to_owned()));
        self.shop
            .call(Task::Discard { namespace, claim })
            .await
            .map(drop)
    }

    async fn choose_folder(&self, folder: &str, number: u64) -> turmoil::Result {
        self.count("the operator chooses a folder");
        self.world.choose_data(NAME, number);
        Ok(self.shop.annotate_claim(USE_FOLDER, folder).await?)
    }

    /// Answers a failover's loss with the folder that has the lost writes.
    pub(super) async fn take_folder_back(
        &mut self,
        machine: &str,
        folder: &str,
    ) -> turmoil::Result {
        let shop = &self.shop;
        shop.expect("an offer of the old folder", &|| {
            shop.mentions("persistentvolumes//found-", folder)
        })
        .await?;
        self.told.was_asked = true;
        self.choose_folder(
            folder,
            self.world.machine(machine).folders().content(folder)?,
        )
        .await?;
        let is_back = || shop.writer().is_some_and(|(_, used)| used == folder);
        Ok(shop.expect("a writer in the old folder", &is_back).await?)
    }

    async fn acknowledge(&self) -> Result<(), String> {
        let patch = json!({"metadata": {"annotations": {LOST_WRITES: null}}});
        let path = format!("{CLAIMS}/{NAME}");
        self.shop.change(&path, Some(patch)).await?;
        wait_for(&self.world, "no loss on the list", async || {
            let is_listed = self.reasons().await.contains(&Reason::WritesLost);
            let why = || "an acknowledged loss is listed".to_owned();
            (!is_listed).then_some(()).ok_or_else(why)
        })
        .await
    }

    /// Judges what the event has lost. Then the operator acknowledges it, so that the next loss must be listed anew.
    pub(super) async fn judge_losses(&mut self) -> turmoil::Result {
        if self.world.plan().edge_bug == Some(EdgeBug::AcknowledgesLosses) {
            self.acknowledge().await?;
        }
        let setbacks = self.world.volume_data().take_setbacks();
        let (was_asked, rolled_back) = (
            std::mem::take(&mut self.told).was_asked,
            self.rolled_back.take(),
        );
        let loss = Loss::of(&serde_json::from_value(
            self.shop.claim()["metadata"].take(),
        )?);
        if loss.is_some() {
            wait_for(&self.world, "the loss on the list", async || {
                let reasons = self.reasons().await;
                let is_listed = reasons.contains(&Reason::WritesLost);
                is_listed
                    .then_some(())
                    .ok_or_else(|| format!("the claim's problems are {reasons:?}"))
            })
            .await?;
            self.acknowledge().await?;
            if setbacks.is_empty() {
                self.count("a loss is listed though there is none");
            }
        }
        let lost_after = loss.map(|loss| loss.after.map_or(0, number_at));
        let told = Told {
            was_asked,
            lost_after,
        };
        for setback in setbacks {
            let verdict = losses::check(&setback, &told, rolled_back.as_ref())?;
            self.count(&format!("a loss is {verdict:?}"));
            if verdict == Verdict::Excused && setback.newest - setback.found > WRITEBACK_MS {
                self.count("an excused loss is longer than a power cut's");
            }
        }
        Ok(())
    }
}
