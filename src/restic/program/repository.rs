//! [`Opened`]: reads a repository without trusting it. Whoever has its key may have written anything there, and rustic
//! does not compare a blob with its hash.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use kagero_images::FOLDER_DEPTH_MAX;
use rustic_core::repofile::{BlobType, IndexFile, Node, SnapshotFile, Tree};
use rustic_core::{
    DataId, FileType, Id, IndexedFullStatus, LimitOption, PruneOptions, Repository, TreeId,
    WriteBackend,
};

use crate::backend::{self, Backend};
use crate::setup;
use crate::wire::{Result, Trouble};

/// The only entry at the top of a snapshot. A snapshot's own top has no owner or mode.
pub(crate) const ROOT: &str = "volume";
/// How much content is fetched at once.
pub(crate) const BATCH_BYTES: u64 = 16 << 20;
/// How much of a pruned repository may be garbage. To have less, more packs must be downloaded and uploaded again.
const UNUSED_PERCENT_MAX: u64 = 20;

pub(crate) struct Opened {
    pub(crate) rustic: Repository<IndexedFullStatus>,
    /// The index files that it has read.
    pub(crate) indexes: Vec<Id>,
    /// The packs that the index names, and that the store lacks or has with another size.
    lost: BTreeSet<Id>,
    /// The directories that a visit does not enter.
    checked: BTreeSet<TreeId>,
}

/// A directory, or a chunk of a file.
#[derive(Clone)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    /// The size of its content.
    pub(crate) bytes: u64,
    kind: BlobType,
    pack: Id,
    range: Range<u64>,
}

impl Blob {
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(crate) fn place(&self) -> (Id, Range<u64>) {
        (self.pack, self.range.clone())
    }
}

/// Gets the path, which begins with `.`, the entry, and the chunks of a file.
type Visitor<'a> = dyn FnMut(&Path, &Node, Vec<Blob>) -> Result<()> + 'a;

fn damaged(kind: FileType, id: &Id) -> Trouble {
    Trouble::Damaged(backend::damage(kind, id))
}

fn check_files(kind: FileType, ids: &[Id]) -> Result<()> {
    let wrong = backend::read_files(kind, ids)
        .iter()
        .position(Option::is_none);
    wrong.map_or(Ok(()), |at| Err(damaged(kind, &ids[at])))
}

impl Opened {
    pub(crate) fn new(password: &str) -> Result<Self> {
        Self::with(password, backend::list_indexes())
    }

    pub(crate) fn with(password: &str, indexes: Vec<Id>) -> Result<Self> {
        let rustic = setup::open(password)?;
        let (stored, mut lost) = (backend::list(FileType::Pack), BTreeSet::new());
        for index in rustic.stream_files::<IndexFile>()? {
            for pack in index?.1.packs {
                if stored.get(&*pack.id) != Some(&pack.pack_size()) {
                    lost.insert(*pack.id);
                }
            }
        }
        let rustic = rustic.to_indexed()?;
        Ok(Self {
            rustic,
            indexes,
            lost,
            checked: BTreeSet::new(),
        })
    }

    /// Spares visits the directories that were whole with these index files, unless anything has gone since.
    pub(crate) fn skip(&mut self, checked: BTreeSet<TreeId>, indexes: &[Id]) {
        if self.lost.is_empty() && indexes.iter().all(|id| self.indexes.contains(id)) {
            self.checked = checked;
        }
    }

    /// Fails if a new version could come to depend on something that is lost.
    pub(crate) fn check_whole(&self) -> Result<()> {
        check_files(FileType::Index, &self.indexes)?;
        self.lost
            .first()
            .map_or(Ok(()), |pack| Err(damaged(FileType::Pack, pack)))
    }

    pub(crate) fn find(&self, kind: BlobType, id: Id) -> Result<Blob> {
        let entry = match kind {
            BlobType::Data => self.rustic.get_index_entry(&DataId::from(id)),
            BlobType::Tree => self.rustic.get_index_entry(&TreeId::from(id)),
        };
        let Ok(entry) = entry else {
            check_files(FileType::Index, &self.indexes)?;
            return Err(Trouble::Damaged(format!(
                "the file in index/ that names the piece {id} is missing"
            )));
        };
        let (pack, start) = (*entry.pack, u64::from(entry.location.offset));
        if self.lost.contains(&pack) {
            return Err(damaged(FileType::Pack, &pack));
        }
        let (bytes, range) = (
            entry.data_length().into(),
            start..start + u64::from(entry.location.length),
        );
        Ok(Blob {
            id,
            bytes,
            kind,
            pack,
            range,
        })
    }

    pub(crate) fn read(&self, blob: &Blob) -> Result<Bytes> {
        match self.rustic.cat_blob(blob.kind, &blob.id.to_hex()) {
            Ok(bytes) if bytes.len() as u64 == blob.bytes && backend::hash(&bytes) == blob.id => {
                Ok(bytes)
            }
            _ => Err(damaged(FileType::Pack, &blob.pack)),
        }
    }

    fn entries(&self, tree: TreeId) -> Result<Vec<Node>> {
        let blob = self.find(BlobType::Tree, *tree)?;
        let tree = serde_json::from_slice::<Tree>(&self.read(&blob)?);
        Ok(tree.map_err(|_| damaged(FileType::Pack, &blob.pack))?.nodes)
    }

    /// Visits all entries of a version, each directory before its content. Fails unless the store has all their chunks.
    pub(crate) fn visit(&self, id: &str, visitor: &mut Visitor) -> Result<()> {
        let id: Id = id.parse()?;
        check_files(FileType::Snapshot, &[id])?;
        let snapshot: SnapshotFile = self.rustic.get_file(&id.into())?;
        match &self.entries(snapshot.tree)?[..] {
            [root] if root.is_dir() => self.descend(Path::new("."), root, 0, visitor),
            _ => Err(Trouble::Damaged(format!(
                "its snapshot {id} holds no volume"
            ))),
        }
    }

    fn descend(&self, path: &Path, node: &Node, depth: usize, visitor: &mut Visitor) -> Result<()> {
        let malformed = || Trouble::Damaged(format!("its entry {} is malformed", path.display()));
        let ids = node.content.iter().flatten().filter(|_| node.is_file());
        let chunks: Vec<_> = ids
            .map(|id| self.find(BlobType::Data, **id))
            .collect::<Result<_>>()?;
        let bytes: u64 = chunks.iter().map(|chunk| chunk.bytes).sum();
        if bytes != node.meta.size || (node.is_dir() && depth > FOLDER_DEPTH_MAX) {
            return Err(malformed());
        }
        visitor(path, node, chunks)?;
        if node.is_dir()
            && !node
                .subtree
                .is_some_and(|tree| self.checked.contains(&tree))
        {
            for child in self.entries(node.subtree.ok_or_else(malformed)?)? {
                let name = child.name();
                if Path::new(&name).file_name() != Some(&name) {
                    return Err(malformed());
                }
                self.descend(&path.join(&name), &child, depth + 1, visitor)?;
            }
        }
        Ok(())
    }

    /// Reads all directories of a version, and its chunks from a random pack on. Returns the stored size of those chunks.
    pub(crate) fn verify(&self, id: &str, bytes_max: u64) -> Result<u64> {
        let mut packs = BTreeMap::<Id, BTreeSet<Id>>::new();
        self.visit(id, &mut |_, _, chunks| {
            for chunk in chunks {
                packs.entry(chunk.pack).or_default().insert(chunk.id);
            }
            Ok(())
        })?;
        let first = Id::random().as_u32() as usize % packs.len().max(1);
        let mut bytes = 0;
        for ids in packs.values().cycle().skip(first).take(packs.len()) {
            if bytes >= bytes_max {
                break;
            }
            let chunks = ids.iter().map(|id| self.find(BlobType::Data, *id));
            let chunks: Vec<_> = chunks.collect::<Result<_>>()?;
            backend::read_ahead(chunks.iter().map(Blob::place).collect());
            for chunk in chunks {
                self.read(&chunk)?;
                bytes += chunk.stored_bytes();
            }
        }
        Ok(bytes)
    }
}

/// Removes snapshots first, then index files, then packs, each after its replacement is stored.
pub(crate) fn prune(password: &str, kept: &[String]) -> Result<()> {
    if kept.is_empty() && !setup::exists()? {
        return Ok(());
    }
    let rustic = setup::open(password)?;
    // What an unreadable file names would pass for garbage.
    check_files(FileType::Index, &backend::list_indexes())?;
    let (mut others, mut ids) = (backend::list(FileType::Snapshot), Vec::new());
    for id in kept {
        let id = id.parse()?;
        if others.remove(&id).is_none() && !ids.contains(&id) {
            return Err(damaged(FileType::Snapshot, &id));
        }
        ids.push(id);
    }
    check_files(FileType::Snapshot, &ids)?;
    for id in others.keys() {
        Backend.remove(FileType::Snapshot, id, false)?;
    }
    let options = PruneOptions::default()
        .instant_delete(true)
        .fast_repack(true)
        .max_repack(LimitOption::Unlimited)
        .max_unused(LimitOption::Percentage(UNUSED_PERCENT_MAX));
    Ok(rustic.prune(&options, rustic.prune_plan(&options)?)?)
}
