//! Reads the newest state that a machine has: its newest intact copy with the changes after it, or its journal.

use std::fmt::Display;

use bytes::Bytes;
use kagero_interfaces::objects::{OPERATION_DECRYPT, ObjectsError, ReadError};
use kagero_protocol::standing::Members;
use kagero_replica::journal::{self, ReplayError, Replayed};
use kagero_store::Store;
use kagero_trust::ClusterSecret;

use super::segment::{self, Gap, Replay};
use super::{BASE_SUFFIX, COPIES_FOLDER, Disk, FINAL_SUFFIX, position_of, sequence_of};
use crate::archive::{self, FoundSnapshot, Header};

/// A file is read whole. No state quota allows a larger one.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// How much a state has of what its process has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// All: the process stopped cleanly.
    FinalCopy,
    /// All: it is from the journal.
    Journal,
    /// All but Leases, Events and the status of built-in kinds.
    SyncedChanges,
    /// All but the last minute.
    Periodic,
}

/// A state of the remembered cluster.
pub(crate) struct Found {
    pub(crate) snapshot: FoundSnapshot,
    /// The folder of `snapshot.name`.
    pub(crate) place: String,
    pub(crate) source: Source,
    /// The newest configuration, if the state is from the journal.
    pub(super) members: Option<Members>,
}

/// The files that cannot be read.
#[derive(Default)]
pub(crate) struct Skipped {
    /// The path and the problem of each, for people.
    pub(crate) lines: Vec<String>,
    /// Whether one is sealed with a secret that this node lacks.
    pub(crate) lacks_secret: bool,
    /// Whether changes that the disk had confirmed may be missing from the state that was found.
    pub(crate) has_gap: bool,
}

impl Skipped {
    fn add(&mut self, path: &str, problem: &dyn Display) {
        tracing::error!(path, %problem, "a copy of the state cannot be used");
        self.lines.push(format!("{path}: {problem}"));
    }
}

impl Disk {
    /// The newest state that an earlier process has left, and the newer files that cannot be read.
    pub(crate) async fn read_newest(&self) -> Result<(Option<Found>, Skipped), ObjectsError> {
        let remembered = self.memory().remembered;
        let mut skipped = Skipped::default();
        let mut on_disk = self.read_copy(remembered.cluster, &mut skipped).await?;
        if let Some(cluster) = remembered.cluster {
            self.read_changes(cluster, on_disk.as_mut(), &mut skipped)
                .await?;
        }
        // A release without a journal may have run since it was written.
        let is_newest = |journal: &Found| {
            let header = &journal.snapshot.header;
            remembered
                .cluster
                .is_none_or(|cluster| cluster == header.cluster)
                && on_disk
                    .as_ref()
                    .is_none_or(|copy| position_of(&copy.header) <= position_of(header))
        };
        let journal = self.read_journal(&mut skipped).filter(is_newest);
        if journal.is_some() {
            (skipped.has_gap, skipped.lacks_secret) = (false, false);
        }
        let mut found = journal.or_else(|| on_disk.map(|replay| self.found_on_disk(replay)));
        if let Some(found) = &mut found {
            found.snapshot.skipped.clone_from(&skipped.lines);
        }
        Ok((found, skipped))
    }

    fn secret(&self) -> Option<ClusterSecret> {
        self.parts.as_ref()?.network.secret()
    }

    fn found_on_disk(&self, replay: Replay) -> Found {
        Found {
            source: match replay.is_synced {
                _ if replay.name.ends_with(FINAL_SUFFIX) => Source::FinalCopy,
                true => Source::SyncedChanges,
                false => Source::Periodic,
            },
            snapshot: FoundSnapshot {
                name: replay.name,
                header: replay.header,
                store: replay.snapshot.into(),
                skipped: Vec::new(),
            },
            place: self.url().to_owned(),
            members: None,
        }
    }

    async fn read_copy(
        &self,
        cluster: Option<u64>,
        skipped: &mut Skipped,
    ) -> Result<Option<Replay>, ObjectsError> {
        for name in self.files_of(COPIES_FOLDER, cluster).await? {
            let problem = match self.objects.read_sealed(&name, FILE_BYTES_MAX).await {
                Ok(bytes) => match decode_copy(&bytes.unwrap_or_default(), cluster) {
                    Ok((header, store)) => {
                        return Ok(Some(Replay {
                            header,
                            snapshot: store.snapshot(),
                            name,
                            is_synced: false,
                        }));
                    }
                    Err(problem) => problem,
                },
                Err(ReadError::OtherSecret(error)) => {
                    skipped.lacks_secret = true;
                    error.reason
                }
                Err(ReadError::Failed(error)) if error.operation == OPERATION_DECRYPT => {
                    error.reason
                }
                Err(ReadError::Failed(error)) => return Err(error),
            };
            skipped.add(&format!("{}/{name}", self.url()), &problem);
        }
        Ok(None)
    }

    /// Applies the copy's segment, and those of the later copies, which are damaged or were never finished.
    async fn read_changes(
        &self,
        cluster: u64,
        mut copy: Option<&mut Replay>,
        skipped: &mut Skipped,
    ) -> Result<(), ObjectsError> {
        let first = copy.as_ref().and_then(|copy| sequence_of(&copy.name));
        let mut names = self.files_of(segment::FOLDER, Some(cluster)).await?;
        names.retain(|name| sequence_of(name) > first);
        if copy
            .as_ref()
            .is_some_and(|copy| copy.name.ends_with(BASE_SUFFIX))
        {
            names.extend(first.map(|sequence| segment::name(sequence, cluster)));
        }
        for name in names.iter().rev() {
            let replayed = match self.objects.read(name, FILE_BYTES_MAX).await? {
                Some(file) => {
                    segment::replay(copy.as_deref_mut(), name, &file, self.secret().as_ref())
                }
                None => Err(Gap::Missing),
            };
            if let Err(gap) = replayed {
                skipped.has_gap = true;
                skipped.lacks_secret |= matches!(&gap, Gap::Unreadable(end) if end.lacks_secret());
                skipped.add(&format!("{}/{name}", self.url()), &gap);
                break;
            }
        }
        Ok(())
    }

    fn read_journal(&self, skipped: &mut Skipped) -> Option<Found> {
        let parts = self.parts.as_ref()?;
        let (folder, secret) = (parts.journal.as_deref()?, self.secret());
        let replayed = journal::replay(
            folder,
            &self.inherited.borrow(),
            secret.as_ref(),
            &parts.boot_id,
        );
        let Replayed {
            number,
            state,
            configuration,
            time_ms,
        } = replayed.unwrap_or_else(|error| {
            skipped.lacks_secret |=
                matches!(&error, ReplayError::Record(end) if end.lacks_secret());
            skipped.add(&folder.place(), &error);
            None
        })?;
        let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default();
        Some(Found {
            members: Some(Members::of(&configuration, state.position())),
            snapshot: FoundSnapshot {
                name: number.to_string(),
                header: Header::of(&state, time, &parts.node),
                store: state.snapshot.into(),
                skipped: Vec::new(),
            },
            place: folder.place(),
            source: Source::Journal,
        })
    }
}

fn decode_copy(bytes: &Bytes, cluster: Option<u64>) -> Result<(Header, Store), String> {
    let (header, body) = archive::decode(bytes).map_err(|error| error.to_string())?;
    if Some(header.cluster) != cluster {
        return Err(format!(
            "it is a copy of another cluster, {:016x}",
            header.cluster
        ));
    }
    let store = Store::restore(&body).map_err(|error| error.to_string())?;
    Ok((header, store))
}
