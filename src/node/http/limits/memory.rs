//! [`MemoryBudget`]: says what the parts of a request take, and reserves that with the accountant (`wire/transport/memory.rs`).

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kagero_interfaces::memory::{Class, Memory, Reservation, STREAM_BYTES};
use kagero_resource::Status;

/// Texts up to this length are not counted. Nearly all responses and all pieces of lists are shorter.
pub(crate) const SMALL_TEXT_BYTES: usize = Class::Responses.uncounted_bytes();
/// About what an unread object of a list or a watch takes. Its value is shared with the store.
pub(crate) const UNREAD_OBJECT_BYTES: usize = 64;

/// The memory of one flow's requests. Each method fails with 429 if the flow has had its part.
#[derive(Default)]
pub(crate) struct MemoryBudget {
    pub(crate) memory: Memory,
    /// The cached texts that any client is reading. They are few, because they are large and counted.
    shared_texts: Rc<RefCell<Vec<Weak<ReservedText>>>>,
}

type ReservedText = (Bytes, Reservation);

/// A text that is counted as long as any piece of it exists, even if only in hyper's buffers.
struct CountedText(Arc<ReservedText>);

impl AsRef<[u8]> for CountedText {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}

impl MemoryBudget {
    pub(crate) fn new(memory: Memory) -> Self {
        Self {
            memory,
            ..Self::default()
        }
    }

    pub(crate) fn for_flow(&self, name: &str) -> Self {
        Self {
            memory: self.memory.for_flow(name),
            shared_texts: self.shared_texts.clone(),
        }
    }

    /// Counts the unread objects of a list or a watch.
    pub(crate) fn reserve_objects(&self, objects: usize) -> Result<Reservation, Status> {
        self.memory
            .reserve(Class::Responses, objects * UNREAD_OBJECT_BYTES)
    }

    /// Counts decoded or copied objects.
    pub(crate) fn reserve_decoded_bytes(&self, bytes: usize) -> Result<Reservation, Status> {
        self.memory.reserve(Class::Decoded, bytes)
    }

    /// Counts a connection to a pod, to a node or to an extension API server.
    pub(crate) fn reserve_stream(&self) -> Result<Reservation, Status> {
        self.memory.reserve(Class::Streams, STREAM_BYTES)
    }

    /// Counts a response text until the returned bytes and all their slices are dropped.
    pub(crate) fn hold_text(&self, text: impl Into<Bytes>) -> Result<Bytes, Status> {
        let text = text.into();
        if text.len() <= SMALL_TEXT_BYTES {
            return Ok(text);
        }
        self.count(text).map(Bytes::from_owner)
    }

    /// Like [`Self::hold_text`], but counts nothing if another client is already reading the same buffer.
    pub(crate) fn hold_shared_text(&self, text: Bytes) -> Result<Bytes, Status> {
        if text.len() <= SMALL_TEXT_BYTES {
            return Ok(text);
        }
        let mut texts = self.shared_texts.borrow_mut();
        texts.retain(|other| other.strong_count() > 0);
        let mut others = texts.iter().filter_map(Weak::upgrade);
        if let Some(same) = others.find(|other| other.0.as_ptr_range() == text.as_ptr_range()) {
            return Ok(Bytes::from_owner(CountedText(same)));
        }
        let counted = self.count(text)?;
        texts.push(Arc::downgrade(&counted.0));
        Ok(Bytes::from_owner(counted))
    }

    fn count(&self, text: Bytes) -> Result<CountedText, Status> {
        let reservation = self.memory.reserve(Class::Responses, text.len())?;
        Ok(CountedText(Arc::new((text, reservation))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_text_counts_until_its_last_piece_is_dropped() {
        let (budget, text) = (MemoryBudget::default(), Bytes::from(vec![0; 1 << 20]));
        let hold = || budget.hold_text(text.clone());
        let mut texts: Vec<_> = (0..1_000).flat_map(|_| hold()).collect();
        assert_eq!(budget.hold_text("small").unwrap(), "small");
        assert!(budget.for_flow("other").hold_text(text.clone()).is_ok());
        let last_piece = texts.pop().unwrap().split_off(text.len() - 1);
        assert_eq!(hold().unwrap_err().code, 429);
        drop(last_piece);
        assert!(hold().is_ok());
    }

    #[test]
    fn a_shared_text_counts_once() {
        let (budget, text) = (MemoryBudget::default(), Bytes::from(vec![0; 1 << 20]));
        let readers: Result<Vec<_>, _> = (0..1_000)
            .map(|_| budget.hold_shared_text(text.clone()))
            .collect();
        drop(readers.unwrap());
        assert!(text.is_unique());
    }
}
