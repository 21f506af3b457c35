//! [`Writer`]: stores the entries of a walk as restic's directories, beside those of an earlier walk.

use std::ffi::OsStr;
use std::iter::Peekable;
use std::path::Path;

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType};
use rustic_core::{Id, TreeId};
use rustix::fs::FileType;

use crate::backend::hash;
use crate::index::Blob;
use crate::packer::Packer;
use crate::pieces::{Blocks, Cutter};
use crate::repository::{Opened, ROOT};
use crate::walk::Entry;
use crate::wire::{Result, Trouble};

/// Setuid, setgid and sticky: in Linux's modes, and in Go's, which restic stores.
pub(crate) const SPECIAL_BITS: [(u32, u32); 3] =
    [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// Release c41cf81e takes a directory and a piece with equal bytes for one blob, and prunes one of them. An empty directory
/// is `{"nodes":[]}`, which a file may well hold. So it gets a socket of this name, which nobody restores.
const FILLER: &str = ".kagero-empty";

pub(crate) enum Content<'a> {
    /// A file's is that of [`Earlier`], if it has any. A directory's entries follow.
    NothingNew,
    /// With the grain, should the file change in place.
    Blocks(Blocks<'a>, u64),
    /// A directory that is stored already. Its entries do not follow.
    Tree(TreeId),
}

/// What the earlier walk has found at a path.
pub(crate) struct Earlier {
    node: Node,
    pub(crate) pieces: Vec<Blob>,
}

impl Earlier {
    /// Whether it is a file with the entry's inode, size, ctime and mtime.
    pub(crate) fn looks_like(&self, entry: &Entry) -> bool {
        let it = &self.node.meta;
        self.node.is_file()
            && (it.inode, it.size) == (entry.inode, entry.size)
            && (it.ctime, it.mtime) == (time(entry.ctime), time(entry.mtime))
    }
}

/// One that is not complete.
struct Directory {
    path: Box<Path>,
    node: Node,
    /// Its entries so far.
    json: Vec<u8>,
    earlier: Peekable<std::vec::IntoIter<Node>>,
}

impl Directory {
    fn add(&mut self, node: &Node) {
        let start = if self.json.is_empty() {
            r#"{"nodes":["#
        } else {
            ","
        };
        self.json.extend_from_slice(start.as_bytes());
        serde_json::to_writer(&mut self.json, node).expect("it has only texts and numbers");
    }
}

pub(crate) struct Writer<'a> {
    to: &'a Opened,
    packer: Packer,
    cutter: Cutter,
    /// From the top of the snapshot to the directory of the last entry.
    open: Vec<Directory>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(to: &'a Opened, earlier: Option<TreeId>) -> Result<Self> {
        let mut writer = Self {
            to,
            packer: Packer::start(&to.key)?,
            cutter: Cutter::new(to.rustic.config().poly()?),
            open: Vec::new(),
        };
        writer.enter(Path::new(""), bare_node(ROOT, NodeType::Dir), earlier)?;
        Ok(writer)
    }

    fn enter(&mut self, path: &Path, node: Node, earlier: Option<TreeId>) -> Result<()> {
        // What has been pruned meanwhile is stored again.
        let earlier = earlier.filter(|tree| self.to.index.has(BlobType::Tree, **tree));
        let earlier = earlier.map(|tree| self.to.entries(tree)).transpose()?;
        self.open.push(Directory {
            path: path.into(),
            node,
            json: Vec::new(),
            earlier: earlier.unwrap_or_default().into_iter().peekable(),
        });
        Ok(())
    }

    fn leave(&mut self) -> TreeId {
        let mut directory = self.open.pop().expect("a directory precedes its content");
        if directory.json.is_empty() {
            directory.add(&bare_node(FILLER, NodeType::Socket));
        }
        directory.json.extend_from_slice(b"]}\n");
        let id = hash(&directory.json);
        if !self.to.index.has(BlobType::Tree, id) {
            self.packer.add(BlobType::Tree, id, directory.json);
        }
        directory.node.subtree = Some(id.into());
        if let Some(parent) = self.open.last_mut() {
            parent.add(&directory.node);
        }
        id.into()
    }

    fn parent_of(&mut self, entry: &Entry) -> &mut Directory {
        while self.open.last().map(|open| &*open.path) != entry.path.parent() {
            self.leave();
        }
        self.open.last_mut().expect("it has been found")
    }

    /// Finds the next entry in the earlier walk, if the store still has all its pieces.
    pub(crate) fn earlier(&mut self, entry: &Entry) -> Option<Earlier> {
        let (nodes, name) = (&mut self.parent_of(entry).earlier, name_of(entry));
        while nodes.next_if(|node| *node.name() < *name).is_some() {}
        let node = nodes.next_if(|node| *node.name() == *name)?;
        let pieces = self.to.pieces(&node).ok()?;
        Some(Earlier { node, pieces })
    }

    pub(crate) fn add(
        &mut self,
        entry: &Entry,
        earlier: Option<Earlier>,
        content: Content,
    ) -> Result<()> {
        self.parent_of(entry);
        let mut node = node_of(entry);
        match content {
            Content::Tree(tree) => node.subtree = Some(tree),
            _ if node.is_dir() => {
                let earlier = earlier.and_then(|earlier| earlier.node.subtree);
                return self.enter(&entry.path, node, earlier);
            }
            _ if entry.size == 0 => node.content = node.is_file().then(Vec::new),
            Content::NothingNew => {
                let earlier = earlier.filter(|earlier| earlier.looks_like(entry));
                node.content = earlier.ok_or(Trouble::Pruned)?.node.content;
            }
            Content::Blocks(blocks, grain) => {
                let earlier = earlier.map_or_default(|earlier| earlier.pieces);
                let store = &mut |id: Id, piece: &[u8]| {
                    if !self.to.index.has(BlobType::Data, id) {
                        self.packer.add(BlobType::Data, id, piece.to_vec());
                    }
                };
                let file = (blocks, entry.size);
                let pieces = self.cutter.cut(file, &earlier, grain, store)?;
                node.content = Some(pieces.into_iter().map(Into::into).collect());
            }
        }
        self.parent_of(entry).add(&node);
        Ok(())
    }

    /// Returns the top, once all below it is stored and has an index.
    pub(crate) fn finish(mut self) -> TreeId {
        while self.open.len() > 1 {
            self.leave();
        }
        let top = self.leave();
        self.packer.finish();
        top
    }
}

fn bare_node(name: &str, kind: NodeType) -> Node {
    Node::new_node(name.as_ref(), kind, Metadata::default())
}

fn name_of(entry: &Entry) -> &OsStr {
    entry.path.file_name().unwrap_or(ROOT.as_ref())
}

/// restic reads only years of four digits.
fn time(nanoseconds: i128) -> Option<Timestamp> {
    let time = nanoseconds.clamp(i64::MIN.into(), Timestamp::MAX.as_nanosecond());
    Timestamp::from_nanosecond(time).ok()
}

fn node_of(entry: &Entry) -> Node {
    let device = entry.special_device;
    let (kind, mut mode) = match (&entry.target, entry.kind()) {
        (Some(target), _) => (NodeType::from_link(target), 1 << 27),
        (_, FileType::Directory) => (NodeType::Dir, 1 << 31),
        (_, FileType::Fifo) => (NodeType::Fifo, 1 << 25),
        (_, FileType::BlockDevice) => (NodeType::Dev { device }, 1 << 26),
        (_, FileType::CharacterDevice) => (NodeType::Chardev { device }, 1 << 26 | 1 << 21),
        _ => (NodeType::File, 0),
    };
    for (linux, go) in SPECIAL_BITS {
        mode |= if entry.mode & linux == 0 { 0 } else { go };
    }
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
    for (at, (name, value)) in entry.attributes.iter().enumerate() {
        // rustic does not export the type.
        let blank = serde_json::from_slice(br#"{"name":"","value":null}"#);
        let attributes = &mut metadata.extended_attributes;
        attributes.push(blank.expect("it is an attribute"));
        attributes[at].name.clone_from(name);
        attributes[at].value = Some(value.clone());
    }
    Node::new_node(name_of(entry), kind, metadata)
}
