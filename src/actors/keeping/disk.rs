//! [`Disk`]: what a node keeps in its data directory, so that its cluster comes back after all machines were off.
//!
//! - `snapshots/<sequence>-<cluster>[-final].kagero`: copies of the state, in the format of the archive's snapshots.
//! - `members/<sequence>.json`: who belongs to the cluster ([`Remembered`]).
//!
//! No file is ever changed. A new one gets the next sequence number, and the one before it stays,
//! so a full disk or a power cut leaves the last good file. `keeper.rs` decides when to write.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use kagero_cluster::raft::peer::snapshot::encode;
use kagero_env::objects::{OPERATION_DECRYPT, Objects, ObjectsError, ReadError};
use kagero_protocol::registration::registered_nodes;
use kagero_protocol::standing::{Backing, CopyInfo, Members, Memory, Remembered};
use kagero_raft::{ClusterId, Position};
use kagero_store::{Store, View};

use crate::archive::{self, FoundSnapshot, Header, ListedNode, SnapshotName, restore_record};

mod changes;
pub mod keeper;
pub mod risk;
#[cfg(test)]
mod tests;

/// The folder of the copies. An encrypting store seals what is in a folder of this name.
const COPIES_FOLDER: &str = "snapshots/";
const MEMBERS_FOLDER: &str = "members/";
/// The end of the name of a copy that was written at a clean stop.
const FINAL_SUFFIX: &str = "-final.kagero";
/// The newest file of each kind, and one to fall back on if that is damaged.
const FILES_KEPT: usize = 2;
/// A copy is read whole. No state quota allows a larger one.
const COPY_BYTES_MAX: u64 = 4 << 30;
/// A configuration has a few KB.
const MEMBERS_BYTES_MAX: u64 = 1 << 20;

/// A node's files about its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Disk {
    objects: Rc<dyn Objects>,
    memory: Rc<RefCell<Memory>>,
    /// The highest sequence number in use, in both folders.
    sequence: Rc<Cell<u64>>,
}

/// The copies that cannot be read.
#[derive(Default)]
pub(crate) struct Skipped {
    /// The path and the problem of each, for people.
    pub(crate) lines: Vec<String>,
    /// Whether one is sealed with a secret that this node lacks.
    pub(crate) lacks_secret: bool,
}

/// The sequence number in a file's name.
fn sequence_of(path: &str) -> Option<u64> {
    let (_, name) = path.split_once('/')?;
    name.split(['-', '.']).next()?.parse().ok()
}

/// The cluster's id in a copy's name.
fn cluster_of(path: &str) -> Option<u64> {
    u64::from_str_radix(path.split(['-', '.']).nth(1)?, 16).ok()
}

/// The files of a folder, the newest first.
async fn list(objects: &dyn Objects, folder: &str) -> Result<Vec<String>, ObjectsError> {
    let mut paths = objects.list(folder).await?;
    paths.retain(|path| sequence_of(path).is_some());
    paths.sort_by_key(|path| std::cmp::Reverse(sequence_of(path)));
    Ok(paths)
}

/// The newest intact record of the members, if there is one. It is not sealed, so that a worker can read it.
pub async fn read_remembered(objects: &dyn Objects) -> Result<Option<Remembered>, ObjectsError> {
    for path in list(objects, MEMBERS_FOLDER).await? {
        let bytes = objects.read(&path, MEMBERS_BYTES_MAX).await?;
        match serde_json::from_slice(&bytes.unwrap_or_default()) {
            Ok(remembered) => return Ok(Some(remembered)),
            Err(error) => tracing::warn!(path, %error, "skipped a damaged record of the members"),
        }
    }
    Ok(None)
}

/// The last log entry in a snapshot.
pub(crate) fn position_of(header: &Header) -> Position {
    Position {
        epoch: header.epoch,
        term: header.term,
        index: header.index,
    }
}

impl Disk {
    /// Reads what the disk holds, and verifies its newest copy. `has_init` is whether the node runs with `--init`.
    pub async fn open(objects: Rc<dyn Objects>, has_init: bool) -> Result<Self, ObjectsError> {
        let copies = list(&*objects, COPIES_FOLDER).await?;
        let records = list(&*objects, MEMBERS_FOLDER).await?;
        let sequences = copies
            .iter()
            .chain(&records)
            .filter_map(|path| sequence_of(path));
        let remembered = read_remembered(&*objects).await?;
        let remembered = remembered.unwrap_or_else(|| Remembered {
            cluster: copies.first().and_then(|path| cluster_of(path)),
            // Without the record, nothing shows that the flag is new.
            had_init: !copies.is_empty() && has_init,
            ..Remembered::default()
        });
        let had_init = remembered.had_init;
        let disk = Self {
            sequence: Rc::new(Cell::new(sequences.max().unwrap_or(0))),
            memory: Rc::new(RefCell::new(Memory {
                is_forced: has_init && !had_init && remembered.cluster.is_some(),
                remembered,
                ..Memory::default()
            })),
            objects,
        };
        let (copy, unreadable) = disk.read_newest_copy().await?;
        disk.note_copy(copy.as_ref(), unreadable.lines);
        if had_init
            && !has_init
            && let Err(error) = disk
                .remember(|remembered| remembered.had_init = false)
                .await
        {
            tracing::warn!(%error, "cannot record that --init was removed");
        }
        Ok(disk)
    }

    fn note_copy(&self, copy: Option<&FoundSnapshot>, unreadable: Vec<String>) {
        let mut memory = self.memory.borrow_mut();
        memory.copy = copy.map(|copy| CopyInfo {
            position: position_of(&copy.header),
            is_final: copy.name.ends_with(FINAL_SUFFIX),
        });
        memory.unreadable = unreadable;
        let has_files = copy.is_some() || !memory.unreadable.is_empty();
        if has_files && memory.remembered.members.is_none() {
            // The record is lost, so any node of the copy that may vote could have been a voter.
            let view = copy.map(|copy| copy.store.view());
            let nodes = view.iter().flat_map(registered_nodes);
            let voters = nodes.filter(|(_, _, contact)| contact.may_vote);
            let voters: Vec<ListedNode> = voters.map(|(_, _, contact)| contact.into()).collect();
            let addresses = voters.iter().map(|voter| voter.address.clone());
            memory.remembered.addresses.extend(addresses);
            memory.remembered.members = Some(Members {
                position: memory.copy.map(|copy| copy.position).unwrap_or_default(),
                voters,
                ..Members::default()
            });
        }
    }

    /// Notes the newest snapshot in this node's object store, if that is one of the remembered cluster.
    pub(crate) fn note_archived(&self, name: SnapshotName) {
        let mut memory = self.memory.borrow_mut();
        let SnapshotName {
            epoch,
            term,
            index,
            cluster,
        } = name;
        memory.archived =
            (memory.remembered.cluster == Some(cluster)).then_some(Position { epoch, term, index });
    }

    /// Where the files are, for messages.
    pub fn url(&self) -> &str {
        self.objects.url()
    }

    /// What the disk holds.
    pub fn memory(&self) -> Memory {
        self.memory.borrow().clone()
    }

    /// The newest intact copy of the remembered cluster, and the newer ones that cannot be read.
    pub(crate) async fn read_newest_copy(
        &self,
    ) -> Result<(Option<FoundSnapshot>, Skipped), ObjectsError> {
        let cluster = self.memory.borrow().remembered.cluster;
        let mut skipped = Skipped::default();
        for name in self.copies_of(cluster).await? {
            let problem = match self.objects.read_sealed(&name, COPY_BYTES_MAX).await {
                Ok(bytes) => match decode_copy(&bytes.unwrap_or_default(), cluster) {
                    Ok((header, store)) => {
                        let copy = FoundSnapshot {
                            name,
                            header,
                            store,
                            skipped: skipped.lines.clone(),
                        };
                        return Ok((Some(copy), skipped));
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
            let path = format!("{}/{name}", self.url());
            tracing::error!(path, problem, "a copy of the state cannot be used");
            skipped.lines.push(format!("{path}: {problem}"));
        }
        Ok((None, skipped))
    }

    async fn copies_of(&self, cluster: Option<u64>) -> Result<Vec<String>, ObjectsError> {
        let mut paths = list(&*self.objects, COPIES_FOLDER).await?;
        paths.retain(|path| cluster_of(path) == cluster);
        Ok(paths)
    }

    /// Reserves a place in the order of the files. Call it at the moment at which the file's content is taken.
    fn next_sequence(&self) -> u64 {
        self.sequence.set(self.sequence.get() + 1);
        self.sequence.get()
    }

    /// Changes what the node remembers, at once, and then writes it if it differs.
    pub(crate) async fn remember(
        &self,
        change: impl FnOnce(&mut Remembered),
    ) -> Result<(), ObjectsError> {
        if self.change_remembered(change) {
            self.write_remembered().await?;
        }
        Ok(())
    }

    /// Changes what the node remembers, without writing it. Returns whether it differs.
    fn change_remembered(&self, change: impl FnOnce(&mut Remembered)) -> bool {
        let mut memory = self.memory.borrow_mut();
        let before = memory.remembered.clone();
        change(&mut memory.remembered);
        memory.remembered != before
    }

    /// Writes what the node remembers.
    async fn write_remembered(&self) -> Result<(), ObjectsError> {
        let content = serde_json::to_vec_pretty(&self.memory.borrow().remembered);
        let content = content.expect("the record has only string keys");
        let name = format!("{MEMBERS_FOLDER}{:020}.json", self.next_sequence());
        self.create(&name, vec![content.into()]).await?;
        self.remove_old(list(&*self.objects, MEMBERS_FOLDER).await, FILES_KEPT)
            .await;
        Ok(())
    }

    /// Backs a founder at once, unless this node's backing is no longer `replaces`. The future ends when that is written.
    pub(crate) fn back(
        &self,
        replaces: Option<&Backing>,
        backing: Backing,
    ) -> Option<impl Future<Output = ()> + use<>> {
        if self.memory.borrow().remembered.backing.as_ref() != replaces {
            return None;
        }
        let has_changed = self.change_remembered(|remembered| remembered.backing = Some(backing));
        let disk = self.clone();
        Some(async move {
            // A full disk must not keep the cluster down. The backing then holds only as long as this process.
            if has_changed && let Err(error) = disk.write_remembered().await {
                tracing::warn!(%error, "cannot record who restores the cluster");
            }
        })
    }

    /// If `view`'s epoch was restored from an older state than the copy with which this process started, stores that copy
    /// under its name in an archive, which is never removed. Returns its path then.
    async fn preserve_if_ahead(
        &self,
        cluster: ClusterId,
        view: &View,
    ) -> Result<Option<String>, ObjectsError> {
        let own = self.memory.borrow().copy.map(|copy| copy.position);
        let source = restore_record::find(view, cluster.epoch).map(|record| Position {
            epoch: record.from_epoch,
            term: record.last_term,
            index: record.last_index,
        });
        let is_ahead =
            |own: Position| own.epoch < cluster.epoch && source.is_some_and(|source| own > source);
        let mut preserved = None;
        if own.is_some_and(is_ahead)
            && let (Some(copy), _) = self.read_newest_copy().await?
            && copy.header.cluster == cluster.id
        {
            let (path, body) = (
                copy.header.name().path(),
                encode(copy.store.snapshot()).await,
            );
            self.objects
                .create(&path, archive::encode(&copy.header, body))
                .await?;
            preserved = Some(format!("{}/{path}", self.url()));
        }
        self.memory.borrow_mut().copy = None;
        Ok(preserved)
    }

    /// Writes a copy. Copies of another cluster, to which this machine once belonged, stay.
    async fn write_copy(
        &self,
        sequence: u64,
        header: &Header,
        body: Bytes,
        is_final: bool,
    ) -> Result<(), ObjectsError> {
        let suffix = if is_final { FINAL_SUFFIX } else { ".kagero" };
        let cluster = header.cluster;
        let name = format!("{COPIES_FOLDER}{sequence:020}-{cluster:016x}{suffix}");
        let mut copies = self.copies_of(Some(cluster)).await;
        // A copy that could not be read is no fallback, so it must not push the last good one out.
        let unreadable = self.memory().unreadable;
        if let Ok(copies) = &mut copies {
            copies.sort_by_key(|name| unreadable.iter().any(|line| line.contains(name.as_str())));
        }
        // Removing first makes room on a full disk.
        self.remove_old(copies, FILES_KEPT - 1).await;
        self.create(&name, archive::encode(header, body)).await
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), ObjectsError> {
        if self.objects.create(name, pieces).await? {
            return Ok(());
        }
        let reason = "it exists: does another node use this --data-dir?";
        Err(self.objects.error("write", name, &reason))
    }

    /// Removes all but the first `kept` files. A failure only costs space.
    async fn remove_old(&self, newest_first: Result<Vec<String>, ObjectsError>, kept: usize) {
        let removing = async {
            for path in newest_first?.iter().skip(kept) {
                self.objects.delete(path).await?;
            }
            Ok::<(), ObjectsError>(())
        };
        if let Err(error) = removing.await {
            tracing::warn!(%error, "removing an older file failed");
        }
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
