//! [`FairQueue`] queues the operations that wait for the container engine. Pods are served round-robin. A pod that
//! keeps the engine busy therefore delays the other pods by at most one operation, even if it has many containers.

use std::collections::{BTreeMap, VecDeque};

use kagero_agent::{Operation, Uid};

use super::QueuedOperation;

/// The queue. Invariants: `order` contains each key of `queued` exactly once, and no queue in `queued` is empty.
#[derive(Default)]
pub(super) struct FairQueue {
    /// The pods in the order of their next turns.
    order: VecDeque<Uid>,
    /// The waiting operations of each pod, each with its ticket (the number that identifies the operation).
    queued: BTreeMap<Uid, VecDeque<(u64, Operation)>>,
    /// For each pod, the number of its operations that are overdue (have taken too long) and are still running.
    overdue_counts: BTreeMap<Uid, usize>,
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
        self.pop_if(|_, _| true)
    }

    /// Like [`Self::pop`], but serves only pods that wait to kill a container or to remove their sandbox, or whose next
    /// operation is another removal.
    pub(super) fn pop_for_removal(&mut self) -> Option<QueuedOperation> {
        self.pop_if(|position, operation| match operation {
            Operation::StopContainer { .. } | Operation::RemoveSandbox { .. } => true,
            Operation::RemoveContainer { .. } | Operation::RemovePod { .. } => position == 0,
            _ => false,
        })
    }

    /// Returns the oldest operation of the next pod that has any operation for which `is_wanted` is true.
    fn pop_if(&mut self, is_wanted: impl Fn(usize, &Operation) -> bool) -> Option<QueuedOperation> {
        let has_wanted = |uid: &Uid| {
            let mut operations = self.queued[uid].iter().enumerate();
            operations.any(|(position, (_, operation))| is_wanted(position, operation))
        };
        let mut pods = self.order.iter();
        let index =
            pods.position(|uid| !self.overdue_counts.contains_key(uid) && has_wanted(uid))?;
        let uid = self.order.remove(index)?;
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
        *self.overdue_counts.entry(uid.clone()).or_default() += 1;
    }

    /// Records that an overdue operation of this pod has ended.
    pub(super) fn on_overdue_ended(&mut self, uid: &Uid) {
        if let Some(count) = self.overdue_counts.get_mut(uid) {
            *count -= 1;
            if *count == 0 {
                self.overdue_counts.remove(uid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_overtakes_other_pods_but_not_its_own_pods_operations() {
        let (mut queue, id) = (FairQueue::default(), String::new);
        let limits = kagero_agent::Limits::default();
        let resize = || Operation::ResizeContainer { id: id(), limits };
        queue.push((0, "a".to_owned(), resize()));
        queue.push((1, "b".to_owned(), resize()));
        queue.push((2, "b".to_owned(), Operation::RemoveSandbox { id: id() }));
        queue.push((3, "b".to_owned(), Operation::RemoveContainer { id: id() }));
        queue.push((4, "a".to_owned(), Operation::RemoveContainer { id: id() }));
        let tickets = [(); 4].map(|()| queue.pop_for_removal().map(|(ticket, ..)| ticket));
        assert_eq!(tickets, [Some(1), Some(2), Some(3), None]);
        assert!(queue.pop().is_some());
    }

    #[test]
    fn pods_take_turns_and_a_hanging_pod_is_skipped() {
        let mut queue = FairQueue::default();
        for (ticket, uid) in ["a", "a", "a", "b", "b", "c"].into_iter().enumerate() {
            let uid = uid.to_owned();
            let operation = Operation::RemovePod { uid: uid.clone() };
            queue.push((ticket as u64, uid, operation));
        }
        let next_ticket = |queue: &mut FairQueue| queue.pop().map(|(ticket, ..)| ticket);
        // The first tickets of the pods a, b and c are 0, 3 and 5.
        assert_eq!(
            [0, 3, 5].map(Some),
            [(); 3].map(|()| next_ticket(&mut queue))
        );
        let pod_a = "a".to_owned();
        queue.on_overdue(&pod_a);
        queue.on_overdue(&pod_a);
        assert_eq!([Some(4), None], [(); 2].map(|()| next_ticket(&mut queue)));
        queue.on_overdue_ended(&pod_a);
        assert_eq!(
            next_ticket(&mut queue),
            None,
            "pod a should still be skipped"
        );
        queue.on_overdue_ended(&pod_a);
        let rest = [Some(1), Some(2), None];
        assert_eq!(rest, [(); 3].map(|()| next_ticket(&mut queue)));
    }
}
