//! [`Backlog`]: committed changes that the informer has not applied to its cache yet.
//!
//! A deletion is a very small entry in Raft's log, so hundreds of deletions are committed at once. But the informer and
//! its readers work in proportion to the size of each deleted object. So the informer applies such changes in batches,
//! and yields to other work in between.
//!
//! The same goes for many creations or updates at once. An update may decode both versions of its object. The readers keep
//! the old version until they have had a turn, and a few kilobytes of JSON may take megabytes when they are decoded.
//!
//! The leader's memory guard must know of new objects at once. So the backlog estimates the memory that they will take.

use std::collections::VecDeque;

use kagero_resource::limits::VALUES_MAX;
use kagero_store::{Event, Revision};
use tokio::time::Instant;

/// The informer yields after changes with this [`cost_bytes`]. Replacing so many bytes takes about 60 ms for the slowest
/// pods.
const BATCH_BYTES_MIN: usize = 512 << 10;
/// A batch has at least this fraction of the backlog, so that a long backlog needs few turns.
const BATCH_DIVISOR: usize = 32;
/// The cost of each JSON object in a version, such as a volume. Decoded, one takes about 1 KB. So the old
/// versions of the smallest batch take about 32 MB.
const OBJECT_COST_BYTES: usize = 16;
/// About how much memory a JSON object takes when it is decoded. Most take less; a volume takes 2 KB.
const DECODED_OBJECT_BYTES: usize = 1 << 10;
/// The same for one byte of other JSON, such as annotations.
const DECODED_BYTES_PER_BYTE: usize = 8;
/// Up to this number, all braces of a version count as JSON objects. That is much faster than skipping the texts.
const FEW_BRACES_MAX: usize = 128;

/// The changes that wait. Invariant: `cost_bytes` and `added_memory_bytes` are the sums over `waiting`.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    waiting: VecDeque<WaitingChange>,
    cost_bytes: usize,
    added_memory_bytes: usize,
    /// The cost of the changes since the last yield.
    batch_bytes: usize,
    /// Whether the informer must yield before it takes more changes.
    must_yield: bool,
}

#[derive(Debug)]
struct WaitingChange {
    event: Event,
    added_at: Instant,
    /// How much of a batch the change takes.
    cost_bytes: usize,
    /// About how much more memory the new version takes than the old one, when both are decoded.
    added_memory_bytes: usize,
}

impl Backlog {
    pub(super) fn add(&mut self, events: &[Event]) {
        let added_at = Instant::now();
        for event in events {
            let [old, new] = [&event.previous, &event.current]
                .map(|record| record.as_ref().map_or(&[][..], |record| &record.value[..]));
            let change = WaitingChange {
                event: event.clone(),
                added_at,
                cost_bytes: cost_bytes(old).max(cost_bytes(new)),
                added_memory_bytes: added_memory_bytes(old, new),
            };
            self.cost_bytes += change.cost_bytes;
            self.added_memory_bytes += change.added_memory_bytes;
            self.waiting.push_back(change);
        }
    }

    /// The revision of the newest change; `None` if no change waits.
    pub(super) fn last_revision(&self) -> Option<Revision> {
        self.waiting.back().map(|change| change.event.revision)
    }

    /// When the oldest change that is not in the cache yet was added; `None` if there is none.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.waiting.front().map(|change| change.added_at)
    }

    pub(super) fn must_yield(&self) -> bool {
        self.must_yield
    }

    /// About how much more memory the cache may take when it contains all changes, in bytes.
    pub(super) fn added_memory_bytes(&self) -> u64 {
        self.added_memory_bytes as u64
    }

    /// Records that other work has had a turn.
    pub(super) fn on_yielded(&mut self) {
        (self.batch_bytes, self.must_yield) = (0, false);
    }

    /// Takes the next changes. The changes of one revision stay together.
    pub(super) fn take_batch(&mut self) -> Vec<Event> {
        let bytes_max = BATCH_BYTES_MIN.max(self.cost_bytes / BATCH_DIVISOR);
        let mut batch: Vec<Event> = Vec::new();
        while let Some(change) = self.waiting.pop_front() {
            let is_same_revision = batch
                .last()
                .is_some_and(|last| last.revision == change.event.revision);
            if self.must_yield && !is_same_revision {
                self.waiting.push_front(change);
                break;
            }
            self.cost_bytes -= change.cost_bytes;
            self.batch_bytes += change.cost_bytes;
            self.must_yield = self.batch_bytes >= bytes_max;
            self.added_memory_bytes -= change.added_memory_bytes;
            batch.push(change.event);
        }
        batch
    }
}

/// How much of a batch it takes to add or remove this version of an object.
fn cost_bytes(json: &[u8]) -> usize {
    json.len() + brace_count(json) * OBJECT_COST_BYTES
}

/// About how much more memory the new version takes than the old one, when both are decoded. Bytes and objects are
/// compared separately, because a long text takes much less than its estimate.
fn added_memory_bytes(old: &[u8], new: &[u8]) -> usize {
    // Raft limits only the new versions that arrive at once, so the work must not depend on the old version's size.
    let old_start = &old[..old.len().min(2 * new.len())];
    object_count(new).saturating_sub(object_count(old_start)) * DECODED_OBJECT_BYTES
        + new.len().saturating_sub(old.len()) * DECODED_BYTES_PER_BYTE
}

/// The number of opening braces, also those in texts, up to the number of values that an object may have.
fn brace_count(json: &[u8]) -> usize {
    memchr::memchr_iter(b'{', json).count().min(VALUES_MAX)
}

/// The number of objects in `json`. The result is too high by at most [`FEW_BRACES_MAX`].
fn object_count(json: &[u8]) -> usize {
    let brace_count = brace_count(json);
    if brace_count <= FEW_BRACES_MAX {
        return brace_count;
    }
    let (mut count, mut is_in_text, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_text = !is_in_text,
            b'\\' => _ = bytes.next(),
            b'{' if !is_in_text => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store;
    use kagero_store::Store;
    use serde_json::{Value, json};

    use super::*;

    fn change(revision: Revision, old: Option<&Value>, new: &Value) -> Event {
        let record = |object: &Value| {
            let mut state = Store::new();
            store::write(&mut state, "pods/a/b", Some(&object.to_string()));
            state.view().get("pods/a/b").cloned()
        };
        Event {
            key: "pods/a/b".into(),
            revision,
            previous: old.and_then(record),
            current: record(new),
        }
    }

    fn dense() -> Value {
        json!(vec![json!({}); 10_000])
    }

    #[test]
    fn a_new_object_counts_as_memory_while_it_waits() {
        let mut backlog = Backlog::default();
        backlog.add(&[change(1, None, &dense())]);
        assert!(backlog.added_memory_bytes() > 10_000_000);
        backlog.take_batch();
        assert_eq!(backlog.added_memory_bytes(), 0);
    }

    #[test]
    fn braces_in_a_text_take_no_memory_and_do_not_hide_a_dense_update() {
        let (mut backlog, braces) = (Backlog::default(), json!(["\"", "{".repeat(50_000)]));
        backlog.add(&[change(1, None, &braces)]);
        assert!(backlog.added_memory_bytes() < 500_000);
        backlog.add(&[change(2, Some(&braces), &dense())]);
        assert!(backlog.added_memory_bytes() > 10_000_000);
    }

    #[test]
    fn many_creations_are_split_into_batches() {
        let (mut backlog, text) = (Backlog::default(), json!("x".repeat(BATCH_BYTES_MIN / 32)));
        let changes: Vec<_> = (1..100).map(|at| change(at, None, &text)).collect();
        backlog.add(&changes);
        assert_eq!(backlog.take_batch().len(), 32);
        assert!(backlog.must_yield());
    }
}
