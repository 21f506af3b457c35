//! A file or a folder in memory, and the archive in which it travels.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, PathBuf};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
pub use kagero_trust::short_digest as digest;
use tar::{Archive, Builder, EntryType, Header};

/// The first part of each path in a [`Tree`], and the `subPath` at which a volume holds the tree.
pub const ROOT: &str = "files";
/// More would hardly fit into one object when compressed, so a folder of data is not read to its end.
pub const TREE_BYTES_MAX: u64 = 16 << 20;

/// Entries by path: `files` is the file or folder itself, `files/a` is in it. Empty if nothing exists.
pub type Tree = BTreeMap<String, Entry>;

/// A part of a [`Tree`]. It has no time, so that a fresh checkout changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// What it is.
    pub content: Content,
    /// The permission bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
}

/// The types of files that can be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A folder.
    Folder,
    /// A regular file.
    File(Vec<u8>),
    /// A symbolic link to this path.
    Link(PathBuf),
}

pub fn pack(tree: &Tree) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (path, entry) in tree {
        let (kind, bytes) = match &entry.content {
            Content::File(bytes) => (EntryType::Regular, &bytes[..]),
            Content::Folder => (EntryType::Directory, &[][..]),
            Content::Link(_) => (EntryType::Symlink, &[][..]),
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(bytes.len() as u64);
        header.set_mode(entry.mode);
        header.set_uid(entry.uid.into());
        header.set_gid(entry.gid.into());
        match &entry.content {
            Content::Link(target) => archive.append_link(&mut header, path, target)?,
            _ => archive.append_data(&mut header, path, bytes)?,
        }
    }
    archive.into_inner()?.finish()
}

#[cfg_attr(not(feature = "in-pod"), allow(dead_code))]
pub fn unpack(archive: &[u8]) -> io::Result<Tree> {
    let mut tree = Tree::new();
    for entry in Archive::new(GzDecoder::new(archive)).entries()? {
        let (mut entry, mut bytes) = (entry?, Vec::new());
        entry.read_to_end(&mut bytes)?;
        let (path, header) = (entry.path()?, entry.header());
        if !path.starts_with(ROOT) || path.components().any(|part| part == Component::ParentDir) {
            return Err(io::Error::other(format!(
                "{} is not in {ROOT}",
                path.display()
            )));
        }
        let content = match entry.link_name()? {
            Some(target) => Content::Link(target.into_owned()),
            None if header.entry_type().is_dir() => Content::Folder,
            None => Content::File(bytes),
        };
        let (mode, uid, gid) = (header.mode()?, header.uid()? as u32, header.gid()? as u32);
        tree.insert(
            path.display().to_string(),
            Entry {
                content,
                mode,
                uid,
                gid,
            },
        );
    }
    Ok(tree)
}
