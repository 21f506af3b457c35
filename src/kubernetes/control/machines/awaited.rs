//! Handles *awaited* machines. A machine is awaited if its scale set (a cloud's group of equal machines) was ordered to
//! create it, and has not done so yet. A cloud accepts the order at once, and may report only later that it has no
//! capacity. So the order is repeated from time to time.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::{
    Attempts, BACKOFF_INITIAL, Fleet, Order, Orders, PoolMachine, Power, is_cordoned_by_hand,
};

impl Fleet {
    /// Repeats the order for each awaited machine whose back-off has passed. The cloud is asked once for a whole set.
    pub(super) fn retry_awaited(
        &mut self,
        pool: &[PoolMachine<'_>],
        now: Timestamp,
        orders: &mut Orders,
    ) {
        let machines = pool.iter().map(|(machine, _)| *machine);
        for machine in machines.filter(|machine| machine.scale_set_to_retry().is_some()) {
            let first_attempt = Attempts {
                last: now,
                next: now + BACKOFF_INITIAL,
                failures: 0,
                may_succeed: true,
                no_capacity: false,
            };
            let attempts = self
                .attempts
                .entry(machine.id.clone())
                .or_insert(first_attempt);
            if attempts.next <= now {
                attempts.next = now + BACKOFF_INITIAL;
                orders.machines.push(Order::Start(machine.clone()));
            }
        }
    }

    /// Withdraws the orders that the pool's minimum does not need. The set would create their machines some day.
    pub(super) fn withdraw_awaited(
        &mut self,
        pool: &[PoolMachine<'_>],
        min: usize,
        now: Timestamp,
        orders: &mut Orders,
    ) {
        let machines = pool.iter().map(|(machine, _)| *machine);
        let on = machines
            .clone()
            .filter(|machine| machine.power == Power::On);
        let missing = min.saturating_sub(on.count());
        let mut awaited: Vec<_> = machines
            .filter(|machine| machine.power == Power::Awaited)
            .collect();
        // While the pool is short, a refused order stays, and does not count: it marks its set as refused.
        awaited.retain(|machine| missing == 0 || self.is_running(machine, now));
        for machine in awaited.into_iter().skip(missing) {
            if !self.stopped_at.contains_key(&machine.id) {
                self.stop(machine, now, orders);
            }
        }
    }

    /// The scale sets of a pool whose last order failed, or was refused for lack of capacity.
    pub(super) fn refused_sets<'a>(&self, pool: &[PoolMachine<'a>]) -> BTreeSet<&'a str> {
        let refused = pool.iter().filter(|(machine, node)| {
            // A machine whose node an operator cordoned is not started again, so the result of its last start attempt
            // is outdated.
            let is_cordoned = node.is_some_and(|(_, node)| is_cordoned_by_hand(node));
            let is_refused = |attempts: &Attempts| match machine.power {
                Power::On => false,
                // For a stopped machine, only lack of capacity counts. Other failures may affect only that machine.
                Power::Off => attempts.no_capacity,
                _ => !attempts.may_succeed,
            };
            !is_cordoned && self.attempts.get(&machine.id).is_some_and(is_refused)
        });
        refused
            .filter_map(|(machine, _)| machine.set.as_deref())
            .collect()
    }
}
