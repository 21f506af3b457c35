//! Decides when a claim gets a backup: on request, on schedule, when one was lost, when its pods stop, and when its machine leaves.

use std::rc::Rc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_interfaces::repositories::Failure;
use kagero_records::claim_backups::{Backup, ClaimBackups};
use tokio::time::Instant;

use super::Uploader;
use super::freezing::Activity;
use super::rest::Rest;
use super::targets::{Departure, Target};
use crate::backup::open_request;
use crate::backup::schedule::Schedule;

/// A volume that has moved here gets no scheduled backup for this long, while its node confirms that it is the only copy.
const ARRIVAL_TIME: SignedDuration = SignedDuration::from_secs(30);

/// Why a backup is made now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Its time has come, the last attempt has failed, or the store has lost the last backup.
    Due,
    /// The claim has an open request.
    Request,
    /// The pods have stopped or fallen asleep, and the machine has no notice.
    Rest,
    /// The machine has a notice, and the pods still run. This backup leaves less for the last one.
    Notice,
    /// The machine leaves, and the pods have stopped.
    Stop,
}

/// How far the backups of a departure have come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Closing {
    #[default]
    NotBegun,
    AwaitsPods,
    /// The last backup is made, or has failed.
    Closed,
}

/// The parts of a claim's record whose change calls for a look at the store: the newest and the discarded backup.
type Landmarks = [Option<Backup>; 2];

/// What this process knows about the backups of a claim's folder.
#[derive(Default)]
pub(super) struct Progress {
    generation: u64,
    /// The record, when the folder was last compared with the store.
    compared_at: Option<Landmarks>,
    /// The newest backup, and the last moment at which it was current.
    last: Option<(Backup, Timestamp)>,
    /// The folder's stamp from before that backup, if this process has made it.
    pub(super) stamp: Option<u64>,
    /// The last scheduled backup has found changes. The schedule pauses only after one that has found none.
    pub(super) was_busy: bool,
    /// The schedule with which the last attempt failed, and when it is tried again. A new schedule is tried at once.
    pub(super) failure: Option<(Result<Schedule, String>, Instant)>,
    /// How far the pauses between failures in a row have grown.
    pub(super) retry_delay: Duration,
    /// The last answered request. The state shows the answer only a moment later.
    answered: Option<String>,
    closing: Closing,
    pub(super) rest: Rest,
    /// When the folder last came to rest.
    pub(super) rested: Option<Instant>,
}

impl Progress {
    /// Forgets what was true of another folder.
    pub(super) fn turn_to(&mut self, generation: u64) {
        if self.generation != generation {
            *self = Self {
                generation,
                answered: self.answered.take(),
                failure: self.failure.take().map(|(it, _)| (it, Instant::now())),
                ..Self::default()
            };
        }
    }

    pub(super) fn request<'a>(&self, target: &'a Target) -> Option<&'a str> {
        open_request(&target.claim).filter(|new| self.answered.as_deref() != Some(new))
    }

    /// The open request, which then counts as answered.
    pub(super) fn take_request<'a>(&mut self, target: &'a Target) -> Option<&'a str> {
        let request = self.request(target)?;
        self.answered = Some(request.to_owned());
        Some(request)
    }

    pub(super) fn newest(&self) -> Option<&Backup> {
        self.last.as_ref().map(|(backup, _)| backup)
    }

    /// The folder had the data of `backup` at `time`.
    pub(super) fn succeed(&mut self, backup: &Backup, time: Timestamp) {
        (self.last, self.failure) = (Some((backup.clone(), time)), None);
    }

    pub(super) fn close(&mut self) {
        self.closing = Closing::Closed;
    }
}

impl Uploader {
    /// Gives a function that says whether a volume lacks its last backup. Only a departure makes that one.
    pub fn owes_last_backup(&self) -> Rc<dyn Fn() -> bool> {
        let (targets, progress) = (self.newest.targets.subscribe(), self.progress.clone());
        let has_depot = self.depots.any.is_some();
        Rc::new(move || {
            let is_closed = |target: &Target| {
                let progress = progress.borrow();
                let own = progress.get(target.uid());
                own.is_some_and(|own| own.closing == Closing::Closed)
            };
            let owes = |it: &Target| {
                it.folder.is_some() && it.has_schedule() && !it.is_leaving && !is_closed(it)
            };
            has_depot && targets.borrow().values().any(owes)
        })
    }

    pub(super) async fn cause(&self, target: &Target) -> Result<Option<Cause>, Failure> {
        if self.progress(target, |it| it.request(target).is_some()) {
            return Ok(Some(Cause::Request));
        }
        if target.is_leaving || !target.has_schedule() {
            return Ok(None);
        }
        if let Some(cause) = self.cause_of_departure(target).await? {
            return Ok(Some(cause));
        }
        if target.departure.is_none() && self.has_come_to_rest(target).await {
            return Ok(Some(Cause::Rest));
        }
        let (schedule, record) = (target.schedule(), self.record(target));
        let landmarks = [record.newest.clone(), record.discarded.clone()];
        let (before, failure) = self.progress(target, |it| {
            (
                it.compared_at.replace(landmarks.clone()),
                it.failure.clone(),
            )
        });
        let has_changed = before.as_ref().is_some_and(|before| *before != landmarks);
        // Only a success ends a failure in `kagero status`.
        if let Some((failed, retry)) = failure {
            let is_due = failed != schedule || Instant::now() >= retry || has_changed;
            return Ok(is_due.then_some(Cause::Due));
        }
        let schedule = schedule.map_err(Failure::Refused)?;
        let known = self.progress(target, |it| it.newest().cloned());
        if before.is_none() || has_changed && record.newest != known {
            let found = self.compare(target).await?.comparison.current()?;
            let has_lost_one = match &known {
                Some(_) => found < known,
                None => record
                    .damaged
                    .keys()
                    .any(|it| it.uid == target.uid() && Some(it) > found.as_ref()),
            };
            // An earlier process, folder or node has failed, and nobody else would try again.
            let has_inherited_failure =
                before.is_none() && target.folder.is_some() && record.failure.is_some();
            if has_lost_one || has_inherited_failure {
                return Ok(Some(Cause::Due));
            }
            if found != known {
                let last = found.map(|backup| (backup.clone(), backup.time));
                self.progress(target, |it| (it.last, it.stamp) = (last, None));
            }
        }
        let last = self.progress(target, |it| it.last.as_ref().map(|(_, time)| *time));
        let now = self.reporter.clock.wall_time();
        let is_due = schedule.is_due(target.created, last, now)
            && now.duration_since(target.created).abs() >= ARRIVAL_TIME;
        Ok(is_due.then_some(Cause::Due))
    }

    async fn cause_of_departure(&self, target: &Target) -> Result<Option<Cause>, Failure> {
        let Some(departure) = target.departure.filter(|_| target.folder.is_some()) else {
            self.progress(target, |it| it.closing = Closing::NotBegun);
            return Ok(None);
        };
        let closing = self.progress(target, |it| it.closing);
        // If the runtime does not answer, the backup says so, once.
        if self.activity(target).await.unwrap_or(Activity::Ended) == Activity::Ended {
            return Ok((closing != Closing::Closed).then_some(Cause::Stop));
        }
        self.progress(target, |it| it.closing = Closing::AwaitsPods);
        // A container has started again.
        if closing == Closing::Closed {
            self.report_closing(target, None).await;
        }
        let has_time = departure == Departure::PodsWorkOn;
        Ok((closing == Closing::NotBegun && has_time).then_some(Cause::Notice))
    }

    /// The claim's record; an empty one on a node that is sent none.
    pub(super) fn record(&self, target: &Target) -> ClaimBackups {
        let view = self.newest.view.borrow();
        let record = view
            .as_ref()
            .map(|view| ClaimBackups::of(view, &target.holding.claim.key()));
        record.unwrap_or_default()
    }
}
