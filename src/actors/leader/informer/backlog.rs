//! [`Backlog`]: committed changes that the informer has not applied to its cache yet.
//!
//! A deletion is a very small entry in Raft's log, so hundreds of deletions are committed at once. But the informer and
//! its readers work in proportion to the size of each deleted object. So the informer applies such changes in batches,
//! and yields to other work in between.
//!
//! The same goes for many updates at once, for another reason. The readers keep the old version of each object until
//! they have had a turn, and a few kilobytes of JSON may take megabytes when they are decoded.
//!
//! Written bytes do not count here. Raft already limits them, and the leader's memory guard needs new objects to be
//! decoded at once.

use std::collections::VecDeque;

use crate::store::{Event, Revision};

/// The informer yields after changes with this [`cost_bytes`]. Removing so many bytes takes about 10 ms for the slowest
/// pods.
const BATCH_BYTES_MIN: usize = 512 << 10;
/// A batch has at least this fraction of the backlog, so that the cache never falls far behind.
const BATCH_DIVISOR: usize = 32;
/// The cost of each JSON object in an old version, such as a volume. Decoded, one takes up to about 1 KB. So the old
/// versions of the smallest batch take at most about 32 MB.
const OLD_OBJECT_COST_BYTES: usize = 16;

/// The changes that wait. Invariant: `cost_bytes` is the sum of [`cost_bytes`] over `events`.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    events: VecDeque<Event>,
    cost_bytes: usize,
    /// The cost of the changes since the last yield.
    batch_bytes: usize,
    /// Whether the informer must yield before it takes more changes.
    must_yield: bool,
}

impl Backlog {
    pub(super) fn add(&mut self, events: &[Event]) {
        self.cost_bytes += events.iter().map(cost_bytes).sum::<usize>();
        self.events.extend(events.iter().cloned());
    }

    /// The revision of the newest change; `None` if no change waits.
    pub(super) fn last_revision(&self) -> Option<Revision> {
        self.events.back().map(|event| event.revision)
    }

    pub(super) fn must_yield(&self) -> bool {
        self.must_yield
    }

    /// Records that other work has had a turn.
    pub(super) fn on_yielded(&mut self) {
        (self.batch_bytes, self.must_yield) = (0, false);
    }

    /// Takes the next changes. The changes of one revision stay together.
    pub(super) fn take_batch(&mut self) -> Vec<Event> {
        let bytes_max = BATCH_BYTES_MIN.max(self.cost_bytes / BATCH_DIVISOR);
        let mut batch: Vec<Event> = Vec::new();
        while let Some(event) = self.events.pop_front() {
            let is_same_revision = batch
                .last()
                .is_some_and(|last| last.revision == event.revision);
            if self.must_yield && !is_same_revision {
                self.events.push_front(event);
                break;
            }
            let bytes = cost_bytes(&event);
            self.cost_bytes -= bytes;
            self.batch_bytes += bytes;
            self.must_yield = self.batch_bytes >= bytes_max;
            batch.push(event);
        }
        batch
    }
}

/// How much of a batch a change takes: the bytes that it removes, and an amount for the old version that it replaces.
fn cost_bytes(event: &Event) -> usize {
    let [before, after] = [&event.previous, &event.current]
        .map(|record| record.as_ref().map_or(&[][..], |record| &record.value));
    // Braces in texts are counted too. At worst, the informer then yields without need.
    let old_object_count = memchr::memchr_iter(b'{', before).count();
    before.len().saturating_sub(after.len()) + old_object_count * OLD_OBJECT_COST_BYTES
}
