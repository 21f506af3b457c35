//! A *segment* is a file with the changes that follow one copy of the state: `changes/<sequence>-<cluster>`.
//!
//! Each record leads from one state to the next, in the frames of `cluster/journal/frames.rs`. The file gets its room before its
//! copy is written, and always ends with unused room. So a full disk refuses no record, and a file that is missing or cut
//! off cannot be mistaken for a write that a power cut has torn.

use std::borrow::Cow;
use std::rc::Rc;

use kagero_interfaces::objects::ObjectsError;
use kagero_interfaces::state_files::ReservedFiles;
use kagero_raft::Position;
use kagero_replica::journal::frames::{End, Reader, Writer};
use kagero_replica::raft::peer::state_copy::StateCopy;
use kagero_store::{Record, Revision, Snapshot};
use kagero_trust::ClusterSecret;
use serde::{Deserialize, Serialize};

use super::{Disk, position_of};
use crate::archive::Header;

pub(super) const FOLDER: &str = "changes/";
/// A segment takes at least this much before the next copy is due, and has this much more room for a full disk.
const ROOM_BYTES: u64 = 2 << 20;
/// Zeros are written ahead to a multiple of this. A sync within written blocks costs the file system no write of its own.
const AHEAD_BYTES: u64 = 256 << 10;
/// More changes than this go into a copy, which is encoded in steps.
const RECORD_BYTES_MAX: u64 = 32 << 20;
/// Before compression, the records may take this many times a segment's limit. That bounds the time to read them.
const EXPANSION_MAX: u64 = 4;
/// The most that a change adds to its key and its value, and a record to its changes.
const OVERHEAD_BYTES: (u64, u64) = (128, 1_024);

pub(super) fn name(sequence: u64, cluster: u64) -> String {
    format!("{FOLDER}{sequence:020}-{cluster:016x}")
}

/// One record.
#[derive(Serialize, Deserialize)]
struct Step<'a> {
    from: Position,
    to: Position,
    revision: Revision,
    time_ms: i64,
    /// Whether the member acknowledged later changes only after it had written them.
    is_synced: bool,
    /// `None` removes a key.
    changes: Vec<(Cow<'a, str>, Option<Cow<'a, Record>>)>,
}

/// The segment that a process appends to.
pub(super) struct Segment {
    files: Rc<dyn ReservedFiles>,
    name: String,
    frames: Writer,
    used: u64,
    uncompressed: u64,
    /// Beyond this, the next copy is due.
    limit: u64,
    room: u64,
    /// The state after the last record.
    pub(super) state: StateCopy,
}

impl Segment {
    /// Creates the segment that follows `state`; `None` if the disk takes only copies.
    pub(super) async fn create(
        disk: &Disk,
        sequence: u64,
        state: &StateCopy,
    ) -> Result<Option<Self>, ObjectsError> {
        let Some((parts, files)) = disk
            .parts
            .as_ref()
            .and_then(|parts| Some((parts, parts.reserved.clone()?)))
        else {
            return Ok(None);
        };
        let name = name(sequence, state.cluster.id);
        let limit = state.snapshot.view().memory_bytes().max(ROOM_BYTES);
        let room = (limit + ROOM_BYTES).next_multiple_of(AHEAD_BYTES);
        let reserved = files.reserve(&name, room).await;
        reserved.map_err(|error| disk.objects.error("write", &name, &error))?;
        Ok(Some(Self {
            frames: Writer::new(
                parts.network.secret().as_ref(),
                &name,
                parts.entropy.bytes(),
            ),
            files,
            name,
            used: 0,
            uncompressed: 0,
            limit,
            room,
            state: state.clone(),
        }))
    }

    pub(super) fn rest(&mut self) {
        self.frames.rest();
    }

    pub(super) fn is_copy_due(&self) -> bool {
        self.used > self.limit || self.uncompressed > EXPANSION_MAX * self.limit
    }

    /// Appends the changes up to `state`, and syncs them. Returns `None`, and writes nothing, if they are too many.
    pub(super) async fn append(
        mut self,
        disk: &Disk,
        state: &StateCopy,
        time_ms: i64,
        is_synced: bool,
    ) -> Result<Option<Self>, ObjectsError> {
        let (view, mut bytes_max) = (state.snapshot.view(), OVERHEAD_BYTES.1);
        let mut changes = Vec::new();
        for (key, record) in view.changes_since(self.state.snapshot.view()) {
            bytes_max += OVERHEAD_BYTES.0
                + (key.len() + record.map_or(0, |record| record.value.len())) as u64;
            // After a record that fills the room by itself, a copy would write the same again at once.
            if bytes_max > RECORD_BYTES_MAX.min(self.room) {
                return Ok(None);
            }
            changes.push((Cow::Borrowed(key), record.map(Cow::Borrowed)));
        }
        let (mut bytes, size) = self.frames.encode_compressed(&Step {
            from: self.state.position(),
            to: state.position(),
            revision: view.revision(),
            time_ms,
            is_synced,
            changes,
        });
        self.uncompressed += size as u64;
        let failure = |error: std::io::Error| disk.objects.error("write", &self.name, &error);
        let end = self.used + bytes.len() as u64;
        let ahead = end.next_multiple_of(AHEAD_BYTES);
        if ahead >= self.room {
            self.room = ahead + ROOM_BYTES;
            self.files
                .reserve(&self.name, self.room)
                .await
                .map_err(failure)?;
        }
        if is_synced && ahead > self.used.next_multiple_of(AHEAD_BYTES) {
            bytes.extend_from_slice(&vec![0; (ahead - end) as usize]);
        }
        self.files
            .write_at(&self.name, self.used, bytes)
            .await
            .map_err(failure)?;
        (self.used, self.state) = (end, state.clone());
        Ok(Some(self))
    }
}

/// Why changes that the disk has had cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Gap {
    #[error("it is missing")]
    Missing,
    #[error("the state that its changes follow is missing")]
    NoBase,
    #[error(transparent)]
    Unreadable(#[from] End),
}

/// A copy, and the records that were applied to it.
pub(super) struct Replay {
    pub(super) header: Header,
    pub(super) snapshot: Snapshot,
    /// The last file that has added to it.
    pub(super) name: String,
    /// What the last record says.
    pub(super) is_synced: bool,
}

/// Applies the records of a segment to `state`, as far as they can be read.
pub(super) fn replay(
    mut state: Option<&mut Replay>,
    name: &str,
    file: &[u8],
    secret: Option<&ClusterSecret>,
) -> Result<(), Gap> {
    let mut reader = match Reader::new(secret, name, file) {
        Err(End::Room) => return Ok(()),
        reader => reader?,
    };
    loop {
        let step: Step<'_> = match reader.read() {
            Err(End::Room) => return Ok(()),
            step => step?,
        };
        let state = state
            .as_mut()
            .filter(|state| position_of(&state.header) == step.from);
        let state = state.ok_or(Gap::NoBase)?;
        let changes = step.changes.into_iter();
        let changes = changes.map(|(key, record)| (key.into_owned(), record.map(Cow::into_owned)));
        state.snapshot.copy_changes(step.revision, changes);
        let header = &mut state.header;
        (header.term, header.index) = (step.to.term, step.to.index);
        (header.revision, header.time_ms) = (step.revision, step.time_ms);
        name.clone_into(&mut state.name);
        state.is_synced = step.is_synced;
    }
}
