//! Parses the numbers and strings in tar headers.

use std::io;

/// A tar archive consists of blocks of this size.
pub(super) const BLOCK_BYTES: usize = 512;

pub(super) fn invalid_data(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

pub(super) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or(bytes)
}

/// Parses a numeric field. The field normally holds octal digits, padded with spaces or zero bytes. For large values,
/// GNU tar uses a binary form. An empty field is 0.
pub(super) fn number(field: &[u8]) -> io::Result<u64> {
    let not_a_number = || invalid_data("a header has an invalid number");
    // The highest bit marks the binary form, which is big-endian.
    if field[0] & 0x80 != 0 {
        let first_byte = u64::from(field[0] & 0x7f);
        let append_byte = |value: u64, byte: &u8| {
            let has_room_for_byte = value < 1 << 56;
            has_room_for_byte.then_some(value << 8 | u64::from(*byte))
        };
        return field[1..]
            .iter()
            .try_fold(first_byte, append_byte)
            .ok_or_else(not_a_number);
    }
    let text = std::str::from_utf8(until_nul(field))
        .map_err(|_| not_a_number())?
        .trim();
    if text.is_empty() {
        return Ok(0);
    }
    u64::from_str_radix(text, 8).map_err(|_| not_a_number())
}

/// Parses a decimal number, as used in extended (pax) headers.
pub(super) fn decimal(text: &[u8]) -> io::Result<u64> {
    let number = std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid_data("an extended header has an invalid number"))
}
