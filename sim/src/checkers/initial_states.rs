//! A later epoch must begin with exactly the state that its record promises: the whole store is compared, key by key.
//!
//! **A restore** promises the state at the record's revision.
//!
//! **A recovery** promises the state after the log of the winner, the survivor whose log was chosen. That log has up to
//! three parts:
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
use crate::history::applied::{AppliedHistory, Content, WATCHED};
use crate::history::epochs::{EpochStart, Origin, Stamp, Whole, epoch_of, first_revision, is_own};
use crate::history::{Answer, Operation, Request};

/// An epoch began with a wrong state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("epoch {epoch} began wrongly: {why}: {key:?}; expected the state at {base:?}")]
pub struct Wrong {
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
    /// Up to this many more log entries may follow.
    pub tail: u64,
}

/// How an epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begun {
    /// With the state of a snapshot, or empty.
    Restored,
    /// With the state at some revision.
    Recovered,
    /// With such a state and further entries that were never committed.
    RecoveredMore,
}

/// Checks the initial state of all later epochs; returns how each began.
pub fn check(
    applied_history: &AppliedHistory,
    operations: &[Operation],
) -> Result<Vec<Begun>, Wrong> {
    let beginnings = applied_history.beginnings().iter();
    let judged = beginnings.map(|(begun, beginning)| {
        let judge = Judge {
            applied_history,
            operations,
            epoch: epoch_of(*begun),
            beginning,
            base: base(applied_history, *begun, beginning)?,
        };
        judge.check()
    });
    judged.collect()
}

/// The revision up to which the newest epoch must have kept all changes.
pub fn kept_up_to(applied_history: &AppliedHistory) -> Option<Result<Revision, Wrong>> {
    let (begun, beginning) = applied_history.beginnings().last_key_value()?;
    Some(base(applied_history, *begun, beginning).map(|base| base.revision))
}

fn base(
    applied_history: &AppliedHistory,
    begun: Revision,
    beginning: &EpochStart,
) -> Result<Base, Wrong> {
    let wrong = |why| Wrong {
        epoch: epoch_of(begun),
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
            (recovered(applied_history, record, committed), from)
        }
        _ => return Err(wrong("it must have exactly one record")),
    };
    if base.revision >= begun || epoch_of(base.revision) != from {
        return Err(wrong(
            "its record's revision does not belong to the previous epoch",
        ));
    }
    Ok(base)
}

fn winner(record: &RecoveryRecord) -> &str {
    let mut members = record.members.iter();
    let won = members.find(|member| member.name == record.winner && member.dead.is_empty());
    won.map_or("", |winner| winner.incarnation.as_str())
}

fn recovered(
    applied_history: &AppliedHistory,
    record: &RecoveryRecord,
    committed: Revision,
) -> Base {
    let (from, last) = (record.from_epoch, record.last_index);
    let reached = applied_history.last_applied(from, record.last_term, last);
    let (index, revision) = reached.unwrap_or((0, first_revision(from)));
    let survivors = record.members.iter().filter(|of| of.dead.is_empty());
    // A lone survivor's commit index is the newest known; with several survivors another may have had a higher one.
    let alone = (survivors.count() == 1).then_some(record.commit_index);
    let tail = last.saturating_sub(index.max(alone.unwrap_or_default()));
    Base {
        revision: committed.max(revision),
        tail,
    }
}

struct Judge<'a> {
    applied_history: &'a AppliedHistory,
    operations: &'a [Operation],
    epoch: u64,
    beginning: &'a EpochStart,
    base: Base,
}

impl Judge<'_> {
    fn wrong(&self, why: &'static str, key: &str) -> Wrong {
        Wrong {
            epoch: self.epoch,
            why,
            key: key.to_owned(),
            base: Some(self.base),
        }
    }

    fn check(&self) -> Result<Begun, Wrong> {
        let Base { revision, tail } = self.base;
        let begun = first_revision(self.epoch);
        for (key, stamp) in &self.beginning.whole {
            if stamp.changed == begun && !is_own(key, self.epoch) {
                return Err(self.wrong("this key must not change when an epoch begins", key));
            }
        }
        let mut held = self.applied_history.whole_at(revision);
        let mut first = None;
        // The rest of the log may begin with entries that other nodes committed, so try each revision in the tail.
        for up_to in revision..=revision + tail {
            if up_to > revision && !self.applied_history.advance(&mut held, up_to) {
                break;
            }
            match self.compare(&held, up_to) {
                Ok(()) if matches!(self.beginning.origins[0], Origin::Restore(_)) => {
                    return Ok(Begun::Restored);
                }
                Ok(()) if self.is_all(&held) => return Ok(Begun::Recovered),
                Ok(()) => first = Some(Ok(Begun::RecoveredMore)),
                Err(wrong) => {
                    first.get_or_insert(Err(wrong));
                }
            }
        }
        first.expect("there is a first state to compare with")
    }

    /// All keys except those that the epoch itself wrote when it began.
    fn inherited(&self) -> impl Iterator<Item = (&str, &Stamp)> {
        let begun = first_revision(self.epoch);
        let whole = self.beginning.whole.iter();
        let whole = whole.map(|(key, stamp)| (&**key, stamp));
        whole.filter(move |(_, stamp)| stamp.changed != begun)
    }

    /// Whether the epoch began with exactly this state.
    fn is_all(&self, held: &Whole) -> bool {
        let same = |(key, stamp): (&str, &Stamp)| held.get(key) == Some(stamp);
        let there = |key| self.beginning.whole.contains_key(key);
        self.inherited().all(same) && held.keys().all(there)
    }

    /// Compares the initial state with the store at a revision; the rest of the tail may follow.
    fn compare(&self, held: &Whole, up_to: Revision) -> Result<(), Wrong> {
        let last = self.base.revision + self.base.tail;
        let mut more = BTreeSet::new();
        for (key, stamp) in self.inherited() {
            if held.get(key) == Some(stamp) {
                continue;
            }
            if stamp.changed > last {
                return Err(self.wrong("this key is newer than the log", key));
            }
            if stamp.changed <= up_to {
                let why = if held.contains_key(key) {
                    "this key has a wrong value"
                } else {
                    "this key did not exist"
                };
                return Err(self.wrong(why, key));
            }
            if !self.may_be_written(key, up_to) {
                return Err(self.wrong("no client asked for this write", key));
            }
            more.insert(stamp.changed);
        }
        let mut room = last - up_to - more.len() as u64;
        for key in held.keys() {
            if self.beginning.whole.contains_key(key) {
                continue;
            }
            if room == 0 || !self.may_be_deleted(key, up_to) {
                return Err(self.wrong("this key is lost", key));
            }
            room -= 1;
        }
        Ok(())
    }

    /// All requests for this object, including those that concern several objects.
    fn requests_for<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Operation> {
        let asked = self.operations.iter();
        asked.filter(move |of| of.name == name || of.name.is_empty())
    }

    fn may_be_written(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED) else {
            return true;
        };
        let Some(state) = self.beginning.watched.get(name) else {
            return false;
        };
        // Written by `clients/writers.rs`; the name ends with the value.
        if name.starts_with("ack-") {
            let number = name.rsplit('-').next();
            return state.content.data.get("number").map(String::as_str) == number;
        }
        let mut bases: Vec<Content> = Vec::new();
        if let Some(was) = self.applied_history.at(up_to).get(name) {
            bases.push((*was.content).clone());
        }
        bases.extend(self.requests_for(name).filter_map(|of| match &of.request {
            Request::Create { content } | Request::Update { content, .. } => Some(content.clone()),
            _ => None,
        }));
        bases
            .iter()
            .any(|base| self.is_patched(name, base, &state.content))
    }

    /// Whether some of the clients' patches turn one content into the other.
    fn is_patched(&self, name: &str, base: &Content, content: &Content) -> bool {
        let patched = |key: &String, value: &String| {
            self.requests_for(name).any(|of| {
                matches!(&of.request, Request::Patch { member, value: new, .. } if member == key && new == value)
            })
        };
        let mut data = content.data.iter();
        base.labels == content.labels
            && base.data.get(MARK) == content.data.get(MARK)
            && base.data.keys().all(|key| content.data.contains_key(key))
            && data.all(|(key, value)| base.data.get(key) == Some(value) || patched(key, value))
    }

    /// Whether a client asked for this deletion. A deletion of several objects is planned from the committed state
    /// only, so the labels at `up_to` count.
    fn may_be_deleted(&self, key: &str, up_to: Revision) -> bool {
        let Some(name) = key.strip_prefix(WATCHED) else {
            return true;
        };
        let there = self.applied_history.at(up_to);
        let labels = there.get(name).map(|state| &state.content.labels);
        let deletes = |of: &Operation| match &of.request {
            Request::Delete => true,
            Request::DeleteAll { label, value } => {
                labels.is_some_and(|labels| labels.get(label) == Some(value))
            }
            _ => false,
        };
        // A successful response counts too, because it may have come from the new epoch.
        let done = |of: &Operation| matches!(of.answer, Answer::Unknown | Answer::Deleted);
        self.requests_for(name).any(|of| deletes(of) && done(of))
    }
}

#[cfg(test)]
#[path = "initial_states_tests.rs"]
mod tests;
