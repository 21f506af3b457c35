//! The latest events, for watches that start at a recent revision.
//!
//! The history is not replicated; each replica has its own. If a watch asks for events that are already dropped
//! ([`Compacted`]), its client must list again.

use std::collections::VecDeque;

use super::{Event, Revision};

/// The default maximum number of events. Even at full load, the history then covers a few seconds. In that time, a
/// client can list 150,000 pods and start its watch.
pub const HISTORY_EVENTS_MAX: usize = 16_384;

/// The default maximum size in bytes. This size is enough for the last 1,500 pod changes, or a few seconds of a
/// roll-out of 100 pods. The size is also small enough for a small node to stay under 30 MB of memory.
pub const HISTORY_BYTES_MAX: usize = 4 << 20;

/// Memory for one event without its key and values: the `Event` struct, plus one allocation header each for the key,
/// the old value and the new value.
const EVENT_OVERHEAD_BYTES: usize = size_of::<Event>() + 3 * 32;

/// The limits of a history. The oldest events are dropped when either limit is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryBounds {
    /// Maximum number of events.
    pub events_max: usize,
    /// Maximum size in bytes.
    pub bytes_max: usize,
}

impl Default for HistoryBounds {
    fn default() -> Self {
        Self {
            events_max: HISTORY_EVENTS_MAX,
            bytes_max: HISTORY_BYTES_MAX,
        }
    }
}

/// The history no longer has all changes after the requested revision (HTTP 410). The watcher must list the objects
/// again, and then watch from the list's revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the history is compacted; the oldest revision to watch from is {oldest}")]
pub struct Compacted {
    /// The oldest revision from which a watch can still start.
    pub oldest: Revision,
}

/// The events in order.
///
/// Invariants: revisions never decrease; the queue holds exactly the events after revision `floor`; `bytes` is the sum
/// of [`retained_bytes`] over all events; neither limit in `bounds` is exceeded.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    events: VecDeque<Event>,
    bytes: usize,
    /// The oldest revision from which a watch can start.
    floor: Revision,
    bounds: HistoryBounds,
}

impl History {
    /// An empty history. A watch can start at revision `floor` or later.
    pub(super) fn starting_after(floor: Revision) -> Self {
        Self {
            floor,
            ..Self::default()
        }
    }

    /// Removes all events, but keeps the limits. A watch can then start at revision `floor` or later.
    pub(super) fn restart_after(&mut self, floor: Revision) {
        *self = Self {
            floor,
            bounds: self.bounds,
            ..Self::default()
        };
    }

    pub(super) fn set_bounds(&mut self, bounds: HistoryBounds) {
        self.bounds = bounds;
        self.trim();
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the events of one transaction, and drops the oldest transactions if a limit is exceeded.
    pub(super) fn extend(&mut self, events: &[Event]) {
        self.bytes += events.iter().map(retained_bytes).sum::<usize>();
        self.events.extend(events.iter().cloned());
        self.trim();
    }

    /// The changes after revision `after` to keys that start with `prefix`, in order.
    pub(super) fn since(&self, after: Revision, prefix: &str) -> Result<Vec<Event>, Compacted> {
        if after < self.floor {
            return Err(Compacted { oldest: self.floor });
        }
        let first_newer = self.events.partition_point(|event| event.revision <= after);
        let newer_events = self.events.range(first_newer..);
        Ok(newer_events
            .filter(|event| event.key.starts_with(prefix))
            .cloned()
            .collect())
    }

    /// Drops the oldest events until the history is within its limits. The events of one transaction are dropped
    /// together, because they share a revision and a watch cannot start in the middle of a revision.
    fn trim(&mut self) {
        while self.events.len() > self.bounds.events_max || self.bytes > self.bounds.bytes_max {
            let oldest = self
                .events
                .front()
                .expect("a history that exceeds a limit is not empty");
            self.floor = oldest.revision;
            let is_later = |event: &Event| event.revision > self.floor;
            let first_kept = self.events.iter().position(is_later);
            let dropped = self.events.drain(..first_kept.unwrap_or(self.events.len()));
            self.bytes -= dropped.map(|event| retained_bytes(&event)).sum::<usize>();
        }
    }
}

/// Bytes that only the history keeps in memory for this event. The new value is not counted: either it is still in the
/// store, or it is counted as the previous value of a later event.
fn retained_bytes(event: &Event) -> usize {
    let previous = event.previous.as_ref();
    let previous_bytes = previous.map_or(0, |record| record.value.len());
    EVENT_OVERHEAD_BYTES + event.key.len() + previous_bytes
}
