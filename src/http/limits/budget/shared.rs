//! Makes a cached response text, such as the OpenAPI document, count only once towards the [`MemoryBudget`], even if
//! several clients read it.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kagero_resource::Status;

use super::{MemoryBudget, SMALL_TEXT_BYTES};

/// The texts that clients are reading and that count towards the [`MemoryBudget`]. The list is short, because it has
/// only large texts, and their total size is limited.
#[derive(Clone, Default)]
pub(super) struct SharedTexts(Rc<RefCell<Vec<Weak<Bytes>>>>);

/// One client's reference to a counted text.
struct SharedText(Arc<Bytes>);

impl AsRef<[u8]> for SharedText {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl MemoryBudget {
    /// Counts a text until the returned bytes are dropped. Unlike [`Self::hold_text`], counts nothing if another client
    /// is already reading the same buffer.
    pub(crate) fn hold_shared_text(&self, text: Bytes) -> Result<Bytes, Status> {
        if text.len() <= SMALL_TEXT_BYTES {
            return Ok(text);
        }
        let mut texts = self.shared_texts.0.borrow_mut();
        texts.retain(|other| other.strong_count() > 0);
        let is_same = |other: &Arc<Bytes>| other.as_ptr_range() == text.as_ptr_range();
        if let Some(counted_text) = texts.iter().filter_map(Weak::upgrade).find(is_same) {
            return Ok(Bytes::from_owner(SharedText(counted_text)));
        }
        let counted_text = Arc::new(self.hold_text(text)?);
        texts.push(Arc::downgrade(&counted_text));
        Ok(Bytes::from_owner(SharedText(counted_text)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;

    #[test]
    fn a_text_counts_once_until_its_last_reader_is_done() {
        let budget = MemoryBudget::default();
        let counted_bytes = || budget.texts.load(Ordering::Relaxed);
        let text = Bytes::from(vec![b'x'; 1 << 20]);
        let readers = (0..1_000).map(|_| budget.hold_shared_text(text.clone()).unwrap());
        let mut readers: Vec<_> = readers.collect();
        assert_eq!(counted_bytes(), text.len());
        let copy = budget.hold_shared_text(Bytes::copy_from_slice(&text));
        readers.drain(..999);
        assert_eq!(counted_bytes(), 2 * text.len());
        drop((readers, copy));
        assert_eq!(counted_bytes(), 0);
    }
}
