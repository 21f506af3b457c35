//! The repository's files. Blobs are asked for one after the other, so this reads ahead and keeps some in memory.
//! [`Backend`] serves `config` and the snapshots to rustic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use rustic_core::repofile::BlobType;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
};

use crate::wire::{self, Message, Trouble};

/// No file but a pack is larger: a full index has 3 MB. With the next bound, it keeps a forged repository from filling the
/// node's memory.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// The largest blob. That of a directory with a million files has about 60 MB.
const BLOB_BYTES_MAX: u64 = 128 << 20;
/// The size of a pack of directories.
pub(crate) const TREE_PACK_BYTES: u64 = 512 << 10;
/// How much of such packs stays in memory: enough for 200,000 files.
const TREES_BYTES_MAX: usize = 12 << 20;
/// Reading a gap of this size costs less than another request. The gaps of one [`read_ahead`] have a bound together.
const GAP_BYTES_MAX: u64 = 512 << 10;
const GAPS_BYTES_MAX: u64 = 20 << 20;

/// The process works on one repository, whose files never change.
static CACHE: Mutex<Cache> = Mutex::new(Cache {
    files: BTreeMap::new(),
    trees: VecDeque::new(),
    ahead: Vec::new(),
    indexes: BTreeSet::new(),
});

struct Cache {
    /// `config` and snapshots, by name. `None` is missing or damaged.
    files: BTreeMap<String, Option<Bytes>>,
    trees: VecDeque<Part>,
    ahead: Vec<Part>,
    /// All that [`list_indexes`] has found.
    indexes: BTreeSet<Id>,
}

struct Part {
    pack: Id,
    offset: u64,
    bytes: Bytes,
}

impl Part {
    fn get(&self, pack: &Id, range: &Range<u64>) -> Option<Bytes> {
        let start = range.start.checked_sub(self.offset)? as usize;
        let end = (range.end - self.offset) as usize;
        (self.pack == *pack && end <= self.bytes.len()).then(|| self.bytes.slice(start..end))
    }
}

impl Cache {
    fn keep_trees(&mut self, part: Part) {
        while self
            .trees
            .iter()
            .map(|part| part.bytes.len())
            .sum::<usize>()
            > TREES_BYTES_MAX
        {
            self.trees.pop_front();
        }
        self.trees.push_back(part);
    }
}

fn cache() -> MutexGuard<'static, Cache> {
    CACHE.lock().expect("a panic ends the process")
}

pub(crate) fn hash(bytes: &[u8]) -> Id {
    Id::new(
        digest(&SHA256, bytes)
            .as_ref()
            .try_into()
            .expect("it has 256 bits"),
    )
}

fn name(kind: FileType, id: &Id) -> String {
    let id = id.to_hex();
    match kind {
        FileType::Config => "config".to_owned(),
        FileType::Pack => format!("data/{}/{}", &id[..2], id.as_str()),
        _ => format!("{}/{}", kind.dirname(), id.as_str()),
    }
}

pub(crate) fn damaged(kind: FileType, id: &Id) -> Trouble {
    Trouble::Damaged(damage(kind, id))
}

fn damage(kind: FileType, id: &Id) -> String {
    format!("its file {} is missing or was changed", name(kind, id))
}

/// The files of a kind, with their sizes. Other names, such as those of unfinished uploads, are left out.
pub(crate) fn list(kind: FileType) -> BTreeMap<Id, u32> {
    let files = wire::list(kind.dirname())
        .into_iter()
        .filter_map(|(file, size)| {
            let id = file.rsplit('/').next()?.parse().ok()?;
            (name(kind, &id) == file).then_some((id, size.try_into().unwrap_or(u32::MAX)))
        });
    files.collect()
}

/// Reads whole files, and checks that each has the hash that is its name.
pub(crate) fn fetch_files(kind: FileType, ids: &[Id]) -> Vec<Option<Bytes>> {
    let parts = ids.iter().map(|id| (name(kind, id), 0..FILE_BYTES_MAX));
    let files = wire::read(parts.collect()).into_iter().zip(ids);
    let checked = files.map(|(bytes, id)| {
        let is_whole = !bytes.is_empty() && (kind == FileType::Config || hash(&bytes) == *id);
        is_whole.then_some(bytes)
    });
    checked.collect()
}

/// Like [`fetch_files`], but fetches each only once.
pub(crate) fn read_files(kind: FileType, ids: &[Id]) -> Vec<Option<Bytes>> {
    let files = &mut cache().files;
    let unknown = ids.iter().filter(|id| !files.contains_key(&name(kind, id)));
    let unknown: Vec<_> = unknown.copied().collect();
    for (bytes, id) in fetch_files(kind, &unknown).into_iter().zip(unknown) {
        files.insert(name(kind, &id), bytes);
    }
    ids.iter()
        .map(|id| files[&name(kind, id)].clone())
        .collect()
}

/// Stores a file under its hash, and returns that.
pub(crate) fn write(kind: FileType, bytes: &[u8]) -> Id {
    let id = hash(bytes);
    let (name, removes) = (name(kind, &id), false);
    wire::tell(&Message::Change { name, removes }, bytes);
    id
}

pub(crate) fn remove<'a>(kind: FileType, ids: impl IntoIterator<Item = &'a Id>) {
    for id in ids {
        let (name, removes) = (name(kind, id), true);
        wire::tell(&Message::Change { name, removes }, &[]);
    }
}

/// Lists the index files, and remembers them for [`was_pruned`].
pub(crate) fn list_indexes() -> BTreeMap<Id, u32> {
    let files = list(FileType::Index);
    cache().indexes.extend(files.keys());
    files
}

/// Whether an index file has been removed since [`list_indexes`].
pub(crate) fn was_pruned() -> bool {
    let listed = list(FileType::Index);
    cache().indexes.iter().any(|id| !listed.contains_key(id))
}

fn read_parts(mut parts: Vec<(Id, Range<u64>)>) -> Vec<Part> {
    parts.retain(|(_, range)| (1..=BLOB_BYTES_MAX).contains(&(range.end - range.start)));
    let named = parts
        .iter()
        .map(|(pack, range)| (name(FileType::Pack, pack), range.clone()));
    let read = wire::read(named.collect()).into_iter().zip(parts);
    read.map(|(bytes, (pack, range))| Part {
        pack,
        offset: range.start,
        bytes,
    })
    .collect()
}

/// Fetches these parts of packs with few requests, in place of those of the last call.
pub(crate) fn read_ahead(mut parts: Vec<(Id, Range<u64>)>) {
    parts.sort_unstable_by_key(|(pack, range)| (*pack, range.start));
    let gap = |(pack, next): &(Id, Range<u64>), (last_pack, last): &(Id, Range<u64>)| {
        let gap = next.start.saturating_sub(last.end);
        (pack == last_pack && gap <= GAP_BYTES_MAX).then_some(gap)
    };
    // The smallest gaps are read.
    let gaps = parts.windows(2).filter_map(|pair| gap(&pair[1], &pair[0]));
    let (mut gaps, mut sum): (Vec<u64>, _) = (gaps.collect(), 0);
    gaps.sort_unstable();
    let too_large = gaps.into_iter().find(|gap| {
        sum += gap;
        sum > GAPS_BYTES_MAX
    });
    parts.dedup_by(|next, last| {
        let joins = gap(next, last).is_some_and(|gap| gap < too_large.unwrap_or(u64::MAX));
        if joins {
            last.1.end = last.1.end.max(next.1.end);
        }
        joins
    });
    cache().ahead.clear();
    cache().ahead = read_parts(parts);
}

/// A blob as it is stored; `None` if its pack is missing or too short.
pub(crate) fn read_part(pack: &Id, range: Range<u64>, kind: BlobType) -> Option<Bytes> {
    let mut cache = cache();
    let mut parts = cache.ahead.iter().chain(&cache.trees);
    parts.find_map(|part| part.get(pack, &range)).or_else(|| {
        let wanted = match kind {
            BlobType::Tree => 0..range.end + TREE_PACK_BYTES,
            BlobType::Data => range.clone(),
        };
        let part = read_parts(vec![(*pack, wanted)]).pop()?;
        let bytes = part.get(pack, &range);
        if kind == BlobType::Tree {
            cache.keep_trees(part);
        }
        bytes
    })
}

pub(crate) struct Backend;

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "the repository".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let ids = match kind {
            FileType::Config => vec![Id::default()],
            FileType::Snapshot => list(kind).into_keys().collect(),
            _ => return Ok(list(kind).into_iter().collect()),
        };
        // A damaged file must not spoil the versions that do not need it.
        let files = read_files(kind, &ids).into_iter().zip(ids);
        Ok(files
            .filter_map(|(bytes, id)| Some((id, bytes?.len() as u32)))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let bytes = read_files(kind, &[*id]).remove(0);
        bytes.ok_or_else(|| RusticError::new(ErrorKind::Backend, damage(kind, id)))
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _is_tree: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        let bytes = read_part(id, range, BlobType::Data);
        bytes.ok_or_else(|| RusticError::new(ErrorKind::Backend, damage(kind, id)))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        name(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, bytes: BytesList) -> RusticResult<()> {
        let (name, removes) = (name(kind, id), false);
        cache().files.remove(&name);
        let parts: Vec<&[u8]> = bytes.slice().iter().map(AsRef::as_ref).collect();
        wire::tell_in_parts(&Message::Change { name, removes }, &parts);
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        remove(kind, [id]);
        Ok(())
    }
}
