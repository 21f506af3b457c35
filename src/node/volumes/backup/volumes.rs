//! [`Uploader`]: a node backs up the volumes on its disk whose claims ask for it, one pod's after the other.
//!
//! | question | file |
//! |---|---|
//! | which claims | `volumes/targets.rs` |
//! | when | `volumes/timing.rs`, `volumes/rest.rs` |
//! | how | `volumes/attempt.rs`, `volumes/freezing.rs` |
//! | whether a folder is older than its backups | `volumes/outdated.rs` |
//! | how a rollback without a later backup shows | `volumes/starts.rs` |

mod attempt;
mod freezing;
mod outdated;
mod rest;
mod retired;
mod starts;
mod targets;
mod timing;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::rc::{Rc, Weak};
use std::time::Duration;

use attempt::Attempt;
use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_backoff::Backoff;
use kagero_control::Level;
use kagero_interfaces::repositories::Failure;
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::VolumeStore;
use kagero_records::claim_backups::Backup;
use kagero_records::losses::CLOSING_BACKUP;
use kagero_records::volume_leases::FAILOVER_AFTER;
use kagero_replica::replica::Replica;
use kagero_resource::cache::storage::annotation;
pub use outdated::OutdatedFolders;
pub use retired::VolumeBackups;
use serde_json::json;
pub use starts::Starts;
use targets::{Newest, Target};
use timing::{Cause, Progress};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::depot::{Depot, Depots};
use super::{CLAIM_KIND, NO_STORE, Reporter, WRITER};
use crate::folders::ensure_current;

/// The longest pause after a failed backup, unless the interval is shorter. Each failure gives an Event.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);
/// The pauses after failures in a row. An election, a restarting pod or a short outage of the store may have caused the first.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(10), RETRY_DELAY_MAX);
/// The pause while a folder is older than its backups. A worker learns of the decision in no other way.
const OUTDATED_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How often the schedules are compared with the wall clock, while there are any.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a machine that is about to leave looks whether its pods have stopped.
const DEPARTURE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The task that backs up this node's volumes.
pub struct Uploader {
    depots: Depots,
    runtime: Rc<dyn ContainerRuntime>,
    /// The leader reports the claims whose volume is no node's folder.
    is_leading: Rc<dyn Fn() -> bool>,
    reporter: Reporter,
    newest: Newest,
    /// By the claims' UIDs.
    progress: Rc<RefCell<BTreeMap<String, Progress>>>,
    outdated: watch::Sender<outdated::Objections>,
    starts: Starts,
    /// The UIDs of the claims that are being uploaded.
    occupied: RefCell<Vec<Weak<BTreeSet<String>>>>,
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
            progress: Rc::default(),
            outdated: watch::Sender::default(),
            starts: Starts::default(),
            occupied: RefCell::default(),
        }
    }

    /// Runs until the node stops.
    pub fn run(self, replica: Replica) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let first_targets = self.newest.targets.subscribe();
            let work = async {
                self.compare_at_start(first_targets).await;
                futures::future::join(self.work(true), self.work(false)).await;
            };
            tokio::select! {
                biased;
                () = self.newest.follow(replica, &self.reporter, &self.depots) => {}
                () = work => {}
            }
        })
    }

    /// Reads or changes what is known about a claim.
    fn progress<T>(&self, target: &Target, access: impl FnOnce(&mut Progress) -> T) -> T {
        let mut all = self.progress.borrow_mut();
        let progress = all.entry(target.uid().to_owned()).or_default();
        progress.turn_to(target.holding.generation);
        access(progress)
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
            sleep(DEPARTURE_CHECK_INTERVAL).await;
        }
        let mut occupied = self.occupied.borrow_mut();
        occupied.retain(|other| other.strong_count() > 0);
        occupied.push(Rc::downgrade(&own));
        own
    }

    /// Serves one of two queues. Claims that fail over have their own, so that no long upload adds to what they lose.
    async fn work(&self, fail_over: bool) {
        let (mut targets, mut starts) = (self.newest.targets.subscribe(), self.starts.subscribe());
        let is_queued =
            |target: &&Target| annotation(&target.claim, FAILOVER_AFTER).is_some() == fail_over;
        loop {
            let all = targets.borrow_and_update().clone();
            self.progress
                .borrow_mut()
                .retain(|uid, _| all.contains_key(uid));
            self.forget_outdated(&all);
            self.starts
                .watch_ends(all.values().filter_map(|it| it.folder.as_deref()));
            let mut pause = None;
            for uid in all.values().filter(is_queued).map(Target::uid) {
                pause = pause.or(Some(CHECK_INTERVAL));
                // The backups before this one may have taken long.
                let target = targets.borrow().get(uid).cloned();
                let is_ours = |target: &Target| target.folder.is_some() || (self.is_leading)();
                if let Some(target) = target.filter(is_ours) {
                    Box::pin(self.mark_start(&target)).await;
                    Box::pin(self.serve(&target)).await;
                    pause = target.departure.map(|_| DEPARTURE_CHECK_INTERVAL).or(pause);
                }
            }
            // Neither can fail while `self` has the sender, and a timeout leads to the next check too.
            match pause {
                Some(pause) => tokio::select! {
                    biased;
                    _ = starts.changed() => {}
                    _ = timeout(pause, targets.changed()) => {}
                },
                None => drop(targets.changed().await),
            }
        }
    }

    /// Makes a backup if one is due or requested, and reports the result.
    async fn serve(&self, target: &Target) {
        let mut attempt = Attempt::new(target);
        let failure = match self.cause(target).await {
            Ok(None) => return,
            Ok(Some(cause)) => {
                attempt.cause = cause;
                self.back_up(&mut attempt).await.err()
            }
            Err(failure) => Some(failure),
        };
        // A move has cut it off. The claims that stay get their last backup in the next round.
        if matches!(attempt.cause, Cause::Stop | Cause::Rest)
            && failure.is_some()
            && self.newest.has_lost(&attempt.group)
        {
            return;
        }
        let results = attempt
            .saved
            .iter()
            .map(Ok)
            .chain(failure.iter().map(Err).cycle());
        for (target, result) in attempt.group.iter().zip(results) {
            match result {
                Ok(backup) => {
                    self.progress(target, |it| it.succeed(backup, attempt.time));
                    if attempt.at_rest.contains(target.uid()) {
                        self.report_closing(target, Some(backup)).await;
                        if attempt.cause == Cause::Stop {
                            self.progress(target, Progress::close);
                        }
                    }
                }
                // The pods may have begun to stop. The last backup reports what still fails.
                Err(failure) if attempt.cause == Cause::Notice => {
                    tracing::info!(claim = target.claim.name, %failure, "no backup ahead of the last");
                    continue;
                }
                Err(failure) => {
                    self.report_failure(target, failure, attempt.was_too_slow)
                        .await;
                }
            }
            if let Some(request) = self.progress(target, |it| it.take_request(target)) {
                let result = result.map(Backup::object).map_err(Failure::to_string);
                self.reporter
                    .answer("persistentvolumeclaims", &target.claim, request, result)
                    .await;
            }
        }
        if attempt.cause == Cause::Stop {
            self.progress(target, Progress::close);
        }
    }

    /// Tells the leader that this backup lacks no write. With `None`, giving up the folder counts as a loss.
    async fn report_closing(&self, target: &Target, backup: Option<&Backup>) {
        let annotations = json!({CLOSING_BACKUP: backup.map(Backup::object)});
        let patch = json!({"metadata": {"uid": target.uid(), "annotations": annotations}});
        let request = WRITER.patch::<PersistentVolumeClaim>(&target.holding.claim.key(), patch);
        if let Err(error) = self.reporter.write(request).await {
            tracing::warn!(claim = target.claim.name, %error, "cannot note whether a backup is the last");
        }
    }

    async fn report_failure(&self, target: &Target, failure: &Failure, was_too_slow: bool) {
        let (claim, schedule) = (&target.claim, target.schedule());
        tracing::warn!(claim.namespace, claim.name, error = %failure, "cannot back up a volume");
        let message = format!("Cannot back up the volume: {failure}");
        self.reporter
            .event(CLAIM_KIND, claim, Level::Warning, "BackupFailed", &message);
        let interval = schedule
            .as_ref()
            .map_or(RETRY_DELAY_MAX, |one| one.interval.unsigned_abs());
        let growing = self.progress(target, |it| {
            let previous = it.failure.as_ref().map_or_default(|_| it.retry_delay);
            it.retry_delay = RETRY_DELAYS.after(previous);
            it.retry_delay
        });
        let delay = if was_too_slow {
            interval
        } else if self.is_outdated(target) {
            OUTDATED_RETRY_DELAY
        } else if matches!(failure, Failure::Refused(_)) {
            interval.min(RETRY_DELAY_MAX)
        } else {
            interval.min(growing)
        };
        self.progress(target, |it| {
            it.failure = Some((schedule, Instant::now() + delay));
        });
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

    /// Fails unless the target's folder exists and is current. Backups of an older copy would push the good ones out.
    async fn folder<'a>(&self, target: &'a Target) -> Result<(&VolumeStore, &'a str), Failure> {
        let (store, folder) = self.place(target)?;
        if !store.has_folder(folder) {
            return Err(failed_here(format!("its folder {folder} is missing")));
        }
        ensure_current(&*self.runtime, folder)
            .await
            .map_err(Failure::Machine)?;
        Ok((store, folder))
    }

    /// Where the target's folder should be.
    fn place<'a>(&self, target: &'a Target) -> Result<(&VolumeStore, &'a str), Failure> {
        let store = self.runtime.volume_store();
        let store = store.ok_or_else(|| refused("the container runtime keeps no volumes"))?;
        Ok((store, target.folder.as_deref().unwrap_or_default()))
    }
}
