//! Parses the extended headers of tar archives in the pax format. Such a header is a list of records. Each record is
//! `LENGTH KEY=VALUE` and a line feed. The value may contain any byte.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;

use super::fields::{decimal, invalid_data};
use super::sparse::{self, Segment};

/// The values of an extended header. They override the values in the ordinary header of the next entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ExtendedHeader {
    pub path: Option<Vec<u8>>,
    pub link: Option<Vec<u8>>,
    pub size: Option<u64>,
    pub uid: Option<u64>,
    pub gid: Option<u64>,
    /// The modification time, as seconds since 1970 and nanoseconds.
    pub modified: Option<(i64, u32)>,
    /// The extended attributes, as (name, value). Their keys in the header start with `SCHILY.xattr.`.
    pub attributes: Vec<(OsString, Vec<u8>)>,
    pub sparse: Sparse,
}

/// Says where the archive stores a sparse file's list of segments. A segment is a range of the file that holds data.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Sparse {
    /// The file is not sparse.
    #[default]
    No,
    /// GNU's format 0.1: in the extended header.
    InHeader { size: u64, segments: Vec<Segment> },
    /// GNU's format 1.0: at the beginning of the file's content.
    InContent { size: u64 },
}

pub(super) fn parse(mut records: &[u8]) -> io::Result<ExtendedHeader> {
    let mut extended = ExtendedHeader::default();
    let (mut sparse_name, mut sparse_size, mut header_segments, mut is_list_in_content) =
        (None, None, None, false);
    while !records.is_empty() {
        let (key, value, rest) =
            split_record(records).ok_or_else(|| invalid_data("an extended header is malformed"))?;
        records = rest;
        if value.is_empty() && !key.starts_with(b"SCHILY.xattr.") {
            // In pax, an empty value cancels a default that was set for the whole archive. This crate ignores such
            // defaults.
            continue;
        }
        match key {
            b"path" => extended.path = Some(value.to_vec()),
            b"GNU.sparse.name" => sparse_name = Some(value.to_vec()),
            b"linkpath" => extended.link = Some(value.to_vec()),
            b"size" => extended.size = Some(decimal(value)?),
            b"uid" => extended.uid = Some(decimal(value)?),
            b"gid" => extended.gid = Some(decimal(value)?),
            b"mtime" => extended.modified = Some(parse_time(value)?),
            b"GNU.sparse.size" | b"GNU.sparse.realsize" => sparse_size = Some(decimal(value)?),
            b"GNU.sparse.map" => header_segments = Some(sparse::parse_segments(value)?),
            b"GNU.sparse.major" => is_list_in_content = value == b"1", // format 1.0
            b"GNU.sparse.offset" => {
                return Err(invalid_data(
                    "a sparse file in GNU's format 0.0; pack it with a newer tar",
                ));
            }
            _ => {
                if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
                    extended
                        .attributes
                        .push((OsString::from_vec(name.to_vec()), value.to_vec()));
                }
            }
        }
    }
    extended.path = sparse_name.or(extended.path); // for a sparse file, `path` is only a placeholder
    extended.sparse = match (sparse_size, header_segments, is_list_in_content) {
        (Some(size), Some(segments), _) => Sparse::InHeader { size, segments },
        (Some(size), None, true) => Sparse::InContent { size },
        _ => Sparse::No,
    };
    Ok(extended)
}

/// Returns the first record's key and value, and the remaining records.
fn split_record(records: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let space_index = records.iter().position(|byte| *byte == b' ')?;
    let length: usize = std::str::from_utf8(&records[..space_index])
        .ok()?
        .parse()
        .ok()?;
    let (record, rest) = records.split_at_checked(length)?;
    let record = record.get(space_index + 1..)?.strip_suffix(b"\n")?;
    let equals_index = record.iter().position(|byte| *byte == b'=')?;
    Some((&record[..equals_index], &record[equals_index + 1..], rest))
}

/// Parses a time like `1700000000.123456789` into seconds and nanoseconds. A time before 1970 is treated as 1970.
fn parse_time(text: &[u8]) -> io::Result<(i64, u32)> {
    if text.starts_with(b"-") {
        return Ok((0, 0));
    }
    let dot_index = text
        .iter()
        .position(|byte| *byte == b'.')
        .unwrap_or(text.len());
    let seconds = i64::try_from(decimal(&text[..dot_index])?)
        .map_err(|_| invalid_data("a time does not fit in 63 bits"))?;
    let mut digits: Vec<u8> = text.iter().skip(dot_index + 1).copied().take(9).collect();
    digits.resize(9, b'0');
    Ok((seconds, decimal(&digits)? as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_header(records: &[(&str, &[u8])]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (key, value) in records {
            // A record's length includes a space, `=`, a line feed, and the digits of the length itself.
            let length_without_digits = key.len() + value.len() + 3;
            let length = (1..10)
                .map(|digits| length_without_digits + digits)
                .find(|length| length.to_string().len() + length_without_digits == *length);
            bytes.extend(format!("{} {key}=", length.unwrap()).into_bytes());
            bytes.extend(*value);
            bytes.push(b'\n');
        }
        bytes
    }

    #[test]
    fn values_may_contain_any_byte() {
        let capability = b"\x01\0\0\x02\x0a\0\0\0=\n1 x=\0\0\0";
        let extended = parse(&encode_header(&[
            ("SCHILY.xattr.security.capability", capability),
            ("path", "ä\nb".as_bytes()),
        ]));
        let extended = extended.unwrap();
        assert_eq!(
            extended.attributes,
            [("security.capability".into(), capability.to_vec())]
        );
        assert_eq!(extended.path.unwrap(), "ä\nb".as_bytes());
    }

    #[test]
    fn fractions_of_a_second_are_parsed() {
        let time = |text: &str| {
            parse(&encode_header(&[("mtime", text.as_bytes())]))
                .unwrap()
                .modified
                .unwrap()
        };
        assert_eq!(time("1700000000.25"), (1_700_000_000, 250_000_000));
        assert_eq!(time("5"), (5, 0));
        assert_eq!(time("-5.5"), (0, 0));
    }

    #[test]
    fn malformed_records_are_refused() {
        for text in [
            "x",
            "5 a=b",
            "99999999999999999999 a=b\n",
            "3 a=b\n",
            "6 a b\n",
            "0 a=b\n",
            "11 size=-1\n",
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
