//! [`Filling`]: fills a cache in pieces while the store keeps changing.
//!
//! All actors of a node share one thread, so hundreds of megabytes must not be read at once. Each piece is read from
//! the newest state, in key order. A change of a key that was already read is applied at once. Any other change needs
//! no work, because its key will be read from a newer state. So no list of missed changes is needed.

use std::sync::Arc;

use super::{Cache, Change};
use crate::store::{Event, Record, View};

/// Maximum number of objects in one piece. A piece then takes a few milliseconds, including the work that it causes.
const PIECE_OBJECTS_MAX: usize = 100;
/// A piece ends when it has this many bytes of values, which is about a millisecond of decoding. The last object may
/// exceed it by at most 1.5 MB.
const PIECE_BYTES: usize = 256 << 10;

/// A cache that is being filled.
///
/// Invariant: for keys before `unread` (for all keys, if that is `None`), the cache equals the newest state.
#[derive(Debug)]
pub struct Filling {
    cache: Cache,
    /// The first key of the next piece.
    unread: Option<String>,
}

/// The changes that one step has applied to the cache.
#[derive(Debug, Default)]
pub struct AppliedChanges {
    /// The changed objects of cached kinds.
    pub changes: Vec<Change>,
    /// The store's events, including those of kinds that are not cached. An object that was read in a piece appears as
    /// an event without a previous record.
    pub events: Vec<Event>,
    /// Keys of objects that could not be decoded, with the reason.
    pub unreadable: Vec<(String, serde_json::Error)>,
}

impl Default for Filling {
    fn default() -> Self {
        Self {
            cache: Cache::default(),
            unread: Some(String::new()),
        }
    }
}

impl Filling {
    /// The cache as filled so far.
    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    /// The cache, once it is complete.
    pub fn complete_cache(&self) -> Option<Cache> {
        self.unread.is_none().then(|| self.cache.clone())
    }

    /// Reads the next piece from the newest state.
    pub fn read_piece(&mut self, view: &View) -> AppliedChanges {
        let Some(start) = self.unread.take() else {
            return AppliedChanges::default();
        };
        let (mut events, mut bytes) = (Vec::new(), 0);
        for (key, record) in view.range_from("", &start) {
            if events.len() >= PIECE_OBJECTS_MAX || bytes >= PIECE_BYTES {
                self.unread = Some(key.to_owned());
                break;
            }
            bytes += record.value.len();
            events.push(creation_event(key, record));
        }
        self.cache.revision = view.revision();
        self.apply_to_cache(events)
    }

    /// Applies changes committed since the last call. `view` is the state after them.
    pub fn apply_events(&mut self, view: &View, events: &[Event]) -> AppliedChanges {
        let is_read = |event: &&Event| {
            self.unread
                .as_deref()
                .is_none_or(|start| *event.key < *start)
        };
        let events = events.iter().filter(is_read).cloned().collect();
        self.cache.revision = view.revision();
        self.apply_to_cache(events)
    }

    fn apply_to_cache(&mut self, events: Vec<Event>) -> AppliedChanges {
        let (changes, unreadable) = self.cache.set_all(&events);
        AppliedChanges {
            changes,
            events,
            unreadable,
        }
    }
}

/// An event as if the record had just been created.
fn creation_event(key: &str, record: &Record) -> Event {
    Event {
        revision: record.mod_revision,
        key: Arc::from(key),
        previous: None,
        current: Some(record.clone()),
    }
}
