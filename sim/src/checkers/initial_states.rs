//! Checks the state with which an epoch begins. A new epoch begins with each restore from a snapshot, and with each
//! recovery from the logs of surviving nodes. The cluster then writes a record that describes the epoch's initial
//! state. This checker compares the whole store with that description, key by key.
//!
//! After **a restore**, the store must have the state at the record's revision.
//!
//! After **a recovery**, the store must have the state that results from the winner's log. The winner is the survivor
//! whose log was chosen. That log has up to three parts:
//!
//! 1. Every change that a replica was seen applying, up to the record's last entry. (A log whose last term is at least
//!    a change's term contains that change.)
//! 2. Changes that other nodes committed, in order, although the winner did not know that yet.
//! 3. Changes that were never committed and take effect now. If such a change writes one of the clients' objects, a
//!    client must have requested that content. For other keys the history has no requests, so the checker only limits
//!    the number of changes to the number of log entries.

use std::collections::BTreeSet;

use kagero::actors::protocol::messages::RecoveryRecord;
use kagero::store::Revision;

use crate::clients::contenders::MARK;
use crate::history::applied::{AppliedHistory, Content, WATCHED_PREFIX};
use crate::history::epochs::{
    EpochStart, Fingerprint, Origin, StoreFingerprints, epoch_of, first_revision,
    is_written_at_epoch_start,
};
use crate::history::{Answer, Operation, Request};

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

/// The state from which an epoch continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// All changes up to this revision are certainly included.
    pub revision: Revision,
    /// The maximum number of log entries that may follow `revision`.
    pub tail: u64,
}

/// How an epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartKind {
    /// With the state of a snapshot, or empty.
    Restored,
    /// By a recovery, with exactly the state at a committed revision.
    Recovered,
    /// By a recovery, with the state at a committed revision plus entries that were never committed.
    RecoveredWithUncommitted,
}

/// Checks the initial state of all later epochs; returns how each began.
pub fn check(
    applied_history: &AppliedHistory,
    operations: &[Operation],
) -> Result<Vec<StartKind>, WrongInitialState> {
    let beginnings = applied_history.beginnings().iter();
    let results = beginnings.map(|(epoch_start, beginning)| {
        let checker = EpochChecker {
            applied_history,
            operations,
            epoch: epoch_of(*epoch_start),
            beginning,
            base: base(applied_history, *epoch_start, beginning)?,
        };
        checker.check()
    });
    results.collect()
}

/// The revision up to which the newest epoch must have kept all changes.
pub fn last_kept_revision(
    applied_history: &AppliedHistory,
) -> Option<Result<Revision, WrongInitialState>> {
    let (epoch_start, beginning) = applied_history.beginnings().last_key_value()?;
    Some(base(applied_history, *epoch_start, beginning).map(|base| base.revision))
}

fn base(
    applied_history: &AppliedHistory,
    epoch_start: Revision,
    beginning: &EpochStart,
) -> Result<Base, WrongInitialState> {
    let wrong = |why| WrongInitialState {
        epoch: epoch_of(epoch_start),
        why,
        key: String::new(),
        base: None,
    };
    let (base, from) = match beginning.origins.as_slice() {
        [Origin::Restore(record)] => {
            let (revision, tail) = (record.revision, 0);
            (Base { revision, tail }, record.from_epoch)
        }
        [Origin::Recovery(record)] => {
            let committed = beginning.committed;
            let committed =
                committed.ok_or_else(|| wrong("its record does not say what was committed"))?;
            let from = record.from_epoch;
            if committed < applied_history.newest_revision(from, winner(record)) {
                return Err(wrong("its winner had applied more than the record says"));
            }
            (recovery_base(applied_history, record, committed), from)
        }
        _ => return Err(wrong("it must have exactly one record")),
    };
    if base.revision >= epoch_start || epoch_of(base.revision) != from {
        return Err(wrong(
            "its record's revision does not belong to the previous epoch",
        ));
    }
    Ok(base)
}

fn winner(record: &RecoveryRecord) -> &str {
    let mut members = record.members.iter();
    let found = members.find(|member| member.name == record.winner && member.dead.is_empty());
    found.map_or("", |winner| winner.incarnation.as_str())
}

fn recovery_base(
    applied_history: &AppliedHistory,
    record: &RecoveryRecord,
    committed: Revision,
) -> Base {
    let (from, last) = (record.from_epoch, record.last_index);
    let reached = applied_history.last_applied(from, record.last_term, last);
    let (index, revision) = reached.unwrap_or((0, first_revision(from)));
    let survivors = record
        .members
        .iter()
        .filter(|member| member.dead.is_empty());
    // If there was only one survivor, its commit index is the highest known. With several survivors, the winner's
    // commit index may be lower than another survivor's.
    let lone_commit_index = (survivors.count() == 1).then_some(record.commit_index);
    let tail = last.saturating_sub(index.max(lone_commit_index.unwrap_or_default()));
    Base {
        revision: committed.max(revision),
        tail,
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
    fn wrong(&self, why: &'static str, key: &str) -> WrongInitialState {
        WrongInitialState {
            epoch: self.epoch,
            why,
            key: key.to_owned(),
            base: Some(self.base),
        }
    }

    fn check(&self) -> Result<StartKind, WrongInitialState> {
        let Base { revision, tail } = self.base;
        let epoch_start = first_revision(self.epoch);
        for (key, fingerprint) in &self.beginning.store {
            if fingerprint.changed == epoch_start && !is_written_at_epoch_start(key, self.epoch) {
                return Err(self.wrong("this key must not change when an epoch begins", key));
            }
        }
        let mut expected = self.applied_history.store_at(revision);
        let mut verdict = None;
        // The rest of the log may begin with entries that other nodes committed, so try each revision in the tail.
        for up_to in revision..=revision + tail {
            if up_to > revision && !self.applied_history.advance(&mut expected, up_to) {
                break;
            }
            match self.compare(&expected, up_to) {
                Ok(()) if matches!(self.beginning.origins[0], Origin::Restore(_)) => {
                    return Ok(StartKind::Restored);
                }
                Ok(()) if self.equals_exactly(&expected) => return Ok(StartKind::Recovered),
                Ok(()) => verdict = Some(Ok(StartKind::RecoveredWithUncommitted)),
                Err(wrong) => {
                    verdict.get_or_insert(Err(wrong));
                }
            }
        }
        verdict.expect("the loop compares at least one state")
    }

    /// All keys except those that the epoch itself wrote when it began.
    fn inherited_keys(&self) -> impl Iterator<Item = (&str, &Fingerprint)> {
        let epoch_start = first_revision(self.epoch);
        let store = self.beginning.store.iter();
        let store = store.map(|(key, fingerprint)| (&**key, fingerprint));
        store.filter(move |(_, fingerprint)| fingerprint.changed != epoch_start)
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
        let last = self.base.revision + self.base.tail;
        let mut uncommitted_revisions = BTreeSet::new();
        for (key, fingerprint) in self.inherited_keys() {
            if expected.get(key) == Some(fingerprint) {
                continue;
            }
            if fingerprint.changed > last {
                return Err(self.wrong("this key is newer than the log", key));
            }
            if fingerprint.changed <= up_to {
                let why = if expected.contains_key(key) {
                    "this key has a wrong value"
                } else {
                    "this key did not exist"
                };
                return Err(self.wrong(why, key));
            }
            if !self.may_be_written(key, up_to) {
                return Err(self.wrong("no client asked for this write", key));
            }
            uncommitted_revisions.insert(fingerprint.changed);
        }
        let mut entries_left = last - up_to - uncommitted_revisions.len() as u64;
        for key in expected.keys() {
            if self.beginning.store.contains_key(key) {
                continue;
            }
            if entries_left == 0 || !self.may_be_deleted(key, up_to) {
                return Err(self.wrong("this key is lost", key));
            }
            entries_left -= 1;
        }
        Ok(())
    }

    /// All requests for this object, including those that concern several objects.
    fn requests_for<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Operation> {
        let operations = self.operations.iter();
        operations.filter(move |operation| operation.name == name || operation.name.is_empty())
    }

    fn may_be_written(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED_PREFIX) else {
            return true;
        };
        let Some(state) = self.beginning.watched.get(name) else {
            return false;
        };
        // `clients/writers.rs` writes these objects. The name of each object ends with the object's value.
        if name.starts_with("ack-") {
            let number = name.rsplit('-').next();
            return state.content.data.get("number").map(String::as_str) == number;
        }
        let mut bases: Vec<Content> = Vec::new();
        if let Some(previous) = self.applied_history.at(up_to).get(name) {
            bases.push((*previous.content).clone());
        }
        bases.extend(
            self.requests_for(name)
                .filter_map(|operation| match &operation.request {
                    Request::Create { content } | Request::Update { content, .. } => {
                        Some(content.clone())
                    }
                    _ => None,
                }),
        );
        bases
            .iter()
            .any(|base| self.can_be_patched_into(name, base, &state.content))
    }

    /// Whether some of the clients' patches turn `base` into `content`.
    fn can_be_patched_into(&self, name: &str, base: &Content, content: &Content) -> bool {
        let patched = |key: &String, value: &String| {
            self.requests_for(name).any(|operation| {
                matches!(&operation.request, Request::Patch { member, value: new, .. } if member == key && new == value)
            })
        };
        let mut data = content.data.iter();
        base.labels == content.labels
            && base.data.get(MARK) == content.data.get(MARK)
            && base.data.keys().all(|key| content.data.contains_key(key))
            && data.all(|(key, value)| base.data.get(key) == Some(value) || patched(key, value))
    }

    /// Whether a client asked for the deletion of this key. A request that deletes by label selects the objects from
    /// the committed state only, so the labels at revision `up_to` are used.
    fn may_be_deleted(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED_PREFIX) else {
            return true;
        };
        let objects = self.applied_history.at(up_to);
        let labels = objects.get(name).map(|state| &state.content.labels);
        let deletes = |operation: &Operation| match &operation.request {
            Request::Delete => true,
            Request::DeleteAll { label, value } => {
                labels.is_some_and(|labels| labels.get(label) == Some(value))
            }
            _ => false,
        };
        // A successful response counts too, because it may have come from the new epoch.
        let may_have_succeeded =
            |operation: &Operation| matches!(operation.answer, Answer::Unknown | Answer::Deleted);
        self.requests_for(name)
            .any(|operation| deletes(operation) && may_have_succeeded(operation))
    }
}

#[cfg(test)]
#[path = "initial_states_tests.rs"]
mod tests;
