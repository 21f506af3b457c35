//! [`Headers`]: describes the entries of a version as the archive of `kagero_images::pack_folder` does.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use kagero_images::metadata_records;
use rustic_core::Id;
use rustic_core::repofile::{Node, NodeType};
use rustix::fs::{major, minor};
use tar::{Builder, EntryType, Header};

use crate::index::Blob;
use crate::pieces::zero_pieces;
use crate::writer::SPECIAL_BITS;

/// The list of a file's segments must fit into a header of 1 MiB. Further holes are filled.
const SEGMENTS_MAX: usize = 20_000;

pub(crate) struct Headers {
    zeros: Vec<Id>,
    /// The first path of each device and inode.
    hard_links: BTreeMap<(u64, u64), PathBuf>,
}

impl Headers {
    pub(crate) fn new() -> Self {
        Self {
            zeros: zero_pieces(),
            hard_links: BTreeMap::new(),
        }
    }

    /// The headers of the next entry, unless it is left out. Leaves only the pieces that follow them in the archive.
    pub(crate) fn of(
        &mut self,
        path: &Path,
        node: &Node,
        pieces: &mut Vec<Blob>,
    ) -> io::Result<Option<Vec<u8>>> {
        let metadata = &node.meta;
        let (mut kind, mut target, device) = match &node.node_type {
            NodeType::File => (EntryType::Regular, None, 0),
            NodeType::Dir => (EntryType::Directory, None, 0),
            NodeType::Fifo => (EntryType::Fifo, None, 0),
            link @ NodeType::Symlink { .. } => (EntryType::Symlink, Some(link.to_link()), 0),
            NodeType::Dev { device } => (EntryType::Block, None, *device),
            NodeType::Chardev { device } => (EntryType::Char, None, *device),
            NodeType::Socket => return Ok(None),
        };
        if metadata.links > 1 && !node.is_dir() {
            let first = self.hard_links.entry((metadata.device_id, metadata.inode));
            let first = first.or_insert_with(|| path.to_owned());
            if first != path {
                (kind, target) = (EntryType::Link, Some(first.as_path()));
                pieces.clear();
            }
        }
        let attributes = metadata.extended_attributes.iter();
        let attributes = attributes.map(|it| (&*it.name, it.value.as_deref().unwrap_or_default()));
        let mtime = metadata.mtime.unwrap_or_default().as_nanosecond();
        let mut records = metadata_records(mtime, attributes);
        let mut record = |key: &str, value: &[u8]| records.push((key.to_owned(), value.to_vec()));
        record("path", path.as_os_str().as_bytes());
        if let Some(target) = target {
            record("linkpath", target.as_os_str().as_bytes());
        }
        if pieces.iter().any(|piece| self.zeros.contains(&piece.id)) {
            record("GNU.sparse.size", metadata.size.to_string().as_bytes());
            record("GNU.sparse.map", make_holes(pieces, &self.zeros).as_bytes());
        }
        let mut headers = Builder::new(Vec::new());
        headers.append_pax_extensions(records.iter().map(|(key, value)| (&**key, &**value)))?;

        let mode = metadata.mode.unwrap_or_default();
        let special = SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0);
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(special.fold(mode & 0o777, |mode, (linux, _)| mode | linux));
        header.set_uid(metadata.uid.unwrap_or_default().into());
        header.set_gid(metadata.gid.unwrap_or_default().into());
        header.set_size(pieces.iter().map(|piece| piece.bytes).sum());
        header.set_device_major(major(device))?;
        header.set_device_minor(minor(device))?;
        header.set_cksum();
        headers.append(&header, io::empty())?;
        Ok(Some(take(headers.get_mut())))
    }
}

/// Removes the pieces of zeros, since restic's format does not record holes. Returns where the others belong, as
/// `OFFSET,LENGTH,OFFSET,LENGTH…`.
fn make_holes(pieces: &mut Vec<Blob>, zeros: &[Id]) -> String {
    let (mut segments, mut start, mut length) = (Vec::new(), 0, 0);
    pieces.retain(|piece| {
        if !zeros.contains(&piece.id) || segments.len() == SEGMENTS_MAX {
            length += piece.bytes;
            return true;
        }
        if length > 0 {
            segments.push(format!("{start},{length}"));
        }
        start += take(&mut length) + piece.bytes;
        false
    });
    segments.push(format!("{start},{length}"));
    segments.join(",")
}
