//! [`FairQueue`] queues the operations that wait for the container engine. Pods are served round-robin, so a pod that blocks
//! the engine delays the others by at most one operation, however many containers it has.

use std::collections::{BTreeMap, VecDeque};

use super::QueuedOperation;
use crate::agent::{Operation, Uid};

/// The queue. Invariants: `order` contains each key of `queued` exactly once, and no queue in `queued` is empty.
#[derive(Default)]
pub(super) struct FairQueue {
    order: VecDeque<Uid>,
    queued: BTreeMap<Uid, VecDeque<(u64, Operation)>>,
    /// For each pod, the number of its operations that are overdue (have taken too long) and are still running.
    overdue: BTreeMap<Uid, usize>,
}

impl FairQueue {
    /// Adds an operation to the end of its pod's queue.
    pub(super) fn push(&mut self, (ticket, uid, operation): QueuedOperation) {
        let pod_queue = self.queued.entry(uid.clone()).or_default();
        if pod_queue.is_empty() {
            self.order.push_back(uid);
        }
        pod_queue.push_back((ticket, operation));
    }

    /// Returns the next operation. A pod with an overdue operation is skipped until that operation has ended.
    pub(super) fn pop(&mut self) -> Option<QueuedOperation> {
        let mut pods = self.order.iter();
        let next = pods.position(|uid| !self.overdue.contains_key(uid))?;
        let uid = self.order.remove(next)?;
        let pod_queue = self.queued.get_mut(&uid)?;
        let (ticket, operation) = pod_queue.pop_front()?;
        if pod_queue.is_empty() {
            self.queued.remove(&uid);
        } else {
            self.order.push_back(uid.clone());
        }
        Some((ticket, uid, operation))
    }

    /// Records that an operation of this pod has taken too long and is still running.
    pub(super) fn on_overdue(&mut self, uid: &Uid) {
        *self.overdue.entry(uid.clone()).or_default() += 1;
    }

    /// An operation that was overdue has ended.
    pub(super) fn on_overdue_ended(&mut self, uid: &Uid) {
        if let Some(count) = self.overdue.get_mut(uid) {
            *count -= 1;
            if *count == 0 {
                self.overdue.remove(uid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_take_turns_and_a_hanging_pod_is_skipped() {
        let mut queue = FairQueue::default();
        for (ticket, uid) in ["a", "a", "a", "b", "b", "c"].into_iter().enumerate() {
            let uid = uid.to_owned();
            let operation = Operation::RemovePod { uid: uid.clone() };
            queue.push((ticket as u64, uid, operation));
        }
        let next = |queue: &mut FairQueue| queue.pop().map(|(ticket, ..)| ticket);
        assert_eq!([0, 3, 5].map(Some), [(); 3].map(|()| next(&mut queue)));
        let a = "a".to_owned();
        queue.on_overdue(&a);
        queue.on_overdue(&a);
        assert_eq!([Some(4), None], [(); 2].map(|()| next(&mut queue)));
        queue.on_overdue_ended(&a);
        assert_eq!(next(&mut queue), None, "pod a should still be skipped");
        queue.on_overdue_ended(&a);
        let rest = [Some(1), Some(2), None];
        assert_eq!(rest, [(); 3].map(|()| next(&mut queue)));
    }
}
