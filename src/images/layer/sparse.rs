//! Parses the list of data segments of a sparse file in a tar archive. Supports the three formats that GNU tar, bsdtar
//! and Go's library still use (<https://www.gnu.org/software/tar/manual/html_section/Sparse-Formats.html>).

use std::io::{self, Read};

use super::fields::{BLOCK_BYTES, decimal, invalid_data, number};

/// The maximum number of segments in one file. A file with more is better packed without holes.
const SEGMENTS_MAX: usize = 1 << 16;
/// Digits of the longest number, with its line feed.
const LINE_BYTES_MAX: usize = 21;

/// Where a piece of data lies in its file, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub offset: u64,
    pub length: u64,
}

/// Checks that the segments are in order, lie within `size`, and add up to the `content` bytes in the archive.
pub(super) fn check(size: u64, segments: &[Segment], content: u64) -> io::Result<()> {
    let (mut end, mut total_length) = (0_u64, 0_u64);
    for Segment { offset, length } in segments {
        let next = offset
            .checked_add(*length)
            .filter(|next| *offset >= end && *next <= size);
        end = next
            .ok_or_else(|| invalid_data("a sparse file's pieces overlap or lie behind its end"))?;
        total_length += length; // at most `size` in sum, since they do not overlap
    }
    if total_length != content {
        return Err(invalid_data(
            "a sparse file's pieces are not as long as its content",
        ));
    }
    Ok(())
}

/// Reads GNU's own format: four segments in the header, and 21 in each block that follows.
pub(super) fn read_gnu(
    header: &[u8; BLOCK_BYTES],
    mut from: impl Read,
) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    let mut add_segments = |fields: &[u8]| {
        for field in fields.chunks_exact(24).filter(|field| field[0] != 0) {
            segments.push(Segment {
                offset: number(&field[..12])?,
                length: number(&field[12..])?,
            });
        }
        if segments.len() > SEGMENTS_MAX {
            Err(too_many())
        } else {
            Ok(())
        }
    };
    add_segments(&header[386..482])?;
    let mut has_more = header[482] != 0;
    while has_more {
        let mut block = [0; BLOCK_BYTES];
        from.read_exact(&mut block)?;
        add_segments(&block[..504])?;
        has_more = block[504] != 0;
    }
    Ok(segments)
}

/// `OFFSET,LENGTH,OFFSET,LENGTH…`.
pub(super) fn parse_segments(text: &[u8]) -> io::Result<Vec<Segment>> {
    let numbers: Vec<u64> = text
        .split(|byte| *byte == b',')
        .map(decimal)
        .collect::<io::Result<_>>()?;
    pairs(&numbers)
}

/// Reads the list from the start of the content: the count, then offsets and lengths, one per line, then padding.
pub(super) fn read_from_content(archive: &mut impl Read) -> io::Result<Vec<Segment>> {
    let mut read = 0;
    let mut line = || {
        let mut digits = Vec::new();
        loop {
            let mut byte = [0];
            archive.read_exact(&mut byte)?;
            read += 1;
            match byte {
                [b'\n'] => return decimal(&digits),
                [digit] if digits.len() < LINE_BYTES_MAX => digits.push(digit),
                _ => return Err(invalid_data("a sparse file's list is malformed")),
            }
        }
    };
    let count = usize::try_from(line()?).unwrap_or(usize::MAX);
    if count > SEGMENTS_MAX {
        return Err(too_many());
    }
    let numbers: Vec<u64> = (0..count * 2).map(|_| line()).collect::<io::Result<_>>()?;
    let mut padding = vec![0; padding_after(read)];
    archive.read_exact(&mut padding)?;
    pairs(&numbers)
}

fn padding_after(read: usize) -> usize {
    read.next_multiple_of(BLOCK_BYTES) - read
}

fn pairs(numbers: &[u64]) -> io::Result<Vec<Segment>> {
    if !numbers.len().is_multiple_of(2) || numbers.len() / 2 > SEGMENTS_MAX {
        return Err(too_many());
    }
    let segment = |pair: &[u64]| Segment {
        offset: pair[0],
        length: pair[1],
    };
    Ok(numbers.chunks_exact(2).map(segment).collect())
}

fn too_many() -> io::Error {
    invalid_data(format!(
        "a sparse file of more than {SEGMENTS_MAX} pieces, or of half a piece"
    ))
}
