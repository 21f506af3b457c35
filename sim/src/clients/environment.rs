//! [`Environment`]: what the clients need from their surroundings, i.e. machines to ask, random numbers, and a place to
//! record what they saw.
//!
//! There are two implementations: the simulated world, and the network of real processes (`chaos`). Clients behave the
//! same in both.

use std::cell::RefMut;
use std::ops::RangeInclusive;
use std::time::Duration;

use kagero_client::client::Client;

use crate::checkers::acknowledged::Acknowledged;
use crate::history::History;
use crate::world::World;

/// A handle to the environment in which clients run.
pub(crate) trait Environment: Clone + 'static {
    /// Names of all machines, in order.
    fn machines(&self) -> Vec<String>;
    /// Names of the machines whose process runs.
    fn running_machines(&self) -> Vec<String>;
    /// An API client for this machine.
    fn client(&self, node: &str) -> Client;
    /// Draws a random number.
    fn random_in(&self, range: RangeInclusive<u64>) -> u64;
    /// Whether writers should continue.
    fn should_keep_writing(&self) -> bool;
    /// Whether watchers should continue.
    fn should_keep_watching(&self) -> bool;
    /// The record of requests, answers and events.
    fn history(&self) -> RefMut<'_, History>;
    /// The record of acknowledged writes.
    fn acknowledged(&self) -> RefMut<'_, Acknowledged>;
    /// Adds `times` to a coverage counter. These counters show which situations a run has tested.
    fn count(&self, counter: &str, times: u64);
    /// Reports that a client saw the cluster violate one of its guarantees.
    fn report_violation(&self, text: String);
    /// Records that a write was acknowledged. This may end an outage, that is, a period in which no write is served.
    fn measure_write(&self, revision: u64);
    /// The id of the outage that is being measured, if there is one.
    fn outage(&self) -> Option<u64>;

    /// Like [`Self::measure_write`], for a write that was sent during the given outage. Such writes come from the
    /// probe, a client that writes only during outages (`probe.rs`).
    fn measure_probe(&self, _outage: u64, revision: u64) {
        self.measure_write(revision);
    }

    /// True if it is known that this machine's process has never restored its state from a snapshot.
    fn was_never_restored(&self, _node: &str) -> bool {
        false
    }

    /// Sleeps for a random time, from a range of milliseconds.
    fn sleep_random(&self, millis: RangeInclusive<u64>) -> impl Future<Output = ()> {
        tokio::time::sleep(Duration::from_millis(self.random_in(millis)))
    }
}

impl Environment for World {
    fn machines(&self) -> Vec<String> {
        self.machines_in_service()
    }

    fn running_machines(&self) -> Vec<String> {
        self.incarnations().into_keys().collect()
    }

    fn client(&self, node: &str) -> Client {
        self.client(node)
    }

    fn random_in(&self, range: RangeInclusive<u64>) -> u64 {
        self.random_range(range)
    }

    fn should_keep_writing(&self) -> bool {
        self.should_keep_writing()
    }

    fn should_keep_watching(&self) -> bool {
        self.should_keep_watching()
    }

    fn history(&self) -> RefMut<'_, History> {
        self.history()
    }

    fn acknowledged(&self) -> RefMut<'_, Acknowledged> {
        self.acknowledged()
    }

    fn count(&self, counter: &str, times: u64) {
        self.count(counter, times);
    }

    fn report_violation(&self, text: String) {
        self.report_violation(text);
    }

    fn measure_write(&self, revision: u64) {
        self.measure_write(revision);
    }

    fn outage(&self) -> Option<u64> {
        // The simulated world ignores the id in `measure_probe`, so any id will do.
        self.has_outage().then_some(0)
    }

    fn was_never_restored(&self, node: &str) -> bool {
        self.was_never_restored(node)
    }

    async fn sleep_random(&self, millis: RangeInclusive<u64>) {
        let pause = Duration::from_millis(self.random_range(millis));
        tokio::time::sleep(pause * self.plan().client_pause_factor).await;
    }
}
