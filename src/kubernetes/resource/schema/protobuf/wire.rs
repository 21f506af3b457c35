//! Protobuf's wire format: tags, varints and lengths. This file does not know the types of the schema.
//!
//! The wire type "group" is not supported: proto2 deprecates it, and Kubernetes never uses it.

use serde_json::{Number, Value};

use super::DecodeError;
use crate::limits::SizeCounter;

/// Maximum length of a varint, in bytes: each byte holds 7 of the 64 bits.
const MAX_VARINT_BYTES: usize = 10;

/// Reads the bytes of one message in order. Tracks the position in the whole body, for error messages.
#[derive(Clone)]
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
    /// Counts the values read from the whole body.
    counter: &'a SizeCounter,
}

/// The raw value of a field, before the schema gives it a type, and the position of the value in the body.
#[derive(Clone)]
pub(super) struct WireValue<'a> {
    offset: usize,
    payload: Payload<'a>,
    counter: &'a SizeCounter,
}

#[derive(Clone)]
enum Payload<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32,
    LengthDelimited(Reader<'a>),
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8], counter: &'a SizeCounter) -> Self {
        Self {
            bytes,
            offset: 0,
            counter,
        }
    }

    /// The counter of the values read from the body.
    pub(super) fn counter(&self) -> &'a SizeCounter {
        self.counter
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Skips `prefix`. Returns `None` if the remaining bytes do not start with `prefix`.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) -> Option<()> {
        self.bytes = self.bytes.strip_prefix(prefix)?;
        self.offset += prefix.len();
        Some(())
    }

    /// All remaining bytes.
    pub(super) fn rest(self) -> &'a [u8] {
        self.bytes
    }

    /// All remaining bytes, as text.
    pub(super) fn text(self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes).map_err(|_| self.malformed("a string that is not UTF-8"))
    }

    /// The next field's tag and value; `None` at the end.
    pub(super) fn next_field(&mut self) -> Result<Option<(u32, WireValue<'a>)>, DecodeError> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let start = self.clone();
        // The lowest three bits of the key are the wire type. The other bits are the tag.
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| start.malformed("a tag out of range"))?;
        let offset = self.offset;
        let payload = match key & 7 {
            0 => Payload::Varint(self.varint()?),
            1 => {
                let bytes = self.take(8)?;
                Payload::Fixed64(
                    bytes
                        .iter()
                        .rev()
                        .fold(0, |bits, byte| bits << 8 | u64::from(*byte)),
                )
            }
            2 => {
                let length = self.varint()?;
                let length = usize::try_from(length)
                    .map_err(|_| start.malformed("a length out of range"))?;
                let offset = self.offset;
                let bytes = self.take(length)?;
                Payload::LengthDelimited(Reader {
                    bytes,
                    offset,
                    counter: self.counter,
                })
            }
            5 => {
                self.take(4)?;
                Payload::Fixed32
            }
            _ => return Err(start.malformed("an unknown wire type")),
        };
        let counter = self.counter;
        Ok(Some((
            tag,
            WireValue {
                offset,
                payload,
                counter,
            },
        )))
    }

    /// The next varint of a packed list.
    pub(super) fn next_packed_varint(&mut self) -> Result<WireValue<'a>, DecodeError> {
        let offset = self.offset;
        let payload = Payload::Varint(self.varint()?);
        let counter = self.counter;
        Ok(WireValue {
            offset,
            payload,
            counter,
        })
    }

    /// An error at the current position.
    pub(super) fn malformed(&self, reason: &'static str) -> DecodeError {
        DecodeError::Malformed {
            offset: self.offset,
            reason,
        }
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for (index, byte) in self.bytes.iter().take(MAX_VARINT_BYTES).enumerate() {
            let bits = u64::from(byte & 0x7f);
            let shifted = bits << (7 * index);
            // Stop if the value does not fit into 64 bits.
            if shifted >> (7 * index) != bits {
                break;
            }
            value |= shifted;
            if byte & 0x80 == 0 {
                self.take(index + 1)?;
                return Ok(value);
            }
        }
        Err(self.malformed("a varint that is too long"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let Some((taken, rest)) = self.bytes.split_at_checked(length) else {
            return Err(self.malformed("an unexpected end"));
        };
        self.bytes = rest;
        self.offset += length;
        Ok(taken)
    }
}

impl<'a> WireValue<'a> {
    /// Counts this value towards the limit on the number of values in a body.
    pub(super) fn count_towards_limit(&self) -> Result<(), DecodeError> {
        self.counter
            .count_value(0)
            .map_err(DecodeError::limit_exceeded)
    }

    pub(super) fn varint(&self) -> Result<u64, DecodeError> {
        match self.payload {
            Payload::Varint(value) => Ok(value),
            _ => Err(self.wrong_type_error()),
        }
    }

    /// Reads a double. Infinity and NaN are errors, because JSON cannot represent them.
    pub(super) fn double(&self) -> Result<Value, DecodeError> {
        let Payload::Fixed64(bits) = self.payload else {
            return Err(self.wrong_type_error());
        };
        let number =
            Number::from_f64(f64::from_bits(bits)).ok_or_else(|| self.wrong_type_error())?;
        Ok(Value::Number(number))
    }

    /// A reader for a length-delimited value: a message, a string, bytes or a packed list.
    pub(super) fn message(&self) -> Result<Reader<'a>, DecodeError> {
        match &self.payload {
            Payload::LengthDelimited(reader) => Ok(reader.clone()),
            _ => Err(self.wrong_type_error()),
        }
    }

    fn wrong_type_error(&self) -> DecodeError {
        DecodeError::Malformed {
            offset: self.offset,
            reason: "a value whose type does not match the field",
        }
    }
}
