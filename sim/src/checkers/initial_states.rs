//! Checks the state with which an epoch begins. An epoch is a generation of the cluster. A new epoch begins with each
//! restore from a snapshot, and with each recovery from the logs of surviving nodes. The cluster then writes a record
//! that describes the epoch's initial state. This checker compares the whole store with that description, key by key.
//!
//! After **a restore**, the store must have the state at the record's revision. A disk or a journal has its node's
//! whole log, so it may end with changes that no replica applied. Those are checked like part 3 below. A snapshot in the
//! object store has none.
//!
//! After **a recovery**, the store must have the state that results from the winner's log. The winner is the survivor
//! whose log was chosen. That log has up to three parts:
//!
//! 1. Changes that the simulation saw a replica apply. The log must contain such a change if the log's last index and
//!    last term are at least those of the change.
//! 2. Changes that other nodes committed, in order, although the winner did not know yet that they were committed.
//! 3. Changes that were never committed and take effect now. If such a change writes one of the clients' objects, a
//!    client must have requested that content. For other keys no requests are recorded. There, the checker only requires
//!    that the log has enough entries for the changes.

use std::collections::BTreeSet;

use kagero_interfaces::state_files::{JournalFolder, MemoryJournal};
use kagero_protocol::messages::{RecoveryRecord, RestoreRecord};
use kagero_store::Revision;

use crate::clients::contenders::MARK_KEY;
use crate::history::applied::{AppliedHistory, Content, WATCHED_PREFIX};
use crate::history::epochs::{
    EpochStart, Fingerprint, Origin, StoreFingerprints, epoch_of, first_revision,
    is_removed_at_epoch_start, is_written_at_epoch_start,
};
use crate::history::{Answer, Operation, Request};
use crate::world::edges::Disk;

/// An epoch began with a wrong state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("epoch {epoch} began with a wrong state: {why}: {key:?}; expected the state at {base:?}")]
pub struct WrongInitialState {
    /// The epoch.
    pub epoch: u64,
    /// What is wrong.
    pub why: &'static str,
    /// The key that is wrong; empty if the error concerns no single key.
    pub key: String,
    /// The state from which the epoch should continue, if it is known.
    pub base: Option<Base>,
}

/// The state of the previous epoch from which a new epoch continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// All changes up to this revision are certainly included.
    pub revision: Revision,
    /// The maximum number of log entries that may follow `revision`. These entries are the tail of the log.
    pub tail_entries: u64,
}

/// How an epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartKind {
    /// By a restore, with the state of a snapshot or with an empty store.
    Restored,
    /// By a recovery, with exactly the state at a committed revision.
    Recovered,
    /// By a recovery, with the state at a committed revision plus entries that were never committed.
    RecoveredWithUncommitted,
}

/// Checks the initial state of each epoch after the first; returns how each began.
pub fn check(
    applied_history: &AppliedHistory,
    operations: &[Operation],
) -> Result<Vec<StartKind>, WrongInitialState> {
    let epoch_starts = applied_history.epoch_starts().iter();
    let results = epoch_starts.map(|(start_revision, beginning)| {
        let checker = EpochChecker {
            applied_history,
            operations,
            epoch: epoch_of(*start_revision),
            beginning,
            base: find_base(applied_history, *start_revision, beginning)?,
        };
        checker.check()
    });
    results.collect()
}

/// The revision up to which the newest epoch must have kept all changes.
pub fn last_kept_revision(
    applied_history: &AppliedHistory,
) -> Option<Result<Revision, WrongInitialState>> {
    let (start_revision, beginning) = applied_history.epoch_starts().last_key_value()?;
    Some(find_base(applied_history, *start_revision, beginning).map(|base| base.revision))
}

/// For each epoch that began after the revision `after`: its first revision, and the revision up to which it has
/// kept all changes.
pub fn bases_after(
    applied_history: &AppliedHistory,
    after: Revision,
) -> Result<Vec<(Revision, Revision)>, WrongInitialState> {
    let epoch_starts = applied_history.epoch_starts().range(after + 1..);
    let bases = epoch_starts.map(|(start_revision, beginning)| {
        let base = find_base(applied_history, *start_revision, beginning)?;
        let kept = end_of_kept_tail(applied_history, base, &beginning.store);
        Ok((*start_revision, kept.unwrap_or(base.revision)))
    });
    bases.collect()
}

/// The newest revision of the log's tail in an epoch's first `store`, unless replicas have applied other changes in the
/// tail's place. Writes in a tail may be acknowledged: by a leader in its last moment, or by the new epoch.
fn end_of_kept_tail(
    applied_history: &AppliedHistory,
    base: Base,
    store: &StoreFingerprints,
) -> Option<Revision> {
    let is_in_tail =
        |revision: Revision, end: Revision| base.revision < revision && revision <= end;
    let revisions = store.values().map(|it| it.mod_revision);
    let end = revisions
        .filter(|revision| is_in_tail(*revision, base.revision + base.tail_entries))
        .max()?;
    let last_applied = applied_history.newest_up_to(end);
    let applied = applied_history.store_at(last_applied);
    let mut changed = applied
        .iter()
        .chain(store)
        .filter(|(_, it)| is_in_tail(it.mod_revision, last_applied));
    let agrees = changed.all(|(key, _)| {
        let kept = store.get(key);
        kept == applied.get(key) || kept.is_some_and(|it| it.mod_revision > last_applied)
    });
    // A deletion leaves no revision behind.
    let has_deleted_key = store
        .iter()
        .any(|(key, it)| it.mod_revision <= last_applied && !applied.contains_key(key));
    (agrees && !has_deleted_key).then_some(end)
}

/// Finds the state from which an epoch must continue, according to the epoch's restore or recovery record.
fn find_base(
    applied_history: &AppliedHistory,
    start_revision: Revision,
    beginning: &EpochStart,
) -> Result<Base, WrongInitialState> {
    let violation = |why| WrongInitialState {
        epoch: epoch_of(start_revision),
        why,
        key: String::new(),
        base: None,
    };
    let (base, from_epoch) = match beginning.origins.as_slice() {
        [Origin::Restore(record)] => (restore_base(applied_history, record), record.from_epoch),
        [Origin::Recovery(record)] => {
            let committed_revision = beginning.committed;
            let committed_revision = committed_revision
                .ok_or_else(|| violation("its record does not say what was committed"))?;
            let from_epoch = record.from_epoch;
            if committed_revision
                < applied_history.newest_revision(from_epoch, winner_incarnation(record))
            {
                return Err(violation(
                    "its winner had applied more than the record says",
                ));
            }
            (
                recovery_base(applied_history, record, committed_revision),
                from_epoch,
            )
        }
        _ => return Err(violation("it must have exactly one record")),
    };
    if base.revision >= start_revision || epoch_of(base.revision) != from_epoch {
        return Err(violation(
            "its record's revision does not belong to the previous epoch",
        ));
    }
    Ok(base)
}

/// Whether the restored state was read from a journal.
pub fn is_from_journal(record: &RestoreRecord) -> bool {
    record.source.starts_with(&MemoryJournal::default().place())
}

/// The state from which an epoch must continue after this restore.
fn restore_base(applied_history: &AppliedHistory, record: &RestoreRecord) -> Base {
    let revision = if record.source.starts_with(Disk::URL) || is_from_journal(record) {
        applied_history.newest_up_to(record.revision)
    } else {
        record.revision
    };
    Base {
        revision,
        tail_entries: record.revision - revision,
    }
}

/// The incarnation (the Raft id of the process) of the winner; empty if the record lists no surviving winner. A member
/// is a survivor if its `dead_reason` is empty.
fn winner_incarnation(record: &RecoveryRecord) -> &str {
    let mut members = record.members.iter();
    let found =
        members.find(|member| member.name == record.winner && member.dead_reason.is_empty());
    found.map_or("", |winner| winner.incarnation.as_str())
}

/// The state from which an epoch must continue after this recovery.
fn recovery_base(
    applied_history: &AppliedHistory,
    record: &RecoveryRecord,
    committed_revision: Revision,
) -> Base {
    let (from_epoch, last_index) = (record.from_epoch, record.last_index);
    let last_applied_entry = applied_history.last_applied(from_epoch, record.last_term, last_index);
    let (index, revision) = last_applied_entry.unwrap_or((0, first_revision(from_epoch)));
    let survivors = record
        .members
        .iter()
        .filter(|member| member.dead_reason.is_empty());
    // If there was only one survivor, its commit index is the highest known. With several survivors, the winner's
    // commit index may be lower than another survivor's.
    let has_one_survivor = survivors.count() == 1;
    let known_commit_index = has_one_survivor.then_some(record.commit_index);
    let tail_entries = last_index.saturating_sub(index.max(known_commit_index.unwrap_or_default()));
    Base {
        revision: committed_revision.max(revision),
        tail_entries,
    }
}

struct EpochChecker<'a> {
    applied_history: &'a AppliedHistory,
    operations: &'a [Operation],
    epoch: u64,
    beginning: &'a EpochStart,
    base: Base,
}

impl EpochChecker<'_> {
    fn violation(&self, why: &'static str, key: &str) -> WrongInitialState {
        WrongInitialState {
            epoch: self.epoch,
            why,
            key: key.to_owned(),
            base: Some(self.base),
        }
    }

    fn check(&self) -> Result<StartKind, WrongInitialState> {
        let Base {
            revision,
            tail_entries,
        } = self.base;
        let start_revision = first_revision(self.epoch);
        for (key, fingerprint) in &self.beginning.store {
            if fingerprint.mod_revision == start_revision
                && !is_written_at_epoch_start(key, self.epoch)
            {
                return Err(self.violation("this key must not change when an epoch begins", key));
            }
        }
        let mut expected = self.applied_history.store_at(revision);
        let mut verdict = None;
        // The tail of the log may begin with entries that other nodes committed, so try each revision in the tail.
        for up_to in revision..=revision + tail_entries {
            if up_to > revision && !self.applied_history.advance(&mut expected, up_to) {
                break;
            }
            match self.compare(&expected, up_to) {
                Ok(()) if matches!(self.beginning.origins[0], Origin::Restore(_)) => {
                    return Ok(StartKind::Restored);
                }
                Ok(()) if self.equals_exactly(&expected) => return Ok(StartKind::Recovered),
                Ok(()) => verdict = Some(Ok(StartKind::RecoveredWithUncommitted)),
                Err(violation) => {
                    verdict.get_or_insert(Err(violation));
                }
            }
        }
        verdict.expect("the loop compares at least one state")
    }

    /// All keys except those that the epoch itself wrote when it began. A key's fingerprint identifies its revision and
    /// value.
    fn inherited_keys(&self) -> impl Iterator<Item = (&str, &Fingerprint)> {
        let start_revision = first_revision(self.epoch);
        let store = self.beginning.store.iter();
        let store = store.map(|(key, fingerprint)| (&**key, fingerprint));
        store.filter(move |(_, fingerprint)| fingerprint.mod_revision != start_revision)
    }

    /// Whether the epoch began with exactly this state.
    fn equals_exactly(&self, expected: &StoreFingerprints) -> bool {
        let is_same =
            |(key, fingerprint): (&str, &Fingerprint)| expected.get(key) == Some(fingerprint);
        let is_present = |key| self.beginning.store.contains_key(key);
        self.inherited_keys().all(is_same) && expected.keys().all(is_present)
    }

    /// Compares the initial state with `expected`, the store at revision `up_to`. Differences are allowed only if the
    /// uncommitted log entries after `up_to` can explain them.
    fn compare(
        &self,
        expected: &StoreFingerprints,
        up_to: Revision,
    ) -> Result<(), WrongInitialState> {
        let last_possible_revision = self.base.revision + self.base.tail_entries;
        let mut uncommitted_revisions = BTreeSet::new();
        for (key, fingerprint) in self.inherited_keys() {
            if expected.get(key) == Some(fingerprint) {
                continue;
            }
            if fingerprint.mod_revision > last_possible_revision {
                return Err(self.violation("this key is newer than the log", key));
            }
            if fingerprint.mod_revision <= up_to {
                let why = if expected.contains_key(key) {
                    "this key has a wrong value"
                } else {
                    "this key did not exist"
                };
                return Err(self.violation(why, key));
            }
            if !self.was_write_requested(key, up_to) {
                return Err(self.violation("no client asked for this write", key));
            }
            uncommitted_revisions.insert(fingerprint.mod_revision);
        }
        let mut unused_entries =
            last_possible_revision - up_to - uncommitted_revisions.len() as u64;
        for key in expected.keys() {
            if self.beginning.store.contains_key(key) || is_removed_at_epoch_start(key, self.epoch)
            {
                continue;
            }
            if unused_entries == 0 || !self.was_deletion_requested(key, up_to) {
                return Err(self.violation("this key is lost", key));
            }
            unused_entries -= 1;
        }
        Ok(())
    }

    /// All requests for this object, including those that concern several objects.
    fn requests_for<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Operation> {
        let operations = self.operations.iter();
        operations.filter(move |operation| operation.name == name || operation.name.is_empty())
    }

    /// Whether a client's request explains the content with which this key began the epoch. Always true for keys that
    /// are not the clients' objects.
    fn was_write_requested(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED_PREFIX) else {
            return true;
        };
        // The "watched" objects are the clients' ConfigMaps.
        let Some(state) = self.beginning.watched.get(name) else {
            return false;
        };
        // `clients/writers.rs` creates the objects `ack-*`. The name of such an object ends with the number in its
        // data.
        if name.starts_with("ack-") {
            let number = name.rsplit('-').next();
            return state.content.data.get("number").map(String::as_str) == number;
        }
        let mut unpatched_contents: Vec<Content> = Vec::new();
        if let Some(previous) = self.applied_history.objects_at(up_to).get(name) {
            unpatched_contents.push((*previous.content).clone());
        }
        unpatched_contents.extend(self.requests_for(name).filter_map(|operation| {
            match &operation.request {
                Request::Create { content } | Request::Update { content, .. } => {
                    Some(content.clone())
                }
                _ => None,
            }
        }));
        unpatched_contents
            .iter()
            .any(|original| self.can_be_patched_into(name, original, &state.content))
    }

    /// Whether some of the clients' patches turn `original` into `content`.
    fn can_be_patched_into(&self, name: &str, original: &Content, content: &Content) -> bool {
        let was_patched = |key: &String, value: &String| {
            self.requests_for(name).any(|operation| {
                matches!(&operation.request, Request::Patch { key: patched_key, value: new, .. } if patched_key == key && new == value)
            })
        };
        let mut data = content.data.iter();
        original.labels == content.labels
            && original.data.get(MARK_KEY) == content.data.get(MARK_KEY)
            && original
                .data
                .keys()
                .all(|key| content.data.contains_key(key))
            && data.all(|(key, value)| {
                original.data.get(key) == Some(value) || was_patched(key, value)
            })
    }

    /// Whether a client asked for the deletion of this key. A request that deletes by label selects the objects from
    /// the committed state only, so the labels at revision `up_to` are used.
    fn was_deletion_requested(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED_PREFIX) else {
            return true;
        };
        let objects = self.applied_history.objects_at(up_to);
        let labels = objects.get(name).map(|state| &state.content.labels);
        let deletes_object = |operation: &Operation| match &operation.request {
            Request::Delete => true,
            Request::DeleteAll { label, value } => {
                labels.is_some_and(|labels| labels.get(label) == Some(value))
            }
            _ => false,
        };
        // A deletion without a response may have happened. A successful response may have come from the new epoch.
        let may_have_succeeded =
            |operation: &Operation| matches!(operation.answer, Answer::Unknown | Answer::Deleted);
        self.requests_for(name)
            .any(|operation| deletes_object(operation) && may_have_succeeded(operation))
    }
}

#[cfg(test)]
#[path = "initial_states_tests.rs"]
mod tests;
