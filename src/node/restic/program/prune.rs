//! Removes versions, and the blobs that only they need.
//!
//! Snapshots go first, then index files, then packs, each after its replacement is stored. So a cut does no harm.

use std::collections::{BTreeMap, BTreeSet};

use rustic_core::repofile::BlobType;
use rustic_core::{FileType, Id};

use crate::backend::{self, damaged};
use crate::index::{self, Blob, Index, ListedPack, Pack};
use crate::packer::Packer;
use crate::repository::Opened;
use crate::setup;
use crate::wire::Result;

/// How much of a pruned repository may be garbage. Scattered writes leave some in every pack, so with 20 % pruning would
/// upload several times as much as the backups do.
const UNUSED_PERCENT_MAX: u64 = 50;
/// Packs and index files below this size are merged, once there are this many packs or two index files.
const SMALL_BYTES: u64 = 256 << 10;
const SMALL_PACKS_MIN: usize = 32;

/// What the kept versions need.
struct Used {
    /// By [`Blob::number`].
    blobs: Vec<bool>,
    /// The stored size of those in each pack.
    bytes: BTreeMap<Id, u64>,
}

impl Used {
    /// Returns whether the blob is new.
    fn add(&mut self, blob: &Blob) -> bool {
        let is_new = !std::mem::replace(&mut self.blobs[blob.number], true);
        if is_new {
            *self.bytes.entry(blob.pack).or_default() += blob.stored_bytes();
        }
        is_new
    }
}

pub(crate) fn prune(password: &str, kept: &[String]) -> Result<()> {
    if kept.is_empty() && !setup::exists()? {
        return Ok(());
    }
    let opened = Opened::new(password)?;
    let index = &opened.index;
    // What an unreadable file names would pass for garbage.
    index.check_readable()?;
    let mut snapshots = backend::list(FileType::Snapshot);
    let kept: Vec<Id> = kept
        .iter()
        .map(|id| Ok(id.parse()?))
        .collect::<Result<_>>()?;
    let used = find_used(&opened, &kept)?;
    snapshots.retain(|id, _| !kept.contains(id));
    backend::remove(FileType::Snapshot, snapshots.keys());

    let staying = choose_staying(index, &used);
    let mut packs = backend::list(FileType::Pack);
    packs.retain(|id, _| !staying.contains(id));
    let files = choose_replaced(index, &staying);
    let homes: BTreeMap<Id, Id> = index.packs.iter().map(|it| (it.id, it.file)).collect();
    let mut packer = Packer::start(&opened.key)?;
    for (id, file) in index::read_files(&opened.key, files.clone()) {
        for pack in file.ok_or_else(|| damaged(FileType::Index, &id))?.packs {
            if homes.get(&pack.id) != Some(&id) {
                continue;
            }
            if staying.contains(&pack.id) {
                packer.list(pack);
            } else if used.bytes.contains_key(&pack.id) {
                repack(&opened, &pack, &used, &mut packer)?;
            }
        }
    }
    packer.finish();
    backend::remove(FileType::Index, files.keys());
    backend::remove(FileType::Pack, packs.keys());
    Ok(())
}

fn find_used(opened: &Opened, kept: &[Id]) -> Result<Used> {
    let mut used = Used {
        blobs: vec![false; opened.index.blob_count()],
        bytes: BTreeMap::new(),
    };
    backend::read_files(FileType::Snapshot, kept);
    for id in kept {
        let top = opened.top(*id)?;
        used.add(&opened.index.find(BlobType::Tree, *top)?);
        opened.visit(top, &mut |_, node, pieces| {
            for piece in &pieces {
                used.add(piece);
            }
            match node.subtree {
                Some(tree) if node.is_dir() => {
                    Ok(used.add(&opened.index.find(BlobType::Tree, *tree)?))
                }
                _ => Ok(false),
            }
        })?;
    }
    Ok(used)
}

/// The packs that stay as they are.
fn choose_staying(index: &Index, used: &Used) -> BTreeSet<Id> {
    let packs = index.packs.iter();
    let packs = packs.filter_map(|pack| Some((pack, *used.bytes.get(&pack.id)?)));
    let mut packs: Vec<(&Pack, u64)> = packs.collect();
    let is_small = |pack: &Pack| pack.blob_bytes < SMALL_BYTES;
    if packs.iter().filter(|(pack, _)| is_small(pack)).count() >= SMALL_PACKS_MIN {
        packs.retain(|(pack, _)| !is_small(pack));
    }
    packs.sort_by_key(|(pack, used)| std::cmp::Reverse(used * 1000 / pack.blob_bytes.max(1)));
    let all_used: u64 = used.bytes.values().sum();
    let (unused_max, mut unused) = (
        all_used * UNUSED_PERCENT_MAX / (100 - UNUSED_PERCENT_MAX),
        0,
    );
    let staying = packs.into_iter().take_while(|(pack, used)| {
        unused += pack.blob_bytes - used;
        unused <= unused_max
    });
    staying.map(|(pack, _)| pack.id).collect()
}

/// The index files that are written anew, with their sizes.
fn choose_replaced(index: &Index, staying: &BTreeSet<Id>) -> BTreeMap<Id, u32> {
    let leaving = index.packs.iter().filter(|it| !staying.contains(&it.id));
    let mut outdated = index.repeating.clone();
    outdated.extend(leaving.map(|pack| pack.file));
    let mut files = index.files.clone();
    files.retain(|id, bytes| outdated.contains(id) || u64::from(*bytes) < SMALL_BYTES);
    if outdated.is_empty() && files.len() == 1 {
        files.clear();
    }
    files
}

fn repack(from: &Opened, pack: &ListedPack, used: &Used, packer: &mut Packer) -> Result<()> {
    // A blob that cannot be found is not used.
    let blobs = pack.blobs.iter();
    let blobs = blobs.filter_map(|blob| from.index.find(blob.kind, blob.id).ok());
    let blobs = blobs.filter(|blob| blob.pack == pack.id && used.blobs[blob.number]);
    let blobs: Vec<Blob> = blobs.collect();
    backend::read_ahead(blobs.iter().map(Blob::place).collect());
    for blob in blobs {
        packer.add(blob.kind, blob.id, from.read(&blob)?);
    }
    Ok(())
}
