//! Hands entries and their content to rustic, which stores them as a snapshot.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use bytes::{Buf, Bytes};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType, SnapshotFile};
use rustic_core::{BackupOptions, ReadSource, ReadSourceEntry, RusticResult, TreeId};
use rustix::fs::FileType;

use crate::repository::{Opened, ROOT};
use crate::walk::Entry;
use crate::wire::{self, Result};

/// Setuid, setgid and sticky: in Linux's modes, and in Go's, which restic stores.
pub(crate) const SPECIAL_BITS: [(u32, u32); 3] =
    [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// The content of a file. rustic asks for it only if the parent snapshot lacks the file with this inode, size, ctime and
/// mtime.
pub(crate) type Blocks = Box<dyn Iterator<Item = Result<Bytes>> + Send>;
pub(crate) type Entries = Box<dyn Iterator<Item = Result<(Entry, Content)>> + Send>;

pub(crate) enum Content {
    Blocks(Blocks),
    /// A directory that is stored already. Its entries do not follow.
    Tree(TreeId),
}

/// Stores a snapshot, building on the parent that it names.
pub(crate) fn save(to: &Opened, snapshot: SnapshotFile, entries: Entries) -> Result<SnapshotFile> {
    let mut options = BackupOptions::default();
    options.parent_opts.force = snapshot.parent.is_none();
    options
        .parent_opts
        .parents
        .extend(snapshot.parent.map(|id| id.to_hex().to_string()));
    options.parent_opts.ignore_inode = true; // rustic has this backwards
    let source = Source(Mutex::new(Some(entries)));
    Ok(to
        .rustic
        .archive(&options, &source, snapshot, &[Path::new("/").join(ROOT)])?)
}

struct Source(Mutex<Option<Entries>>);

impl ReadSource for Source {
    type Open = Reader;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Reader>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let entries = self.0.lock().expect("a panic ends the process").take();
        let entries = entries.expect("rustic asks once").map(|found| {
            let (entry, content) = found.unwrap_or_else(|trouble| wire::fail(trouble));
            convert(entry, content)
        });
        let mut entries = entries.peekable();
        let pairs = std::iter::from_fn(move || {
            let entry = entries.next()?;
            let is_empty = entry.node.is_dir()
                && entry.node.subtree.is_none()
                && entries
                    .peek()
                    .is_none_or(|next| !next.path.starts_with(&entry.path));
            let filler = is_empty.then(|| filler(&entry.path));
            Some([Some(entry), filler])
        });
        Box::new(pairs.flatten().flatten().map(Ok))
    }
}

/// rustic takes a directory and a chunk with equal bytes for one blob, and loses one of them. An empty directory is
/// `{"nodes":[]}`, which a file may well hold. So it gets a socket, which nobody restores.
fn filler(dir: &Path) -> ReadSourceEntry<Reader> {
    const NAME: &str = ".kagero-empty";
    ReadSourceEntry {
        path: dir.join(NAME),
        node: Node::new_node(NAME.as_ref(), NodeType::Socket, Metadata::default()),
        open: None,
    }
}

fn convert(entry: Entry, content: Content) -> ReadSourceEntry<Reader> {
    let (kind, mut mode) = match (&entry.target, entry.kind()) {
        (Some(target), _) => (NodeType::from_link(target), 1 << 27),
        (_, FileType::Directory) => (NodeType::Dir, 1 << 31),
        (_, FileType::Fifo) => (NodeType::Fifo, 1 << 25),
        _ => (NodeType::File, 0),
    };
    for (linux, go) in SPECIAL_BITS {
        mode |= if entry.mode & linux == 0 { 0 } else { go };
    }
    // restic reads only years of four digits.
    let time = |time: i128| {
        Timestamp::from_nanosecond(time.clamp(i64::MIN.into(), Timestamp::MAX.as_nanosecond())).ok()
    };
    let mut metadata = Metadata {
        mode: Some(mode | entry.mode & 0o777),
        mtime: time(entry.mtime),
        atime: time(entry.mtime),
        ctime: time(entry.ctime),
        uid: Some(entry.uid),
        gid: Some(entry.gid),
        inode: entry.inode,
        // Only hard links need it, and it may change with each mount.
        device_id: if entry.links > 1 { entry.device } else { 0 },
        size: entry.size,
        links: entry.links.into(),
        ..Metadata::default()
    };
    for (at, (name, value)) in entry.attributes.into_iter().enumerate() {
        // rustic does not export the type.
        let blank = serde_json::from_slice(br#"{"name":"","value":null}"#);
        metadata
            .extended_attributes
            .push(blank.expect("it is an attribute"));
        metadata.extended_attributes[at].name = name;
        metadata.extended_attributes[at].value = Some(value);
    }
    let mut path: PathBuf = Path::new(ROOT).join(entry.path).components().collect();
    let name = path.file_name().expect("it is below the root");
    let mut node = Node::new_node(name, kind, metadata);
    let open = match content {
        Content::Blocks(blocks) => Some(Reader {
            blocks,
            block: Bytes::new(),
        }),
        Content::Tree(tree) => {
            // rustic enters a directory that has its own path. One with its parent's path is stored as it is.
            path.pop();
            node.subtree = Some(tree);
            None
        }
    };
    ReadSourceEntry { path, node, open }
}

struct Reader {
    blocks: Blocks,
    block: Bytes,
}

impl Read for Reader {
    /// Fills all of `into`, because a short read shrinks rustic's buffer for good.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < into.len() {
            if self.block.is_empty() {
                let Some(block) = self.blocks.next() else {
                    break;
                };
                self.block = block.unwrap_or_else(|trouble| wire::fail(trouble));
            }
            let length = self.block.len().min(into.len() - filled);
            self.block.copy_to_slice(&mut into[filled..filled + length]);
            filled += length;
        }
        Ok(filled)
    }
}
