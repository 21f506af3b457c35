//! [`Held`]: the content that a file had while its pod was frozen.
//!
//! A large file is cloned, if the file system can. Otherwise only the blocks that differ from the upload are copied. The
//! others are read later from the file itself, or from the store if the pod has overwritten them by then.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustic_core::Id;
use rustic_core::repofile::BlobType;
use rustix::fs::{Mode, OFlags, fstatvfs, ioctl_ficlone, open};

use crate::backend::{self, hash};
use crate::index::Blob;
use crate::repository::Opened;
use crate::wire::Result;

/// The unit in which files are read and compared.
pub(crate) const BLOCK_BYTES: u64 = 128 << 10;
/// A smaller file is copied whole.
pub(crate) const LARGE_BYTES_MIN: u64 = 512 << 10;
/// This much is held in memory, so most backups write nothing to the disk, and work when it is full.
const MEMORY_BYTES_MAX: u64 = 8 << 20;
/// A node evicts pods if less than 2 GiB and less than a tenth of its disk are free. The copies stay clear of that.
const KEEP_FREE_BYTES_MAX: u64 = 2200 << 20;
const KEEP_FREE_DIVISOR: u64 = 9;

pub(crate) type Fingerprint = [u8; 16];

/// GMAC, which is many times as fast as SHA-256. Its key and results never leave the process, so no pod can make two
/// collide, and the nonce may repeat.
pub(crate) fn fingerprint(bytes: &[u8]) -> Fingerprint {
    static KEY: LazyLock<LessSafeKey> = LazyLock::new(|| {
        let key = UnboundKey::new(&AES_256_GCM, &Id::random().to_hex().as_bytes()[..32]);
        LessSafeKey::new(key.expect("it has 32 bytes"))
    });
    let tag = KEY.seal_in_place_separate_tag(
        Nonce::assume_unique_for_key([0; 12]),
        Aad::from(bytes),
        &mut [],
    );
    tag.expect("a block is short")
        .as_ref()
        .try_into()
        .expect("it has 128 bits")
}

/// Reads zeros beyond the end, since a file may shrink at any time.
pub(crate) fn read_block(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let (mut block, mut filled) = (vec![0; length as usize], 0);
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(block)
}

/// A file as the last scan has stored it.
#[derive(Default)]
pub(crate) struct Uploaded {
    /// Empty if the scan took the file from its parent, without reading it.
    pub(crate) blocks: Vec<Fingerprint>,
    /// Where each chunk ends, and its hash.
    chunks: Arc<[(u64, Id)]>,
}

impl Uploaded {
    pub(crate) fn set_chunks(&mut self, chunks: &[Blob]) {
        let mut end = 0;
        let ends = chunks.iter().map(|chunk| {
            end += chunk.bytes;
            (end, chunk.id)
        });
        self.chunks = ends.collect();
    }

    pub(crate) fn matches(&self, file: &File, size: u64) -> io::Result<bool> {
        let mut offset = 0;
        for (end, check) in (0..usize::MAX).map_while(|number| self.piece(number)) {
            if !check.matches(&read_block(file, offset, end.min(size) - offset)?) {
                return Ok(false);
            }
            offset = end.min(size);
        }
        Ok(offset == size)
    }

    /// Where the block or chunk with this number ends, and how to recognise it.
    fn piece(&self, number: usize) -> Option<(u64, Check)> {
        if self.blocks.is_empty() {
            return self
                .chunks
                .get(number)
                .map(|(end, id)| (*end, Check::Chunk(*id)));
        }
        Some((
            (number as u64 + 1) * BLOCK_BYTES,
            Check::Block(*self.blocks.get(number)?),
        ))
    }
}

enum Check {
    Block(Fingerprint),
    Chunk(Id),
}

impl Check {
    fn matches(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Block(expected) => fingerprint(bytes) == *expected,
            Self::Chunk(expected) => hash(bytes) == *expected,
        }
    }
}

enum Piece {
    Zeros,
    Memory(Vec<u8>),
    /// At this offset of the spool or of a clone.
    Disk(Arc<File>, u64),
    /// The pod's file was equal to the upload here.
    Same(Arc<File>, Check),
}

pub(crate) struct Held {
    /// Each with its length.
    pieces: Vec<(u64, Piece)>,
    chunks: Arc<[(u64, Id)]>,
}

impl Held {
    pub(crate) fn blocks(self, opened: &Opened) -> impl Iterator<Item = Result<Vec<u8>>> {
        let (Self { pieces, chunks }, mut offset) = (self, 0);
        pieces.into_iter().map(move |(length, piece)| {
            let block = match piece {
                Piece::Zeros => vec![0; length as usize],
                Piece::Memory(block) => block,
                Piece::Disk(file, at) => read_block(&file, at, length)?,
                Piece::Same(file, check) => match read_block(&file, offset, length)? {
                    block if check.matches(&block) => block,
                    _ => download(opened, &chunks, offset, offset + length)?,
                },
            };
            offset += length;
            Ok(block)
        })
    }
}

fn download(from: &Opened, chunks: &[(u64, Id)], start: u64, end: u64) -> Result<Vec<u8>> {
    let first = chunks.partition_point(|(chunk_end, _)| *chunk_end <= start);
    let last = chunks.partition_point(|(chunk_end, _)| *chunk_end < end);
    let blobs = chunks[first..=last].iter();
    let blobs = blobs.map(|(_, id)| from.index.find(BlobType::Data, *id));
    let blobs: Vec<Blob> = blobs.collect::<Result<_>>()?;
    backend::read_ahead(blobs.iter().map(Blob::place).collect());
    let mut bytes = Vec::new();
    for blob in &blobs {
        bytes.extend_from_slice(&from.read(blob)?);
    }
    let offset = chunks[first].0 - blobs[0].bytes;
    Ok(bytes[(start - offset) as usize..(end - offset) as usize].to_vec())
}

/// The space for copies. Its files have no name, so no crash leaves one behind.
pub(crate) struct Spool {
    dir: PathBuf,
    file: Option<Arc<File>>,
    file_bytes: u64,
    memory_bytes: u64,
    may_clone: bool,
}

impl Spool {
    /// The space is outside the folder, which may have a size limit.
    pub(crate) fn beside(folder: &Path) -> Self {
        Self {
            dir: folder.parent().unwrap_or(folder).to_owned(),
            file: None,
            file_bytes: 0,
            memory_bytes: 0,
            may_clone: true,
        }
    }

    pub(crate) fn hold(
        &mut self,
        file: File,
        size: u64,
        uploaded: Option<&Uploaded>,
    ) -> io::Result<Held> {
        let clone = (size > MEMORY_BYTES_MAX && self.may_clone)
            .then(|| self.clone_of(&file))
            .flatten();
        let (file, mut pieces, mut offset) = (Arc::new(file), Vec::new(), 0);
        while offset < size {
            let (end, check) = uploaded
                .and_then(|uploaded| uploaded.piece(pieces.len()))
                .unzip();
            let length = end.unwrap_or(offset + BLOCK_BYTES).min(size) - offset;
            let piece = if let Some(clone) = &clone {
                Piece::Disk(Arc::clone(clone), offset)
            } else {
                let block = read_block(&file, offset, length)?;
                match check {
                    Some(check) if check.matches(&block) => Piece::Same(Arc::clone(&file), check),
                    _ => self.keep(block).map_err(|error| {
                        let dir = self.dir.display();
                        io::Error::other(format!("cannot set its changes aside in {dir}: {error}"))
                    })?,
                }
            };
            pieces.push((length, piece));
            offset += length;
        }
        let chunks = uploaded.map_or_default(|uploaded| Arc::clone(&uploaded.chunks));
        Ok(Held { pieces, chunks })
    }

    fn unnamed_file(&self) -> io::Result<Arc<File>> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        Ok(Arc::new(open(&self.dir, flags, Mode::RUSR)?.into()))
    }

    /// Whatever prevents a clone, copying is left.
    fn clone_of(&mut self, file: &File) -> Option<Arc<File>> {
        let clone = self
            .unnamed_file()
            .ok()
            .filter(|clone| ioctl_ficlone(clone, file).is_ok());
        self.may_clone = clone.is_some();
        clone
    }

    fn keep(&mut self, block: Vec<u8>) -> io::Result<Piece> {
        let length = block.len() as u64;
        if block[0] == 0 && block[1..] == block[..block.len() - 1] {
            return Ok(Piece::Zeros);
        }
        if self.memory_bytes + length <= MEMORY_BYTES_MAX {
            self.memory_bytes += length;
            return Ok(Piece::Memory(block));
        }
        let file = self.file.take().map_or_else(|| self.unnamed_file(), Ok)?;
        let disk = fstatvfs(&file)?;
        let reserve = KEEP_FREE_BYTES_MAX.min(disk.f_blocks * disk.f_frsize / KEEP_FREE_DIVISOR);
        if disk.f_bavail * disk.f_frsize < reserve {
            return Err(io::Error::other(
                "the disk is nearly full: free some space there",
            ));
        }
        let at = self.file_bytes;
        file.write_all_at(&block, at)?;
        (self.file, self.file_bytes) = (Some(Arc::clone(&file)), at + length);
        Ok(Piece::Disk(file, at))
    }
}
