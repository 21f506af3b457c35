//! A node that joins a history without all of its own state keeps that state in a file, which is never removed, and
//! says so.

use kagero_interfaces::objects::ObjectsError;
use kagero_raft::Position;
use kagero_replica::raft::peer::snapshot::encode;
use kagero_replica::raft::peer::state_copy::StateCopy;
use kagero_store::Snapshot;

use super::copy_writer::CopyWriter;
use super::reading::Found;
use crate::archive::lineage::Lineage;
use crate::archive::{self, Header, restore_record};

/// Whether `state` lacks something of the state with this lineage and last entry.
fn forsakes(state: &StateCopy, lineage: &Lineage, last: Position) -> bool {
    let (view, epoch) = (state.snapshot.view(), state.cluster.epoch);
    // A restore by an earlier release leaves only this record.
    let source = restore_record::find(view, epoch).map(|record| Position {
        epoch: record.from_epoch,
        term: record.last_term,
        index: record.last_index,
    });
    (last.epoch < epoch && source.is_some_and(|source| last > source))
        || !Lineage::of(view).holds(lineage, last)
}

impl CopyWriter {
    /// Follows the running epoch. Only [`Self::preserve_forsaken`] goes on to the next.
    pub(super) fn note_seen(&self, state: &StateCopy) {
        let mut seen = self.disk.seen.borrow_mut();
        if seen
            .as_ref()
            .is_none_or(|seen| seen.cluster == state.cluster)
        {
            *seen = Some(state.clone());
        }
    }

    /// Keeps the state with which this process started, and that of the epoch which it leaves, if `state` forsakes them.
    pub(super) async fn preserve_forsaken(&self, state: &StateCopy) -> Result<(), ObjectsError> {
        let (disk, own) = (&self.disk, self.disk.memory.borrow().copy);
        if own.is_some_and(|own| forsakes(state, &disk.lineage.borrow(), own.position))
            && let (Some(Found { snapshot: copy, .. }), _) = disk.read_newest().await?
            && copy.header.cluster == state.cluster.id
        {
            self.preserve(&copy.header, copy.store.snapshot()).await?;
        }
        disk.memory.borrow_mut().copy = None;
        let left = disk.seen.borrow().clone();
        if let Some(left) = left.filter(|left| left.cluster != state.cluster) {
            if forsakes(state, &Lineage::of(left.snapshot.view()), left.position()) {
                let header = Header::of(&left, self.clock.wall_time(), &self.node);
                self.preserve(&header, left.snapshot).await?;
            }
            disk.seen.replace(Some(state.clone()));
        }
        Ok(())
    }

    /// Stores a state under the name that it would have in an archive.
    async fn preserve(&self, header: &Header, state: Snapshot) -> Result<(), ObjectsError> {
        let mut message = "this node had a state with changes that the cluster lacks, which has gone on without it".to_owned();
        if self.disk.keeps_copies() {
            let (path, body) = (header.name().path(), encode(state).await);
            self.disk
                .objects
                .create(&path, archive::encode(header, body))
                .await?;
            message = format!("{message}. It is kept as {}/{path}", self.disk.url());
        }
        self.warn("NewerSnapshotFound", &message);
        Ok(())
    }
}
