//! Checks all events that watchers received against etcd's guarantees for watches, as far as the Kubernetes protocol
//! can express these guarantees.
//!
//! A [`Watch`] may continue over several [`Connection`]s. Together, the connections must deliver all changes that match
//! the watch's selector and happened after the watch began, each once and in order. This must hold even if leaders
//! change, nodes die and old changes are compacted. A violation is reported under etcd's name for the guarantee
//! (etcd.io/docs, KV API guarantees, watch APIs):
//!
//! - Ordered: changes come in order of revision.
//! - Unique: no change comes twice.
//! - Atomic: the changes of one revision come together.
//! - Reliable: no change is missing.
//! - Resumable: a connection that begins after a revision continues without a gap, at any node. After a compaction,
//!   410 Gone is a correct answer too. That answer ends the watch, and the watcher starts a new watch.
//! - Bookmarkable: after a bookmark for a revision, no change of that revision or an earlier one is sent.
//! - Filter: only selected objects are sent. An object that starts to match the selector is ADDED. An object that
//!   stops matching is DELETED.
//! - IsCreate: ADDED is sent only for objects that did not exist, or did not match, before.
//! - PrevKV: a DELETED event contains the object's previous state. Other Kubernetes events do not contain that state.

use std::collections::BTreeMap;

use kagero_store::Revision;

use crate::history::applied::{AppliedHistory, Change, Content, ObjectState};
use crate::history::{Connection, Watch, WatchEvent, WatcherPosition};

/// One of etcd's guarantees for watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the module's documentation explains them")]
pub enum Guarantee {
    Filter,
    Ordered,
    Unique,
    Atomic,
    Bookmarkable,
    Resumable,
    Reliable,
    IsCreate,
    PrevKv,
}

/// A watcher received a wrong event, or missed one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "watch promise {guarantee:?} broken: watcher {watcher} (selector {selector:?}) at {node}, line {number} of a \
     connection from {after:?}: sent {sent:?}, expected {expected:?}"
)]
pub struct BrokenGuarantee {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// Number of the watcher.
    pub watcher: usize,
    /// The watcher's selector: the key and value of a label.
    pub selector: Option<(String, String)>,
    /// The node that sent the event.
    pub node: String,
    /// The revision after which the connection began.
    pub after: Option<Revision>,
    /// The position of the event in the connection, from 1.
    pub number: usize,
    /// The event that the node sent.
    pub sent: WatchEvent,
    /// The event that should have come.
    pub expected: Option<WatchEvent>,
}

/// Checks all watches; returns the number of events.
pub fn check(
    watches: &[Watch],
    applied_history: &AppliedHistory,
) -> Result<usize, Box<BrokenGuarantee>> {
    let mut event_count = 0;
    for watch in watches {
        event_count += WatchChecker::new(watch, applied_history).check()?;
    }
    Ok(event_count)
}

/// Whether each watcher has received the last change that matches its selector. The key of `positions` is the watcher's
/// number.
pub fn have_caught_up(
    applied_history: &AppliedHistory,
    positions: &BTreeMap<usize, WatcherPosition>,
) -> bool {
    positions
        .values()
        .all(|WatcherPosition { selector, revision }| {
            let mut missed_changes = applied_history.changes(*revision, applied_history.newest());
            missed_changes.all(|change| expected_event(change, selector.as_ref()).is_none())
        })
}

fn selects(selector: Option<&(String, String)>, content: &Content) -> bool {
    selector.is_none_or(|(label, value)| content.labels.get(label) == Some(value))
}

/// The event that a watcher should receive for a change, if any.
fn expected_event(change: &Change, selector: Option<&(String, String)>) -> Option<WatchEvent> {
    let is_selected = |state: &&ObjectState| selects(selector, &state.content);
    let previous = change.previous.as_ref().filter(is_selected);
    let current = change.current.as_ref().filter(is_selected);
    let make_event = |kind: fn(String, Revision, Content) -> WatchEvent, state: &ObjectState| {
        kind(
            change.name.clone(),
            change.revision,
            (*state.content).clone(),
        )
    };
    match (previous, current) {
        (None, None) => None,
        (None, Some(current)) => Some(make_event(WatchEvent::Added, current)),
        (Some(_), Some(current)) => Some(make_event(WatchEvent::Modified, current)),
        (Some(previous), None) => Some(make_event(WatchEvent::Deleted, previous)),
    }
}

fn name_and_revision(event: &WatchEvent) -> (Option<&str>, Revision) {
    match event {
        WatchEvent::Added(name, revision, _)
        | WatchEvent::Modified(name, revision, _)
        | WatchEvent::Deleted(name, revision, _) => (Some(name), *revision),
        WatchEvent::Bookmark(revision) | WatchEvent::InitialEnd(revision) => (None, *revision),
    }
}

struct WatchChecker<'a> {
    watch: &'a Watch,
    applied_history: &'a AppliedHistory,
    /// All events that should come after the watch's beginning, in order.
    expected: Vec<WatchEvent>,
    /// How many of the expected events have arrived.
    received_count: usize,
    /// The highest revision that the watcher received. Before the first event, the revision after which the watch
    /// began.
    position: Revision,
}

impl<'a> WatchChecker<'a> {
    fn new(watch: &'a Watch, applied_history: &'a AppliedHistory) -> Self {
        Self {
            watch,
            applied_history,
            expected: Vec::new(),
            received_count: 0,
            position: 0,
        }
    }

    fn check(mut self) -> Result<usize, Box<BrokenGuarantee>> {
        let mut event_count = 0;
        let mut has_begun = false;
        for connection in &self.watch.connections {
            let mut initial_events = Vec::new();
            for (index, event) in connection.events.iter().enumerate() {
                event_count += 1;
                let violation =
                    |guarantee, expected| self.violation(connection, index, guarantee, expected);
                // A watch begins either after a given revision, or with one ADDED event for each existing object.
                // In the second case, `InitialEnd` follows these events and gives the revision.
                match (connection.after, event) {
                    (Some(after), _) if !has_begun => {
                        self.begin(after);
                        has_begun = true;
                    }
                    (None, WatchEvent::Added(..)) if !has_begun => {
                        initial_events.push(event);
                        continue;
                    }
                    (None, WatchEvent::InitialEnd(revision)) if !has_begun => {
                        self.check_initial_events(*revision, &initial_events)
                            .map_err(|(guarantee, expected)| violation(guarantee, expected))?;
                        self.begin(*revision);
                        has_begun = true;
                        continue;
                    }
                    (None, _) if !has_begun => return Err(violation(Guarantee::IsCreate, None)),
                    _ => {}
                }
                self.check_event(event, index == 0)
                    .map_err(|(guarantee, expected)| {
                        self.violation(connection, index, guarantee, expected)
                    })?;
            }
        }
        Ok(event_count)
    }

    fn violation(
        &self,
        connection: &Connection,
        index: usize,
        guarantee: Guarantee,
        expected: Option<WatchEvent>,
    ) -> Box<BrokenGuarantee> {
        Box::new(BrokenGuarantee {
            guarantee,
            watcher: self.watch.watcher,
            selector: self.watch.selector.clone(),
            node: connection.node.clone(),
            after: connection.after,
            number: index + 1,
            sent: connection.events[index].clone(),
            expected,
        })
    }

    /// Computes the expected events for a watch that begins after this revision.
    fn begin(&mut self, after: Revision) {
        let changes = self
            .applied_history
            .changes(after, self.applied_history.newest());
        let selector = self.watch.selector.as_ref();
        self.expected = changes
            .filter_map(|change| expected_event(change, selector))
            .collect();
        self.position = after;
    }

    /// Checks the next event. An error names the violated guarantee, and the event that was expected.
    fn check_event(
        &mut self,
        event: &WatchEvent,
        is_first_of_connection: bool,
    ) -> Result<(), (Guarantee, Option<WatchEvent>)> {
        let expected = self.expected.get(self.received_count);
        let (_, revision) = name_and_revision(event);
        if let WatchEvent::Bookmark(_) | WatchEvent::InitialEnd(_) = event {
            let missed_event =
                expected.filter(|expected| name_and_revision(expected).1 <= revision);
            if missed_event.is_some() || revision < self.position {
                return Err((Guarantee::Bookmarkable, missed_event.cloned()));
            }
        } else if expected == Some(event) {
            self.received_count += 1;
        } else {
            return Err((
                self.violated_guarantee(event, is_first_of_connection),
                expected.cloned(),
            ));
        }
        self.position = revision;
        Ok(())
    }

    /// The guarantee that a wrong event violates.
    fn violated_guarantee(&self, event: &WatchEvent, is_first_of_connection: bool) -> Guarantee {
        let (name, revision) = name_and_revision(event);
        let is_same_change =
            |expected: &&WatchEvent| name_and_revision(expected) == (name, revision);
        if self.expected[..self.received_count]
            .iter()
            .any(|sent| sent == event)
        {
            return Guarantee::Unique;
        }
        if revision < self.position {
            return Guarantee::Ordered;
        }
        let outstanding_events = &self.expected[self.received_count..];
        let expected_for_same_change = outstanding_events.iter().find(is_same_change);
        match (expected_for_same_change, outstanding_events.first()) {
            (None, _) => Guarantee::Filter,
            (Some(expected), Some(next)) if expected == next => match (expected, event) {
                (WatchEvent::Deleted(..), WatchEvent::Deleted(..)) => Guarantee::PrevKv,
                (WatchEvent::Added(..), WatchEvent::Added(..))
                | (WatchEvent::Modified(..), WatchEvent::Modified(..)) => Guarantee::Reliable,
                _ => Guarantee::IsCreate,
            },
            (Some(_), Some(next)) if name_and_revision(next).1 == self.position => {
                Guarantee::Atomic
            }
            (Some(_), _) if is_first_of_connection => Guarantee::Resumable,
            (Some(_), _) => Guarantee::Reliable,
        }
    }

    /// Checks that the initial events contain exactly the selected objects that existed at `revision`.
    fn check_initial_events(
        &self,
        revision: Revision,
        sent: &[&WatchEvent],
    ) -> Result<(), (Guarantee, Option<WatchEvent>)> {
        let objects = self.applied_history.objects_at(revision);
        let selector = self.watch.selector.as_ref();
        let selected = objects
            .iter()
            .filter(|(_, state)| selects(selector, &state.content));
        let expected: Vec<WatchEvent> = selected
            .map(|(name, state)| {
                let content = (*state.content).clone();
                WatchEvent::Added((*name).to_owned(), state.revision, content)
            })
            .collect();
        if let Some(expected) = expected.iter().find(|expected| !sent.contains(expected)) {
            return Err((Guarantee::Reliable, Some(expected.clone())));
        }
        if expected.len() != sent.len() {
            return Err((Guarantee::Filter, None));
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "watches_tests.rs"]
mod tests;
