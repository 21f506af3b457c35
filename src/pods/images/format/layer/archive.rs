//! A streaming reader for the tar archives of layers. It reads one entry at a time, and limits the size of everything
//! that it keeps in memory.
//!
//! The `tar` crate is not used for reading, for two reasons. It loads long names of any size into memory. It also cuts an
//! extended attribute at the first line feed, but the value of `security.capability` may contain a line feed.
//!
//! Supported formats: POSIX ustar and pax, GNU with long names and sparse files, Unix version 7.

use std::ffi::OsString;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use super::fields::{BLOCK_BYTES, invalid_data, number, until_nul};
use super::pax::{self, ExtendedHeader};
use super::sparse::{self, Segment};

/// The maximum size of a long name or an extended header. Linux allows 4 KiB for a path and 64 KiB for an attribute.
const EXTENDED_BYTES_MAX: u64 = 1 << 20;

/// The byte ranges of a header's numeric fields, and of its link target.
const MODE_FIELD: Range<usize> = 100..108;
const UID_FIELD: Range<usize> = 108..116;
const GID_FIELD: Range<usize> = 116..124;
const SIZE_FIELD: Range<usize> = 124..136;
const MTIME_FIELD: Range<usize> = 136..148;
const LINK_FIELD: Range<usize> = 157..257;
const MAJOR_FIELD: Range<usize> = 329..337;
const MINOR_FIELD: Range<usize> = 337..345;
const SPARSE_SIZE_FIELD: Range<usize> = 483..495;

/// A tar archive. Its `Read` implementation returns the content of the current entry.
pub struct Archive<R> {
    reader: R,
    /// The number of unread bytes in the current entry's content.
    unread_content_bytes: u64,
    /// The number of zeros that follow the current entry's content.
    padding_bytes: u64,
}

/// One entry of an archive.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub path: PathBuf,
    pub kind: EntryKind,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// The modification time, as seconds since 1970 and nanoseconds.
    pub modified: (i64, u32),
    /// The extended attributes, as (name, value).
    pub attributes: Vec<(OsString, Vec<u8>)>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file. Its content follows the header.
    File,
    /// A sparse file. The archive holds only the `segments`, in order. The rest of the file, up to `size`, is zeros.
    Sparse {
        size: u64,
        segments: Vec<Segment>,
    },
    Directory,
    Symlink(PathBuf),
    /// A hard link to an earlier entry, given by its path in the archive.
    HardLink(PathBuf),
    Fifo,
    /// A device, with its major and minor number.
    CharacterDevice(u32, u32),
    BlockDevice(u32, u32),
}

/// The values from the extension headers that precede an entry. They replace the values in the entry's own header.
#[derive(Default)]
struct Overrides {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    extended: ExtendedHeader,
}

impl<R: Read> Archive<R> {
    pub fn new(reader: R) -> Self {
        Self {
            reader,
            unread_content_bytes: 0,
            padding_bytes: 0,
        }
    }

    /// Returns the next entry, or `None` after the last one. Skips any unread content of the previous entry.
    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut overrides = Overrides::default();
        loop {
            self.skip_entry()?;
            let Some(block) = self.read_header()? else {
                return Ok(None);
            };
            let header = Header(&block);
            self.begin_content(header.number(SIZE_FIELD)?)?;
            match header.type_flag() {
                // `L` and `K` are GNU's long path and long link target. `x` is an extended header of pax.
                b'L' => overrides.path = Some(until_nul(&self.read_extension()?).to_vec()),
                b'K' => overrides.link = Some(until_nul(&self.read_extension()?).to_vec()),
                b'x' => overrides.extended = pax::parse(&self.read_extension()?)?,
                b'g' => {} // ignore a global header; in practice it holds a commit id from `git archive`
                _ => return self.parse_entry(&header, overrides).map(Some),
            }
        }
    }

    /// Sets the length of the current entry's content. Zeros pad the content to a whole block.
    fn begin_content(&mut self, content_bytes: u64) -> io::Result<()> {
        let padded_bytes = content_bytes.checked_next_multiple_of(BLOCK_BYTES as u64);
        self.padding_bytes = padded_bytes
            .ok_or_else(|| invalid_data("a size does not fit in 64 bits"))?
            - content_bytes;
        self.unread_content_bytes = content_bytes;
        Ok(())
    }

    fn skip_entry(&mut self) -> io::Result<()> {
        let content = self.unread_content_bytes;
        let rest = content + self.padding_bytes;
        (self.unread_content_bytes, self.padding_bytes) = (0, 0);
        let skipped = io::copy(&mut (&mut self.reader).take(rest), &mut io::sink())?;
        // umoci ends a layer right after the content of its last file.
        if skipped != rest && skipped != content {
            return Err(truncated_error());
        }
        Ok(())
    }

    /// Reads the next header, or returns `None` at the end of the archive. The standard end marker is two zero blocks,
    /// but one zero block or the end of the file is accepted too.
    fn read_header(&mut self) -> io::Result<Option<[u8; BLOCK_BYTES]>> {
        let mut block = [0; BLOCK_BYTES];
        let mut bytes_read = 0;
        while bytes_read < BLOCK_BYTES {
            match self.reader.read(&mut block[bytes_read..])? {
                0 if bytes_read == 0 => return Ok(None),
                0 => return Err(truncated_error()),
                length => bytes_read += length,
            }
        }
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if !Header(&block).has_valid_checksum() {
            return Err(invalid_data(
                "this is not a tar archive: a header's checksum is wrong",
            ));
        }
        Ok(Some(block))
    }

    fn read_extension(&mut self) -> io::Result<Vec<u8>> {
        if self.unread_content_bytes > EXTENDED_BYTES_MAX {
            return Err(invalid_data(format!(
                "a name or attribute is too long: {} bytes",
                self.unread_content_bytes
            )));
        }
        let mut content = Vec::new();
        self.read_to_end(&mut content)?;
        Ok(content)
    }

    fn parse_entry(&mut self, header: &Header, overrides: Overrides) -> io::Result<Entry> {
        let Overrides {
            path,
            link,
            extended,
        } = overrides;
        let path = extended.path.or(path).unwrap_or_else(|| header.path());
        let link = || {
            let link = extended.link.or(link);
            bytes_to_path(link.unwrap_or_else(|| until_nul(&header.0[LINK_FIELD]).to_vec()))
        };
        let device = || -> io::Result<(u32, u32)> {
            let major = header.number_u32(MAJOR_FIELD)?;
            Ok((major, header.number_u32(MINOR_FIELD)?))
        };
        let kind = match header.type_flag() {
            b'1' => EntryKind::HardLink(link()),
            b'2' => EntryKind::Symlink(link()),
            b'3' => device().map(|(major, minor)| EntryKind::CharacterDevice(major, minor))?,
            b'4' => device().map(|(major, minor)| EntryKind::BlockDevice(major, minor))?,
            b'5' => EntryKind::Directory,
            b'6' => EntryKind::Fifo,
            b'\0' if path.ends_with(b"/") => EntryKind::Directory, // Unix version 7 has no type flag for directories
            // `S` is GNU's sparse file. The other three mean a regular file.
            b'\0' | b'0' | b'7' | b'S' => {
                self.begin_content(extended.size.unwrap_or(self.unread_content_bytes))?;
                self.file_kind(header, extended.sparse)?
            }
            other => {
                return Err(invalid_data(format!(
                    "an entry of the unknown type {:?}",
                    char::from(other)
                )));
            }
        };
        if !matches!(kind, EntryKind::File | EntryKind::Sparse { .. }) {
            // Such entries may declare a size, but have no content.
            (self.unread_content_bytes, self.padding_bytes) = (0, 0);
        }
        Ok(Entry {
            path: bytes_to_path(path),
            kind,
            mode: header.number_u32(MODE_FIELD)? & 0o7777,
            uid: extended.uid.map_or_else(|| header.number(UID_FIELD), Ok)?,
            gid: extended.gid.map_or_else(|| header.number(GID_FIELD), Ok)?,
            // A time before 1970 is treated as 1970.
            modified: extended
                .modified
                .unwrap_or_else(|| (header.number(MTIME_FIELD).unwrap_or(0) as i64, 0)),
            attributes: extended.attributes,
        })
    }

    fn file_kind(&mut self, header: &Header, sparse: pax::Sparse) -> io::Result<EntryKind> {
        let (size, segments) = if header.type_flag() == b'S' {
            let size = header.number(SPARSE_SIZE_FIELD)?;
            (size, sparse::read_gnu(header.0, &mut self.reader)?)
        } else {
            match sparse {
                pax::Sparse::No => return Ok(EntryKind::File),
                pax::Sparse::InHeader { size, segments } => (size, segments),
                pax::Sparse::InContent { size } => (size, sparse::read_from_content(self)?),
            }
        };
        sparse::check(size, &segments, self.unread_content_bytes)?;
        Ok(EntryKind::Sparse { size, segments })
    }
}

impl<R: Read> Read for Archive<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length_max = usize::try_from(self.unread_content_bytes)
            .unwrap_or(usize::MAX)
            .min(into.len());
        if length_max == 0 {
            return Ok(0);
        }
        let bytes_read = self.reader.read(&mut into[..length_max])?;
        if bytes_read == 0 {
            return Err(truncated_error());
        }
        self.unread_content_bytes -= bytes_read as u64;
        Ok(bytes_read)
    }
}

fn truncated_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the archive ends in the middle of an entry",
    )
}

fn bytes_to_path(bytes: Vec<u8>) -> PathBuf {
    PathBuf::from(OsString::from_vec(bytes))
}

/// The 512-byte header of an entry. For the offsets of its fields, see "ustar Interchange Format" in the POSIX manual
/// of `pax`.
struct Header<'a>(&'a [u8; BLOCK_BYTES]);

impl Header<'_> {
    fn type_flag(&self) -> u8 {
        self.0[156]
    }

    fn path(&self) -> Vec<u8> {
        let name = until_nul(&self.0[..100]);
        let prefix = until_nul(&self.0[345..500]);
        // Only the ustar format has a path prefix. GNU's format stores other data in the same bytes.
        if prefix.is_empty() || &self.0[257..263] != b"ustar\0" {
            return name.to_vec();
        }
        [prefix, b"/", name].concat()
    }

    fn number(&self, range: Range<usize>) -> io::Result<u64> {
        number(&self.0[range])
    }

    fn number_u32(&self, range: Range<usize>) -> io::Result<u32> {
        u32::try_from(self.number(range)?)
            .map_err(|_| invalid_data("a mode or device number does not fit in 32 bits"))
    }

    /// Whether the header's checksum is correct. The checksum is the sum of the header's bytes, with spaces in place of
    /// the checksum field. Old programs summed the bytes as signed numbers, which is accepted too.
    fn has_valid_checksum(&self) -> bool {
        let (before, checksum_field, after) = (&self.0[..148], &self.0[148..156], &self.0[156..]);
        let summed_bytes = || before.iter().chain(b"        ").chain(after);
        let sum: u64 = summed_bytes().map(|byte| u64::from(*byte)).sum();
        let signed_sum = || {
            summed_bytes()
                .map(|byte| i64::from(byte.cast_signed()))
                .sum::<i64>()
        };
        number(checksum_field)
            .is_ok_and(|stored| stored == sum || i64::try_from(stored) == Ok(signed_sum()))
    }
}
