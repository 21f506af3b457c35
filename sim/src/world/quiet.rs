//! [`QuietPeriod`]: tracks the time since the last injected fault, overall and per machine, and when clients were
//! served again.
//!
//! The driver reports each fault. A process that ends by itself does not begin a new quiet period.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::time::Duration;

use crate::world::DriverAction;

/// How long containers may still end on a machine after its last fault. If the machine was silent for 15 s, its pods
/// were replaced on other machines; a leader then needs some seconds to reach it again and to have the old pods
/// deleted.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Faults that are active, and when the last one began or ended.
#[derive(Debug, Default)]
pub(crate) struct QuietPeriod {
    since: Option<Duration>,
    /// Since when the cluster is able to serve: like `since`, but an operator's command also resets it.
    able_since: Option<Duration>,
    first_served_at: Option<Duration>,
    first_complete_at: Option<Duration>,
    /// The kinds of faults that are active on each machine.
    active_faults: BTreeMap<String, BTreeSet<&'static str>>,
    /// Machines on which containers may end, with the time of their last fault.
    disturbed: BTreeMap<String, Duration>,
    /// Machines whose termination is announced, with the time of the notice.
    announced: BTreeMap<String, Duration>,
    /// Terminations that are over: when each was announced, and when the machine came back.
    returns: Vec<(Duration, Duration)>,
}

/// Returns the machines that `fault` affects, and a pair: the kind of fault, and whether it begins (true) or ends.
/// The pair is `None` for a restart, which has no duration.
fn effect(fault: &DriverAction) -> (Vec<&str>, Option<(&'static str, bool)>) {
    let (names, effect): (&[String], _) = match fault {
        DriverAction::Announce(name, _) | DriverAction::LoseMachine(name) => {
            (from_ref(name), ("loss", true))
        }
        DriverAction::ReturnMachine(name) => (from_ref(name), ("loss", false)),
        DriverAction::RestartProcess(name) | DriverAction::StartNext(name) => {
            return (vec![name], None);
        }
        DriverAction::CutOff(name) | DriverAction::Mute(name) | DriverAction::Deafen(name) => {
            (from_ref(name), ("silence", true))
        }
        DriverAction::Heal(name) => (from_ref(name), ("silence", false)),
        DriverAction::Split(names) => (names, ("split", true)),
        DriverAction::Unite(names) => (names, ("split", false)),
        DriverAction::CutLink(one, other) => return (vec![one, other], Some(("link", true))),
        DriverAction::HealLink(one, other) => return (vec![one, other], Some(("link", false))),
        DriverAction::Slow(name, latency_ms) => (from_ref(name), ("slowness", *latency_ms > 0)),
        DriverAction::Pause(name) => (from_ref(name), ("pause", true)),
        DriverAction::Resume(name) => (from_ref(name), ("pause", false)),
        DriverAction::Skew(name, percent, _) => (from_ref(name), ("skew", *percent != 100)),
        DriverAction::SetRight(name, _) => (from_ref(name), ("skew", false)),
    };
    (names.iter().map(String::as_str).collect(), Some(effect))
}

impl QuietPeriod {
    /// Records that a fault began or ended.
    pub(crate) fn on_fault(&mut self, now: Duration, fault: &DriverAction) {
        if matches!(fault, DriverAction::StartNext(_)) {
            return;
        }
        self.since = Some(now);
        self.first_complete_at = None;
        self.mark_able_to_serve(now);
        match fault {
            DriverAction::Announce(name, _) => {
                self.announced.insert(name.clone(), now);
            }
            DriverAction::ReturnMachine(name) => {
                let announced = self.announced.remove(name);
                self.returns.extend(announced.map(|since| (since, now)));
            }
            _ => {}
        }
        let (names, effect) = effect(fault);
        for name in names {
            let active_faults = self.active_faults.entry(name.to_owned()).or_default();
            match effect {
                Some((fault_kind, true)) => drop(active_faults.insert(fault_kind)),
                Some((fault_kind, false)) => drop(active_faults.remove(fault_kind)),
                None => {}
            }
            if let Some(last) = self.disturbed.get_mut(name) {
                *last = now;
            }
        }
    }

    /// When the last fault began or ended; `None` if there was none.
    pub(crate) fn since(&self) -> Option<Duration> {
        self.since
    }

    /// Records that nothing prevents the cluster from serving any more: a fault ended, or an operator gave a command.
    pub(crate) fn mark_able_to_serve(&mut self, now: Duration) {
        (self.able_since, self.first_served_at) = (Some(now), None);
    }

    /// When the last obstacle to serving went away; `None` if there was none.
    pub(crate) fn able_since(&self) -> Option<Duration> {
        self.able_since
    }

    /// Records that a client's write was acknowledged.
    pub(crate) fn on_served(&mut self, now: Duration) {
        self.first_served_at.get_or_insert(now);
    }

    /// When the first write was acknowledged after the time that [`Self::able_since`] returns.
    pub(crate) fn first_served_at(&self) -> Option<Duration> {
        self.first_served_at
    }

    /// Records that the cluster has all its members.
    pub(crate) fn on_complete(&mut self, now: Duration) {
        self.first_complete_at.get_or_insert(now);
    }

    /// When the cluster was first seen with all its members after the last fault.
    pub(crate) fn first_complete_at(&self) -> Option<Duration> {
        self.first_complete_at
    }

    /// Allows containers on this machine to end, because of a fault that is about to begin.
    pub(crate) fn allow_stops(&mut self, now: Duration, machine: &str) {
        self.disturbed.insert(machine.to_owned(), now);
    }

    /// Whether this machine's messages are dropped, in one direction or in both.
    pub(crate) fn is_silenced(&self, machine: &str) -> bool {
        let active_faults = self.active_faults.get(machine);
        active_faults.is_some_and(|faults| faults.contains("silence"))
    }

    /// Whether containers may end on this machine.
    pub(crate) fn may_stop(&self, now: Duration, machine: &str) -> bool {
        let active_faults = self
            .active_faults
            .get(machine)
            .is_some_and(|faults| !faults.is_empty());
        let disturbed = self.disturbed.get(machine);
        disturbed.is_some_and(|last| active_faults || now <= *last + GRACE_PERIOD)
    }

    /// Whether a container that was started at `started` may be surplus, on any machine. A container may have replaced a
    /// pod of a machine with a termination notice. When that machine is back, its pods count again, so there are too many.
    pub(crate) fn may_be_surplus(&self, now: Duration, started: Duration) -> bool {
        let mut returns = self.returns.iter();
        returns.any(|(since, back)| *since <= started && now <= *back + GRACE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn name() -> String {
        "n1".to_owned()
    }

    #[test]
    fn a_replacement_is_surplus_for_a_while_after_an_announced_machine_returns() {
        let mut quiet_period = QuietPeriod::default();
        quiet_period.on_fault(at(10), &DriverAction::Announce(name(), at(30)));
        quiet_period.on_fault(at(12), &DriverAction::LoseMachine(name()));
        assert!(
            !quiet_period.may_be_surplus(at(13), at(11)),
            "the machine has not returned yet"
        );
        quiet_period.on_fault(at(14), &DriverAction::ReturnMachine(name()));
        assert!(quiet_period.may_be_surplus(at(15), at(11)));
        assert!(
            !quiet_period.may_be_surplus(at(15), at(9)),
            "started before the notice"
        );
        assert!(
            quiet_period.may_be_surplus(at(16), at(15)),
            "may have been scheduled before the return"
        );
        assert!(
            !quiet_period.may_be_surplus(at(45), at(11)),
            "the grace period is over"
        );
        quiet_period.on_fault(at(50), &DriverAction::LoseMachine(name()));
        quiet_period.on_fault(at(52), &DriverAction::ReturnMachine(name()));
        assert!(
            !quiet_period.may_be_surplus(at(53), at(51)),
            "nothing was announced"
        );
    }

    #[test]
    fn containers_may_end_during_a_fault_and_some_time_after() {
        let mut quiet_period = QuietPeriod::default();
        quiet_period.on_fault(at(1), &DriverAction::Slow(name(), 100));
        assert!(
            !quiet_period.may_stop(at(2), "n1"),
            "stops were not allowed"
        );
        quiet_period.allow_stops(at(5), "n1");
        quiet_period.on_fault(at(5), &DriverAction::CutOff(name()));
        quiet_period.on_fault(at(80), &DriverAction::Slow(name(), 0));
        assert!(quiet_period.may_stop(at(200), "n1"), "n1 is still cut off");
        quiet_period.on_fault(at(200), &DriverAction::Heal(name()));
        assert!(quiet_period.may_stop(at(230), "n1"));
        assert!(
            !quiet_period.may_stop(at(231), "n1"),
            "the grace period is over"
        );
        quiet_period.on_fault(at(300), &DriverAction::CutOff(name()));
        assert!(!quiet_period.may_stop(at(331), "n2"));
    }

    #[test]
    fn a_process_that_ends_itself_begins_no_new_quiet_period() {
        let mut quiet_period = QuietPeriod::default();
        quiet_period.on_fault(at(1), &DriverAction::RestartProcess(name()));
        quiet_period.on_served(at(2));
        quiet_period.on_served(at(3));
        quiet_period.on_fault(at(9), &DriverAction::StartNext(name()));
        assert_eq!(
            (quiet_period.since(), quiet_period.first_served_at()),
            (Some(at(1)), Some(at(2)))
        );
        quiet_period.on_fault(at(10), &DriverAction::RestartProcess(name()));
        assert_eq!(
            (quiet_period.since(), quiet_period.first_served_at()),
            (Some(at(10)), None)
        );
        quiet_period.on_served(at(11));
        quiet_period.mark_able_to_serve(at(20));
        assert_eq!(
            (quiet_period.able_since(), quiet_period.first_served_at()),
            (Some(at(20)), None)
        );
        assert_eq!(
            quiet_period.since(),
            Some(at(10)),
            "a command is not a fault"
        );
    }
}
