//! [`Timeline`]: what each machine did during a run, for the run's page (`page.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_replica::raft::peer::SoftState;

use super::trace::role_of;
use crate::world::DriverAction;

/// An index that only grows is recorded this often.
const INDEX_INTERVAL: Duration = Duration::from_millis(500);

/// A machine at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineState {
    /// Its role in Raft; `worker` for a process without a replica, and `off` without a process.
    pub role: &'static str,
    /// The epoch and the term, if it has a replica.
    pub term: Option<(u64, u64)>,
    /// The last index that it has applied.
    pub index: u64,
    /// The names of the pods that run.
    pub pods: Vec<String>,
}

impl MachineState {
    /// `raft` has the commit index and the applied index.
    pub(crate) fn of(
        has_process: bool,
        raft: Option<(&SoftState, (u64, u64))>,
        pods: Vec<String>,
    ) -> Self {
        let without_replica = if has_process { "worker" } else { "off" };
        Self {
            role: raft.map_or(without_replica, |(state, _)| role_of(state)),
            term: raft.map(|(state, _)| (state.cluster.epoch, state.term)),
            index: raft.map_or(0, |(_, (_, applied))| applied),
            pods,
        }
    }
}

/// One machine's part.
#[derive(Clone, Debug, Default)]
pub struct Lane {
    /// Each holds until the next.
    pub states: Vec<(Duration, MachineState)>,
    /// The beginnings and ends of its faults.
    pub faults: Vec<(Duration, DriverAction)>,
}

/// The states and faults of all machines, and the operator's steps.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// By the machine's name.
    pub lanes: BTreeMap<String, Lane>,
    /// When each step began, and its name.
    pub steps: Vec<(Duration, String)>,
}

impl Timeline {
    pub(crate) fn observe(&mut self, now: Duration, machine: &str, state: MachineState) {
        let states = &mut self.lanes.entry(machine.to_owned()).or_default().states;
        let is_news = states.last().is_none_or(|(at, last)| {
            (last.role, last.term, &last.pods) != (state.role, state.term, &state.pods)
                || last.index != state.index && now >= *at + INDEX_INTERVAL
        });
        if is_news {
            states.push((now, state));
        }
    }

    pub(crate) fn add_fault(&mut self, now: Duration, fault: &DriverAction) {
        for machine in fault.machines() {
            let lane = self.lanes.entry(machine.clone()).or_default();
            lane.faults.push((now, fault.clone()));
        }
    }

    pub(crate) fn add_step(&mut self, now: Duration, name: String) {
        self.steps.push((now, name));
    }
}
