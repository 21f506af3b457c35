//! Maps committed changes to the keys that must be reconciled. Each controller returns the keys that a change affects.
//!
//! Changes are processed one after another, with a pause every few milliseconds so that Raft can run. In a large
//! cluster this happens on another thread ([`MapJob`]), because one pod may have to be compared with the selectors
//! of ten thousand Services.
//!
//! Two searches run in small steps, so that they do not delay other changes. The first finds the dependents of a
//! deleted owner, of which there may be a hundred thousand. The second has the lowest priority, and finds the
//! ReplicaSets that may adopt a pod without an owner. In a namespace with ten thousand ReplicaSets it takes as long as
//! all other work together.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use tokio::time::Instant;

use super::ASKING_MAX;
use crate::control::{Controller, DEPENDENTS_MAX, WorkQueue};
use crate::env::workers::contain;
use crate::resource::cache::Change;
use crate::resource::{Cache, ObjectKey};

/// The queue of each controller, in the order of the controllers.
type Queues = [WorkQueue<ObjectKey>];

/// The changes and searches that have not been mapped to keys yet.
#[derive(Default)]
pub(super) struct PendingChanges {
    changes: VecDeque<Arc<Vec<Change>>>,
    /// The number of changes in the first batch that are already processed.
    asked: usize,
    /// Whether another thread is processing changes right now.
    is_mapping: bool,
    /// Owners whose dependents are to be reconciled, each with the number of the controller that finds them.
    owners: WorkQueue<(usize, String)>,
    /// The owner whose dependents are being queued, and the last dependent that was queued.
    following: Option<((usize, String), Option<ObjectKey>)>,
    /// Objects without an owner, each with the number of the controller that may adopt it.
    free: WorkQueue<(usize, ObjectKey)>,
    /// The object whose adopters are being searched, and where the search continues.
    search: Option<((usize, ObjectKey), Option<ObjectKey>)>,
}

/// A batch of changes to map to keys on another thread.
pub(super) struct MapJob {
    controllers: Arc<Vec<Box<dyn Controller>>>,
    cache: Cache,
    changes: Arc<Vec<Change>>,
    /// The number of changes in the batch that are already processed.
    asked: usize,
}

/// The keys that the controllers returned for several changes.
#[derive(Default)]
pub(super) struct MappedKeys {
    /// The number of changes.
    asked: usize,
    answers: Vec<ControllerKeys>,
}

/// The keys that one controller returned for one change.
struct ControllerKeys {
    controller: usize,
    keys: Vec<ObjectKey>,
    owner: Option<String>,
    /// The changed object, if the controller may adopt it.
    free: Option<ObjectKey>,
}

/// Another thread has finished mapping changes to keys.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ChangesMapped {
    pub(super) leadership: u64,
    pub(super) answers: MappedKeys,
}

/// Asks all controllers which keys a change affects.
fn ask(controllers: &[Box<dyn Controller>], cache: &Cache, change: &Change) -> Vec<ControllerKeys> {
    let ask = |at: usize| {
        let controller = &controllers[at];
        // An object that makes a controller panic must not crash one leader after another. The panic is logged.
        let asked = contain(|| ControllerKeys {
            controller: at,
            keys: controller.keys_for(change, cache),
            owner: controller.owner(change, cache),
            free: controller
                .may_adopt(change, cache)
                .then(|| change.key.clone()),
        });
        asked.ok()
    };
    (0..controllers.len()).filter_map(ask).collect()
}

impl MapJob {
    /// Processes at least one change, and continues until [`ASKING_MAX`] has passed.
    pub(super) fn ask(self) -> MappedKeys {
        let (began, mut answers) = (Instant::now(), MappedKeys::default());
        for change in self.changes.iter().skip(self.asked) {
            answers.asked += 1;
            let keys_by_controller = ask(&self.controllers, &self.cache, change);
            answers.answers.extend(keys_by_controller);
            if began.elapsed() >= ASKING_MAX {
                break;
            }
        }
        answers
    }
}

/// Whether a change may permit objects in its namespace that were refused before.
fn is_permission(change: &Change) -> bool {
    matches!(change.prefix.as_str(), "limitranges" | "resourcequotas")
}

impl PendingChanges {
    /// Adds newly committed changes. Retries keys whose writes were rejected, if these changes may allow the writes.
    pub(super) fn add(&mut self, changes: Arc<Vec<Change>>, queues: &mut Queues) {
        let permissions = changes.iter().filter(|change| is_permission(change));
        let namespaces: BTreeSet<&str> = permissions.map(|c| &*c.key.namespace).collect();
        if !namespaces.is_empty() {
            let queues = queues.iter_mut();
            queues.for_each(|queue| queue.retry(|key| namespaces.contains(&*key.namespace)));
        }
        self.changes.push_back(changes);
    }

    /// Whether there is nothing to process right now.
    pub(super) fn is_empty(&self) -> bool {
        let is_asked = self.changes.is_empty() || self.is_mapping;
        is_asked && self.owners.is_empty() && self.free.is_empty()
    }

    /// Returns the batch that contains the next change. That change is at index `asked`.
    fn next(&mut self) -> Option<Arc<Vec<Change>>> {
        while !self.is_mapping {
            let changes = self.changes.front()?;
            if self.asked < changes.len() {
                return Some(changes.clone());
            }
            self.changes.pop_front();
            self.asked = 0;
        }
        None
    }

    /// Queues the keys that the next change concerns. False if there is no change left.
    pub(super) fn ask(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        let Some(changes) = self.next() else {
            return false;
        };
        let answers = ask(controllers, cache, &changes[self.asked]);
        self.asked += 1;
        self.queue(answers, queues);
        true
    }

    /// Returns the next batch for another thread. The caller must pass the result to [`Self::answered`].
    pub(super) fn questions(
        &mut self,
        controllers: &Arc<Vec<Box<dyn Controller>>>,
        cache: &Cache,
    ) -> Option<MapJob> {
        let changes = self.next()?;
        self.is_mapping = true;
        Some(MapJob {
            controllers: controllers.clone(),
            cache: cache.clone(),
            changes,
            asked: self.asked,
        })
    }

    /// Queues the keys that the other thread has found.
    pub(super) fn answered(&mut self, answers: MappedKeys, queues: &mut Queues) {
        self.is_mapping = false;
        // No answers means that the thread failed. Skip the change, so that it does not cause the same failure again.
        self.asked += answers.asked.max(1);
        self.queue(answers.answers, queues);
    }

    fn queue(&mut self, answers: Vec<ControllerKeys>, queues: &mut Queues) {
        for answer in answers {
            let at = answer.controller;
            if let Some(owner) = answer.owner {
                self.owners.add((at, owner));
            }
            for key in answer.keys {
                queues[at].add(key);
            }
            if let Some(free) = answer.free {
                self.free.add((at, free));
            }
        }
    }

    /// Queues some of the dependents of an owner. False if there is no such owner left.
    pub(super) fn follow(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        // If no search is in progress, the next owner's begins.
        let next = || Some((self.owners.take(Duration::ZERO)?, None));
        let Some((owner, last)) = self.following.take().or_else(next) else {
            return false;
        };
        let (at, name) = &owner;
        let found = contain(|| controllers[*at].dependents(name, cache, last.as_ref()));
        let found = found.unwrap_or_default();
        let last = found.last().filter(|_| found.len() >= DEPENDENTS_MAX);
        match last.cloned() {
            Some(last) => self.following = Some((owner.clone(), Some(last))),
            None => self.owners.done(&owner),
        }
        for key in found {
            queues[*at].add(key);
        }
        true
    }

    /// Queues some of the keys that may adopt an object. False if there is no such object left.
    pub(super) fn seek_adopters(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        // This queue has no delayed items, so the time argument does not matter.
        let next = || Some((self.free.take(Duration::ZERO)?, None));
        let Some((object, last)) = self.search.take().or_else(next) else {
            return false;
        };
        let (at, key) = &object;
        let found = contain(|| controllers[*at].adopters(key, cache, last.as_ref()));
        let found = found.unwrap_or_default();
        for key in found.keys {
            queues[*at].add(key);
        }
        match found.last {
            Some(last) => self.search = Some((object, Some(last))),
            None => self.free.done(&object),
        }
        true
    }
}
