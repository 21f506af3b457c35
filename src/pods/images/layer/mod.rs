//! Unpacks a layer into a directory for overlayfs while the layer is still being downloaded. The stream is decompressed,
//! hashed and written in one pass. No compressed copy is kept.
//!
//! All functions block, so call them on a separate thread.

mod free_space;
mod metadata;
mod unpack;

use std::cell::Cell;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

pub(crate) use free_space::FreeSpace;
use kagero_image_format::digest::{Digest, Hasher};
pub(crate) use kagero_image_format::layer::{Archive, decode};
pub(crate) use unpack::{DEPTH_MAX, LayerSummary, OPAQUE_ATTRIBUTE};

use crate::ImageError;

/// Layers up to this unpacked size may have any compression ratio. Unpacking this much takes about ten seconds.
const RATIO_EXEMPT_BYTES: u64 = 8 << 30;
/// The maximum compression ratio of larger layers. Programs compress about 3:1, but gzip compresses zeros 1000:1.
/// Without a limit, a small download could keep a thread busy until the disk is full.
const RATIO_MAX: u64 = 100;

/// Why a layer was not unpacked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LayerError {
    /// The stream is damaged or malformed.
    #[error("{0}")]
    Broken(String),
    /// The disk has too little free space.
    #[error("{0}")]
    Full(String),
    /// Writing to the disk failed for another reason.
    #[error("{0}")]
    Disk(String),
}

impl LayerError {
    /// Converts an error that occurred while reading the stream. [`HashingReader`] reports `StorageFull` if the
    /// unpacked layer is larger than the free space.
    fn from_read_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull => Self::Full(error.to_string()),
            _ => Self::Broken(error.to_string()),
        }
    }
}

impl From<LayerError> for ImageError {
    fn from(error: LayerError) -> Self {
        match error {
            LayerError::Broken(reason) => Self::Corrupt(format!("a layer is broken: {reason}")),
            LayerError::Full(reason) => {
                Self::DiskFull(format!("the disk has no room for the image: {reason}"))
            }
            LayerError::Disk(reason) => Self::Store(format!("cannot unpack a layer: {reason}")),
        }
    }
}

/// Unpacks an archive, compressed or not, into an empty directory. Reads the stream to its end. Returns the layer's
/// diff id (the digest of the uncompressed archive) and a [`LayerSummary`].
pub(crate) fn unpack(
    mut from: impl BufRead,
    to: &Path,
) -> Result<(Digest, LayerSummary), LayerError> {
    let space = FreeSpace::of(to)?;
    let compressed_bytes = Cell::new(0);
    let (digest, summary) = {
        let counting_reader = CountingReader {
            from: &mut from,
            bytes: &compressed_bytes,
        };
        let mut decompressed = HashingReader {
            from: decode(counting_reader).map_err(|error| LayerError::from_read_error(&error))?,
            hasher: Hasher::sha256(),
            free_bytes_left: space.free_bytes(),
            bytes: 0,
            compressed_bytes: &compressed_bytes,
            ratio_exempt_bytes: RATIO_EXEMPT_BYTES,
        };
        let summary = unpack::unpack(&mut decompressed, to, space)?;
        // The archive may be followed by padding, which is part of the hash.
        io::copy(&mut decompressed, &mut io::sink())
            .map_err(|error| LayerError::from_read_error(&error))?;
        (decompressed.hasher.finish(), summary)
    };
    io::copy(&mut from, &mut io::sink()).map_err(|error| LayerError::from_read_error(&error))?;
    Ok((digest, summary))
}

/// Lists the paths in an uncompressed layer, without writing anything. Fails if the archive is malformed. The fuzz
/// target `formats` uses this.
pub fn list_layer(from: impl Read) -> io::Result<Vec<PathBuf>> {
    let mut archive = Archive::new(from);
    let entries = std::iter::from_fn(|| archive.next_entry().transpose());
    entries.map(|entry| Ok(entry?.path)).collect()
}

/// Reads and hashes the decompressed stream. Reading fails when the stream exceeds the free space that the disk had at
/// the start. It also fails if the compression ratio exceeds [`RATIO_MAX`]. These limits are needed because a few
/// compressed bytes can expand to any size.
struct HashingReader<'a, R> {
    from: R,
    hasher: Hasher,
    free_bytes_left: u64,
    /// The number of decompressed bytes read so far.
    bytes: u64,
    /// The number of compressed bytes read so far. [`CountingReader`] updates it.
    compressed_bytes: &'a Cell<u64>,
    /// The compression ratio is checked only beyond this size. It is [`RATIO_EXEMPT_BYTES`], except in tests.
    ratio_exempt_bytes: u64,
}

impl<R: Read> Read for HashingReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(into)?;
        self.hasher.update(&into[..length]);
        self.bytes += length as u64;
        if self.bytes > self.ratio_exempt_bytes
            && self.bytes / RATIO_MAX > self.compressed_bytes.get()
        {
            let reason = format!(
                "it is larger than {RATIO_EXEMPT_BYTES} bytes, and more than {RATIO_MAX} times as large as its download"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        self.free_bytes_left =
            self.free_bytes_left
                .checked_sub(length as u64)
                .ok_or_else(|| {
                    let reason = "the layer unpacks to more than is free on the disk";
                    io::Error::new(io::ErrorKind::StorageFull, reason)
                })?;
        Ok(length)
    }
}

/// The compressed stream, with a count of the bytes read.
struct CountingReader<'a, R> {
    from: R,
    bytes: &'a Cell<u64>,
}

impl<R: BufRead> Read for CountingReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(into)?;
        self.bytes.set(self.bytes.get() + length as u64);
        Ok(length)
    }
}

impl<R: BufRead> BufRead for CountingReader<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.from.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes as u64);
        self.from.consume(bytes);
    }
}

#[cfg(test)]
mod tests;
