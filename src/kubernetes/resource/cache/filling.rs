//! [`Filling`]: fills a cache in pieces while the store keeps changing.
//!
//! Reading hundreds of megabytes at once would hold up the leader's own writes for seconds. Instead, the store
//! is read in key order, one small piece at a time, and each piece comes from the newest state.
//!
//! If a key changes after it was read, the change is applied to the cache at once. If a key changes before it was read,
//! the change is ignored, because a later piece will contain the new value. So no list of missed changes is needed.

use std::sync::Arc;

use kagero_store::{Event, Record, View};

use super::{Cache, Change};

/// Maximum number of objects in one piece. Reading a piece and reacting to its changes then takes a few milliseconds.
const PIECE_OBJECTS_MAX: usize = 100;
/// A piece ends when its objects have this many bytes in total. Decoding them takes about a millisecond. The last
/// object is always read whole, so a piece may exceed this limit by the size of one object (up to 1.5 MB).
const PIECE_BYTES: usize = 256 << 10;

/// A cache that is being filled.
///
/// Invariant: for all keys before `next_key`, the cache equals the newest state of the store.
#[derive(Debug)]
pub struct Filling {
    cache: Cache,
    /// The first key of the next piece; `None` when all keys have been read.
    next_key: Option<String>,
}

/// The changes that one call of [`Filling::read_piece`] or [`Filling::apply_events`] has applied to the cache.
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
            next_key: Some(String::new()),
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
        self.next_key.is_none().then(|| self.cache.clone())
    }

    /// Reads the next piece from the newest state.
    pub fn read_piece(&mut self, view: &View) -> AppliedChanges {
        let Some(start) = self.next_key.take() else {
            return AppliedChanges::default();
        };
        let (mut events, mut bytes) = (Vec::new(), 0);
        for (key, record) in view.range_from("", &start) {
            if events.len() >= PIECE_OBJECTS_MAX || bytes >= PIECE_BYTES {
                self.next_key = Some(key.to_owned());
                break;
            }
            bytes += record.value.len();
            events.push(creation_event(key, record));
        }
        self.cache.revision = view.revision();
        self.apply_to_cache(events)
    }

    /// Applies the events that were committed since the last call, except those for keys that have not been read yet.
    /// `view` is the state after the events.
    pub fn apply_events(&mut self, view: &View, events: &[Event]) -> AppliedChanges {
        let is_already_read = |event: &&Event| {
            self.next_key
                .as_deref()
                .is_none_or(|next_key| *event.key < *next_key)
        };
        let events = events.iter().filter(is_already_read).cloned().collect();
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

/// Builds the event that the store would emit if the record had just been created.
fn creation_event(key: &str, record: &Record) -> Event {
    Event {
        revision: record.mod_revision,
        key: Arc::from(key),
        previous: None,
        current: Some(record.clone()),
    }
}
