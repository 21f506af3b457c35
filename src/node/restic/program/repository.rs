//! [`Opened`]: reads a repository without trusting it. Whoever has its key may have written anything there.

use std::path::Path;

use kagero_images::FOLDER_DEPTH_MAX;
use rustic_core::repofile::{BlobType, Node, SnapshotFile, Tree};
use rustic_core::{FileType, Id, OpenStatus, Repository, TreeId};

use crate::backend::{self, damaged};
use crate::index::{Blob, Index};
use crate::sealing::Key;
use crate::setup;
use crate::wire::{Result, Trouble};

/// The only entry at the top of a snapshot. A snapshot's own top has no owner or mode.
pub(crate) const ROOT: &str = "volume";

pub(crate) struct Opened {
    pub(crate) rustic: Repository<OpenStatus>,
    pub(crate) key: Key,
    pub(crate) index: Index,
}

/// Gets the path, which begins with `.`, the entry, and the pieces of a file. Returns whether to enter a directory.
type Visitor<'a> = dyn FnMut(&Path, &Node, Vec<Blob>) -> Result<bool> + 'a;

impl Opened {
    pub(crate) fn new(password: &str) -> Result<Self> {
        let mut opened = Self {
            rustic: setup::open(password)?,
            key: setup::key(password),
            index: Index::default(),
        };
        opened.refresh();
        Ok(opened)
    }

    /// See [`Index::refresh`].
    pub(crate) fn refresh(&mut self) -> bool {
        self.index.refresh(&self.key)
    }

    pub(crate) fn read(&self, blob: &Blob) -> Result<Vec<u8>> {
        let sealed = backend::read_part(&blob.pack, blob.range.clone(), blob.kind);
        let mut content = sealed.and_then(|sealed| self.key.open(&sealed));
        if blob.is_compressed {
            content = content.and_then(|it| zstd::bulk::decompress(&it, blob.bytes as usize).ok());
        }
        content
            .filter(|it| it.len() as u64 == blob.bytes && backend::hash(it) == blob.id)
            .ok_or_else(|| damaged(FileType::Pack, &blob.pack))
    }

    pub(crate) fn entries(&self, tree: TreeId) -> Result<Vec<Node>> {
        let blob = self.index.find(BlobType::Tree, *tree)?;
        let tree = serde_json::from_slice::<Tree>(&self.read(&blob)?);
        Ok(tree.map_err(|_| damaged(FileType::Pack, &blob.pack))?.nodes)
    }

    /// Fails unless the store has all pieces of a file.
    pub(crate) fn pieces(&self, node: &Node) -> Result<Vec<Blob>> {
        let ids = node.content.iter().flatten().filter(|_| node.is_file());
        ids.map(|id| self.index.find(BlobType::Data, **id))
            .collect()
    }

    /// The top directory of a snapshot.
    pub(crate) fn top(&self, id: Id) -> Result<TreeId> {
        let sealed = backend::read_files(FileType::Snapshot, &[id]).remove(0);
        let snapshot: Option<SnapshotFile> = sealed.and_then(|it| self.key.parse_file(&it));
        Ok(snapshot
            .ok_or_else(|| damaged(FileType::Snapshot, &id))?
            .tree)
    }

    /// Visits the entries below a top, each directory before its content. Fails unless the store has all their pieces.
    pub(crate) fn visit(&self, top: TreeId, visitor: &mut Visitor) -> Result<()> {
        match &self.entries(top)?[..] {
            [root] if root.is_dir() => self.descend(Path::new("."), root, 0, visitor),
            _ => Err(Trouble::Damaged(format!(
                "its directory {top} holds no volume"
            ))),
        }
    }

    fn descend(&self, path: &Path, node: &Node, depth: usize, visitor: &mut Visitor) -> Result<()> {
        let malformed = || Trouble::Damaged(format!("its entry {} is malformed", path.display()));
        let pieces = self.pieces(node)?;
        let bytes: u64 = pieces.iter().map(|piece| piece.bytes).sum();
        if bytes != node.meta.size || (node.is_dir() && depth > FOLDER_DEPTH_MAX) {
            return Err(malformed());
        }
        if !visitor(path, node, pieces)? || !node.is_dir() {
            return Ok(());
        }
        let children = self.entries(node.subtree.ok_or_else(malformed)?)?;
        if !children.is_sorted_by(|one, next| one.name() < next.name()) {
            return Err(malformed());
        }
        for child in children {
            let name = child.name();
            if Path::new(&name).file_name() != Some(&name) {
                return Err(malformed());
            }
            self.descend(&path.join(&name), &child, depth + 1, visitor)?;
        }
        Ok(())
    }
}
