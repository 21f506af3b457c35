//! Fills a claim's new folder from a backup, and keeps a claim from starting empty beside one.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::Level;
use kagero_control::volumes::local_path::{self, should_provision};
use kagero_control::volumes::refill::{NEWEST, named_backup};
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_resource::cache::storage::{RESTORE_FROM, annotation};
use tokio::time::{Instant, sleep};

use super::catalog::FolderRole;
use super::provision::{new_record, next_folder};
use super::state::{claim_key, key_of};
use crate::backup::NO_STORE;
use crate::backup::depot::ClaimId;
use crate::backup::source::{Source, decide};
use crate::volume_support::NodeVolumes;

/// The shortest pause after an attempt.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often a waiting claim is decided again, which asks the object store. A change of the claim ends the pause.
const DECISION_INTERVAL: Duration = Duration::from_secs(60);
const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time until the first Event about a download's progress. It doubles up to [`PROGRESS_INTERVAL_MAX`].
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(30);
const FAILED: &str = "RestoreFailed";

/// The task that fills this folder, or waits for a decision about it.
pub(super) fn task_name(folder: &str) -> String {
    format!("restore {folder}")
}

impl NodeVolumes {
    /// Returns false if the claim may get `folder` as it is, or empty. Otherwise a task looks after the claim.
    pub(super) async fn awaits_backup(
        &self,
        claim: &PersistentVolumeClaim,
        folder: &str,
    ) -> Result<bool, String> {
        let (meta, is_named) = (&claim.metadata, named_backup(claim).is_some());
        if !is_named && self.has_data(folder).await? {
            return Ok(false);
        }
        let source = if let Some(depot) = &self.depots.any {
            depot.source(&ClaimId::of(meta)).await
        } else {
            let view = self.state().view;
            let record = ClaimBackups::of(&view, &key_of(meta));
            Ok(record
                .offered()
                .map_or(Source::Nothing, |_| decide(&view, claim, &record)))
        };
        let source = match source {
            // The answer is about the newest claim, and the next comparison has that.
            _ if self.has_changed(meta) => return Ok(true),
            Err(failure) => {
                return Err(format!(
                    "cannot find out whether the claim has backups: {failure}"
                ));
            }
            Ok(Source::Nothing) => match named_backup(claim) {
                // Nobody offers backups. The attempt to fetch this one says why.
                Some(name) => {
                    Backup::try_from(name.to_owned()).map_or_else(Source::Refused, Source::Backup)
                }
                None => return Ok(false),
            },
            Ok(source) => source,
        };
        let (this, claim) = (self.clone(), claim.clone());
        self.spawn_once(task_name(folder), async move {
            let pause = this.follow_source(&claim, source).await;
            let end = Instant::now() + pause;
            while Instant::now() < end && !this.has_changed(&claim.metadata) {
                sleep(CHANGE_POLL_INTERVAL).await;
            }
        });
        Ok(true)
    }

    /// A folder with content is complete, and a pod may have used it before the state was restored.
    async fn has_data(&self, folder: &str) -> Result<bool, String> {
        Ok(self.deps.runtime.has_folder(folder) && !self.catalog.is_empty(folder).await?)
    }

    fn latest(&self, claim: &ObjectMeta) -> Option<Rc<PersistentVolumeClaim>> {
        self.state().claims.get(&claim_key(&key_of(claim))).cloned()
    }

    fn has_changed(&self, claim: &ObjectMeta) -> bool {
        let latest = self.latest(claim);
        latest.is_none_or(|latest| latest.metadata.resource_version != claim.resource_version)
    }

    /// Makes one attempt, or says why the claim waits. Returns the pause until the next.
    async fn follow_source(&self, claim: &PersistentVolumeClaim, source: Source) -> Duration {
        let (meta, start) = (&claim.metadata, Instant::now());
        match source {
            Source::Undecided { question, .. } => {
                self.warn_on_claim(
                    meta,
                    "BackupFound",
                    &format!("The claim waits, because {question}"),
                );
            }
            Source::Refused(why) => {
                self.warn_on_claim(meta, FAILED, &format!("Cannot fill the volume: {why}"));
            }
            Source::Backup(backup) => {
                if let Err(error) = self.fill(claim, &backup).await {
                    let message =
                        format!("Cannot fill the volume from {}: {error}", backup.object());
                    if start.elapsed() < PROGRESS_INTERVAL_MIN {
                        self.warn_on_claim(meta, FAILED, &message);
                    } else {
                        // Even as a repetition, or the claim's last Event would tell of progress.
                        self.deps.write_event(
                            "PersistentVolumeClaim",
                            meta,
                            Level::Warning,
                            FAILED,
                            &message,
                        );
                    }
                }
                // Downloads cost money, and a full disk fails at the end of each.
                return RETRY_DELAY + start.elapsed();
            }
            // This node's state is behind.
            _ => return RETRY_DELAY,
        }
        DECISION_INTERVAL
    }

    /// Creates the claim's folder from a backup, and then its volume.
    async fn fill(&self, claim: &PersistentVolumeClaim, backup: &Backup) -> Result<(), String> {
        let (meta, node) = (&claim.metadata, self.deps.node.as_str());
        let (folder, object) = (next_folder(meta), backup.object());
        let class = self.state().class_of(claim).await?;
        if !self.has_data(&folder).await? {
            self.remove_folder(&folder).await?;
            let depot = self.depots.any.as_ref().ok_or(NO_STORE)?;
            let fetched = depot.fetch(&ClaimId::of(meta), &object).await;
            let fetched = fetched.map_err(|failure| failure.to_string())?;
            let mut record = new_record(claim, FolderRole::Current);
            if record.claim_uid == backup.uid && record.generation <= backup.generation {
                // The state has forgotten the folder that made this backup.
                record.generation = self.now_seconds().max(backup.generation.saturating_add(1));
            }
            let size = local_path::size_limit_for_claim(claim, &class);
            tokio::select! {
                biased;
                result = self.fetch(fetched.content, &folder, record, size) => result?,
                never = self.report_progress(meta, &fetched.progress, fetched.bytes) => match never {},
            }
            let is_still_wanted = self.latest(meta).is_some_and(|latest| {
                let wants_this = match named_backup(&latest) {
                    Some(name) => name == object || named_backup(claim) == Some(name),
                    None => annotation(&latest.metadata, RESTORE_FROM) == Some(NEWEST),
                };
                wants_this
                    && next_folder(&latest.metadata) == folder
                    && should_provision(&latest, node)
            });
            if !is_still_wanted {
                return self.remove_folder(&folder).await;
            }
        }
        let path = self.make_folder(&folder, None).await?;
        let extra = Some((RESTORE_FROM, object.as_str()));
        let request =
            local_path::create_annotated_volume_request(claim, &class, node, &path, extra);
        if self.deps.submit(request).await? {
            let message = format!("Filled the volume from {object}");
            match named_backup(claim).filter(|name| *name != object) {
                Some(name) => {
                    let message = format!("{message}, because {name} is damaged or gone");
                    self.warn_on_claim(meta, "VolumeRestored", &message);
                }
                None => self.report_on_claim(meta, "VolumeRestored", &message),
            }
        }
        Ok(())
    }

    pub(super) async fn report_progress(
        &self,
        claim: &ObjectMeta,
        done: &Cell<u64>,
        bytes: Option<u64>,
    ) -> Infallible {
        let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
        let of_all = bytes.map_or_default(|bytes| format!(" of {}", megabytes(bytes)));
        let mut interval = PROGRESS_INTERVAL_MIN;
        loop {
            sleep(interval).await;
            interval = PROGRESS_INTERVAL_MAX.min(2 * interval);
            let message = format!("Restored {}{of_all} MB", megabytes(done.get()));
            self.report_on_claim(claim, "VolumeRestoring", &message);
        }
    }
}
