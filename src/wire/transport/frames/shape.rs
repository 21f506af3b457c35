//! Checks the structure of a MessagePack message before it is decoded.
//!
//! A limit on a message's size does not limit the memory that decoding needs. For example, 8 MB of `nil` values become
//! half a gigabyte of JSON values, and a few KB of nested arrays overflow a thread's stack. [`check`] finds such
//! messages in one pass, without allocating. Later, serde checks that the fields have the right types.

/// The maximum nesting depth of arrays and maps. An API object has at most 128 levels (the limit of the JSON parser),
/// and forwarding it in a request to another node adds 9 levels.
pub const MESSAGE_DEPTH_MAX: usize = 144;

/// The maximum number of values in one message, including map keys.
///
/// Valid messages stay below this limit. The largest message, filled with the smallest Raft log entries, has half a
/// million values, and a forwarded request is bounded by the API's limit for request bodies. A decoded JSON value
/// usually takes 32 bytes of memory. The worst case is an array of maps with one entry each, where a value takes 350
/// bytes on average.
pub const MESSAGE_VALUES_MAX: usize = 1 << 20;

/// Why a message is not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidMessage {
    /// A length or a count is larger than the rest of the message.
    #[error("it ends in the middle of a value")]
    Truncated,
    /// Bytes follow after the first value.
    #[error("bytes follow its end")]
    Trailing,
    /// A byte that cannot begin a value.
    #[error("it is not MessagePack")]
    NotMessagePack,
    /// Nested too deeply.
    #[error("it is nested deeper than {MESSAGE_DEPTH_MAX} levels")]
    TooDeep,
    /// Too many values.
    #[error("it has more than {MESSAGE_VALUES_MAX} values")]
    TooManyValues,
}

/// The header of a value (<https://github.com/msgpack/msgpack/blob/master/spec.md>).
enum Header {
    /// A value that contains no other values. This many bytes follow the header.
    Scalar(usize),
    /// An array or a map with this many values. A map's keys count as values.
    Container(usize),
}

/// Checks that `message` is exactly one value, within the limits.
pub(super) fn check(message: &[u8]) -> Result<(), InvalidMessage> {
    count_values(message).map(drop)
}

/// Like [`check`], but also returns the number of values.
pub(super) fn count_values(message: &[u8]) -> Result<usize, InvalidMessage> {
    let mut rest = message;
    // For each open level: how many values are still to come.
    let mut values_left = [0_usize; MESSAGE_DEPTH_MAX + 1];
    values_left[0] = 1;
    let (mut depth, mut value_count) = (0, 1);
    loop {
        while values_left[depth] == 0 {
            if depth == 0 {
                return rest
                    .is_empty()
                    .then_some(value_count)
                    .ok_or(InvalidMessage::Trailing);
            }
            depth -= 1;
        }
        values_left[depth] -= 1;
        match read_header(&mut rest)? {
            Header::Scalar(bytes) => drop(take(&mut rest, bytes)?),
            // Each value takes at least one byte, so a count that is too large can be refused before any value is read.
            Header::Container(count) if count > rest.len() => {
                return Err(InvalidMessage::Truncated);
            }
            Header::Container(count) => {
                value_count += count;
                if value_count > MESSAGE_VALUES_MAX {
                    return Err(InvalidMessage::TooManyValues);
                }
                depth += 1;
                *values_left.get_mut(depth).ok_or(InvalidMessage::TooDeep)? = count;
            }
        }
    }
}

fn read_header(rest: &mut &[u8]) -> Result<Header, InvalidMessage> {
    use Header::{Container, Scalar};
    let marker = take(rest, 1)?[0];
    let low_bits = |mask: u8| usize::from(marker & mask);
    Ok(match marker {
        // Small integers, nil and booleans; then short maps, arrays and strings.
        0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => Scalar(0),
        0x80..=0x8f => Container(2 * low_bits(0x0f)),
        0x90..=0x9f => Container(low_bits(0x0f)),
        0xa0..=0xbf => Scalar(low_bits(0x1f)),
        // Binary data and strings.
        0xc4 | 0xd9 => Scalar(read_length(rest, 1)?),
        0xc5 | 0xda => Scalar(read_length(rest, 2)?),
        0xc6 | 0xdb => Scalar(read_length(rest, 4)?),
        // Extensions, which have one more byte for their type.
        0xc7 => Scalar(read_length(rest, 1)? + 1),
        0xc8 => Scalar(read_length(rest, 2)? + 1),
        0xc9 => Scalar(read_length(rest, 4)? + 1),
        // Numbers.
        0xca | 0xce | 0xd2 => Scalar(4),
        0xcb | 0xcf | 0xd3 => Scalar(8),
        0xcc | 0xd0 => Scalar(1),
        0xcd | 0xd1 => Scalar(2),
        // Extensions of a fixed size.
        0xd4..=0xd8 => Scalar((1 << (marker - 0xd4)) + 1),
        // Arrays and maps.
        0xdc => Container(read_length(rest, 2)?),
        0xdd => Container(read_length(rest, 4)?),
        0xde => Container(2 * read_length(rest, 2)?),
        0xdf => Container(2 * read_length(rest, 4)?),
        0xc1 => return Err(InvalidMessage::NotMessagePack),
    })
}

/// Reads a big-endian length that is encoded in `bytes` bytes (at most 4).
fn read_length(rest: &mut &[u8], bytes: usize) -> Result<usize, InvalidMessage> {
    let digits = take(rest, bytes)?.iter();
    Ok(digits.fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], InvalidMessage> {
    let (taken, remainder) = rest
        .split_at_checked(bytes)
        .ok_or(InvalidMessage::Truncated)?;
    *rest = remainder;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A `nil` inside `levels` nested arrays.
    fn nested_arrays(levels: usize) -> Vec<u8> {
        let mut message = vec![0x91; levels];
        message.push(0xc0);
        message
    }

    #[test]
    fn every_kind_of_encoded_value_passes_the_check() {
        let long_text = "x".repeat(70_000);
        let long_array: Vec<u32> = (0..70_000).collect();
        let floats = vec![1.5; 300];
        let numbers = json!([
            0,
            -1,
            -40,
            200,
            40_000,
            3_000_000_000_u32,
            u64::MAX,
            i64::MIN,
            -200,
            -40_000
        ]);
        let large_map: Value = (0..20).map(|n| (n.to_string(), json!(n))).collect();
        let all = json!([
            null,
            true,
            "",
            &long_text[..40],
            &long_text[..300],
            long_text,
            long_array,
            floats,
            numbers,
            large_map,
            {},
            []
        ]);
        let bytes = bytes::Bytes::from(vec![7; 70_000]);
        let small = bytes.slice(..300);
        let message = (all, bytes.slice(..3), small, bytes, 1.5_f32, i128::MAX);
        assert_eq!(check(&rmp_serde::to_vec(&message).unwrap()), Ok(()));
        assert_eq!(check(&rmp_serde::to_vec_named(&message).unwrap()), Ok(()));
    }

    #[test]
    fn a_truncated_message_or_trailing_bytes_are_refused() {
        let message = rmp_serde::to_vec(&json!({"a": [1.5, "text", {"b": null}]})).unwrap();
        for end in 0..message.len() {
            assert_eq!(
                check(&message[..end]),
                Err(InvalidMessage::Truncated),
                "{end}"
            );
        }
        let longer = [&message[..], &[0]].concat();
        assert_eq!(check(&longer), Err(InvalidMessage::Trailing));
        assert_eq!(check(&[0xc1]), Err(InvalidMessage::NotMessagePack));
    }

    #[test]
    fn a_count_larger_than_the_message_is_refused() {
        for marker in [0xdd, 0xdf, 0xdb, 0xc6, 0xc9] {
            let mut message = vec![marker, 0xff, 0xff, 0xff, 0xff];
            message.resize(1_000, 0);
            assert_eq!(
                check(&message),
                Err(InvalidMessage::Truncated),
                "{marker:x}"
            );
        }
    }

    #[test]
    fn depth_and_count_are_bounded() {
        assert_eq!(check(&nested_arrays(MESSAGE_DEPTH_MAX)), Ok(()));
        assert_eq!(
            check(&nested_arrays(MESSAGE_DEPTH_MAX + 1)),
            Err(InvalidMessage::TooDeep)
        );
        assert_eq!(check(&nested_arrays(1 << 20)), Err(InvalidMessage::TooDeep));
        // Encodes an array of `count` values, which are all `nil`.
        let nils = |count: usize| {
            let mut message = vec![0xdd];
            message.extend((count as u32).to_be_bytes());
            message.resize(message.len() + count, 0xc0);
            message
        };
        assert_eq!(check(&nils(MESSAGE_VALUES_MAX - 1)), Ok(()));
        assert_eq!(
            check(&nils(MESSAGE_VALUES_MAX)),
            Err(InvalidMessage::TooManyValues)
        );
    }
}
