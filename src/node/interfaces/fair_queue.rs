//! [`FairQueue`]: serves the flow that has used the least time. A flow is the work of one user or component.
//!
//! This is start-time fair queuing. It needs no estimate, because work is charged after it has run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The least that an item is charged, so that flows also alternate in a simulation, where computing takes no time.
pub(crate) const CHARGE_MIN: Duration = Duration::from_micros(5);
/// Idle flows are forgotten whenever this many new ones have come.
const SWEEP_INTERVAL_FLOWS: usize = 256;

/// Invariant: `ready` has exactly the flows that have a waiting item and fewer than `running_max` running ones.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    flows: BTreeMap<Arc<str>, Flow<T>>,
    /// Ordered by [`Flow::used`].
    ready: BTreeSet<(Duration, Arc<str>)>,
    /// The highest [`Flow::used`] at which an item was started. A flow that was idle continues from here, so it cannot
    /// save up time.
    floor: Duration,
    running_max: usize,
    sweep_at_flows: usize,
}

#[derive(Debug)]
struct Flow<T> {
    used: Duration,
    running: usize,
    waiting: VecDeque<T>,
}

impl<T> FairQueue<T> {
    /// At most `running_max` items of one flow run at once.
    pub(crate) fn new(running_max: usize) -> Self {
        Self {
            flows: BTreeMap::new(),
            ready: BTreeSet::new(),
            floor: Duration::ZERO,
            running_max,
            sweep_at_flows: SWEEP_INTERVAL_FLOWS,
        }
    }

    /// Adds an item. Returns whether it may start before another item of its flow has finished.
    pub(crate) fn push(&mut self, name: &Arc<str>, item: T) -> bool {
        if self.flows.len() >= self.sweep_at_flows {
            self.flows
                .retain(|_, flow| flow.running + flow.waiting.len() > 0);
            self.sweep_at_flows = self.flows.len() + SWEEP_INTERVAL_FLOWS;
        }
        let flow = self.flows.entry(name.clone()).or_insert(Flow {
            used: Duration::ZERO,
            running: 0,
            waiting: VecDeque::new(),
        });
        if flow.waiting.is_empty() && flow.running < self.running_max {
            flow.used = flow.used.max(self.floor);
            self.ready.insert((flow.used, name.clone()));
        }
        flow.waiting.push_back(item);
        flow.running + flow.waiting.len() <= self.running_max
    }

    /// Takes the next item, with its flow. It counts as running until [`Self::finish`].
    pub(crate) fn pop(&mut self) -> Option<(Arc<str>, T)> {
        let (used, name) = self.ready.pop_first()?;
        self.floor = self.floor.max(used);
        let flow = self.flows.get_mut(&name).expect("a ready flow is kept");
        let item = flow.waiting.pop_front().expect("a ready flow has an item");
        flow.running += 1;
        if !flow.waiting.is_empty() && flow.running < self.running_max {
            self.ready.insert((used, name.clone()));
        }
        Some((name, item))
    }

    /// Charges a flow for an item that has run.
    pub(crate) fn finish(&mut self, name: Arc<str>, time: Duration) {
        let flow = self.flows.get_mut(&name).expect("a running flow is kept");
        let place = (flow.used, name);
        self.ready.remove(&place);
        flow.running -= 1;
        flow.used += time.max(CHARGE_MIN);
        if !flow.waiting.is_empty() {
            self.ready.insert((flow.used, place.1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds items that take these milliseconds, runs all, and returns the order of their flows.
    fn order(queue: &mut FairQueue<u64>, flows: &[(&str, &[u64])]) -> String {
        for (name, items) in flows {
            for millis in *items {
                queue.push(&(*name).into(), *millis);
            }
        }
        let mut order = String::new();
        while let Some((name, millis)) = queue.pop() {
            order.push_str(&name);
            queue.finish(name, Duration::from_millis(millis));
        }
        order
    }

    #[test]
    fn flows_get_equal_time_and_cannot_save_it_up() {
        let queue = &mut FairQueue::new(1);
        assert_eq!(
            order(queue, &[("a", &[3; 3]), ("b", &[1; 7])]),
            "abbbabbbab"
        );
        order(queue, &[("a", &[1; 100])]);
        assert_eq!(order(queue, &[("a", &[1; 3]), ("b", &[1; 3])]), "bababa");
    }

    #[test]
    fn idle_flows_are_forgotten() {
        let queue = &mut FairQueue::new(1);
        for number in 0..3 * SWEEP_INTERVAL_FLOWS {
            order(queue, &[(&number.to_string(), &[1])]);
            assert!(queue.flows.len() <= SWEEP_INTERVAL_FLOWS);
        }
    }
}
