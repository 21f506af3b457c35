//! A folder gets a backup once no pod writes to it any more, because they have ended or fallen asleep. On a drained node
//! that one is its last, unless a pod may wake.

use std::time::Duration;

use tokio::time::Instant;

use super::Uploader;
use super::freezing::Activity;
use super::targets::Target;

/// A pod that is only replaced has a successor by then.
const SUCCESSOR_TIME: Duration = Duration::from_secs(5);
/// The least time between two such backups elsewhere, so that frequent Jobs or naps do not each cause one.
const PAUSE: Duration = Duration::from_secs(600);
/// The pause on a drained node, if the last backup has failed or the leader no longer takes it for the last.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// What is known about the pods of a folder.
#[derive(Clone, Copy, Default)]
pub(super) enum Rest {
    /// They may write.
    #[default]
    Unknown,
    /// One has stopped at this time.
    Since(Instant),
    /// None wrote at this time, when the drained node began a backup.
    Tried(Instant),
}

impl Uploader {
    /// Whether the folder needs a backup because nothing writes to it.
    pub(super) async fn has_come_to_rest(&self, target: &Target) -> bool {
        let Some(folder) = target.folder.as_deref() else {
            return false;
        };
        if self.starts.take_end(folder) {
            self.progress(target, |it| it.rest = Rest::Since(Instant::now()));
        }
        let (rest, rested) = self.progress(target, |it| (it.rest, it.rested));
        let has_waited = matches!(rest, Rest::Since(time) if time.elapsed() >= SUCCESSOR_TIME)
            && rested.is_none_or(|it| it.elapsed() >= PAUSE);
        let lacks_last = match (rest, target.is_drained) {
            (Rest::Unknown | Rest::Since(_), is_drained) => is_drained,
            (Rest::Tried(time), true) => !target.is_closed() && time.elapsed() >= RETRY_DELAY,
            (Rest::Tried(_), false) => {
                self.progress(target, |it| it.rest = Rest::Unknown);
                false
            }
        };
        if !has_waited && !lacks_last {
            return false;
        }
        // If the runtime does not answer, the backup says so.
        let (is_due, rest) = match self.activity(target).await.unwrap_or(Activity::Ended) {
            Activity::Running => (false, Rest::Unknown),
            Activity::Ended if target.is_drained => (true, Rest::Tried(Instant::now())),
            Activity::Asleep if !has_waited => return false,
            Activity::Asleep | Activity::Ended => (true, Rest::Unknown),
        };
        self.progress(target, |it| {
            it.rest = rest;
            it.rested = is_due.then(Instant::now).or(it.rested);
        });
        is_due
    }
}
