//! Linearizability of the store as HTTP clients see it, checked over the whole history with the help of revisions.
//!
//! Every answer tells, directly or indirectly, at which revision the request took effect, and [`AppliedHistory`] has
//! the store at each revision. So the checker need not search for an order of the requests.
//!
//! Each request must take effect between two revisions. The `floor` is the newest revision that any client knew before
//! the request was sent. The `ceiling` is the revision just before the earliest write that was sent after the answer
//! arrived. The answer must match the store at a revision in this range. Requests without an answer are not checked,
//! and do not limit the range of other requests.
//!
//! Definition: Herlihy and Wing, Linearizability: a correctness condition for concurrent objects, 1990.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kagero_store::Revision;

use crate::clients::contenders::{MARK_KEY, POOL_LABEL};
use crate::history::applied::{AppliedHistory, Content, ObjectState};
use crate::history::epochs::{epoch_of, first_revision};
use crate::history::{Answer, Moment, Operation, Request};

/// No order of the requests explains an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not linearizable: {why}: {operation:?}, which took effect after revision {floor} and up to {ceiling}"
)]
pub struct NotLinearizable {
    /// What is wrong.
    pub why: &'static str,
    /// The request.
    pub operation: Box<Operation>,
    /// The newest revision that any client knew before the request was sent.
    pub floor: Revision,
    /// The newest possible revision when the answer was read.
    pub ceiling: Revision,
}

/// The state of one object, from revision `valid_from` until its next version.
struct ObjectVersion {
    valid_from: Revision,
    /// The revision of the object's last change. It equals `valid_from`, except for the state with which an epoch
    /// began. (A new epoch begins when the cluster recovers from a disaster. Its objects keep their old revisions.)
    mod_revision: Revision,
    /// `None` if the object does not exist.
    content: Option<Rc<Content>>,
}

/// All states of one object, in order.
type StateHistory = Vec<ObjectVersion>;

/// Checks all requests.
pub fn check(
    operations: &[Operation],
    applied_history: &AppliedHistory,
) -> Result<(), NotLinearizable> {
    let state_histories = state_histories(applied_history);
    let bounds = RevisionBounds::new(operations);
    let checker = RequestChecker {
        state_histories,
        applied_history,
    };
    let mut written_revisions = BTreeSet::new();
    // The acknowledged deletions of each object, as (ceiling, floor, operation).
    let mut deletions: BTreeMap<&str, Vec<(Revision, Revision, &Operation)>> = BTreeMap::new();
    for operation in operations {
        let (floor, ceiling) = bounds.floor_and_ceiling(operation, applied_history.newest());
        let violation = |why| NotLinearizable {
            why,
            operation: Box::new(operation.clone()),
            floor,
            ceiling,
        };
        checker
            .check(operation, floor, ceiling)
            .map_err(violation)?;
        match &operation.answer {
            Answer::Written(revision, _) if !written_revisions.insert(*revision) => {
                return Err(violation("two writes have the same revision"));
            }
            Answer::Deleted if operation.request == Request::Delete => {
                let object_deletions = deletions.entry(&operation.name).or_default();
                object_deletions.push((ceiling, floor, operation));
            }
            _ => {}
        }
    }
    for (name, acknowledged_deletions) in deletions {
        checker.check_deletions(name, acknowledged_deletions)?;
    }
    checker.check_refused_writes(operations)
}

/// The states of each object, in order.
fn state_histories(applied_history: &AppliedHistory) -> BTreeMap<String, StateHistory> {
    let mut state_histories: BTreeMap<String, StateHistory> = BTreeMap::new();
    for change in applied_history.all_changes() {
        let content = change.current.as_ref().map(|state| state.content.clone());
        let states = state_histories.entry(change.name.clone()).or_default();
        states.push(ObjectVersion {
            valid_from: change.revision,
            mod_revision: change.revision,
            content,
        });
    }
    for (epoch_start, initial_state) in applied_history.initial_states() {
        for name in initial_state.keys() {
            state_histories.entry(name.clone()).or_default();
        }
        for (name, states) in &mut state_histories {
            let state = initial_state.get(name);
            let next = states.partition_point(|version| version.valid_from <= *epoch_start);
            let previous_content = next
                .checked_sub(1)
                .and_then(|last| states[last].content.as_ref());
            if previous_content.is_none() && state.is_none() {
                continue;
            }
            // An epoch acknowledges the writes of the log's tail, which no replica has applied, with their own revisions.
            let is_of_tail = |revision: &Revision| {
                let end = first_revision(epoch_of(*revision) + 1) - 1;
                applied_history.newest_up_to(end) < *revision
                    && states[..next].iter().all(|it| it.valid_from < *revision)
            };
            let written = state.map(|state| state.revision).filter(is_of_tail);
            let version = ObjectVersion {
                valid_from: written.unwrap_or(*epoch_start),
                mod_revision: state.map_or(*epoch_start, |state| state.revision),
                content: state.map(|state| state.content.clone()),
            };
            states.insert(next, version);
        }
    }
    state_histories
}

/// The revisions between which each request took effect.
struct RevisionBounds {
    /// One entry per answer, sorted by time: when the answer arrived, and the newest revision that any client knew
    /// then.
    newest_known: Vec<(Moment, Revision)>,
    /// One entry per write, sorted by time: when the write was sent, and the oldest revision of all writes sent then or
    /// later.
    oldest_later_write: Vec<(Moment, Revision)>,
}

impl RevisionBounds {
    fn new(operations: &[Operation]) -> Self {
        let mut newest_known: Vec<(Moment, Revision)> = operations
            .iter()
            .filter_map(|operation| match &operation.answer {
                Answer::Written(revision, _)
                | Answer::Found(revision, _)
                | Answer::Listed(revision, _) => Some((operation.returned, *revision)),
                _ => None,
            })
            .collect();
        newest_known.sort_unstable();
        let mut newest = 0;
        for (_, revision) in &mut newest_known {
            newest = newest.max(*revision);
            *revision = newest;
        }
        let mut oldest_later_write: Vec<(Moment, Revision)> = operations
            .iter()
            .filter_map(|operation| match &operation.answer {
                Answer::Written(revision, _) => Some((operation.called, *revision)),
                _ => None,
            })
            .collect();
        oldest_later_write.sort_unstable();
        let mut oldest = Revision::MAX;
        for (_, revision) in oldest_later_write.iter_mut().rev() {
            oldest = oldest.min(*revision);
            *revision = oldest;
        }
        Self {
            newest_known,
            oldest_later_write,
        }
    }

    /// The floor and the ceiling of a request. If no write was sent after the answer, the ceiling is `newest`.
    fn floor_and_ceiling(&self, operation: &Operation, newest: Revision) -> (Revision, Revision) {
        let before = self
            .newest_known
            .partition_point(|(moment, _)| *moment < operation.called);
        let floor = before
            .checked_sub(1)
            .map_or(0, |last| self.newest_known[last].1);
        let after = self
            .oldest_later_write
            .partition_point(|(moment, _)| *moment < operation.returned);
        let next = self
            .oldest_later_write
            .get(after)
            .map(|(_, revision)| revision - 1);
        (floor, next.unwrap_or(newest))
    }
}

struct RequestChecker<'a> {
    state_histories: BTreeMap<String, StateHistory>,
    applied_history: &'a AppliedHistory,
}

impl RequestChecker<'_> {
    fn states_of(&self, name: &str) -> &[ObjectVersion] {
        self.state_histories.get(name).map_or(&[], Vec::as_slice)
    }

    /// The state of an object at a revision, as (revision of its last change, content).
    fn state_at(&self, name: &str, revision: Revision) -> (Revision, Option<&Content>) {
        let states = self.states_of(name);
        let after = states.partition_point(|version| version.valid_from <= revision);
        let last = after.checked_sub(1).map(|last| &states[last]);
        last.map_or((0, None), |version| {
            (version.mod_revision, version.content.as_deref())
        })
    }

    /// Whether an epoch began with this state of an object. Such a state may be missing from the applied changes: an
    /// epoch continues from the log of a surviving node, and the uncommitted entries of that log take effect too.
    fn is_initial_state(&self, name: &str, mod_revision: Revision, content: &Content) -> bool {
        let is_same =
            |state: &ObjectState| state.revision == mod_revision && *state.content == *content;
        let mut initial_states = self.applied_history.initial_states().values();
        initial_states.any(|initial_state| initial_state.get(name).is_some_and(is_same))
    }

    /// Whether `condition` was true for an object at some revision from `floor` to `ceiling`.
    fn was_ever_true(
        &self,
        name: &str,
        floor: Revision,
        ceiling: Revision,
        condition: impl Fn(Revision, Option<&Content>) -> bool,
    ) -> bool {
        let (mod_revision, content) = self.state_at(name, floor);
        let mut later_versions = self
            .states_of(name)
            .iter()
            .filter(|version| version.valid_from > floor && version.valid_from <= ceiling);
        condition(mod_revision, content)
            || later_versions
                .any(|version| condition(version.mod_revision, version.content.as_deref()))
    }

    fn check(
        &self,
        operation: &Operation,
        floor: Revision,
        ceiling: Revision,
    ) -> Result<(), &'static str> {
        let name = operation.name.as_str();
        match (&operation.answer, &operation.request) {
            // `check_deletions` checks the deletions of single objects. A deletion of several objects is not checked,
            // because its answer has no revision.
            (Answer::Unknown | Answer::Deleted, _) => Ok(()),
            (Answer::Written(revision, content), request) => {
                if *revision <= floor || *revision > ceiling {
                    return Err("a write did not take effect between request and answer");
                }
                self.check_written(name, *revision, content, request)
            }
            (Answer::Found(revision, content), _) => {
                let (mod_revision, stored) = self.state_at(name, *revision);
                let was_stored = mod_revision == *revision && stored == Some(content);
                if !was_stored && !self.is_initial_state(name, *revision, content) {
                    return Err("the object never had the content that was read");
                }
                if *revision > ceiling {
                    return Err("the object was read before it was written");
                }
                let is_the_returned_version =
                    |mod_revision, _: Option<&Content>| mod_revision == *revision;
                let is_fresh = self.was_ever_true(name, floor, ceiling, is_the_returned_version);
                is_fresh.then_some(()).ok_or("a stale read")
            }
            (Answer::Listed(revision, items), _) => {
                if *revision < floor || *revision > ceiling {
                    return Err("a list did not take effect between request and answer");
                }
                self.check_list(*revision, items)
            }
            (Answer::Missing, _) => {
                let is_absent = |_, content: Option<&Content>| content.is_none();
                let is_possible = self.was_ever_true(name, floor, ceiling, is_absent);
                is_possible
                    .then_some(())
                    .ok_or("not found, but the object existed the whole time")
            }
            (Answer::Exists, _) => {
                let is_present = |_, content: Option<&Content>| content.is_some();
                let is_possible = self.was_ever_true(name, floor, ceiling, is_present);
                is_possible
                    .then_some(())
                    .ok_or("already exists, but the object was missing the whole time")
            }
            (
                Answer::Conflict,
                Request::Update { base, .. }
                | Request::Patch {
                    base: Some(base), ..
                },
            ) => {
                let has_changed = |mod_revision, content: Option<&Content>| {
                    content.is_none() || mod_revision != *base
                };
                let is_possible = self.was_ever_true(name, floor, ceiling, has_changed);
                is_possible
                    .then_some(())
                    .ok_or("a conflict, but the object was at the base revision the whole time")
            }
            (Answer::Conflict, _) => Err("a request without a precondition got a conflict"),
        }
    }

    fn check_written(
        &self,
        name: &str,
        revision: Revision,
        content: &Content,
        request: &Request,
    ) -> Result<(), &'static str> {
        let (mod_revision, stored) = self.state_at(name, revision);
        if mod_revision != revision || stored != Some(content) {
            return Err("an acknowledged write is not in the replicas' history");
        }
        let (previous_revision, previous_content) = self.state_at(name, revision - 1);
        match (request, previous_content) {
            (Request::Create { content: wanted }, None) if wanted == content => Ok(()),
            (Request::Create { .. }, None) | (Request::Update { .. }, Some(_))
                if !is_requested_content(request, content) =>
            {
                Err("the written content is not what the client sent")
            }
            (Request::Update { base, .. }, Some(_)) if *base == previous_revision => Ok(()),
            (Request::Update { .. }, _) => {
                Err("a lost update: replaced an object that was not at the base revision")
            }
            (
                Request::Patch {
                    base: Some(base), ..
                },
                _,
            ) if *base != previous_revision => {
                Err("a lost update: patched an object that was not at the base revision")
            }
            (Request::Patch { key, value, .. }, Some(previous_content)) => {
                let mut wanted = previous_content.clone();
                wanted.data.insert(key.clone(), value.clone());
                let is_expected = wanted == *content;
                is_expected
                    .then_some(())
                    .ok_or("a patch changed more than it should")
            }
            _ => Err("the previous state did not allow this write"),
        }
    }

    /// Compares a list with the store at the list's revision. Clients list only the objects that have `POOL_LABEL`.
    fn check_list(
        &self,
        revision: Revision,
        items: &[(String, Revision, Content)],
    ) -> Result<(), &'static str> {
        let listed: BTreeMap<&str, (Revision, &Content)> = items
            .iter()
            .map(|(name, mod_revision, content)| (name.as_str(), (*mod_revision, content)))
            .collect();
        let stored: BTreeMap<&str, (Revision, &Content)> = self
            .state_histories
            .keys()
            .filter_map(|name| {
                let (mod_revision, content) = self.state_at(name, revision);
                Some((name.as_str(), (mod_revision, content?)))
            })
            .filter(|(_, (_, content))| {
                content
                    .labels
                    .get(POOL_LABEL.0)
                    .is_some_and(|v| v == POOL_LABEL.1)
            })
            .collect();
        (listed == stored)
            .then_some(())
            .ok_or("a list differs from the store at its revision")
    }

    /// Checks that each acknowledged delete request has its own removal of the object from the store. The removal must
    /// happen between the request and its answer. The requests that were answered first are matched with the earliest
    /// removals. Each request is given as (ceiling, floor, operation).
    fn check_deletions(
        &self,
        name: &str,
        mut acknowledged_deletions: Vec<(Revision, Revision, &Operation)>,
    ) -> Result<(), NotLinearizable> {
        acknowledged_deletions.sort_by_key(|(ceiling, floor, _)| (*ceiling, *floor));
        let states = self.states_of(name);
        let mut removals: BTreeSet<Revision> = states
            .iter()
            .enumerate()
            .filter(|(_, version)| version.content.is_none())
            // An object that is missing at the start of an epoch may have been lost. If that epoch has a later write than
            // the object's last, it was deleted in the log's tail, which no replica has applied.
            .filter(|(index, version)| {
                let initial_states = self.applied_history.initial_states();
                initial_states.get(&version.valid_from).is_none_or(|kept| {
                    let last = &states[index - 1];
                    kept.values().any(|it| it.revision > last.mod_revision)
                })
            })
            .map(|(_, version)| version.valid_from)
            .collect();
        for (ceiling, floor, operation) in acknowledged_deletions {
            let first = removals.range(floor + 1..).next().copied();
            let Some(removal) = first.filter(|removal| *removal <= ceiling) else {
                return Err(NotLinearizable {
                    why: "a deletion was acknowledged but did not happen",
                    operation: Box::new(operation.clone()),
                    floor,
                    ceiling,
                });
            };
            removals.remove(&removal);
        }
        Ok(())
    }

    /// Checks that no refused write took effect. A write is recognized by its mark, a text that no other request
    /// writes.
    fn check_refused_writes(&self, operations: &[Operation]) -> Result<(), NotLinearizable> {
        let contents = self
            .applied_history
            .all_changes()
            .filter_map(|change| change.current.as_ref());
        let written_marks: BTreeSet<&str> = contents
            .flat_map(|state| state.content.data.values().map(String::as_str))
            .collect();
        let was_refused_but_written = |operation: &&Operation| {
            let answer = &operation.answer;
            matches!(answer, Answer::Missing | Answer::Exists | Answer::Conflict)
                && mark(&operation.request).is_some_and(|mark| written_marks.contains(mark))
        };
        match operations.iter().find(was_refused_but_written) {
            None => Ok(()),
            Some(operation) => Err(NotLinearizable {
                why: "a write was refused but took effect",
                operation: Box::new(operation.clone()),
                floor: 0,
                ceiling: self.applied_history.newest(),
            }),
        }
    }
}

fn is_requested_content(request: &Request, written: &Content) -> bool {
    matches!(request, Request::Create { content } | Request::Update { content, .. } if content == written)
}

/// The mark of a request: a text that no other request writes, so that it identifies the write in the store.
pub(super) fn mark(request: &Request) -> Option<&str> {
    match request {
        Request::Create { content } | Request::Update { content, .. } => {
            content.data.get(MARK_KEY).map(String::as_str)
        }
        Request::Patch { value, .. } => Some(value),
        _ => None,
    }
}

#[cfg(test)]
#[path = "linearizable_tests.rs"]
mod tests;
