//! [`Watchers`]: the open watches of a lane.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kagero_protocol::messages::{WATCH_BACKLOG_BYTES_MAX, WATCH_BATCHES_MAX};
use kagero_store::Event;
use tokio::sync::mpsc;

/// One open watch.
struct Watcher {
    prefix: String,
    batches: mpsc::Sender<Arc<Vec<Event>>>,
    /// The offset of each queued batch, oldest first. An offset is the total size of all changes before the batch, in
    /// bytes. `should_drop` removes the offsets of the batches that the watcher has received.
    queued_offsets: VecDeque<u64>,
}

impl Watcher {
    /// Whether the watcher has disconnected, or is more than [`WATCH_BACKLOG_BYTES_MAX`] behind `end_offset`.
    fn should_drop(&mut self, end_offset: u64) -> bool {
        let queued_count = self.batches.max_capacity() - self.batches.capacity();
        let received_count = self.queued_offsets.len().saturating_sub(queued_count);
        self.queued_offsets.drain(..received_count);
        let oldest = self.queued_offsets.front();
        let is_behind = oldest.is_some_and(|oldest| end_offset - oldest > WATCH_BACKLOG_BYTES_MAX);
        is_behind || self.batches.is_closed()
    }
}

/// The changes of keys that start with `prefix`.
fn events_with_prefix(events: &Arc<Vec<Event>>, prefix: &str) -> Arc<Vec<Event>> {
    let has_prefix = |event: &&Event| event.key.starts_with(prefix);
    if events.iter().all(|event| has_prefix(&event)) {
        return events.clone();
    }
    Arc::new(events.iter().filter(has_prefix).cloned().collect())
}

/// Bytes that changes keep in memory: the old and the new values.
pub(super) fn event_bytes(events: &[Event]) -> u64 {
    let bytes = |event: &Event| {
        let records = [&event.previous, &event.current].into_iter().flatten();
        size_of::<Event>()
            + event.key.len()
            + records.map(|record| record.value.len()).sum::<usize>()
    };
    events.iter().map(bytes).sum::<usize>() as u64
}

/// Dropping this value ends the watches.
#[derive(Default)]
pub(super) struct Watchers {
    open: Vec<Watcher>,
    /// The total size of all changes that were sent, in bytes.
    total_change_bytes: u64,
}

impl Watchers {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Registers a watcher for all future changes under `prefix`, and returns its channel.
    pub(super) fn subscribe(&mut self, prefix: String) -> mpsc::Receiver<Arc<Vec<Event>>> {
        // Remove disconnected watchers here too, because `notify` does not run while nothing changes.
        self.open.retain(|watcher| !watcher.batches.is_closed());
        let (batches, events) = mpsc::channel(WATCH_BATCHES_MAX);
        self.open.push(Watcher {
            prefix,
            batches,
            queued_offsets: VecDeque::new(),
        });
        events
    }

    /// Sends each watcher the changes under its prefix. Drops watchers that are too slow or have disconnected.
    pub(super) fn notify(&mut self, events: &Arc<Vec<Event>>) {
        let start_offset = self.total_change_bytes;
        self.total_change_bytes += event_bytes(events);
        let end_offset = self.total_change_bytes;
        // Thousands of watchers may have the same prefix. They share one batch.
        let mut batches = BTreeMap::<String, Arc<Vec<Event>>>::new();
        self.open.retain_mut(|watcher| {
            if watcher.should_drop(end_offset) {
                return false;
            }
            if !batches.contains_key(&watcher.prefix) {
                let batch = events_with_prefix(events, &watcher.prefix);
                batches.insert(watcher.prefix.clone(), batch);
            }
            let batch = batches[&watcher.prefix].clone();
            if batch.is_empty() {
                return true;
            }
            watcher.queued_offsets.push_back(start_offset);
            watcher.batches.try_send(batch).is_ok()
        });
    }
}
