//! Maps committed changes to the keys that must be reconciled. A *key* is the namespace and name of an object. Each
//! controller returns the keys that a change affects.
//!
//! Changes are processed one after another, between other work, because one pod may have to be compared with the
//! selectors of ten thousand Services.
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

use kagero_control::{Controller, DEPENDENTS_MAX, WorkQueue};
use kagero_interfaces::worker_threads::catch_panic;
use kagero_resource::cache::Change;
use kagero_resource::{Cache, ObjectKey};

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
    /// The owners whose dependents must be reconciled.
    owners: WorkQueue<ControllerAndOwner>,
    /// The owner whose dependents are being queued, and the last dependent that was queued.
    dependents_search: Option<(ControllerAndOwner, Option<ObjectKey>)>,
    /// The orphans whose adopters must be found.
    orphans: WorkQueue<ControllerAndOrphan>,
    /// The orphan whose adopters are being searched for, and the key after which the search continues.
    adopters_search: Option<(ControllerAndOrphan, Option<ObjectKey>)>,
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
        if !changes.is_empty() {
            self.batches.push_back(changes);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.owners.is_empty() && self.orphans.is_empty()
    }

    /// Queues the keys that the next change affects. Returns false if there is no change left.
    pub(super) fn map_next(
        &mut self,
        controllers: &[Box<dyn Controller>],
        cache: &Cache,
        queues: &mut Queues,
    ) -> bool {
        let Some(changes) = self.batches.front() else {
            return false;
        };
        let change = &changes[self.mapped_count];
        for (index, controller) in controllers.iter().enumerate() {
            // A panic is caught and logged. Otherwise the same object would crash every new leader.
            let found = catch_panic(|| {
                let owner = controller.changed_owner_id(change, cache);
                (
                    controller.keys_for(change, cache),
                    owner,
                    controller.may_adopt(change, cache),
                )
            });
            let Ok((keys, owner, may_adopt)) = found else {
                continue;
            };
            for key in keys {
                queues[index].add(key);
            }
            if let Some(owner) = owner {
                self.owners.add((index, owner));
            }
            if may_adopt {
                self.orphans.add((index, change.key.clone()));
            }
        }
        self.mapped_count += 1;
        if self.mapped_count == changes.len() {
            self.batches.pop_front();
            self.mapped_count = 0;
        }
        true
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
