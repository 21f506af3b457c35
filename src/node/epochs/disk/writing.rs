//! [`StateWriter`] brings states to the disk: as the changes since the last one if it can, and otherwise as a copy.
//!
//! When a segment has outgrown its copy, the next segment begins at once, and its copy is written meanwhile. A reader that
//! finds no such copy goes through both segments.

use std::cell::RefCell;
use std::rc::Rc;

use kagero_interfaces::objects::ObjectsError;
use kagero_replica::raft::peer::snapshot::encode;
use kagero_replica::raft::peer::state_copy::StateCopy;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::copy_writer::{CopyWriter, RETRY_DELAY};
use super::segment::{self, Segment};
use super::{BASE_SUFFIX, COPIES_FOLDER, Disk, FINAL_SUFFIX, PLAIN_SUFFIX, sequence_of};
use crate::archive::{self, Header};

/// A copy that is written beside the appends. Dropping this gives it up.
struct Compaction {
    task: JoinHandle<()>,
    problem: Rc<RefCell<Option<ObjectsError>>>,
}

impl Drop for Compaction {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The writer of one process.
#[derive(Default)]
pub(super) struct StateWriter {
    segment: Option<Segment>,
    compaction: Option<Compaction>,
    /// Whether the last copy is written. No file may follow it.
    is_closed: bool,
}

impl StateWriter {
    /// Makes the next write a copy.
    pub(super) fn break_off(&mut self) {
        (self.segment, self.compaction) = (None, None);
    }

    /// Frees what only a series of writes needs.
    pub(super) fn rest(&mut self) {
        if let Some(segment) = &mut self.segment {
            segment.rest();
        }
    }

    /// When this returns `Ok`, `state` survives a power cut.
    pub(super) async fn write(
        &mut self,
        copy_writer: &CopyWriter,
        state: &StateCopy,
        is_synced: bool,
    ) -> Result<(), ObjectsError> {
        if self.is_closed {
            return Ok(());
        }
        match self.append(copy_writer, state, is_synced).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "writing a whole copy of the state instead"),
        }
        self.break_off();
        let disk = &copy_writer.disk;
        let sequence = disk.next_sequence();
        disk.make_room(state.cluster.id).await;
        let segment = Segment::create(disk, sequence, state).await?;
        let suffix = if segment.is_some() {
            BASE_SUFFIX
        } else {
            PLAIN_SUFFIX
        };
        let written = write_copy(copy_writer, sequence, suffix, state).await;
        if written.is_ok() {
            self.segment = segment;
        } else if segment.is_some() {
            let files = [
                copy_name(sequence, state.cluster.id, suffix),
                segment::name(sequence, state.cluster.id),
            ];
            disk.remove_old(Ok(files.into()), 0).await;
        }
        written
    }

    /// Returns false if `state` needs a copy.
    async fn append(
        &mut self,
        copy_writer: &CopyWriter,
        state: &StateCopy,
        is_synced: bool,
    ) -> Result<bool, ObjectsError> {
        if let Some(segment) = self
            .segment
            .take()
            .filter(|it| it.state.cluster == state.cluster)
        {
            let time_ms = copy_writer.clock.wall_time().as_millisecond();
            self.segment = segment
                .append(&copy_writer.disk, state, time_ms, is_synced)
                .await?;
        }
        Ok(self.segment.is_some())
    }

    /// Begins the next copy if it is due. Fails while the disk does not take it; appends then use up the reserved room.
    pub(super) async fn compact(&mut self, copy_writer: &CopyWriter) -> Result<(), ObjectsError> {
        self.compaction.take_if(|it| it.task.is_finished());
        if let Some(compaction) = &self.compaction {
            return compaction.problem.borrow().clone().map_or(Ok(()), Err);
        }
        let Some(segment) = self.segment.as_ref().filter(|it| it.is_copy_due()) else {
            return Ok(());
        };
        let (copy_writer, state) = (copy_writer.clone(), segment.state.clone());
        let sequence = copy_writer.disk.next_sequence();
        copy_writer.disk.make_room(state.cluster.id).await;
        self.segment = Segment::create(&copy_writer.disk, sequence, &state).await?;
        let problem = Rc::new(RefCell::new(None));
        let reported = problem.clone();
        let task = kagero_interfaces::task::spawn(async move {
            while let Err(error) = write_copy(&copy_writer, sequence, BASE_SUFFIX, &state).await {
                reported.replace(Some(error));
                sleep(RETRY_DELAY).await;
                let unconfirmed = vec![copy_name(sequence, state.cluster.id, BASE_SUFFIX)];
                copy_writer.disk.remove_old(Ok(unconfirmed), 0).await;
            }
        });
        self.compaction = Some(Compaction { task, problem });
        Ok(())
    }

    /// Whether [`Self::compact`] may have something new to say.
    pub(super) fn is_compacting(&self) -> bool {
        self.compaction.is_some()
    }

    /// Writes the last state as a copy, which earlier releases can read too. Returns false if only the reserved room took it.
    pub(super) async fn close(
        &mut self,
        copy_writer: &CopyWriter,
        state: &StateCopy,
    ) -> Result<bool, ObjectsError> {
        (self.is_closed, self.compaction) = (true, None);
        let sequence = copy_writer.disk.next_sequence();
        copy_writer.disk.make_room(state.cluster.id).await;
        let result = match write_copy(copy_writer, sequence, FINAL_SUFFIX, state).await {
            Err(error) if self.append(copy_writer, state, true).await? => {
                tracing::warn!(%error, "the last changes are in the reserved room instead");
                Ok(false)
            }
            written => written.map(|()| true),
        };
        self.break_off();
        result
    }
}

pub(super) fn copy_name(sequence: u64, cluster: u64, suffix: &str) -> String {
    format!("{COPIES_FOLDER}{sequence:020}-{cluster:016x}{suffix}")
}

async fn write_copy(
    copy_writer: &CopyWriter,
    sequence: u64,
    suffix: &str,
    state: &StateCopy,
) -> Result<(), ObjectsError> {
    // The reader of a copy without a record must guess the voters.
    if copy_writer.disk.recorded_epoch().await.is_none() {
        copy_writer.remember_configuration(None).await?;
    }
    let header = Header::of(state, copy_writer.clock.wall_time(), &copy_writer.node);
    let body = encode(state.snapshot.clone()).await;
    let pieces = match suffix {
        BASE_SUFFIX => archive::encode_base(&header, body),
        _ => archive::encode(&header, body),
    };
    copy_writer
        .disk
        .create(&copy_name(sequence, state.cluster.id, suffix), pieces)
        .await
}

impl Disk {
    /// Removes all but the last good copy and what follows it. Files of another cluster, to which this machine once
    /// belonged, stay.
    async fn make_room(&self, cluster: u64) {
        let mut copies = self.files_of(COPIES_FOLDER, Some(cluster)).await;
        let mut kept = None;
        if let Ok(copies) = &mut copies {
            // A copy that could not be read is no fallback, so it must not push the last good one out.
            let unreadable = self.memory().unreadable;
            copies.sort_by_key(|name| unreadable.iter().any(|line| line.contains(name.as_str())));
            kept = copies.first().and_then(|name| sequence_of(name));
        }
        self.remove_old(copies, 1).await;
        let mut segments = self.files_of(segment::FOLDER, Some(cluster)).await;
        if let Ok(segments) = &mut segments {
            segments.retain(|name| sequence_of(name) < kept);
        }
        self.remove_old(segments, 0).await;
    }
}
