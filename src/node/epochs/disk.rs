//! [`Disk`]: what a node keeps in its data directory, so that its cluster comes back after all machines were off.
//!
//! - `snapshots/<sequence>-<cluster>[-base|-final].kagero`: copies of the state, in the format of the archive's snapshots.
//! - `changes/<sequence>-<cluster>`: the changes since the copy `-base` with that number (`segment.rs`).
//! - `members/<sequence>.json`: who belongs to the cluster ([`Remembered`]).
//!
//! Only the changes are appended to. A new file gets the next sequence number, and the one before it stays,
//! so a full disk or a power cut leaves the last good file. `copy_writer.rs` decides when to write. After a crash, the journal
//! stands in for these files (`reading.rs`).

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::objects::{Objects, ObjectsError};
use kagero_interfaces::state_files::{JournalFolder, ReservedFiles};
use kagero_protocol::registration::registered_nodes;
use kagero_protocol::standing::{Backing, CopyInfo, Members, Memory, Remembered};
use kagero_raft::Position;
use kagero_replica::disk_link::DiskLink;
use kagero_replica::raft::peer::snapshot::encode;
use kagero_replica::raft::peer::state_copy::StateCopy;
use tokio::sync::Mutex;

use self::owners::{journal_writers, with_owners};
use self::reading::{Found, Source};
use self::writing::StateWriter;
use crate::archive::lineage::Lineage;
use crate::archive::{self, Header, ListedNode, SnapshotName};
use crate::membership::joiner::restore_plan::may_back;

pub mod changes;
pub mod copy_writer;
mod forsaken;
mod marks;
pub(crate) mod owners;
mod pace;
pub(crate) mod reading;
pub mod risk;
mod segment;
#[cfg(test)]
mod tests;
mod writing;

/// The folder of the copies. An encrypting store seals what is in a folder of this name.
const COPIES_FOLDER: &str = "snapshots/";
const MEMBERS_FOLDER: &str = "members/";
/// The end of the name of a copy that was written at a clean stop.
const FINAL_SUFFIX: &str = "-final.kagero";
/// The same for a copy that has a segment, and for one that has none.
const BASE_SUFFIX: &str = "-base.kagero";
const PLAIN_SUFFIX: &str = ".kagero";
/// The newest record of the members, and one to fall back on if that is damaged.
const FILES_KEPT: usize = 2;
/// A configuration has a few KB.
const MEMBERS_BYTES_MAX: u64 = 1 << 20;

/// A node's files about its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Disk {
    objects: Rc<dyn Objects>,
    memory: Rc<RefCell<Memory>>,
    /// The highest sequence number in use, in all folders.
    sequence: Rc<Cell<u64>>,
    /// The record of the members that the disk has confirmed.
    recorded: Rc<Mutex<Remembered>>,
    writer: Rc<Mutex<StateWriter>>,
    /// The files of the journal that earlier processes have left.
    inherited: Rc<RefCell<Vec<u64>>>,
    /// Of the state that they have left.
    lineage: Rc<RefCell<Lineage>>,
    /// The newest state that this process has seen of the epoch that it has last taken over.
    seen: Rc<RefCell<Option<StateCopy>>>,
    link: Arc<DiskLink>,
    /// `None` if the node writes only whole copies.
    parts: Option<Rc<Parts>>,
    /// The node whose process records the members.
    owner: Option<ListedNode>,
}

/// What a node needs for its journal, and to append changes.
pub struct Parts {
    /// The node's name.
    pub node: String,
    /// The id of the machine's boot.
    pub boot_id: String,
    /// The journal, if there is one.
    pub journal: Option<Arc<dyn JournalFolder>>,
    /// `None` if the node writes no disk. Its objects are then in memory, and hold only the members.
    pub reserved: Option<Rc<dyn ReservedFiles>>,
    /// Provides the cluster's secret.
    pub network: Rc<dyn Network>,
    /// Provides the salt of each segment.
    pub entropy: Entropy,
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
        Self::open_with(objects, has_init, None).await
    }

    /// Like [`Self::open`], with a journal and appended changes.
    #[doc(hidden)]
    pub async fn open_with(
        objects: Rc<dyn Objects>,
        has_init: bool,
        parts: Option<Parts>,
    ) -> Result<Self, ObjectsError> {
        let mut copies = list(&*objects, COPIES_FOLDER).await?;
        copies.extend(list(&*objects, segment::FOLDER).await?);
        let journal = parts.as_ref().and_then(|parts| parts.journal.as_ref());
        let inherited = journal.map_or(Ok(Vec::new()), |journal| {
            journal.list().map_err(|error| ObjectsError {
                store: journal.place(),
                ..objects.error("list", "the journal", &error)
            })
        })?;
        let records = list(&*objects, MEMBERS_FOLDER).await?;
        let sequences = copies
            .iter()
            .chain(&records)
            .filter_map(|path| sequence_of(path));
        let remembered = read_remembered(&*objects).await?;
        let recorded = Rc::new(Mutex::new(remembered.clone().unwrap_or_default()));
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
            recorded,
            writer: Rc::default(),
            inherited: Rc::new(RefCell::new(inherited)),
            lineage: Rc::default(),
            seen: Rc::default(),
            link: Arc::default(),
            parts: parts.map(Rc::new),
            owner: None,
        };
        let (found, skipped) = disk.read_newest().await?;
        disk.note_found(found.as_ref(), skipped.lines);
        if let Some(found) = &found
            && let Err(error) = disk.catch_up_with(found).await
        {
            tracing::warn!(%error, "cannot write the journal's state to the disk");
        }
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

    /// Makes each record of the members that this handle writes list `owner`.
    #[doc(hidden)]
    #[must_use]
    pub fn owned_by(self, owner: ListedNode) -> Self {
        let owner = Some(owner);
        Self { owner, ..self }
    }

    /// Writes a journal's state if the disk does not know its epoch. Whoever backs this node forgets that epoch's founder,
    /// so this node must not forget the epoch in a power cut.
    async fn catch_up_with(&self, found: &Found) -> Result<(), ObjectsError> {
        let (header, recorded) = (&found.snapshot.header, self.recorded_epoch().await);
        if found.source != Source::Journal || !self.keeps_copies() || recorded >= Some(header.epoch)
        {
            return Ok(());
        }
        if recorded.is_none() {
            self.write_remembered().await?;
        }
        self.write_found(found, PLAIN_SUFFIX).await
    }

    /// For the clean stop of a process that has no newer state than it has found. Writes that as a copy, unless it is one:
    /// the journal ends with the boot, and earlier releases read neither changes nor their base.
    #[doc(hidden)]
    pub async fn save_inherited(&self) -> Result<(), ObjectsError> {
        if !self.keeps_copies() || self.memory().copy.is_none() {
            return Ok(());
        }
        let (found, skipped) = self.read_newest().await?;
        // A copy would hide the damage from the next process.
        match found.filter(|_| !skipped.has_gap && !skipped.lacks_secret) {
            Some(found) if found.source == Source::Journal => {
                self.write_found(&found, FINAL_SUFFIX).await?;
                self.remove_journal(|_| true);
                Ok(())
            }
            Some(found)
                if found.snapshot.name.starts_with(segment::FOLDER)
                    || found.snapshot.name.ends_with(BASE_SUFFIX) =>
            {
                self.write_found(&found, PLAIN_SUFFIX).await
            }
            _ => Ok(()),
        }
    }

    async fn write_found(&self, found: &Found, suffix: &str) -> Result<(), ObjectsError> {
        let header = &found.snapshot.header;
        let name = writing::copy_name(self.next_sequence(), header.cluster, suffix);
        let body = encode(found.snapshot.store.snapshot()).await;
        self.create(&name, archive::encode(header, body)).await?;
        self.write_remembered().await
    }

    /// The epoch of the members that the disk has confirmed.
    pub(crate) async fn recorded_epoch(&self) -> Option<u64> {
        let recorded = self.recorded.lock().await;
        recorded.members.as_ref().map(|it| it.position.epoch)
    }

    fn note_found(&self, found: Option<&Found>, unreadable: Vec<String>) {
        let mut memory = self.memory.borrow_mut();
        memory.copy = found.map(|found| CopyInfo {
            position: position_of(&found.snapshot.header),
            is_final: matches!(found.source, Source::FinalCopy | Source::Journal),
        });
        let remembered = &mut memory.remembered;
        if let Some(Found {
            snapshot,
            members: Some(members),
            ..
        }) = found
            && remembered
                .members
                .as_ref()
                .is_none_or(|known| known.position <= members.position)
        {
            remembered.cluster = Some(snapshot.header.cluster);
            remembered
                .addresses
                .extend(members.all().map(|node| node.address.clone()));
            let writers = remembered.members.iter().zip(&self.parts);
            let writers =
                writers.flat_map(|(known, it)| journal_writers(known, &it.node, &it.boot_id));
            remembered.members = Some(with_owners(members.clone(), writers));
        }
        let copy = found.map(|found| &found.snapshot);
        let lineage = copy.map(|copy| Lineage::of(&copy.store.view()));
        self.lineage.replace(lineage.unwrap_or_default());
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
                position: memory.copy.map_or_default(|copy| copy.position),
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

    /// Takes [`Self::note_archived`] back, so that the node with the newest copy becomes the founder.
    pub(crate) fn forget_archived(&self) {
        self.memory.borrow_mut().archived = None;
    }

    /// Where the files are, for messages.
    pub fn url(&self) -> &str {
        self.objects.url()
    }

    /// What the disk holds.
    pub fn memory(&self) -> Memory {
        self.memory.borrow().clone()
    }

    /// The same without a copy. Do not hold it while the disk is used.
    pub(crate) fn borrow_memory(&self) -> Ref<'_, Memory> {
        self.memory.borrow()
    }

    /// Whether the state outlives a boot.
    #[doc(hidden)]
    pub fn keeps_copies(&self) -> bool {
        self.parts
            .as_ref()
            .is_none_or(|parts| parts.reserved.is_some())
    }

    /// What Raft's lane shares with this disk's copy writer.
    #[doc(hidden)]
    pub fn link(&self) -> Arc<DiskLink> {
        self.link.clone()
    }

    /// Why a crash would lose writes, if so.
    #[doc(hidden)]
    pub fn journal_problem(&self) -> Option<String> {
        self.link.troubles().journal.clone()
    }

    /// Removes these files of the journal. A failure only costs memory: a newer state wins over them.
    fn remove_journal(&self, is_old: impl Fn(u64) -> bool) {
        let Some(journal) = self.parts.as_ref().and_then(|parts| parts.journal.as_ref()) else {
            return;
        };
        let removed = journal.list().and_then(|numbers| {
            let mut old = numbers.into_iter().filter(|number| is_old(*number));
            old.try_for_each(|number| journal.remove(number))
        });
        if let Err(error) = removed {
            tracing::warn!(%error, folder = journal.place(), "removing an older journal failed");
        }
    }

    async fn files_of(
        &self,
        folder: &str,
        cluster: Option<u64>,
    ) -> Result<Vec<String>, ObjectsError> {
        let mut paths = list(&*self.objects, folder).await?;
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
        change(&mut self.memory.borrow_mut().remembered);
        self.write_remembered().await
    }

    /// Ends when the disk has what the node remembers.
    async fn write_remembered(&self) -> Result<(), ObjectsError> {
        let mut recorded = self.recorded.lock().await;
        let remembered = self.memory().remembered;
        if *recorded == remembered {
            return Ok(());
        }
        let content = serde_json::to_vec_pretty(&remembered);
        let content = content.expect("the record has only string keys");
        let name = format!("{MEMBERS_FOLDER}{:020}.json", self.next_sequence());
        self.create(&name, vec![content.into()]).await?;
        *recorded = remembered;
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
        if !may_back(&self.memory.borrow().remembered, replaces) {
            return None;
        }
        self.memory.borrow_mut().remembered.backing = Some(backing);
        let disk = self.clone();
        Some(async move {
            // A full disk must not keep the cluster down. The backing then holds only as long as this process.
            if let Err(error) = disk.write_remembered().await {
                tracing::warn!(%error, "cannot record who restores the cluster");
            }
        })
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
