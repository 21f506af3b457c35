//! [`QuietPeriod`]: tracks the time since the last injected fault, overall and per machine. It also records when the
//! cluster first served a client after that fault.
//!
//! The simulation's main loop reports each fault, and each fault begins a new quiet period. A process that exits by
//! itself does not count as a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::time::Duration;

use crate::world::DriverAction;
use crate::world::edges::CORRECT_RATE_PERCENT;

/// How long containers may still stop on a machine after its last fault. If the machine was silent for 15 s, its pods
/// were replaced on other machines; a leader then needs some seconds to reach it again and to have the old pods
/// deleted.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The active faults, and the time at which a fault last began or ended.
#[derive(Debug, Default)]
pub(crate) struct QuietPeriod {
    last_fault_at: Option<Duration>,
    /// The time from which the cluster should be able to serve: the last fault, or a later command of an operator.
    able_to_serve_since: Option<Duration>,
    first_served_at: Option<Duration>,
    all_members_seen_at: Option<Duration>,
    /// The kinds of faults that are active on each machine.
    active_faults: BTreeMap<String, BTreeSet<&'static str>>,
    /// Machines on which containers may stop, with the time of their last fault.
    disturbed_machines: BTreeMap<String, Duration>,
    /// Machines whose termination is announced, with the time of the notice.
    notice_times: BTreeMap<String, Duration>,
    /// For each announced termination whose machine is back: the time of the notice, and the time of the return.
    finished_terminations: Vec<(Duration, Duration)>,
}

/// Returns the machines that `fault` affects, and a pair: the kind of fault, and whether it begins (true) or ends.
/// The pair is `None` for a restart, which has no duration.
fn classify_action(fault: &DriverAction) -> (Vec<&str>, Option<(&'static str, bool)>) {
    let (names, transition): (&[String], _) = match fault {
        DriverAction::AnnounceTermination(name, _) | DriverAction::LoseMachine(name) => {
            (from_ref(name), ("loss", true))
        }
        DriverAction::ReturnMachine(name) | DriverAction::WithdrawTermination(name) => {
            (from_ref(name), ("loss", false))
        }
        DriverAction::RestartProcess(name)
        | DriverAction::StartNextProcess(name)
        | DriverAction::EndProcess(name) => {
            return (vec![name], None);
        }
        DriverAction::CutOff(name) | DriverAction::Mute(name) | DriverAction::Deafen(name) => {
            (from_ref(name), ("silence", true))
        }
        DriverAction::Heal(name) => (from_ref(name), ("silence", false)),
        DriverAction::Split(names) => (names, ("split", true)),
        DriverAction::HealSplit(names) => (names, ("split", false)),
        DriverAction::CutLink(one, other) => return (vec![one, other], Some(("link", true))),
        DriverAction::HealLink(one, other) => return (vec![one, other], Some(("link", false))),
        DriverAction::Slow(name, latency_ms) => (from_ref(name), ("slowness", *latency_ms > 0)),
        DriverAction::Pause(name) => (from_ref(name), ("pause", true)),
        DriverAction::Resume(name) => (from_ref(name), ("pause", false)),
        DriverAction::Stall(name, lane) => (from_ref(name), (lane.name(), true)),
        DriverAction::EndStall(name, lane) => (from_ref(name), (lane.name(), false)),
        DriverAction::FillMemory(name, percent) => (from_ref(name), ("memory", *percent > 0)),
        DriverAction::Skew(name, percent, _) => {
            (from_ref(name), ("skew", *percent != CORRECT_RATE_PERCENT))
        }
        DriverAction::CorrectClock(name, _) => (from_ref(name), ("skew", false)),
    };
    (names.iter().map(String::as_str).collect(), Some(transition))
}

impl QuietPeriod {
    /// Records that a fault began or ended.
    pub(crate) fn on_fault(&mut self, now: Duration, fault: &DriverAction) {
        if matches!(fault, DriverAction::StartNextProcess(_)) {
            return;
        }
        self.last_fault_at = Some(now);
        self.all_members_seen_at = None;
        self.mark_able_to_serve(now);
        match fault {
            DriverAction::AnnounceTermination(name, _) => {
                self.notice_times.insert(name.clone(), now);
            }
            DriverAction::ReturnMachine(name) | DriverAction::WithdrawTermination(name) => {
                let notice_time = self.notice_times.remove(name);
                self.finished_terminations
                    .extend(notice_time.map(|announced_at| (announced_at, now)));
            }
            _ => {}
        }
        let (names, transition) = classify_action(fault);
        for name in names {
            let active_faults = self.active_faults.entry(name.to_owned()).or_default();
            match transition {
                Some((fault_kind, true)) => drop(active_faults.insert(fault_kind)),
                Some((fault_kind, false)) => drop(active_faults.remove(fault_kind)),
                None => {}
            }
            if let Some(last_fault_at) = self.disturbed_machines.get_mut(name) {
                *last_fault_at = now;
            }
        }
    }

    /// When the last fault began or ended; `None` if there was none.
    pub(crate) fn last_fault_at(&self) -> Option<Duration> {
        self.last_fault_at
    }

    /// Records that nothing prevents the cluster from serving any more: a fault ended, or an operator gave a command.
    pub(crate) fn mark_able_to_serve(&mut self, now: Duration) {
        (self.able_to_serve_since, self.first_served_at) = (Some(now), None);
    }

    /// The time from which the cluster should be able to serve clients; `None` before the first fault or command.
    pub(crate) fn able_to_serve_since(&self) -> Option<Duration> {
        self.able_to_serve_since
    }

    /// Records that a client's write was acknowledged.
    pub(crate) fn on_served(&mut self, now: Duration) {
        self.first_served_at.get_or_insert(now);
    }

    /// The time of the first acknowledged write after [`Self::able_to_serve_since`].
    pub(crate) fn first_served_at(&self) -> Option<Duration> {
        self.first_served_at
    }

    /// Records that the cluster has all its members.
    pub(crate) fn on_all_members_seen(&mut self, now: Duration) {
        self.all_members_seen_at.get_or_insert(now);
    }

    /// When the cluster was first seen with all its members after the last fault.
    pub(crate) fn all_members_seen_at(&self) -> Option<Duration> {
        self.all_members_seen_at
    }

    /// Allows containers on this machine to stop, because of a fault that is about to begin.
    pub(crate) fn allow_stops(&mut self, now: Duration, machine: &str) {
        self.disturbed_machines.insert(machine.to_owned(), now);
    }

    /// Whether this machine's messages are dropped, in one direction or in both.
    pub(crate) fn is_silenced(&self, machine: &str) -> bool {
        let active_faults = self.active_faults.get(machine);
        active_faults.is_some_and(|faults| faults.contains("silence"))
    }

    /// Whether containers may stop on this machine.
    pub(crate) fn may_stop_containers(&self, now: Duration, machine: &str) -> bool {
        let has_active_fault = self
            .active_faults
            .get(machine)
            .is_some_and(|faults| !faults.is_empty());
        let last_fault_at = self.disturbed_machines.get(machine);
        last_fault_at.is_some_and(|time| has_active_fault || now <= *time + GRACE_PERIOD)
    }

    /// Whether a container that was started at `started_at` may be stopped as surplus, on any machine. When the cloud
    /// announces a machine's termination, the machine's pods get replacements. If the machine comes back, its old pods
    /// count again, so the controller deletes some of the replacements.
    pub(crate) fn may_be_surplus(&self, now: Duration, started_at: Duration) -> bool {
        let mut finished_terminations = self.finished_terminations.iter();
        finished_terminations.any(|(announced_at, returned_at)| {
            *announced_at <= started_at && now <= *returned_at + GRACE_PERIOD
        })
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
        quiet_period.on_fault(at(10), &DriverAction::AnnounceTermination(name(), at(30)));
        quiet_period.on_fault(at(12), &DriverAction::LoseMachine(name()));
        assert!(
            !quiet_period.may_be_surplus(at(13), at(11)),
            "the machine has not returned yet"
        );
        quiet_period.on_fault(at(14), &DriverAction::ReturnMachine(name()));
        assert!(quiet_period.may_be_surplus(at(15), at(11)));
        assert!(
            !quiet_period.may_be_surplus(at(15), at(9)),
            "the container started before the notice"
        );
        assert!(
            quiet_period.may_be_surplus(at(16), at(15)),
            "the pod may have been scheduled before the machine returned"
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
    fn containers_may_stop_during_a_fault_and_for_some_time_after_it() {
        let mut quiet_period = QuietPeriod::default();
        quiet_period.on_fault(at(1), &DriverAction::Slow(name(), 100));
        assert!(
            !quiet_period.may_stop_containers(at(2), "n1"),
            "stops were not allowed"
        );
        quiet_period.allow_stops(at(5), "n1");
        quiet_period.on_fault(at(5), &DriverAction::CutOff(name()));
        quiet_period.on_fault(at(80), &DriverAction::Slow(name(), 0));
        assert!(
            quiet_period.may_stop_containers(at(200), "n1"),
            "n1 is still cut off"
        );
        quiet_period.on_fault(at(200), &DriverAction::Heal(name()));
        assert!(quiet_period.may_stop_containers(at(230), "n1"));
        assert!(
            !quiet_period.may_stop_containers(at(231), "n1"),
            "the grace period is over"
        );
        quiet_period.on_fault(at(300), &DriverAction::CutOff(name()));
        assert!(!quiet_period.may_stop_containers(at(331), "n2"));
    }

    #[test]
    fn a_process_that_exits_by_itself_does_not_begin_a_quiet_period() {
        let mut quiet_period = QuietPeriod::default();
        quiet_period.on_fault(at(1), &DriverAction::RestartProcess(name()));
        quiet_period.on_served(at(2));
        quiet_period.on_served(at(3));
        quiet_period.on_fault(at(9), &DriverAction::StartNextProcess(name()));
        assert_eq!(
            (quiet_period.last_fault_at(), quiet_period.first_served_at()),
            (Some(at(1)), Some(at(2)))
        );
        quiet_period.on_fault(at(10), &DriverAction::RestartProcess(name()));
        assert_eq!(
            (quiet_period.last_fault_at(), quiet_period.first_served_at()),
            (Some(at(10)), None)
        );
        quiet_period.on_served(at(11));
        quiet_period.mark_able_to_serve(at(20));
        assert_eq!(
            (
                quiet_period.able_to_serve_since(),
                quiet_period.first_served_at()
            ),
            (Some(at(20)), None)
        );
        assert_eq!(
            quiet_period.last_fault_at(),
            Some(at(10)),
            "an operator's command is not a fault"
        );
    }
}
