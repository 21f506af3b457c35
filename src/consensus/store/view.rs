//! [`View`] is the store's map of keys and records at one revision. It is read-only, and cloning it is O(1).
//!
//! Only the store can change the map, for example in [`Store::apply`].
//!
//! [`Store::apply`]: super::Store::apply

use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::hash::StableHash;
use super::kind_marks::KindMarks;
use super::{Event, Operation, Record, Revision};

/// Memory for a record without its value, in bytes: its key, its place in the map and the allocation headers.
/// `tests/memory/cache.rs` measures it.
pub const RECORD_BYTES: u64 = 256;

/// The state of the store at one revision. It is cheap to clone and to keep, because it shares all unchanged records
/// with later views.
///
/// Invariants:
///
/// - `value_bytes` is the sum of the values' lengths.
/// - `replaced_bytes` is the sum of the lengths of all values that were replaced or deleted since the process started
///   or restored its state.
/// - For every record, `1 ≤ create_revision ≤ mod_revision ≤ revision` and `version ≥ 1`.
#[derive(Clone, Debug, Default)]
pub struct View {
    records: OrdMap<Arc<str>, Record>,
    revision: Revision,
    value_bytes: u64,
    replaced_bytes: u64,
    kind_marks: KindMarks,
}

impl View {
    /// The revision of this view.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// One record.
    pub fn get(&self, key: &str) -> Option<&Record> {
        self.records.get(key)
    }

    /// The records whose key starts with `prefix`, in key order.
    pub fn range<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Record)> {
        self.range_from(prefix, prefix)
    }

    /// Like [`Self::range`], but skips the keys before `start`. If `start` sorts before `prefix`, nothing is skipped.
    pub fn range_from<'a>(
        &'a self,
        prefix: &'a str,
        start: &str,
    ) -> impl Iterator<Item = (&'a str, &'a Record)> + use<'a> {
        self.records_from(Bound::Included(start.max(prefix)))
            .map(|(key, record)| (&**key, record))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// True if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Total bytes of all values.
    pub fn value_bytes(&self) -> u64 {
        self.value_bytes
    }

    /// The total size of the values that were replaced or deleted since the view `earlier`. This is an upper bound for
    /// the memory that only `earlier` keeps in use. If a snapshot was restored between the two views, the result is the
    /// size of all values in `earlier`.
    pub fn bytes_replaced_since(&self, earlier: &Self) -> u64 {
        let replaced_since = self.replaced_bytes.checked_sub(earlier.replaced_bytes);
        replaced_since.unwrap_or(earlier.value_bytes)
    }

    /// Estimated memory for all records, in bytes. The estimate is the same on every replica.
    pub fn memory_bytes(&self) -> u64 {
        self.value_bytes + self.len() as u64 * RECORD_BYTES
    }

    /// How much an operation would change [`Self::memory_bytes`].
    pub fn memory_growth(&self, operation: &Operation) -> i64 {
        let size = |value: &Bytes| (value.len() as u64 + RECORD_BYTES) as i64;
        let (key, new_size) = match operation {
            Operation::Put { key, value } => (key, size(value)),
            Operation::Delete { key } => (key, 0),
        };
        new_size
            - self
                .get(key)
                .map_or(0, |old_record| size(&old_record.value))
    }

    /// A hash of the revision and of all keys and records, to compare replicas. Reads the whole map, so it is for
    /// consistency checks and not for serving requests.
    pub fn digest(&self) -> u64 {
        let mut hash = StableHash::new();
        hash.write_u64(self.revision);
        for (key, record) in &self.records {
            hash.write_bytes(key.as_bytes());
            hash.write_u64(record.create_revision);
            hash.write_u64(record.mod_revision);
            hash.write_u64(record.version);
            hash.write_bytes(&record.value);
        }
        hash.finish()
    }

    /// Returns the keys that have changed since the view `earlier`, in order. Each key comes with its current record,
    /// or `None` if it was deleted. The search skips the parts that both views share, so a few changes among many keys
    /// take microseconds.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Record>)> {
        earlier
            .records
            .diff(&self.records)
            .map(|difference| match difference {
                DiffItem::Add(key, record)
                | DiffItem::Update {
                    new: (key, record), ..
                } => (&**key, Some(record)),
                DiffItem::Remove(key, _) => (&**key, None),
            })
    }

    /// The part of [`Self::changes_since`] whose keys start with `prefix`. If that contains a `/`, and no key with the
    /// same first part has changed, there is usually no search at all.
    pub fn changes_under<'a>(
        &'a self,
        prefix: &'a str,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Record>)> {
        let may_differ = self.kind_marks.may_differ(&earlier.kind_marks, prefix);
        let changes = may_differ.then(|| self.changes_since(earlier));
        changes
            .into_iter()
            .flatten()
            .skip_while(move |(key, _)| *key < prefix)
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Updates a copy of some of another store's records to that store's `revision`. The records keep their own
    /// revisions, so a conditional write can be based on the copy. `None` removes a key.
    pub fn copy_changes(
        &mut self,
        revision: Revision,
        changes: impl IntoIterator<Item = (String, Option<Record>)>,
    ) {
        self.revision = revision;
        for (key, record) in changes {
            self.delete(revision, &key);
            if let Some(record) = record {
                self.value_bytes += record.value.len() as u64;
                self.records.insert(key.into(), record);
            }
        }
    }

    /// All records from the key `start` to the end of the map.
    pub(super) fn records_from<'a>(
        &'a self,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Record)> + use<'a> {
        self.records.range::<_, str>((start, Bound::Unbounded))
    }

    /// Sets a key. `revision` is the revision of the current transaction. The map and all events of the key share one
    /// copy of the key's string.
    pub(super) fn put(&mut self, revision: Revision, key: &str, value: Bytes) -> Event {
        self.kind_marks.on_changed(revision, key);
        self.value_bytes += value.len() as u64;
        let mut current = Record {
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value,
        };
        let existing = self.records.get_key_value_mut(key);
        let (key, previous) = if let Some((key, record)) = existing {
            current.create_revision = record.create_revision;
            current.version = record.version + 1;
            let previous = mem::replace(record, current.clone());
            self.value_bytes -= previous.value.len() as u64;
            self.replaced_bytes += previous.value.len() as u64;
            (key.clone(), Some(previous))
        } else {
            let key: Arc<str> = key.into();
            self.records.insert(key.clone(), current.clone());
            (key, None)
        };
        Event {
            revision,
            key,
            previous,
            current: Some(current),
        }
    }

    /// Removes a key. `revision` is the revision of the current transaction. Returns `None` if the key did not exist.
    pub(super) fn delete(&mut self, revision: Revision, key: &str) -> Option<Event> {
        self.kind_marks.on_changed(revision, key);
        let (key, previous) = self.records.remove_with_key(key)?;
        self.value_bytes -= previous.value.len() as u64;
        self.replaced_bytes += previous.value.len() as u64;
        Some(Event {
            revision,
            key,
            previous: Some(previous),
            current: None,
        })
    }

    /// Moves to the next revision, after a transaction that changed something.
    pub(super) fn advance(&mut self, revision: Revision) {
        assert!(revision > self.revision, "the revision should increase");
        self.revision = revision;
    }

    /// Adds a record from a snapshot.
    pub(super) fn insert_restored(&mut self, key: Arc<str>, record: Record) {
        self.value_bytes += record.value.len() as u64;
        let previous = self.records.insert(key, record);
        assert!(previous.is_none(), "a snapshot's keys should be distinct");
    }
}
