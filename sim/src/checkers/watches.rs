//! Checks all events that watchers received against etcd's guarantees for watches, as far as the Kubernetes protocol
//! can express these guarantees.
//!
//! A watch (a [`Chain`]) may continue over several connections (each a [`Leg`]). Together, the connections must deliver
//! exactly the selected changes since the watch began, each once and in order. This must hold whatever happens to
//! leaders, nodes and histories. A violation is reported under etcd's name for the guarantee (etcd.io/docs, KV API
//! guarantees, watch APIs):
//!
//! - Ordered, Unique, Atomic, Reliable: changes come in order of revision; none comes twice; those of one revision come
//!   together; none is missing.
//! - Resumable: a connection that begins after a revision continues without a gap, at any node. 410 Gone is a correct
//!   answer too: it ends the chain and the watcher starts a new one, so compaction during a run is checked as well.
//! - Bookmarkable: after a bookmark for a revision, no change of that revision or an earlier one comes.
//! - Filter: only selected objects come. An object that starts to match the selector is ADDED, one that stops matching
//!   is DELETED.
//! - IsCreate: ADDED comes only for objects that did not exist, or did not match, before.
//! - PrevKV: can be checked only for DELETED, because Kubernetes sends the previous object only there.

use kagero::store::Revision;

use std::collections::BTreeMap;

use crate::history::applied::{AppliedHistory, Change, Content, State};
use crate::history::{Chain, Leg, Line, Position};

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
pub struct Broken {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// Number of the watcher.
    pub watcher: usize,
    /// The watcher's selector.
    pub selector: Option<(String, String)>,
    /// The node that sent the event.
    pub node: String,
    /// The revision after which the connection began.
    pub after: Option<Revision>,
    /// The position of the event in the connection, from 1.
    pub number: usize,
    /// The event.
    pub sent: Line,
    /// The event that should have come.
    pub expected: Option<Line>,
}

/// Checks all chains; returns the number of events.
pub fn check(chains: &[Chain], applied_history: &AppliedHistory) -> Result<usize, Box<Broken>> {
    let mut lines = 0;
    for chain in chains {
        lines += ChainChecker::new(chain, applied_history).check()?;
    }
    Ok(lines)
}

/// Whether each watcher has received the last change that it selects.
pub fn have_caught_up(
    applied_history: &AppliedHistory,
    positions: &BTreeMap<usize, Position>,
) -> bool {
    positions.values().all(|Position { selector, revision }| {
        let mut missed = applied_history.changes(*revision, applied_history.newest());
        missed.all(|change| expected_event(change, selector.as_ref()).is_none())
    })
}

fn selects(selector: Option<&(String, String)>, content: &Content) -> bool {
    selector.is_none_or(|(label, value)| content.labels.get(label) == Some(value))
}

/// The event that a watcher should receive for a change, if any.
fn expected_event(change: &Change, selector: Option<&(String, String)>) -> Option<Line> {
    let selected = |state: &&State| selects(selector, &state.content);
    let previous = change.previous.as_ref().filter(selected);
    let current = change.current.as_ref().filter(selected);
    let make = |kind: fn(String, Revision, Content) -> Line, state: &State| {
        kind(
            change.name.clone(),
            change.revision,
            (*state.content).clone(),
        )
    };
    match (previous, current) {
        (None, None) => None,
        (None, Some(current)) => Some(make(Line::Added, current)),
        (Some(_), Some(current)) => Some(make(Line::Modified, current)),
        (Some(previous), None) => Some(make(Line::Deleted, previous)),
    }
}

fn name_and_revision(line: &Line) -> (Option<&str>, Revision) {
    match line {
        Line::Added(name, revision, _)
        | Line::Modified(name, revision, _)
        | Line::Deleted(name, revision, _) => (Some(name), *revision),
        Line::Bookmark(revision) | Line::InitialEnd(revision) => (None, *revision),
    }
}

struct ChainChecker<'a> {
    chain: &'a Chain,
    applied_history: &'a AppliedHistory,
    /// All events that should come after the chain's beginning, in order.
    expected: Vec<Line>,
    /// How many of the expected events have arrived.
    sent: usize,
    /// The highest revision that the watcher received. Before the first event, the revision after which the watch
    /// began.
    position: Revision,
}

impl<'a> ChainChecker<'a> {
    fn new(chain: &'a Chain, applied_history: &'a AppliedHistory) -> Self {
        Self {
            chain,
            applied_history,
            expected: Vec::new(),
            sent: 0,
            position: 0,
        }
    }

    fn check(mut self) -> Result<usize, Box<Broken>> {
        let mut lines = 0;
        let mut has_begun = false;
        for leg in &self.chain.legs {
            let mut initial = Vec::new();
            for (index, line) in leg.lines.iter().enumerate() {
                lines += 1;
                let wrong = |guarantee, expected| self.wrong(leg, index, guarantee, expected);
                match (leg.after, line) {
                    (Some(after), _) if !has_begun => {
                        self.begin(after);
                        has_begun = true;
                    }
                    (None, Line::Added(..)) if !has_begun => {
                        initial.push(line);
                        continue;
                    }
                    (None, Line::InitialEnd(revision)) if !has_begun => {
                        self.check_initial(*revision, &initial)
                            .map_err(|(guarantee, expected)| wrong(guarantee, expected))?;
                        self.begin(*revision);
                        has_begun = true;
                        continue;
                    }
                    (None, _) if !has_begun => return Err(wrong(Guarantee::IsCreate, None)),
                    _ => {}
                }
                self.check_event(line, index == 0)
                    .map_err(|(guarantee, expected)| self.wrong(leg, index, guarantee, expected))?;
            }
        }
        Ok(lines)
    }

    fn wrong(
        &self,
        leg: &Leg,
        index: usize,
        guarantee: Guarantee,
        expected: Option<Line>,
    ) -> Box<Broken> {
        Box::new(Broken {
            guarantee,
            watcher: self.chain.watcher,
            selector: self.chain.selector.clone(),
            node: leg.node.clone(),
            after: leg.after,
            number: index + 1,
            sent: leg.lines[index].clone(),
            expected,
        })
    }

    fn begin(&mut self, after: Revision) {
        let changes = self
            .applied_history
            .changes(after, self.applied_history.newest());
        let selector = self.chain.selector.as_ref();
        self.expected = changes
            .filter_map(|change| expected_event(change, selector))
            .collect();
        self.position = after;
    }

    fn check_event(
        &mut self,
        line: &Line,
        is_first: bool,
    ) -> Result<(), (Guarantee, Option<Line>)> {
        let expected = self.expected.get(self.sent);
        let (_, revision) = name_and_revision(line);
        if let Line::Bookmark(_) | Line::InitialEnd(_) = line {
            let missed = expected.filter(|expected| name_and_revision(expected).1 <= revision);
            if missed.is_some() || revision < self.position {
                return Err((Guarantee::Bookmarkable, missed.cloned()));
            }
        } else if expected == Some(line) {
            self.sent += 1;
        } else {
            return Err((self.violated_guarantee(line, is_first), expected.cloned()));
        }
        self.position = revision;
        Ok(())
    }

    /// The guarantee that a wrong event violates.
    fn violated_guarantee(&self, line: &Line, is_first: bool) -> Guarantee {
        let (name, revision) = name_and_revision(line);
        let is_same_change = |expected: &&Line| name_and_revision(expected) == (name, revision);
        if self.expected[..self.sent].iter().any(|sent| sent == line) {
            return Guarantee::Unique;
        }
        if revision < self.position {
            return Guarantee::Ordered;
        }
        match (
            self.expected[self.sent..].iter().find(is_same_change),
            self.expected.get(self.sent),
        ) {
            (None, _) => Guarantee::Filter,
            (Some(expected), Some(next)) if expected == next => match (expected, line) {
                (Line::Deleted(..), Line::Deleted(..)) => Guarantee::PrevKv,
                (Line::Added(..), Line::Added(..)) | (Line::Modified(..), Line::Modified(..)) => {
                    Guarantee::Reliable
                }
                _ => Guarantee::IsCreate,
            },
            (Some(_), Some(next)) if name_and_revision(next).1 == self.position => {
                Guarantee::Atomic
            }
            (Some(_), _) if is_first => Guarantee::Resumable,
            (Some(_), _) => Guarantee::Reliable,
        }
    }

    /// Checks that the initial objects are those of a single revision.
    fn check_initial(
        &self,
        revision: Revision,
        sent: &[&Line],
    ) -> Result<(), (Guarantee, Option<Line>)> {
        let objects = self.applied_history.at(revision);
        let selector = self.chain.selector.as_ref();
        let selected = objects
            .iter()
            .filter(|(_, state)| selects(selector, &state.content));
        let expected: Vec<Line> = selected
            .map(|(name, state)| {
                let content = (*state.content).clone();
                Line::Added((*name).to_owned(), state.revision, content)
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
