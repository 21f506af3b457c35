//! A streaming reader for the tar archives of layers. It reads one entry at a time and limits every length.
//!
//! The `tar` crate is not used for reading, for two reasons. It loads long names of any size into memory. It also cuts an
//! extended attribute at the first line feed, but the value of `security.capability` may contain a line feed.
//!
//! Supported formats: POSIX ustar and pax, GNU with long names and sparse files, Unix version 7.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use super::fields::{BLOCK_BYTES, invalid_data, number, until_nul};
use super::pax::{self, Extended};
use super::sparse::{self, Segment};

/// The maximum size of a long name or an extended header. Linux allows 4 KiB for a path and 64 KiB for an attribute.
const EXTENDED_BYTES_MAX: u64 = 1 << 20;

/// A tar archive. Its `Read` implementation returns the content of the current entry.
pub(crate) struct Archive<R> {
    from: R,
    content_left: u64,
    padding: u64,
}

/// One entry of an archive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub path: PathBuf,
    pub kind: Kind,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// Seconds since 1970, and nanoseconds.
    pub modified: (i64, u32),
    pub attributes: Vec<(OsString, Vec<u8>)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Kind {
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
    CharacterDevice(u32, u32),
    BlockDevice(u32, u32),
}

/// The values from the extension headers that precede an entry.
#[derive(Default)]
struct Overrides {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    extended: Extended,
}

impl<R: Read> Archive<R> {
    pub fn new(from: R) -> Self {
        Self {
            from,
            content_left: 0,
            padding: 0,
        }
    }

    /// Returns the next entry, or `None` after the last one. Skips any unread content of the previous entry.
    pub fn next(&mut self) -> io::Result<Option<Entry>> {
        let mut overrides = Overrides::default();
        loop {
            self.skip_entry()?;
            let Some(block) = self.read_header()? else {
                return Ok(None);
            };
            let header = Header(&block);
            self.begin_content(header.number(124..136)?)?;
            match header.kind() {
                b'L' => overrides.path = Some(until_nul(&self.extended_content()?).to_vec()),
                b'K' => overrides.link = Some(until_nul(&self.extended_content()?).to_vec()),
                b'x' => overrides.extended = pax::parse(&self.extended_content()?)?,
                b'g' => {} // ignore a global header; in practice it holds a commit id from `git archive`
                _ => return self.parse_entry(&header, overrides).map(Some),
            }
        }
    }

    /// Sets the length of the current entry's content. Zeros pad the content to a whole block.
    fn begin_content(&mut self, content_bytes: u64) -> io::Result<()> {
        let padded_bytes = content_bytes.checked_next_multiple_of(BLOCK_BYTES as u64);
        self.padding = padded_bytes
            .ok_or_else(|| invalid_data("a size does not fit in 64 bits"))?
            - content_bytes;
        self.content_left = content_bytes;
        Ok(())
    }

    fn skip_entry(&mut self) -> io::Result<()> {
        let rest = self.content_left + self.padding;
        (self.content_left, self.padding) = (0, 0);
        let skipped = io::copy(&mut (&mut self.from).take(rest), &mut io::sink())?;
        if skipped < rest {
            return Err(truncated());
        }
        Ok(())
    }

    /// Reads the next header, or returns `None` at the end of the archive. The standard end marker is two zero blocks,
    /// but one zero block or the end of the file is accepted too.
    fn read_header(&mut self) -> io::Result<Option<[u8; BLOCK_BYTES]>> {
        let mut block = [0; BLOCK_BYTES];
        let mut bytes_read = 0;
        while bytes_read < BLOCK_BYTES {
            match self.from.read(&mut block[bytes_read..])? {
                0 if bytes_read == 0 => return Ok(None),
                0 => return Err(truncated()),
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

    fn extended_content(&mut self) -> io::Result<Vec<u8>> {
        if self.content_left > EXTENDED_BYTES_MAX {
            return Err(invalid_data(format!(
                "a name or attribute is too long: {} bytes",
                self.content_left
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
            bytes_to_path(link.unwrap_or_else(|| until_nul(&header.0[157..257]).to_vec()))
        };
        let device =
            || Ok::<_, io::Error>((header.number_32(329..337)?, header.number_32(337..345)?));
        let kind = match header.kind() {
            b'1' => Kind::HardLink(link()),
            b'2' => Kind::Symlink(link()),
            b'3' => device().map(|(major, minor)| Kind::CharacterDevice(major, minor))?,
            b'4' => device().map(|(major, minor)| Kind::BlockDevice(major, minor))?,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            b'\0' if path.ends_with(b"/") => Kind::Directory, // version 7 has no type flag for directories
            b'\0' | b'0' | b'7' | b'S' => {
                self.begin_content(extended.size.unwrap_or(self.content_left))?;
                self.file_kind(header, extended.sparse)?
            }
            other => {
                return Err(invalid_data(format!(
                    "an entry of the unknown type {:?}",
                    char::from(other)
                )));
            }
        };
        if !matches!(kind, Kind::File | Kind::Sparse { .. }) {
            (self.content_left, self.padding) = (0, 0); // such entries may declare a size, but have no content
        }
        Ok(Entry {
            path: bytes_to_path(path),
            kind,
            mode: header.number_32(100..108)? & 0o7777,
            uid: extended.uid.map_or_else(|| header.number(108..116), Ok)?,
            gid: extended.gid.map_or_else(|| header.number(116..124), Ok)?,
            // A time before 1970 is treated as 1970.
            modified: extended
                .modified
                .unwrap_or_else(|| (header.number(136..148).unwrap_or(0) as i64, 0)),
            attributes: extended.attributes,
        })
    }

    fn file_kind(&mut self, header: &Header, sparse: pax::Sparse) -> io::Result<Kind> {
        let (size, segments) = if header.kind() == b'S' {
            let size = header.number(483..495)?;
            (size, sparse::read_gnu(header.0, &mut self.from)?)
        } else {
            match sparse {
                pax::Sparse::No => return Ok(Kind::File),
                pax::Sparse::InHeader { size, segments } => (size, segments),
                pax::Sparse::InContent { size } => (size, sparse::read_from_content(self)?),
            }
        };
        sparse::check(size, &segments, self.content_left)?;
        Ok(Kind::Sparse { size, segments })
    }
}

impl<R: Read> Read for Archive<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length_max = usize::try_from(self.content_left)
            .unwrap_or(usize::MAX)
            .min(into.len());
        if length_max == 0 {
            return Ok(0);
        }
        let read = self.from.read(&mut into[..length_max])?;
        if read == 0 {
            return Err(truncated());
        }
        self.content_left -= read as u64;
        Ok(read)
    }
}

fn truncated() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the archive ends in the middle of an entry",
    )
}

fn bytes_to_path(bytes: Vec<u8>) -> PathBuf {
    PathBuf::from(OsString::from_vec(bytes))
}

/// A header's block; the byte ranges are those of POSIX `pax`, "ustar Interchange Format".
struct Header<'a>(&'a [u8; BLOCK_BYTES]);

impl Header<'_> {
    fn kind(&self) -> u8 {
        self.0[156]
    }

    fn path(&self) -> Vec<u8> {
        let name = until_nul(&self.0[..100]);
        let prefix = until_nul(&self.0[345..500]);
        // GNU's own format uses the prefix field of ustar for other data.
        if prefix.is_empty() || &self.0[257..263] != b"ustar\0" {
            return name.to_vec();
        }
        [prefix, b"/", name].concat()
    }

    fn number(&self, range: std::ops::Range<usize>) -> io::Result<u64> {
        number(&self.0[range])
    }

    fn number_32(&self, range: std::ops::Range<usize>) -> io::Result<u32> {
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
