//! [`Pace`] decides when the state goes to the disk.
//!
//! A change that `changes.rs` counts is written at once if Raft waits for it; all that arrive meanwhile share the next
//! write. Otherwise it is written within a minute, or at once if it concerns a volume. An idle cluster writes nothing.

use std::time::Duration;

use kagero_interfaces::objects::ObjectsError;
use kagero_interfaces::timers;
use kagero_raft::{ClusterId, Term};
use kagero_replica::raft::peer::durability::{GetWholeLog, WholeLog};
use kagero_replica::raft::peer::state_copy::StateCopy;
use kagero_replica::replica::StoreHandle;
use kagero_store::{Event, View};
use tokio::time::{Instant, sleep_until};

use super::changes::{Urgency, counts, urgency};
use super::copy_writer::{COPY_INTERVAL, CopyWriter, RETRY_DELAY};
use super::marks::{self, Marks};

/// The last written state stays in memory, to find the changes. If this much of it is deleted, it is replaced at once.
const DELETED_BYTES_MAX: u64 = 4 << 20;
/// Writes that are further apart than this are no series.
const REST_DELAY: Duration = Duration::from_secs(10);

/// The last state that this process has written.
struct Written {
    at: Instant,
    cluster: ClusterId,
    term: Term,
    bytes: u64,
    is_synced: bool,
    fingerprint: Option<String>,
}

/// The last write has failed.
struct Failure {
    error: ObjectsError,
    retry_at: Instant,
}

impl Failure {
    fn of(result: Result<(), ObjectsError>) -> Option<Self> {
        let retry_at = Instant::now() + RETRY_DELAY;
        result.err().map(|error| Self { error, retry_at })
    }

    fn may_retry(&self) -> bool {
        Instant::now() >= self.retry_at
    }
}

#[derive(Default)]
pub(super) struct Pace {
    written: Option<Written>,
    /// The last state whose changes are in `need`.
    compared: Option<View>,
    need: Urgency,
    write_failure: Option<Failure>,
    compaction_failure: Option<Failure>,
    /// Of the record of new voters.
    record_failure: Option<Failure>,
    has_journal_failed: bool,
    marks: Marks,
}

impl Pace {
    /// Runs until the node ends.
    pub(super) async fn run(mut self, copy_writer: CopyWriter) {
        loop {
            let is_awaited = tokio::select! {
                biased;
                () = copy_writer.disk.link.awaited.notified() => true,
                () = sleep_until(timers::deadline(timers::GRID)) => false,
            };
            self.report_journal(&copy_writer);
            self.marks.exchange(&copy_writer);
            let mut writer = copy_writer.disk.writer.lock().await;
            let fingerprint = copy_writer.disk.objects.encryption_fingerprint();
            if self
                .written
                .take_if(|it| it.fingerprint != fingerprint)
                .is_some()
            {
                writer.break_off();
            }
            let is_old = |written: &Written| written.at.elapsed() > REST_DELAY;
            if self.written.as_ref().is_some_and(is_old) {
                writer.rest();
            }
            if !is_awaited && !writer.is_compacting() && !self.has_work(&copy_writer) {
                continue;
            }
            let Ok(Some(mut log)) = copy_writer.peer.send(GetWholeLog).await else {
                continue;
            };
            let (receipt, is_synced, has_new_voters) =
                (log.receipt.take(), log.is_synced, log.has_new_voters);
            let state = self.compare(log, receipt.is_some()).await;
            copy_writer.note_seen(&state);
            if self.need > Urgency::None {
                let mut status = copy_writer.status.borrow_mut();
                status.unsaved_since.get_or_insert_with(Instant::now);
            }
            let is_due = self.is_due(&state, receipt.is_some());
            let enters_epoch =
                is_due && self.written.as_ref().map(|it| it.cluster) != Some(state.cluster);
            if is_due {
                let mut result = copy_writer.take_over(&state).await;
                if result.is_ok() && copy_writer.disk.keeps_copies() {
                    result = writer.write(&copy_writer, &state, is_synced).await;
                }
                if result.is_ok() {
                    self.need = Urgency::None;
                    copy_writer.status.borrow_mut().unsaved_since = None;
                    self.written = Some(Written {
                        at: Instant::now(),
                        cluster: state.cluster,
                        term: state.term,
                        bytes: state.snapshot.view().memory_bytes(),
                        is_synced,
                        fingerprint,
                    });
                }
                self.write_failure = Failure::of(result);
                self.report_disk(&copy_writer);
            }
            let epoch = (has_new_voters || enters_epoch).then_some(state.cluster.epoch);
            if epoch.is_some() || self.record_failure.as_ref().is_some_and(Failure::may_retry) {
                self.record_failure = Failure::of(copy_writer.remember_configuration(epoch).await);
                self.report_disk(&copy_writer);
            }
            // Also after a failure, of which clients are warned: a disk must not keep the cluster down.
            if let Some(receipt) = receipt {
                copy_writer.peer.do_send(receipt);
            }
            if self
                .compaction_failure
                .as_ref()
                .is_none_or(Failure::may_retry)
            {
                self.compaction_failure = Failure::of(writer.compact(&copy_writer).await);
                self.report_disk(&copy_writer);
            }
        }
    }

    fn has_work(&self, copy_writer: &CopyWriter) -> bool {
        copy_writer.cluster_view.is(|current| {
            self.need > Urgency::None
                || self.written.is_none()
                || self.compaction_failure.is_some()
                || self.record_failure.is_some()
                || self.compared.as_ref().map(View::revision) != Some(current.view.revision())
        })
    }

    /// Returns the state after the whole log, and raises `need` by its changes.
    async fn compare(&mut self, log: WholeLog, is_awaited: bool) -> StateCopy {
        let seen = self.compared.as_ref().map_or(0, View::revision);
        let has_all_events = log.committed.snapshot.view().revision() <= seen;
        let mut events: Vec<Event> = Vec::new();
        let state = log.committed.after(log.uncommitted, |event| {
            events.extend(Some(event).filter(|event| event.revision > seen));
        });
        let view = state.snapshot.view();
        let written = self
            .written
            .as_ref()
            .filter(|it| it.cluster == state.cluster);
        self.need = match written.zip(self.compared.as_ref()) {
            None => Urgency::Now,
            Some((written, _)) if written.is_synced != log.is_synced => Urgency::Now,
            // Disks are ordered as logs are, so a new term counts. So do changes that undo each other: another disk may
            // have the state between them.
            Some((written, _))
                if is_awaited && (written.term != state.term || events.iter().any(counts)) =>
            {
                Urgency::Now
            }
            Some(_) if is_awaited && has_all_events => self.need,
            Some((_, earlier)) => urgency(self.need, earlier, view).await,
        };
        self.compared = Some(view.clone());
        state
    }

    fn is_due(&self, state: &StateCopy, is_awaited: bool) -> bool {
        let bytes = state.snapshot.view().memory_bytes();
        let may_wait =
            |it: &Written| it.at.elapsed() < COPY_INTERVAL && it.bytes < bytes + DELETED_BYTES_MAX;
        match (self.need, &self.write_failure) {
            (_, Some(failure)) => failure.may_retry(),
            (Urgency::None, _) => false,
            (Urgency::Later, _) => is_awaited || !self.written.as_ref().is_some_and(may_wait),
            (Urgency::Now, _) => true,
        }
    }

    /// Shows a failure to clients and in the status, and the first one of a series also in the log and as an Event.
    fn report_disk(&self, copy_writer: &CopyWriter) {
        let failure = self
            .write_failure
            .as_ref()
            .or(self.compaction_failure.as_ref());
        {
            let mut troubles = copy_writer.disk.link.troubles();
            troubles.is_disk_full = failure.is_some();
            let is_unkept = self.write_failure.is_some() || self.record_failure.is_some();
            troubles.unkept = is_unkept.then(|| marks::warning(&copy_writer.node));
        }
        let failure = failure.or(self.record_failure.as_ref());
        let problem = failure.map(|Failure { error, .. }| {
            format!("{error}. The last good copy stays, and is getting old: make room on that disk, or repair it")
        });
        let earlier = std::mem::replace(
            &mut copy_writer.status.borrow_mut().problem,
            problem.clone(),
        );
        match (earlier, problem) {
            (None, Some(problem)) => copy_writer.warn("LocalSnapshotFailed", &problem),
            (Some(_), None) => tracing::info!("copies of the state are written again"),
            _ => {}
        }
    }

    fn report_journal(&mut self, copy_writer: &CopyWriter) {
        let problem = copy_writer.disk.journal_problem();
        match (
            std::mem::replace(&mut self.has_journal_failed, problem.is_some()),
            problem,
        ) {
            (false, Some(problem)) => copy_writer.warn("JournalFailed", &problem),
            (true, None) => tracing::info!("the journal is written again"),
            _ => {}
        }
    }
}
