//! Streams a tar archive. It is used to build the container image that holds the `kagero` program. Files are read while
//! they are sent, so the archive is never in memory as a whole.
//!
//! Only regular files with relative names are supported. The crate `tar` builds the headers.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// How many bytes are read from a file at once. This amount needs little memory, but is enough to keep a local socket
/// busy.
const PIECE_BYTES: usize = 256 << 10;
/// A tar archive consists of blocks of this size.
const BLOCK_BYTES: usize = 512;
/// The end of an archive: two empty blocks.
const END_OF_ARCHIVE: [u8; 2 * BLOCK_BYTES] = [0; 2 * BLOCK_BYTES];

/// An iterator over the bytes of a tar archive, in pieces.
pub(crate) struct TarStream {
    /// The files that are still to come: their path on disk, and their path in the archive.
    files: VecDeque<(PathBuf, PathBuf)>,
    /// The file that is being read, and the length of the padding after it.
    current_file: Option<(io::Take<File>, usize)>,
    is_finished: bool,
}

impl TarStream {
    /// An archive of these files, in this order. Each has its path on disk and its path in the archive.
    pub(super) fn new(files: impl IntoIterator<Item = (PathBuf, PathBuf)>) -> Self {
        Self {
            files: files.into_iter().collect(),
            current_file: None,
            is_finished: false,
        }
    }

    /// Opens the next file, and returns its tar header.
    fn begin_file(&mut self, path: &Path, archive_path: &Path) -> io::Result<Bytes> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&meta);
        header.set_path(archive_path)?;
        header.set_cksum();
        let size = meta.len();
        let padding = (BLOCK_BYTES - size as usize % BLOCK_BYTES) % BLOCK_BYTES;
        self.current_file = Some((file.take(size), padding));
        Ok(Bytes::copy_from_slice(header.as_bytes()))
    }

    /// Returns the next piece of the current file. At the end of the file, returns the padding and closes the file.
    fn read_file_piece(&mut self) -> io::Result<Option<Bytes>> {
        let Some((file, padding)) = &mut self.current_file else {
            return Ok(None);
        };
        let mut piece = Vec::with_capacity(PIECE_BYTES.min(file.limit() as usize));
        file.by_ref()
            .take(PIECE_BYTES as u64)
            .read_to_end(&mut piece)?;
        if !piece.is_empty() {
            return Ok(Some(piece.into()));
        }
        if file.limit() > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "a file became shorter while it was being read",
            ));
        }
        let padding = vec![0; *padding];
        self.current_file = None;
        Ok(Some(padding.into()))
    }

    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(piece) = self.read_file_piece()? {
            return Ok(Some(piece));
        }
        if let Some((path, archive_path)) = self.files.pop_front() {
            return self.begin_file(&path, &archive_path).map(Some);
        }
        let was_finished = std::mem::replace(&mut self.is_finished, true);
        Ok((!was_finished).then(|| Bytes::from_static(&END_OF_ARCHIVE)))
    }
}

impl Iterator for TarStream {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let piece = self.next_piece().transpose();
        if matches!(piece, Some(Err(_))) {
            (self.current_file, self.is_finished) = (None, true);
            self.files.clear();
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_can_be_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let sizes = [0, 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * PIECE_BYTES + 7];
        let content = |size: usize| (0..size).map(|index| index as u8).collect::<Vec<u8>>();
        let files = sizes.map(|size| {
            let path = dir.path().join(size.to_string());
            std::fs::write(&path, content(size)).unwrap();
            (path, PathBuf::from(format!("files/{size}")))
        });
        let packed: Vec<u8> = TarStream::new(files)
            .flat_map(|piece| piece.unwrap().to_vec())
            .collect();
        let mut archive = tar::Archive::new(packed.as_slice());
        let unpacked = archive.entries().unwrap().map(|entry| {
            let mut entry = entry.unwrap();
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes).unwrap();
            (entry.path().unwrap().into_owned(), bytes)
        });
        let expected = sizes.map(|size| (PathBuf::from(format!("files/{size}")), content(size)));
        assert_eq!(unpacked.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_missing_file_ends_the_stream_with_an_error() {
        let mut pieces = TarStream::new([(PathBuf::from("/nowhere"), PathBuf::from("x"))]);
        assert!(pieces.next().unwrap().is_err());
        assert!(pieces.next().is_none());
    }
}
