//! A tar archive stores a sparse file as a list of segments, which are the ranges that hold data. This module parses
//! that list. It supports the three formats that GNU tar, bsdtar and Go's library still use
//! (<https://www.gnu.org/software/tar/manual/html_section/Sparse-Formats.html>).

use std::io::{self, Read};

use super::fields::{BLOCK_BYTES, decimal, invalid_data, number};

/// The maximum number of segments in one file. A file with more segments must be packed as a regular file.
const SEGMENTS_MAX: usize = 1 << 16;
/// The maximum length of a line in a list of segments: a 64-bit decimal number and a line feed.
const LINE_BYTES_MAX: usize = 21;

/// Where a piece of data lies in its file, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    pub offset: u64,
    pub length: u64,
}

/// Checks that the segments are in order, lie within the file's `size`, and add up to `content_bytes`. `content_bytes`
/// is the length of the data in the archive.
pub(super) fn check(size: u64, segments: &[Segment], content_bytes: u64) -> io::Result<()> {
    let (mut previous_end, mut total_length) = (0_u64, 0_u64);
    for Segment { offset, length } in segments {
        let segment_end = offset
            .checked_add(*length)
            .filter(|segment_end| *offset >= previous_end && *segment_end <= size);
        previous_end = segment_end.ok_or_else(|| {
            invalid_data("a sparse file's segments overlap or extend past its end")
        })?;
        total_length += length; // cannot exceed `size`, because the segments do not overlap
    }
    if total_length != content_bytes {
        return Err(invalid_data(
            "a sparse file's segments do not add up to the length of its content",
        ));
    }
    Ok(())
}

/// Reads the segments in GNU's own format. The header lists up to 4 segments, from byte 386 on. Each following block
/// lists up to 21. A segment takes 24 bytes: 12 for its offset and 12 for its length. The byte after the segments says
/// whether another block follows.
pub(super) fn read_gnu(
    header: &[u8; BLOCK_BYTES],
    mut archive: impl Read,
) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    let mut add_segments = |fields: &[u8]| {
        for field in fields
            .as_chunks::<24>()
            .0
            .iter()
            .filter(|field| field[0] != 0)
        {
            segments.push(Segment {
                offset: number(&field[..12])?,
                length: number(&field[12..])?,
            });
        }
        if segments.len() > SEGMENTS_MAX {
            Err(segment_count_error())
        } else {
            Ok(())
        }
    };
    add_segments(&header[386..482])?;
    let mut has_more = header[482] != 0;
    while has_more {
        let mut block = [0; BLOCK_BYTES];
        archive.read_exact(&mut block)?;
        add_segments(&block[..504])?;
        has_more = block[504] != 0;
    }
    Ok(segments)
}

/// Parses a list of segments of the form `OFFSET,LENGTH,OFFSET,LENGTH…`.
pub(super) fn parse_segments(text: &[u8]) -> io::Result<Vec<Segment>> {
    let numbers: Vec<u64> = text
        .split(|byte| *byte == b',')
        .map(decimal)
        .collect::<io::Result<_>>()?;
    to_segments(&numbers)
}

/// Reads the list of segments from the start of a file's content. The list has one number per line: first the count, then
/// each segment's offset and length. Padding follows the list.
pub(super) fn read_from_content(archive: &mut impl Read) -> io::Result<Vec<Segment>> {
    let mut bytes_read = 0;
    let mut read_number = || {
        let mut digits = Vec::new();
        loop {
            let mut byte = [0];
            archive.read_exact(&mut byte)?;
            bytes_read += 1;
            match byte {
                [b'\n'] => return decimal(&digits),
                [digit] if digits.len() < LINE_BYTES_MAX => digits.push(digit),
                _ => return Err(invalid_data("a sparse file's list is malformed")),
            }
        }
    };
    let count = usize::try_from(read_number()?).unwrap_or(usize::MAX);
    if count > SEGMENTS_MAX {
        return Err(segment_count_error());
    }
    let numbers: Vec<u64> = (0..count * 2)
        .map(|_| read_number())
        .collect::<io::Result<_>>()?;
    let mut padding = vec![0; padding_after(bytes_read)];
    archive.read_exact(&mut padding)?;
    to_segments(&numbers)
}

fn padding_after(bytes_read: usize) -> usize {
    bytes_read.next_multiple_of(BLOCK_BYTES) - bytes_read
}

fn to_segments(numbers: &[u64]) -> io::Result<Vec<Segment>> {
    if !numbers.len().is_multiple_of(2) || numbers.len() / 2 > SEGMENTS_MAX {
        return Err(segment_count_error());
    }
    let segment = |pair: &[u64; 2]| Segment {
        offset: pair[0],
        length: pair[1],
    };
    Ok(numbers.as_chunks::<2>().0.iter().map(segment).collect())
}

fn segment_count_error() -> io::Error {
    invalid_data(format!(
        "a sparse file has more than {SEGMENTS_MAX} segments, or an offset without a length"
    ))
}
