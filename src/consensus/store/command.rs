//! The encoding of a [`Command`]: a version byte, then MessagePack with named fields.
//!
//! A replica cannot apply a command that it does not understand. If the replica skipped the command, its state would
//! differ from that of the other replicas. So an unknown version, operation *or field* is an error, and the caller then
//! stops the replica.

use std::io::ErrorKind::UnexpectedEof;

use bytes::Bytes;
use rmp_serde::decode;
use serde::Deserialize;

use super::{Command, Operation};

/// The version that this program writes, and the only one that it reads.
pub const COMMAND_VERSION: u8 = 1;

/// Maximum size of a command without comparisons and operations: its field names and numbers.
const COMMAND_OVERHEAD_BYTES: usize = 96;

/// Maximum size of one comparison or operation without its key and value.
const PART_OVERHEAD_BYTES: usize = 40;

/// Why a command cannot be decoded. The replica must stop, because other replicas may have applied the command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// There are no bytes.
    #[error("the command is empty")]
    Empty,
    /// A newer version of this program wrote the command.
    #[error("command version {0} is unknown (this binary reads {COMMAND_VERSION})")]
    UnknownVersion(u8),
    /// The bytes are not MessagePack, or they contain an operation or a field that this program does not know.
    #[error("unreadable command: {0}")]
    Unreadable(#[from] rmp_serde::decode::Error),
    /// There are more bytes after the command.
    #[error("unexpected bytes after the command")]
    TrailingBytes,
}

impl Command {
    /// The command as a log entry's payload.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.size_hint());
        out.push(COMMAND_VERSION);
        rmp_serde::encode::write_named(&mut out, self)
            .expect("writing to a Vec cannot fail, and the types have no custom serializer");
        out.into()
    }

    /// An upper bound for the encoded size. The bound must be close to the real size, because the log keeps the whole
    /// buffer in memory, including unused capacity.
    fn size_hint(&self) -> usize {
        let comparisons = self.transaction.compare.iter();
        let comparison_sizes = comparisons.map(|compare| compare.key.len());
        let operations = self.transaction.operations.iter();
        let operation_sizes = operations.map(|operation| match operation {
            Operation::Put { key, value } => key.len() + value.len(),
            Operation::Delete { key } => key.len(),
        });
        let with_overhead = |bytes| bytes + PART_OVERHEAD_BYTES;
        let part_sizes = comparison_sizes.chain(operation_sizes);
        COMMAND_OVERHEAD_BYTES + part_sizes.map(with_overhead).sum::<usize>()
    }

    /// Reads the output of [`Self::encode`]. Values are copied, so that they do not keep the whole log entry in memory.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        let (&version, body) = bytes.split_first().ok_or(CommandError::Empty)?;
        if version != COMMAND_VERSION {
            return Err(CommandError::UnknownVersion(version));
        }
        let mut reader = rmp_serde::Deserializer::from_read_ref(body);
        let command = Self::deserialize(&mut reader)?;
        // Try to read one more value. This must fail because the input has ended.
        match <()>::deserialize(&mut reader) {
            Err(decode::Error::InvalidMarkerRead(error)) if error.kind() == UnexpectedEof => {
                Ok(command)
            }
            _ => Err(CommandError::TrailingBytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Encodes any JSON value as a command of the current version. Another build of Kagero might write such a command.
    fn encode_json(body: &serde_json::Value) -> Vec<u8> {
        let mut bytes = vec![COMMAND_VERSION];
        rmp_serde::encode::write_named(&mut bytes, body).unwrap();
        bytes
    }

    fn command(operation: serde_json::Value) -> serde_json::Value {
        json!({
            "id": {"origin": 1, "sequence": 2},
            "time_ms": 3,
            "transaction": {"compare": [], "operations": [operation]},
        })
    }

    #[test]
    fn known_command_is_read() {
        let delete = encode_json(&command(json!({"Delete": {"key": "a"}})));
        let decoded = Command::decode(&delete).unwrap();
        assert_eq!(decoded.transaction.operations.len(), 1);
        assert_eq!(decoded.encode(), delete);
    }

    #[test]
    fn unknown_command_is_refused() {
        let unknown_operation = command(json!({"Lease": {"key": "a"}}));
        let unknown_field = command(json!({"Delete": {"key": "a", "lease": 1}}));
        for body in [unknown_operation, unknown_field] {
            let error = Command::decode(&encode_json(&body)).unwrap_err();
            assert!(matches!(error, CommandError::Unreadable(_)), "{error}");
        }
        let mut bytes = encode_json(&command(json!({"Delete": {"key": "a"}})));
        bytes.push(0);
        let error = Command::decode(&bytes).unwrap_err();
        assert!(matches!(error, CommandError::TrailingBytes), "{error}");
        bytes[0] = COMMAND_VERSION + 1;
        let error = Command::decode(&bytes).unwrap_err();
        assert!(matches!(error, CommandError::UnknownVersion(2)), "{error}");
        let error = Command::decode(&[]).unwrap_err();
        assert!(matches!(error, CommandError::Empty), "{error}");
        // In MessagePack, 0x91 starts an array, 0x81 starts a map, and 0xc0 is nil.
        for trailing in [0x91, 0x81, 0xc0] {
            let mut with_trailing_byte = encode_json(&command(json!({"Delete": {"key": "a"}})));
            with_trailing_byte.push(trailing);
            let error = Command::decode(&with_trailing_byte).unwrap_err();
            assert!(matches!(error, CommandError::TrailingBytes), "{error}");
        }
    }
}
