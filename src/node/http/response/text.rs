//! [`Text`]: the JSON text of a response, which is built and sent in pieces.
//!
//! Thousands of clients may watch an object of 1.5 MB, so a large value is not copied into each text. Instead, the text
//! refers to the bytes in the store. Bytes that are built for a single client count against the memory limits in
//! `limits/memory.rs`.

use std::collections::VecDeque;

use bytes::Bytes;
use kagero_resource::Status;
use kagero_resource::plan::codec;
use kagero_resource::schema::always;
use kagero_store::Revision;
use serde_json::Value;

use crate::limits::memory::{MemoryBudget, SMALL_TEXT_BYTES};

/// Roughly how many bytes of a text are built at once, and passed to the connection at once.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Stored values with at least this many bytes are shared with the store instead of copied. Copying a smaller value is
/// cheaper than sending it as a separate piece.
const SHARED_BYTES_MIN: usize = 32 << 10;
/// The maximum length of a piece that is passed to the connection. The limit is above [`CHUNK_BYTES`], because the last
/// value of a chunk usually ends slightly beyond that length. Sending the extra bytes as a separate piece would cost
/// another system call.
const PIECE_BYTES_MAX: usize = CHUNK_BYTES + SHARED_BYTES_MIN;
const _: () = assert!(
    PIECE_BYTES_MAX <= SMALL_TEXT_BYTES,
    "a piece must fit in SMALL_TEXT_BYTES, so that the pieces of a list do not count against the memory limit"
);

/// A text that is being built.
#[derive(Default)]
pub(crate) struct Text {
    parts: Vec<Part>,
    /// The bytes that follow `parts`.
    buffer: Vec<u8>,
    /// The total length of `parts`.
    parts_bytes: usize,
}

enum Part {
    Owned(Vec<u8>),
    /// A slice of a value in the store.
    Shared(Bytes),
}

impl Text {
    /// An empty text with the capacity of one chunk.
    pub(crate) fn with_chunk_capacity() -> Self {
        Self {
            buffer: Vec::with_capacity(CHUNK_BYTES),
            ..Self::default()
        }
    }

    /// The text's length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.parts_bytes + self.buffer.len()
    }

    /// Appends some text.
    pub(crate) fn put(&mut self, text: &[u8]) {
        self.buffer.extend_from_slice(text);
    }

    /// Appends a JSON value.
    pub(crate) fn put_json(&mut self, value: &Value) {
        serde_json::to_writer(&mut self.buffer, value)
            .expect("writing a JSON value to memory cannot fail");
    }

    /// Appends a stored object with its resourceVersion, and with the keys that Kubernetes always sends.
    pub(crate) fn put_object(&mut self, value: &Bytes, revision: Revision) {
        if let Some(completed) = always::complete(value) {
            return codec::write_with_revision(&mut self.buffer, &completed, revision);
        }
        if value.len() < SHARED_BYTES_MIN {
            return codec::write_with_revision(&mut self.buffer, value, revision);
        }
        // Copy the object's start, where the resourceVersion is inserted. Share the rest, from `offset` on.
        let offset = codec::write_start(&mut self.buffer, value, revision);
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.shrink_to_fit();
        self.parts_bytes += buffer.len() + value.len() - offset;
        self.parts.push(Part::Owned(buffer));
        self.parts.push(Part::Shared(value.slice(offset..)));
    }

    /// Completes the text, and counts its memory against `budget`. Fails if unread responses already use too much
    /// memory.
    pub(crate) fn finish(mut self, budget: &MemoryBudget) -> Result<Pieces, Status> {
        let buffer = std::mem::take(&mut self.buffer);
        if self.parts.is_empty() && !buffer.is_empty() {
            return budget.hold_text(buffer).map(Pieces::from);
        }
        let parts = self.parts.into_iter().chain([Part::Owned(buffer)]);
        let pieces = parts.map(|part| match part {
            Part::Owned(text) => budget.hold_text(text),
            Part::Shared(value) => Ok(value),
        });
        let mut pieces = pieces.collect::<Result<VecDeque<Bytes>, _>>()?;
        pieces.retain(|piece| !piece.is_empty());
        Ok(Pieces(pieces))
    }
}

/// The remaining pieces of a text. The client has not read them yet.
#[derive(Default)]
pub(crate) struct Pieces(VecDeque<Bytes>);

impl From<Bytes> for Pieces {
    fn from(text: Bytes) -> Self {
        Self(VecDeque::from([text]))
    }
}

impl FromIterator<Bytes> for Pieces {
    fn from_iter<T: IntoIterator<Item = Bytes>>(pieces: T) -> Self {
        Self(pieces.into_iter().collect())
    }
}

impl Pieces {
    /// Removes and returns the whole text, if it is a single piece.
    pub(crate) fn take_if_single(&mut self) -> Option<Bytes> {
        let is_single = self.0.len() == 1 && self.len() <= PIECE_BYTES_MAX;
        is_single.then(|| self.0.pop_front()).flatten()
    }

    /// How many bytes are left.
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    /// The next piece, of at most [`PIECE_BYTES_MAX`] bytes.
    fn next(&mut self) -> Option<Bytes> {
        match self.0.front_mut() {
            Some(first) if first.len() > PIECE_BYTES_MAX => Some(first.split_to(CHUNK_BYTES)),
            _ => self.0.pop_front(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_large_value_is_shared_and_a_small_one_is_copied() {
        for (data_bytes, should_be_shared) in [(100, false), (1 << 20, true)] {
            let object = json!({"metadata": {"name": "a"}, "data": {"k": "x".repeat(data_bytes)}});
            let value = codec::encode(&object);
            let mut text = Text::default();
            text.put(b"[");
            text.put_object(&value, 7);
            text.put(b",");
            text.put_json(&json!(1));
            text.put(b"]");
            let length = text.len();
            let pieces = text.finish(&MemoryBudget::default()).unwrap();
            assert_eq!(pieces.len(), length);
            let pieces: Vec<Bytes> = pieces.collect();
            assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES_MAX));
            let stored_range = value.as_ptr_range();
            let is_shared = |piece: &&Bytes| stored_range.contains(&piece.as_ptr());
            let copied_pieces = pieces.iter().filter(|piece| !is_shared(piece));
            assert!(copied_pieces.map(Bytes::len).sum::<usize>() < 300);
            assert_eq!(
                pieces.iter().any(|piece| is_shared(&piece)),
                should_be_shared
            );
            let parsed: Value = serde_json::from_slice(&pieces.concat()).unwrap();
            assert_eq!(parsed[0]["metadata"]["resourceVersion"], "7");
            assert_eq!(
                (&parsed[0]["data"], &parsed[1]),
                (&object["data"], &json!(1))
            );
        }
    }
}
