//! Sends a version as the archive of `kagero_images::pack_folder`. The archive gets its end only if all was read.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::mem::take;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustic_core::Id;
use rustic_core::repofile::{Node, NodeType};
use tar::{Builder, EntryType, Header};

use crate::backend;
use crate::repository::{BATCH_BYTES, Blob, Opened};
use crate::setup::CHUNK_BYTES_MIN;
use crate::source::SPECIAL_BITS;
use crate::wire::{self, Message, Result};

/// The archive only passes a pipe, so speed is all that counts.
const COMPRESSION_LEVEL: i32 = -7;
const PIECE_BYTES: usize = 1 << 20;
const TAR_BLOCK_BYTES: u64 = 512;
/// The list of a file's segments must fit into a header of 1 MiB. Further holes are filled.
const SEGMENTS_MAX: usize = 20_000;

pub(crate) fn export(from: &Opened, id: &str) -> Result<()> {
    let mut export = Export {
        from,
        zeros: backend::hash(&vec![0; CHUNK_BYTES_MIN as usize]),
        hard_links: BTreeMap::new(),
        headers: Builder::new(Vec::new()),
        batch: Vec::new(),
        batch_bytes: 0,
        output: zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?,
        bytes: 0,
    };
    from.visit(id, &mut |path, node, chunks| export.add(path, node, chunks))?;
    export.headers.finish()?;
    export.queue(None)?;
    export.flush()?;
    let bytes = export.bytes;
    wire::tell(&Message::Content { bytes }, &export.output.finish()?);
    Ok(())
}

struct Export<'a> {
    from: &'a Opened,
    /// The hash of a chunk of zeros.
    zeros: Id,
    /// The first path of each device and inode.
    hard_links: BTreeMap<(u64, u64), PathBuf>,
    /// What precedes the next chunk in the archive.
    headers: Builder<Vec<u8>>,
    /// Chunks to fetch together, each with what precedes it.
    batch: Vec<(Vec<u8>, Option<Blob>)>,
    batch_bytes: u64,
    output: zstd::Encoder<'static, Vec<u8>>,
    /// The progress.
    bytes: u64,
}

impl Export<'_> {
    fn add(&mut self, path: &Path, node: &Node, mut chunks: Vec<Blob>) -> Result<()> {
        let metadata = &node.meta;
        let (mut kind, mut target) = match &node.node_type {
            NodeType::File => (EntryType::Regular, None),
            NodeType::Dir => (EntryType::Directory, None),
            NodeType::Fifo => (EntryType::Fifo, None),
            link @ NodeType::Symlink { .. } => (EntryType::Symlink, Some(link.to_link())),
            NodeType::Dev { .. } | NodeType::Chardev { .. } | NodeType::Socket => return Ok(()),
        };
        if metadata.links > 1 {
            let first = self.hard_links.entry((metadata.device_id, metadata.inode));
            let first = first.or_insert_with(|| path.to_owned());
            if first != path {
                (kind, target, chunks) = (EntryType::Link, Some(first.as_path()), Vec::new());
            }
        }
        let mut records = Vec::new();
        let mut record = |key: &str, value: &[u8]| records.push((key.to_owned(), value.to_vec()));
        record("path", path.as_os_str().as_bytes());
        let time = metadata.mtime.unwrap_or_default();
        record(
            "mtime",
            format!(
                "{}.{:09}",
                time.as_second(),
                time.subsec_nanosecond().max(0)
            )
            .as_bytes(),
        );
        if let Some(target) = target {
            record("linkpath", target.as_os_str().as_bytes());
        }
        for attribute in &metadata.extended_attributes {
            record(
                &format!("SCHILY.xattr.{}", attribute.name),
                attribute.value.as_deref().unwrap_or_default(),
            );
        }
        if chunks.iter().any(|chunk| chunk.id == self.zeros) {
            record("GNU.sparse.size", metadata.size.to_string().as_bytes());
            record(
                "GNU.sparse.map",
                make_holes(&mut chunks, self.zeros).as_bytes(),
            );
        }
        self.headers
            .append_pax_extensions(records.iter().map(|(key, value)| (&**key, &**value)))?;

        let size: u64 = chunks.iter().map(|chunk| chunk.bytes).sum();
        let mode = metadata.mode.unwrap_or_default();
        let special = SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0);
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(special.fold(mode & 0o777, |mode, (linux, _)| mode | linux));
        header.set_uid(metadata.uid.unwrap_or_default().into());
        header.set_gid(metadata.gid.unwrap_or_default().into());
        header.set_size(size);
        header.set_cksum();
        self.headers.append(&header, io::empty())?;
        self.bytes += metadata.size - size;
        for chunk in chunks {
            self.queue(Some(chunk))?;
        }
        let padding = size.next_multiple_of(TAR_BLOCK_BYTES) - size;
        self.headers.get_mut().extend(vec![0; padding as usize]);
        self.queue(None)
    }

    fn queue(&mut self, chunk: Option<Blob>) -> Result<()> {
        let headers = take(self.headers.get_mut());
        self.batch_bytes +=
            headers.capacity() as u64 + chunk.as_ref().map_or(0, Blob::stored_bytes);
        self.batch.push((headers, chunk));
        if self.batch_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let chunks = self.batch.iter().filter_map(|(_, chunk)| chunk.as_ref());
        backend::read_ahead(chunks.map(Blob::place).collect());
        self.batch_bytes = 0;
        for (headers, chunk) in take(&mut self.batch) {
            self.output.write_all(&headers)?;
            if let Some(chunk) = chunk {
                self.output.write_all(&self.from.read(&chunk)?)?;
                self.bytes += chunk.bytes;
            }
            if self.output.get_ref().len() >= PIECE_BYTES {
                wire::tell(
                    &Message::Content { bytes: self.bytes },
                    &take(self.output.get_mut()),
                );
            }
        }
        Ok(())
    }
}

/// Removes the chunks of zeros, since restic's format does not record holes. Returns where the others belong, as
/// `OFFSET,LENGTH,OFFSET,LENGTH…`.
fn make_holes(chunks: &mut Vec<Blob>, zeros: Id) -> String {
    let (mut segments, mut start, mut length) = (Vec::new(), 0, 0);
    chunks.retain(|chunk| {
        if chunk.id != zeros || segments.len() == SEGMENTS_MAX {
            length += chunk.bytes;
            return true;
        }
        if length > 0 {
            segments.push(format!("{start},{length}"));
        }
        start += take(&mut length) + chunk.bytes;
        false
    });
    segments.push(format!("{start},{length}"));
    segments.join(",")
}
