//! Protobuf's wire format: tags, varints and lengths, without types.
//!
//! Groups are not supported: proto2 deprecates them, and Kubernetes never uses them.

use serde_json::{Number, Value};

use super::DecodeError;
use crate::resource::limits::Meter;

/// Maximum length of a varint, in bytes: 64 bits in groups of 7.
const MAX_VARINT_BYTES: usize = 10;

/// Reads the bytes of one message in order. Tracks the position in the whole body, for error messages.
#[derive(Clone)]
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
    /// Counts the values read from the whole body.
    meter: &'a Meter,
}

/// The raw value of a field, before the schema gives it a type, and the position of the value in the body.
#[derive(Clone)]
pub(super) struct Scalar<'a> {
    offset: usize,
    wire: Wire<'a>,
    meter: &'a Meter,
}

#[derive(Clone)]
enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32,
    Message(Reader<'a>),
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8], meter: &'a Meter) -> Self {
        Self {
            bytes,
            offset: 0,
            meter,
        }
    }

    /// The meter that counts the values read from the body.
    pub(super) fn meter(&self) -> &'a Meter {
        self.meter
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
    pub(super) fn next_field(&mut self) -> Result<Option<(u32, Scalar<'a>)>, DecodeError> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let start = self.clone();
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| start.malformed("a tag out of range"))?;
        let offset = self.offset;
        let wire = match key & 7 {
            0 => Wire::Varint(self.varint()?),
            1 => {
                let bytes = self.take(8)?;
                Wire::Fixed64(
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
                Wire::Message(Reader {
                    bytes,
                    offset,
                    meter: self.meter,
                })
            }
            5 => {
                self.take(4)?;
                Wire::Fixed32
            }
            _ => return Err(start.malformed("an unknown wire type")),
        };
        let meter = self.meter;
        Ok(Some((
            tag,
            Scalar {
                offset,
                wire,
                meter,
            },
        )))
    }

    /// The next varint of a packed list.
    pub(super) fn varint_scalar(&mut self) -> Result<Scalar<'a>, DecodeError> {
        let offset = self.offset;
        let wire = Wire::Varint(self.varint()?);
        let meter = self.meter;
        Ok(Scalar {
            offset,
            wire,
            meter,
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
        for (at, byte) in self.bytes.iter().take(MAX_VARINT_BYTES).enumerate() {
            let bits = u64::from(byte & 0x7f);
            let shifted = bits << (7 * at);
            if shifted >> (7 * at) != bits {
                break;
            }
            value |= shifted;
            if byte & 0x80 == 0 {
                self.take(at + 1)?;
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

impl<'a> Scalar<'a> {
    /// Counts this value towards the limit on the number of values in a body.
    pub(super) fn count(&self) -> Result<(), DecodeError> {
        self.meter
            .count_value(0)
            .map_err(DecodeError::limit_exceeded)
    }

    pub(super) fn varint(&self) -> Result<u64, DecodeError> {
        match self.wire {
            Wire::Varint(value) => Ok(value),
            _ => Err(self.wrong_type_error()),
        }
    }

    /// Reads a double. Infinity and NaN are errors, because JSON cannot represent them.
    pub(super) fn double(&self) -> Result<Value, DecodeError> {
        let Wire::Fixed64(bits) = self.wire else {
            return Err(self.wrong_type_error());
        };
        let number =
            Number::from_f64(f64::from_bits(bits)).ok_or_else(|| self.wrong_type_error())?;
        Ok(Value::Number(number))
    }

    pub(super) fn message(&self) -> Result<Reader<'a>, DecodeError> {
        match &self.wire {
            Wire::Message(reader) => Ok(reader.clone()),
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
