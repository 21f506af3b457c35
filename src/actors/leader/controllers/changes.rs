//! Maps committed changes to the keys that must be reconciled. A *key* is the namespace and name of an object. Each
//! controller returns the keys that a change affects.
//!
//! Changes are processed one after another, with a pause every few milliseconds so that Raft can run. In a large
//! cluster this happens on another thread ([`MapJob`]), because one pod may have to be compared with the selectors
//! of ten thousand Services.
//!
//! Two searches run in small steps, so that they do not delay other changes:
//!
//! - The search for the dependents of a deleted owner. An owner may have a hundred thousand dependents.
//! - The search for *adopters*: the ReplicaSets that may adopt an *orphan*, which is a pod without an owner. This
//!   search has the lowest priority. In a namespace with ten thousand ReplicaSets, it takes as long as all other work
//!   together.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use kagero_control::{Controller, DEPENDENTS_MAX, WorkQueue};
use kagero_env::worker_threads::catch_panic;
use kagero_resource::cache::Change;
use kagero_resource::{Cache, ObjectKey};
use tokio::time::Instant;

use super::MAPPING_BUDGET;

/// The queue of each controller, in the order of the controllers.
type Queues = [WorkQueue<ObjectKey>];
/// The index of the controller that finds an owner's dependents, and the id of that owner.
type ControllerAndOwner = (usize, String);
/// The index of the controller that may adopt an orphan, and the key of that orphan.
type ControllerAndOrphan = (usize, ObjectKey);

/// The changes and searches that have not been mapped to keys yet.
#[derive(Default)]
pub(super) struct PendingChanges {
    batches: VecDeque<Arc<Vec<Change>>>,
    /// The number of changes in the first batch that are already processed.
    mapped_count: usize,
    /// Whether another thread is processing changes right now.
    is_mapping: bool,
    /// The owners whose dependents must be reconciled.
    owners: WorkQueue<ControllerAndOwner>,
    /// The owner whose dependents are being queued, and the last dependent that was queued.
    dependents_search: Option<(ControllerAndOwner, Option<ObjectKey>)>,
    /// The orphans whose adopters must be found.
    orphans: WorkQueue<ControllerAndOrphan>,
    /// The orphan whose adopters are being searched for, and the key after which the search continues.
    adopters_search: Option<(ControllerAndOrphan, Option<ObjectKey>)>,
}

/// A batch of changes to map to keys on another thread.
pub(super) struct MapJob {
    controllers: Arc<Vec<Box<dyn Controller>>>,
    cache: Cache,
    changes: Arc<Vec<Change>>,
    /// The number of changes in the batch that are already processed.
    mapped_count: usize,
}

/// The keys that the controllers returned for several changes.
#[derive(Default)]
pub(super) struct MappedKeys {
    /// The number of changes that were mapped.
    mapped_count: usize,
    keys: Vec<ControllerKeys>,
}

/// The keys that one controller returned for one change.
struct ControllerKeys {
    controller: usize,
    keys: Vec<ObjectKey>,
    /// The id of an owner whose dependents must be reconciled too.
    owner: Option<String>,
    /// The changed object, if the controller may adopt it.
    orphan: Option<ObjectKey>,
}

/// Another thread has finished mapping changes to keys.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ChangesMapped {
    /// Identifies the leadership in which the job began. If that leadership has ended, this message is ignored.
    pub(super) leadership_id: u64,
    pub(super) mapped: MappedKeys,
}

/// Asks all controllers which keys a change affects.
fn map_change(
    controllers: &[Box<dyn Controller>],
    cache: &Cache,
    change: &Change,
) -> Vec<ControllerKeys> {
    let keys_of = |index: usize| {
        let controller = &controllers[index];
        // A panic is caught and logged. Otherwise the same object would crash every new leader.
        let keys = catch_panic(|| ControllerKeys {
            controller: index,
            keys: controller.keys_for(change, cache),
            owner: controller.changed_owner_id(change, cache),
            orphan: controller
                .may_adopt(change, cache)
                .then(|| change.key.clone()),
        });
        keys.ok()
    };
    (0..controllers.len()).filter_map(keys_of).collect()
}

impl MapJob {
    /// Processes at least one change, and continues until [`MAPPING_BUDGET`] has passed.
    pub(super) fn run(self) -> MappedKeys {
        let (began, mut mapped) = (Instant::now(), MappedKeys::default());
        for change in self.changes.iter().skip(self.mapped_count) {
            mapped.mapped_count += 1;
            let keys_by_controller = map_change(&self.controllers, &self.cache, change);
            mapped.keys.extend(keys_by_controller);
            if began.elapsed() >= MAPPING_BUDGET {
                break;
            }
        }
        mapped
    }
}

/// Whether a change may relax the limits of a namespace, so that writes that were rejected may now succeed.
fn may_allow_writes(change: &Change) -> bool {
    matches!(
        change.kind_prefix.as_str(),
        "limitranges" | "resourcequotas"
    )
}

impl PendingChanges {
    /// Adds newly committed changes. If the limits of a namespace have changed, retries the keys in that namespace
    /// whose writes failed.
    pub(super) fn add(&mut self, changes: Arc<Vec<Change>>, queues: &mut Queues) {
        let limit_changes = changes.iter().filter(|change| may_allow_writes(change));
        let namespaces: BTreeSet<&str> = limit_changes.map(|c| &*c.key.namespace).collect();
        if !namespaces.is_empty() {
            let queues = queues.iter_mut();
            queues.for_each(|queue| {
                queue.retry_failed_now(|key| namespaces.contains(&*key.namespace));
            });
        }
        self.batches.push_back(changes);
    }

    /// Whether there is nothing to process right now. Batches do not count while another thread is mapping.
    pub(super) fn is_empty(&self) -> bool {
        let has_nothing_to_map = self.batches.is_empty() || self.is_mapping;
        has_nothing_to_map && self.owners.is_empty() && self.orphans.is_empty()
    }

    /// Returns the batch that contains the next change. That change is at index `mapped_count`.
    fn next_batch(&mut self) -> Option<Arc<Vec<Change>>> {
        while !self.is_mapping {
            let changes = self.batches.front()?;
            if self.mapped_count < changes.len() {
                return Some(changes.clone());
            }
            self.batches.pop_front();
            self.mapped_count = 0;
        }
        None
    }

    /// Queues the keys that the next change affects. Returns false if there is no change left.
    pub(super) fn map_next(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        let Some(changes) = self.next_batch() else {
            return false;
        };
        let keys = map_change(controllers, cache, &changes[self.mapped_count]);
        self.mapped_count += 1;
        self.queue_keys(keys, queues);
        true
    }

    /// Returns a job that maps the next batch on another thread. The caller must pass the job's result to
    /// [`Self::finish_job`].
    pub(super) fn take_job(
        &mut self,
        controllers: &Arc<Vec<Box<dyn Controller>>>,
        cache: &Cache,
    ) -> Option<MapJob> {
        let changes = self.next_batch()?;
        self.is_mapping = true;
        Some(MapJob {
            controllers: controllers.clone(),
            cache: cache.clone(),
            changes,
            mapped_count: self.mapped_count,
        })
    }

    /// Queues the keys that the other thread has found.
    pub(super) fn finish_job(&mut self, mapped: MappedKeys, queues: &mut Queues) {
        self.is_mapping = false;
        // A count of 0 means that the thread failed. Skip one change, so that the failure does not repeat.
        self.mapped_count += mapped.mapped_count.max(1);
        self.queue_keys(mapped.keys, queues);
    }

    fn queue_keys(&mut self, all_keys: Vec<ControllerKeys>, queues: &mut Queues) {
        for controller_keys in all_keys {
            let index = controller_keys.controller;
            if let Some(owner) = controller_keys.owner {
                self.owners.add((index, owner));
            }
            for key in controller_keys.keys {
                queues[index].add(key);
            }
            if let Some(orphan) = controller_keys.orphan {
                self.orphans.add((index, orphan));
            }
        }
    }

    /// Queues the next few dependents of an owner. Returns false if no owner is waiting for a search.
    pub(super) fn queue_dependents(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        // If no search is in progress, start one for the next owner. `take` expects the current time, but any time will
        // do, because no owner is ever queued with a delay.
        let new_search = || Some((self.owners.take(Duration::ZERO)?, None));
        let Some((owner, previous_key)) = self.dependents_search.take().or_else(new_search) else {
            return false;
        };
        let (index, id) = &owner;
        let found =
            catch_panic(|| controllers[*index].dependents(id, cache, previous_key.as_ref()));
        let found = found.unwrap_or_default();
        // One step finds at most `DEPENDENTS_MAX` dependents. If it found that many, there may be more.
        let resume_after = found.last().filter(|_| found.len() >= DEPENDENTS_MAX);
        match resume_after.cloned() {
            Some(previous_key) => {
                self.dependents_search = Some((owner.clone(), Some(previous_key)));
            }
            None => self.owners.done(&owner),
        }
        for key in found {
            queues[*index].add(key);
        }
        true
    }

    /// Queues the next few keys that may adopt an orphan. Returns false if no orphan is waiting for a search.
    pub(super) fn queue_adopters(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        // `take` expects the current time, but any time will do, because no orphan is ever queued with a delay.
        let new_search = || Some((self.orphans.take(Duration::ZERO)?, None));
        let Some((orphan, previous_key)) = self.adopters_search.take().or_else(new_search) else {
            return false;
        };
        let (index, key) = &orphan;
        let found = catch_panic(|| controllers[*index].adopters(key, cache, previous_key.as_ref()));
        let found = found.unwrap_or_default();
        for key in found.keys {
            queues[*index].add(key);
        }
        match found.last {
            Some(previous_key) => self.adopters_search = Some((orphan, Some(previous_key))),
            None => self.orphans.done(&orphan),
        }
        true
    }
}
