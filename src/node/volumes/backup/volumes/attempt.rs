//! One attempt to back up the claims of a pod.
//!
//! A backup holds what a power cut would have left. The changes are uploaded while the pods run. Then the pods are
//! frozen while the files that changed meanwhile are set aside, and run again during the upload of those.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use kagero_control::Level;
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_backups::{Backup, is_users_request};
use kagero_records::claim_requests::holds_next;
use tokio::time::{Instant, sleep};

use super::freezing::{Activity, FREEZE_TIME_MAX};
use super::targets::Target;
use super::timing::Cause;
use super::{Uploader, failed_here, refused};
use crate::backup::CLAIM_KIND;
use crate::backup::depot::Occasion;
use crate::backup::schedule::Schedule;
use crate::backup::writer::{StampedBackup, with_last_backup};

/// After an upload that took this long, a second one comes before the freeze, since much may have changed.
const LONG_UPLOAD: Duration = Duration::from_secs(60);
/// How many seconds a backup that will be held waits for the stamp of a folder whose writers have just stopped.
const STAMP_SECONDS_MAX: usize = 4;

pub(super) struct Attempt {
    /// The first is the one that was due.
    pub(super) group: Vec<Target>,
    pub(super) cause: Cause,
    /// At a stop or a drain: the UIDs of those claims of the group whose pods had ended when the attempt began.
    pub(super) at_rest: BTreeSet<String>,
    /// The backups of the first claims of the group.
    pub(super) saved: Vec<Backup>,
    /// When the folders had the data of those.
    pub(super) time: Timestamp,
    /// Another attempt would freeze the pods as long again.
    pub(super) was_too_slow: bool,
}

impl Attempt {
    pub(super) fn new(target: &Target) -> Self {
        Self {
            group: vec![target.clone()],
            cause: Cause::Due,
            at_rest: BTreeSet::new(),
            saved: Vec::new(),
            time: Timestamp::default(),
            was_too_slow: false,
        }
    }
}

impl Uploader {
    pub(super) async fn back_up(&self, attempt: &mut Attempt) -> Result<(), Failure> {
        attempt.group[0].schedule().map_err(Failure::Refused)?;
        self.depot(&attempt.group[0])?;
        self.widen(&mut attempt.group).await?;
        let group = attempt.group.clone();
        let _occupied = self.occupy(&group).await;
        for target in &group {
            if (attempt.cause == Cause::Stop || target.is_drained)
                && self.activity(target).await? == Activity::Ended
            {
                attempt.at_rest.insert(target.uid().to_owned());
            }
        }
        tokio::select! {
            biased;
            () = self.newest.loss_of(&group) => Err(refused("it is being deleted, or is moving to another node")),
            result = self.back_up_changes(attempt) => result,
        }
    }

    async fn back_up_changes(&self, attempt: &mut Attempt) -> Result<(), Failure> {
        attempt.time = self.reporter.clock.wall_time();
        let mut stamps = Vec::new();
        for target in &attempt.group {
            stamps.push(self.stamp(target).await?);
        }
        if let Some(unchanged) = self.confirm_unchanged(attempt, &stamps).await {
            attempt.saved = unchanged;
            return Ok(());
        }
        for (target, stamp) in attempt.group.iter().zip(&stamps) {
            self.progress(target, |it| {
                let has_changed = it.stamp.take() != *stamp && it.newest().is_some();
                it.was_busy = has_changed && attempt.cause == Cause::Due;
            });
        }
        self.back_up_group(attempt).await?;
        for ((target, stamp), backup) in attempt.group.iter().zip(stamps).zip(&attempt.saved) {
            self.progress(target, |it| it.stamp = stamp);
            if let Some(stamp) = stamp.filter(|_| holds_next(&target.claim)) {
                let ((store, folder), backup) = (self.place(target)?, backup.clone());
                let stamped = Some(StampedBackup { backup, stamp });
                if let Err(error) = StampedBackup::write(stamped, store, folder).await {
                    tracing::warn!(%error, "a restore will leave this folder on the disk");
                }
            }
        }
        Ok(())
    }

    /// `None` if it is unknown.
    async fn stamp(&self, target: &Target) -> Result<Option<u64>, Failure> {
        let (store, folder) = self.folder(target).await?;
        for waited in 0..=STAMP_SECONDS_MAX {
            // A file that vanishes under the walk is a change too.
            if let Ok(stamp @ 1..) = self.depots.engine.stamp(store, folder).await {
                return Ok(Some(stamp));
            }
            if waited == STAMP_SECONDS_MAX
                || !holds_next(&target.claim)
                || self.activity(target).await? == Activity::Running
            {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(None)
    }

    /// The last backups, if no folder has changed since and the store still has them.
    async fn confirm_unchanged(
        &self,
        attempt: &Attempt,
        stamps: &[Option<u64>],
    ) -> Option<Vec<Backup>> {
        let group = &attempt.group;
        let unchanged = group.iter().zip(stamps).map(|(target, stamp)| {
            self.progress(target, |it| {
                let is_wanted = it.failure.is_some()
                    || it.request(target).is_some()
                    || it.was_busy && attempt.cause == Cause::Due;
                let is_unchanged = stamp.is_some() && it.stamp == *stamp;
                it.newest().filter(|_| is_unchanged && !is_wanted).cloned()
            })
        });
        let backups: Vec<Backup> = unchanged.collect::<Option<_>>()?;
        for (target, backup) in group.iter().zip(&backups) {
            let confirmed = async {
                let (store, folder) = self.place(target)?;
                let holding = with_last_backup(&target.holding, store, folder).await?;
                self.depot(target)?.confirm(&holding, backup).await
            };
            if let Err(error) = confirmed.await {
                tracing::info!(claim = target.claim.name, %error, "an unchanged volume needs a backup");
                return None;
            }
        }
        Some(backups)
    }

    async fn back_up_group(&self, attempt: &mut Attempt) -> Result<(), Failure> {
        let (mut captures, mut writers, start) = (Vec::new(), Vec::new(), Instant::now());
        let group = attempt.group.clone();
        for target in &group {
            let mut writer = self.compare(target).await?;
            let mut capture = writer.capture(&*self.depots.engine).await?;
            capture.upload_ahead().await?;
            captures.push(capture);
            writers.push(writer);
        }
        if start.elapsed() > LONG_UPLOAD {
            for capture in &mut captures {
                capture.upload_ahead().await?;
            }
        }
        // The backup also answers the requests that have come in before its moment.
        for target in &mut attempt.group {
            if let Some(newest) = self.newest.targets.borrow().get(target.uid()) {
                target.claim = newest.claim.clone();
            }
        }
        attempt.time = self.reporter.clock.wall_time();
        let Some(frozen_for) = self.hold(&attempt.group, &mut captures).await? else {
            attempt.was_too_slow = true;
            return Err(failed_here(format!(
                "copying its changes would freeze its pods for more than {} s; use the application's own backup",
                FREEZE_TIME_MAX.as_secs()
            )));
        };
        // All are complete before the first counts.
        let mut versions = Vec::new();
        for mut capture in captures {
            versions.push(capture.finish().await?);
        }
        // Together, so that one claim's pruning does not leave the others at an earlier moment.
        let mut commits = Vec::new();
        for ((target, version), writer) in attempt.group.iter().zip(&versions).zip(&writers) {
            let (occasion, is_extra) = self.occasion(attempt, target);
            commits.push(writer.commit(version.clone(), attempt.time, occasion, is_extra));
        }
        for (at, backup) in join_all(commits).await.into_iter().enumerate() {
            let (target, backup) = (&attempt.group[at], backup?);
            let (size, bytes) = (versions[at].bytes as f64 / 1e6, writers[at].uploaded.get());
            let (object, seconds) = (backup.object(), frozen_for.as_secs_f64());
            tracing::info!(object, bytes, seconds, "backed up a volume");
            let message = format!(
                "Saved {object}: {size:.1} MB, of which {:.1} MB were uploaded; its pods were frozen for {seconds:.2} s",
                bytes as f64 / 1e6
            );
            self.reporter.event(
                CLAIM_KIND,
                &target.claim,
                Level::Normal,
                "BackupSaved",
                &message,
            );
            attempt.saved.push(backup);
        }
        Ok(())
    }

    /// Why a claim of the attempt gets its backup, and whether that is one more than its own interval calls for.
    fn occasion(&self, attempt: &Attempt, target: &Target) -> (Occasion, bool) {
        let interval = |schedule: Result<Schedule, _>| schedule.ok().map(|it| it.interval);
        let is_sooner =
            interval(Schedule::of(&target.claim)) > interval(attempt.group[0].schedule());
        match (
            self.progress(target, |it| it.request(target)),
            attempt.cause,
        ) {
            (Some(request), _) if is_users_request(request) => (Occasion::Saved, false),
            (Some(_), _) => (Occasion::Scheduled, false),
            (None, Cause::Due | Cause::Request) => (Occasion::Scheduled, is_sooner),
            (None, Cause::Rest) => (Occasion::Scheduled, true),
            (None, Cause::Notice) => (Occasion::Departure, true),
            (None, Cause::Stop) => (Occasion::Departure, false),
        }
    }
}
