//! [`Backlog`]: committed changes that the informer has not applied to its cache yet.
//!
//! A deletion is a very small entry in Raft's log, so hundreds of deletions are committed at once. But the informer and
//! its readers work in proportion to the size of each deleted object. So the informer applies such changes in batches,
//! and yields to other work in between.
//!
//! The same goes for many updates at once. Each may decode both versions of its object. The readers keep the old version
//! until they have had a turn, and a few kilobytes of JSON may take megabytes when they are decoded.
//!
//! Added bytes do not count for a batch, because Raft already limits them. But the leader's memory guard must know of new
//! objects at once. So the backlog estimates the memory that they will take.
//!
//! A request needs about thirty turns, so to yield is not enough after a slow batch. Then the informer also pauses.

use std::collections::VecDeque;
use std::time::Duration;

use crate::resource::limits::VALUES_MAX;
use crate::store::{Event, Record, Revision};

/// The informer yields after changes with this [`cost_bytes`]. Replacing so many bytes takes about 60 ms for the slowest
/// pods.
const BATCH_BYTES_MIN: usize = 512 << 10;
/// A batch has at least this fraction of the backlog, so that the cache never falls far behind.
const BATCH_DIVISOR: usize = 32;
/// The cost of each JSON object in an old version, such as a volume. Decoded, one takes up to about 1 KB. So the old
/// versions of the smallest batch take at most about 32 MB.
const OLD_OBJECT_COST_BYTES: usize = 16;
/// The informer pauses after a batch that took at least this long. Batches of ordinary objects take less.
const SLOW_BATCH_MIN: Duration = Duration::from_millis(20);
/// The longest pause. A batch may seem to have taken much longer, for example if the process was stopped.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// About how much memory a JSON object takes at most when it is decoded.
const DECODED_OBJECT_BYTES: usize = 1 << 10;
/// The same for one byte of other JSON, such as annotations.
const DECODED_BYTES_PER_BYTE: usize = 8;

/// The changes that wait. Invariant: `cost_bytes` is the sum of [`cost_bytes`] over `events`, and `added_memory_bytes` is the
/// sum of [`added_memory_bytes`] over `events` and the batch that has not been applied yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    events: VecDeque<Event>,
    cost_bytes: usize,
    added_memory_bytes: usize,
    /// The cost of the changes since the last yield.
    batch_bytes: usize,
    /// How long it took to apply them.
    batch_time: Duration,
    /// Whether the informer must yield before it takes more changes.
    must_yield: bool,
}

impl Backlog {
    pub(super) fn add(&mut self, events: &[Event]) {
        self.cost_bytes += events.iter().map(cost_bytes).sum::<usize>();
        self.added_memory_bytes += events.iter().map(added_memory_bytes).sum::<usize>();
        self.events.extend(events.iter().cloned());
    }

    /// The revision of the newest change; `None` if no change waits.
    pub(super) fn last_revision(&self) -> Option<Revision> {
        self.events.back().map(|event| event.revision)
    }

    pub(super) fn must_yield(&self) -> bool {
        self.must_yield
    }

    /// Records that the cache contains a result of [`Self::take_batch`]. `time` is what that took on the node's thread.
    pub(super) fn on_applied(&mut self, batch: &[Event], time: Duration) {
        self.added_memory_bytes -= batch.iter().map(added_memory_bytes).sum::<usize>();
        self.batch_time += time;
    }

    /// About how much more memory the cache may take when it contains all changes, in bytes.
    pub(super) fn added_memory_bytes(&self) -> u64 {
        self.added_memory_bytes as u64
    }

    /// How long the informer should pause when it yields; `None` if it should only yield.
    pub(super) fn pause(&self) -> Option<Duration> {
        (self.batch_time >= SLOW_BATCH_MIN).then(|| self.batch_time.min(PAUSE_MAX))
    }

    /// Records that other work has had a turn.
    pub(super) fn on_yielded(&mut self) {
        (self.batch_bytes, self.batch_time, self.must_yield) = (0, Duration::ZERO, false);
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

/// How much of a batch a change takes. It depends only on the old version that the change removes or replaces.
fn cost_bytes(event: &Event) -> usize {
    let cost = |old: &Record| old.value.len() + object_count(old) * OLD_OBJECT_COST_BYTES;
    event.previous.as_ref().map_or(0, cost)
}

/// About how much more memory the new version takes than the old one, when both are decoded.
fn added_memory_bytes(event: &Event) -> usize {
    let memory_bytes = |record: &Record| {
        object_count(record) * DECODED_OBJECT_BYTES + record.value.len() * DECODED_BYTES_PER_BYTE
    };
    let [before, after] =
        [&event.previous, &event.current].map(|record| record.as_ref().map_or(0, memory_bytes));
    after.saturating_sub(before)
}

/// The number of JSON objects in a record. Braces in texts are counted too, so the result may be too high.
fn object_count(record: &Record) -> usize {
    memchr::memchr_iter(b'{', &record.value)
        .count()
        .min(VALUES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::testing::store;
    use crate::store::Store;

    #[test]
    fn a_slow_batch_causes_one_pause() {
        let mut backlog = Backlog::default();
        backlog.on_applied(&[], SLOW_BATCH_MIN / 2);
        assert_eq!(backlog.pause(), None);
        backlog.on_applied(&[], SLOW_BATCH_MIN / 2);
        assert_eq!(backlog.pause(), Some(SLOW_BATCH_MIN));
        backlog.on_yielded();
        assert_eq!(backlog.pause(), None);
    }

    #[test]
    fn a_new_object_counts_as_memory_until_the_cache_contains_it() {
        let (mut backlog, mut state) = (Backlog::default(), Store::new());
        store::write(&mut state, "pods/a/b", Some(&"{}".repeat(10_000)));
        backlog.add(&[Event {
            key: "pods/a/b".into(),
            revision: 1,
            previous: None,
            current: state.view().get("pods/a/b").cloned(),
        }]);
        let batch = backlog.take_batch();
        assert!(backlog.added_memory_bytes() > 10_000_000);
        backlog.on_applied(&batch, Duration::ZERO);
        assert_eq!(backlog.added_memory_bytes(), 0);
    }
}
