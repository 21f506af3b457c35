//! [`Uploader`]: a node backs up the volumes on its disk whose claims ask for it, one pod's after the other.
//!
//! A backup holds what a power cut would have left. The changes are uploaded while the pods run. Then the pods are
//! frozen while the files that changed meanwhile are set aside, and run again during the upload of those.
//!
//! A volume that follows its pods is uploaded ahead in the same way, but without a freeze, so that its move is short.

mod freezing;
mod retired;
mod targets;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::{Rc, Weak};
use std::time::Duration;

use freezing::FREEZE_TIME_MAX;
use futures::future::{LocalBoxFuture, join_all};
use jiff::Timestamp;
use kagero_cluster::replica::Replica;
use kagero_control::Level;
use kagero_env::repositories::{Failure, Packed};
use kagero_env::runtime::ContainerRuntime;
use kagero_env::volumes::VolumeStore;
use kagero_records::claim_backups::{Backup, interval_of};
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_resource::cache::storage::annotation;
pub use retired::VolumeBackups;
use targets::{Newest, Target};
use tokio::time::{Instant, sleep, timeout};

use super::depot::{Depot, Depots, MemberDepot, NewBackup, counted};
use super::schedule::Schedule;
use super::{CLAIM_KIND, NO_STORE, Reporter, open_request};
use crate::folders::ensure_current;

/// The pause after a failed backup, unless the interval is shorter. Each failure gives an Event.
const RETRY_DELAY: Duration = Duration::from_secs(600);
/// The pause after the first failure in a row, which an election or a restarting pod may have caused.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often the schedules are compared with the wall clock, while there are any.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After an upload that took this long, a second one comes before the freeze, since much may have changed.
const LONG_UPLOAD: Duration = Duration::from_secs(60);
/// When a volume that follows its pods is first uploaded ahead.
const FIRST_DRAFT_DELAY: Duration = Duration::from_secs(60);
/// How often its changes are uploaded then.
const DRAFT_INTERVAL: Duration = Duration::from_secs(300);

/// The task that uploads this node's volumes.
pub struct Uploader {
    depots: Depots,
    runtime: Rc<dyn ContainerRuntime>,
    /// The leader reports the claims whose volume is no node's folder.
    is_leading: Rc<dyn Fn() -> bool>,
    reporter: Reporter,
    newest: Newest,
    /// The UIDs of the claims that are being uploaded.
    occupied: RefCell<Vec<Weak<BTreeSet<String>>>>,
}

/// What this process knows about the backups of a claim.
#[derive(Default)]
struct Progress {
    /// The generation of the folder for which `last` is known.
    generation: Option<u64>,
    last: Option<Timestamp>,
    /// The schedule with which the last attempt failed, and when it is tried again. A new schedule is tried at once.
    failure: Option<(Result<Schedule, String>, Instant)>,
    /// The last answered request. The state shows the answer only a moment later.
    answered: Option<String>,
    next_draft: Option<Instant>,
    /// The folder's stamp before the last draft.
    stamp: u64,
}

impl Progress {
    fn request<'a>(&self, target: &'a Target) -> Option<&'a str> {
        open_request(&target.claim).filter(|new| self.answered.as_deref() != Some(new))
    }
}

/// One attempt to back up the claims of a pod.
#[derive(Default)]
struct Attempt {
    /// The first is the one that was due.
    group: Vec<Target>,
    /// The backups of the first claims of the group.
    saved: Vec<Backup>,
    /// Another attempt would freeze the pods as long again.
    was_too_slow: bool,
}

fn failed_here(cause: impl Display) -> Failure {
    Failure::Machine(cause.to_string())
}

fn refused(why: &str) -> Failure {
    Failure::Refused(why.to_owned())
}

impl Uploader {
    /// `runtime` has the folders, and freezes the containers.
    pub fn new(
        depots: Depots,
        runtime: Rc<dyn ContainerRuntime>,
        is_leading: Rc<dyn Fn() -> bool>,
        reporter: Reporter,
    ) -> Self {
        Self {
            depots,
            runtime,
            is_leading,
            reporter,
            newest: Newest::default(),
            occupied: RefCell::default(),
        }
    }

    /// Runs until the node stops.
    pub fn run(self, replica: Replica) -> LocalBoxFuture<'static, ()> {
        let reads_repositories =
            self.depots.own.is_some() && self.depots.engine.format() != Packed::FORMAT;
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.newest.follow(replica, &self.reporter, reads_repositories) => {}
                () = self.work(true) => {}
                () = self.work(false) => {}
            }
        })
    }

    /// Waits until the other queue works on none of these claims. They are this one's until the result is dropped.
    async fn occupy(&self, group: &[Target]) -> Rc<BTreeSet<String>> {
        let own: Rc<BTreeSet<_>> = Rc::new(group.iter().map(|one| one.uid().to_owned()).collect());
        let overlaps = |other: &Weak<BTreeSet<_>>| {
            other
                .upgrade()
                .is_some_and(|other| !other.is_disjoint(&own))
        };
        while self.occupied.borrow().iter().any(overlaps) {
            sleep(CHECK_INTERVAL).await;
        }
        let mut occupied = self.occupied.borrow_mut();
        occupied.retain(|other| other.strong_count() > 0);
        occupied.push(Rc::downgrade(&own));
        own
    }

    /// Serves one of two queues. Claims that fail over have their own, so that no long upload adds to what they lose.
    async fn work(&self, fail_over: bool) {
        let mut targets = self.newest.targets.subscribe();
        let is_queued =
            |target: &&Target| annotation(&target.claim, FAILOVER_AFTER).is_some() == fail_over;
        let mut progress = BTreeMap::<String, Progress>::new();
        loop {
            let uids: BTreeSet<String> = targets
                .borrow_and_update()
                .values()
                .filter(is_queued)
                .map(|target| target.uid().to_owned())
                .collect();
            progress.retain(|uid, _| uids.contains(uid));
            for uid in &uids {
                // The backups before this one may have taken long.
                let target = targets.borrow().get(uid).cloned();
                let is_ours = |target: &Target| target.folder.is_some() || (self.is_leading)();
                let Some(target) = target.filter(is_ours) else {
                    continue;
                };
                if interval_of(&target.claim).is_some() {
                    Box::pin(self.serve(&target, &mut progress)).await;
                }
                if let Some(depot) = self.depots.own.as_ref().filter(|_| target.follows) {
                    Box::pin(self.draft_if_due(
                        depot,
                        &target,
                        progress.entry(uid.clone()).or_default(),
                    ))
                    .await;
                }
            }
            // Neither can fail while `self` has the sender, and a timeout leads to the next check too.
            if uids.is_empty() {
                targets.changed().await.ok();
            } else {
                timeout(CHECK_INTERVAL, targets.changed()).await.ok();
            }
        }
    }

    /// Makes a backup if one is due or requested, and reports the result.
    async fn serve(&self, target: &Target, progress: &mut BTreeMap<String, Progress>) {
        let own = progress.entry(target.uid().to_owned()).or_default();
        let schedule = Schedule::of(&target.claim);
        let waits = |(failed, retry): &(_, Instant)| *failed == schedule && Instant::now() < *retry;
        if own.request(target).is_none()
            && (target.is_leaving || own.failure.as_ref().is_some_and(waits))
        {
            return;
        }
        let mut attempt = Attempt {
            group: vec![target.clone()],
            ..Attempt::default()
        };
        let failure = match self.is_due(target, own).await {
            Ok(false) => return,
            Ok(true) => self.back_up(&mut attempt).await.err(),
            Err(failure) => Some(failure),
        };
        let results = attempt
            .saved
            .iter()
            .map(Ok)
            .chain(failure.iter().map(Err).cycle());
        for (target, result) in attempt.group.iter().zip(results) {
            let progress = progress.entry(target.uid().to_owned()).or_default();
            match result {
                Ok(backup) => {
                    (progress.generation, progress.last, progress.failure) =
                        (Some(backup.generation), Some(backup.time), None);
                    progress.next_draft = Some(Instant::now() + DRAFT_INTERVAL);
                }
                Err(failure) => {
                    self.report_failure(target, failure, attempt.was_too_slow, progress)
                        .await;
                }
            }
            if let Some(request) = progress.request(target) {
                progress.answered = Some(request.to_owned());
                let result = result.map(Backup::object).map_err(Failure::to_string);
                self.reporter
                    .answer("persistentvolumeclaims", &target.claim, request, result)
                    .await;
            }
        }
    }

    async fn report_failure(
        &self,
        target: &Target,
        failure: &Failure,
        was_too_slow: bool,
        progress: &mut Progress,
    ) {
        let (claim, schedule) = (&target.claim, Schedule::of(&target.claim));
        tracing::warn!(claim.namespace, claim.name, error = %failure, "cannot back up a volume");
        let message = format!("Cannot back up the volume: {failure}");
        self.reporter
            .event(CLAIM_KIND, claim, Level::Warning, "BackupFailed", &message);
        let interval = schedule
            .as_ref()
            .map_or(RETRY_DELAY, |one| one.interval.unsigned_abs());
        let delay = if was_too_slow {
            interval
        } else if progress.failure.is_none() && !matches!(failure, Failure::Refused(_)) {
            FIRST_RETRY_DELAY
        } else {
            interval.min(RETRY_DELAY)
        };
        progress.failure = Some((schedule, Instant::now() + delay));
        if let Ok(depot) = self.depot(target)
            && let Err(error) = depot.note_failure(&target.holding, failure.clone()).await
        {
            tracing::warn!(claim.name, %error, "cannot note that a backup has failed");
        }
    }

    fn depot(&self, target: &Target) -> Result<&dyn Depot, Failure> {
        if target.folder.is_none() {
            return Err(refused(
                "only volumes of the provisioner rancher.io/local-path are backed up; remove the annotation kagero.dev/backup",
            ));
        }
        self.depots.any.as_deref().ok_or_else(|| refused(NO_STORE))
    }

    async fn is_due(&self, target: &Target, progress: &mut Progress) -> Result<bool, Failure> {
        let schedule = Schedule::of(&target.claim).map_err(Failure::Refused)?;
        let depot = self.depot(target)?;
        // Only a success ends a failure in `kagero status`.
        if progress.request(target).is_some() || progress.failure.is_some() {
            return Ok(true);
        }
        if progress.generation != Some(target.holding.generation) {
            progress.last = depot.newest(&target.holding).await?.map(|last| last.time);
            progress.generation = Some(target.holding.generation);
        }
        Ok(schedule.is_due(
            target.created,
            progress.last,
            self.reporter.clock.wall_time(),
        ))
    }

    /// Fails unless the target's folder exists and is current. Backups of an older copy would push the good ones out.
    async fn folder<'a>(&self, target: &'a Target) -> Result<(&VolumeStore, &'a str), Failure> {
        let store = self
            .runtime
            .volume_store()
            .ok_or_else(|| refused("the container runtime keeps no volumes"))?;
        let folder = target.folder.as_deref().unwrap_or_default();
        if !store.has_folder(folder) {
            return Err(failed_here(format!("its folder {folder} is missing")));
        }
        ensure_current(&*self.runtime, folder)
            .await
            .map_err(Failure::Machine)?;
        Ok((store, folder))
    }

    async fn back_up(&self, attempt: &mut Attempt) -> Result<(), Failure> {
        self.widen(&mut attempt.group).await?;
        let group = attempt.group.clone();
        let _occupied = self.occupy(&group).await;
        tokio::select! {
            biased;
            () = self.newest.loss_of(&group) => Err(refused("it is being deleted, or is moving to another node")),
            result = self.back_up_group(attempt) => result,
        }
    }

    async fn back_up_group(&self, attempt: &mut Attempt) -> Result<(), Failure> {
        let depot = self.depot(&attempt.group[0])?;
        let (mut captures, mut uploads, start) = (Vec::new(), Vec::new(), Instant::now());
        for target in &attempt.group {
            let ((store, folder), uploaded) = (self.folder(target).await?, Rc::new(Cell::new(0)));
            let repository = counted(depot.open(&target.holding).await?, &uploaded);
            uploads.push((repository.name.clone(), uploaded));
            let mut capture = self.depots.engine.capture(repository, store, folder);
            capture.upload_ahead().await?;
            captures.push(capture);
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
        let time = self.reporter.clock.wall_time();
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
        let interval = |target: &Target| {
            Schedule::of(&target.claim)
                .ok()
                .map(|schedule| schedule.interval)
        };
        // Together, so that one claim's pruning does not leave the others at an earlier moment.
        let mut commits = Vec::new();
        for ((target, version), (repository, _)) in
            attempt.group.iter().zip(&versions).zip(&uploads)
        {
            let is_extra = interval(target) > interval(&attempt.group[0])
                && open_request(&target.claim).is_none();
            let (repository, version) = (repository.clone(), version.clone());
            commits.push(depot.commit(
                &target.holding,
                NewBackup {
                    repository,
                    version,
                    time,
                    is_extra,
                },
            ));
        }
        for (at, backup) in join_all(commits).await.into_iter().enumerate() {
            let (target, backup) = (&attempt.group[at], backup?);
            let (size, bytes) = (versions[at].bytes as f64 / 1e6, uploads[at].1.get());
            let seconds = frozen_for.as_secs_f64();
            let object = backup.object();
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

    async fn draft_if_due(&self, depot: &MemberDepot, target: &Target, progress: &mut Progress) {
        if Instant::now()
            < *progress
                .next_draft
                .get_or_insert(Instant::now() + FIRST_DRAFT_DELAY)
        {
            return;
        }
        let _occupied = self.occupy(std::slice::from_ref(target)).await;
        let result = tokio::select! {
            biased;
            () = self.newest.loss_of(std::slice::from_ref(target)) => Ok(()),
            result = self.draft(depot, target, progress) => result,
        };
        progress.next_draft = Some(Instant::now() + DRAFT_INTERVAL);
        if let Err(failure) = result {
            let message =
                format!("Cannot upload the volume ahead, so a move has more to upload: {failure}");
            tracing::warn!(claim = target.claim.name, "{message}");
            self.reporter.event(
                CLAIM_KIND,
                &target.claim,
                Level::Warning,
                "VolumeNotUploaded",
                &message,
            );
        }
    }

    async fn draft(
        &self,
        depot: &MemberDepot,
        target: &Target,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let ((store, folder), engine) = (self.folder(target).await?, &self.depots.engine);
        let stamp = engine.stamp(store, folder).await?;
        // A node without the whole state moves its volumes packed.
        if stamp == progress.stamp || depot.view().await.is_err() {
            return Ok(());
        }
        let uploaded = Rc::new(Cell::new(0));
        let repository = counted(depot.open(&target.holding).await?, &uploaded);
        let draft = engine
            .capture(repository, store, folder)
            .upload_ahead()
            .await;
        if matches!(draft, Err(Failure::Damaged(_))) {
            depot
                .update(&target.holding.claim.key(), &|record| {
                    record.repository = None;
                })
                .await?;
        }
        if let Some(id) = draft? {
            depot.commit_draft(&target.holding, id).await?;
            tracing::info!(folder, bytes = uploaded.get(), "uploaded a volume ahead");
        }
        progress.stamp = stamp;
        Ok(())
    }
}
