//! [`RollingUpgrade`]: simulates a rolling upgrade. It restarts workers (nodes without a replica) first, then standbys
//! (Raft learners), then voters, and the leader last. Before each restart, it waits until the previous machine is Ready
//! again.
//!
//! A schedule describes an upgrade as one restart per machine. Each such restart is a *turn*. The schedule determines
//! which machines take part, and the earliest time of each turn. The order is decided here at run time, because roles
//! change during the upgrade. Machines with the same role keep the schedule's order. The wait for a machine has a
//! timeout, because another fault may hit the machine. The upgrade does not really change the version of the program.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use kagero_raft::PeerId;
use kagero_resource::cache::nodes::INCARNATION;
use serde_json::Value;

use super::roles::{Role, role};
use super::{Fault, Pattern, PlannedFault, Target};
use crate::run::scenarios::steps::{has_condition, leader};
use crate::world::World;

/// After this time the upgrade continues even if the previous machine is not Ready, because another fault may have hit
/// it.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
/// A machine that cannot be restarted safely within this time is skipped.
const SKIP_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of the rolling upgrades of a schedule.
///
/// Invariant: for each machine in `remaining_machines` there is a turn, either in `due_turns` or later in the schedule.
#[derive(Debug, Default)]
pub struct RollingUpgrade {
    /// The restarts that are due, each with the time at which it became due.
    due_turns: VecDeque<(Duration, PlannedFault)>,
    /// Machines that have not restarted yet, in the schedule's order.
    remaining_machines: Vec<String>,
    last_restart: Option<LastRestart>,
    /// Whether the previous machine became Ready again before [`READY_TIMEOUT`].
    was_previous_ready: bool,
    /// When the wait for the previous machine ended.
    wait_ended_at: Duration,
}

/// The machine that restarted last.
#[derive(Debug)]
struct LastRestart {
    machine: String,
    /// The Raft identity of the process before the restart.
    old_id: Option<PeerId>,
    restarted_at: Duration,
}

/// The outcome of a turn.
#[derive(Debug, PartialEq, Eq)]
pub enum Turn {
    /// Restart the process of this machine now.
    Restart(PlannedFault, String),
    /// The turn is skipped, because the machine could not be restarted safely in time.
    Skipped(PlannedFault),
}

/// The machine that a fault restarts, if the fault is part of a rolling upgrade.
fn machine_to_upgrade(planned: &PlannedFault) -> Option<String> {
    match (planned.fault, planned.pattern, planned.target) {
        (Fault::Restart, Pattern::Rolling, Target::Machine(number)) => Some(format!("n{number}")),
        _ => None,
    }
}

impl RollingUpgrade {
    /// Whether no restart is due.
    pub fn is_over(&self) -> bool {
        self.due_turns.is_empty()
    }

    /// Queues a due fault if it is a restart of a rolling upgrade. Returns whether the fault was queued.
    pub fn try_enqueue(&mut self, now: Duration, planned: &PlannedFault) -> bool {
        let is_upgrade = machine_to_upgrade(planned).is_some();
        if is_upgrade {
            self.due_turns.push_back((now, *planned));
        }
        is_upgrade
    }

    /// Begins an upgrade: collects the machines of the due restarts and the later restarts. Stops when a machine
    /// appears for the second time, because that restart belongs to the next upgrade.
    fn begin_upgrade<'a>(&mut self, upcoming_faults: impl Iterator<Item = &'a PlannedFault>) {
        let mut seen_machines = BTreeSet::new();
        let due_turns = self.due_turns.iter();
        let due_turns = due_turns.filter_map(|(_, planned)| machine_to_upgrade(planned));
        let machines = due_turns.chain(upcoming_faults.filter_map(machine_to_upgrade));
        self.remaining_machines = machines
            .take_while(|machine| seen_machines.insert(machine.clone()))
            .collect();
    }

    /// The outcome of the next turn, if it can be decided now. `upcoming_faults` are the faults that are not due yet,
    /// in order; `can_restart` says whether a machine can be restarted safely.
    pub fn next<'a>(
        &mut self,
        now: Duration,
        world: &World,
        upcoming_faults: impl Iterator<Item = &'a PlannedFault>,
        can_restart: impl Fn(&str) -> bool,
    ) -> Option<Turn> {
        let (due_at, planned) = *self.due_turns.front()?;
        if !self.may_continue(now, world) {
            return None;
        }
        if self.remaining_machines.is_empty() {
            self.begin_upgrade(upcoming_faults);
            self.was_previous_ready = false;
        }
        let candidate = next_to_restart(&self.remaining_machines, |machine| role(machine, world));
        match candidate {
            Some((index, role)) if can_restart(&self.remaining_machines[index]) => {
                let machine = self.remaining_machines.remove(index);
                self.due_turns.pop_front();
                world.count(
                    "rolling: the one before was Ready",
                    u64::from(self.was_previous_ready),
                );
                let is_leader_last = role == Role::Leader && self.remaining_machines.is_empty();
                world.count("rolling: the leader last", u64::from(is_leader_last));
                self.last_restart = Some(LastRestart {
                    old_id: world.incarnations().get(&machine).copied(),
                    machine: machine.clone(),
                    restarted_at: now,
                });
                Some(Turn::Restart(planned, machine))
            }
            candidate if now >= due_at.max(self.wait_ended_at) + SKIP_TIMEOUT => {
                self.remaining_machines
                    .remove(candidate.map_or(0, |(index, _)| index));
                self.due_turns.pop_front();
                self.wait_ended_at = now;
                Some(Turn::Skipped(planned))
            }
            _ => None,
        }
    }

    /// Whether the upgrade can continue: the previous machine is Ready again, or has taken too long.
    fn may_continue(&mut self, now: Duration, world: &World) -> bool {
        let Some(last_restart) = &self.last_restart else {
            return true;
        };
        self.was_previous_ready = is_ready_again(last_restart, world);
        if !self.was_previous_ready && now < last_restart.restarted_at + READY_TIMEOUT {
            return false;
        }
        world.count(
            "rolling: went on without one",
            u64::from(!self.was_previous_ready),
        );
        self.last_restart = None;
        self.wait_ended_at = now;
        true
    }
}

/// Whether the machine's new process is registered and its node is Ready, according to the leader.
fn is_ready_again(last_restart: &LastRestart, world: &World) -> bool {
    let id = world.incarnations().get(&last_restart.machine).copied();
    let Some((id, leader)) = id
        .filter(|id| last_restart.old_id != Some(*id))
        .zip(leader(world))
    else {
        return false;
    };
    let mut is_ready = false;
    world.for_each_cluster_view(|name, view, _| {
        // A Node has no namespace, so the middle part of its key is empty.
        let key = format!("nodes//{}", last_restart.machine);
        let record = view.view.get(&key).filter(|_| name == leader);
        let node = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
        is_ready |= node.is_some_and(|node| {
            // This annotation holds the Raft id of the process that registered the Node.
            let registered_id = &node["metadata"]["annotations"][INCARNATION];
            *registered_id == id.to_string() && has_condition(&node, "Ready")
        });
    });
    is_ready
}

/// Position and role of the machine that restarts next; `None` if none is left, or if there is no leader.
fn next_to_restart(
    remaining_machines: &[String],
    role: impl Fn(&str) -> Option<Role>,
) -> Option<(usize, Role)> {
    let roles = remaining_machines.iter().enumerate();
    let roles = roles.filter_map(|(index, machine)| Some((index, role(machine)?)));
    roles.min_by_key(|(index, role)| (*role, *index))
}

#[cfg(test)]
mod tests {
    use super::super::Schedule;
    use super::*;
    use crate::measure::trace::Trace;
    use crate::world::Plan;

    /// Begins an upgrade in which the first `due_count` faults of the schedule are due.
    fn begin_upgrade_with(schedule: &str, due_count: usize) -> RollingUpgrade {
        let schedule: Schedule = schedule.parse().unwrap();
        let faults = schedule.faults();
        let mut rolling = RollingUpgrade::default();
        for planned in &faults[..due_count] {
            let time = Duration::from_millis(planned.at_ms);
            assert!(rolling.try_enqueue(time, planned));
        }
        rolling.begin_upgrade(faults[due_count..].iter());
        rolling
    }

    #[test]
    fn each_scheduled_machine_restarts_once_per_upgrade() {
        let schedule = "0 restart machine:3 0 rolling; 1 restart machine:1 0 rolling; 2 lose machine:9 9 single; \
             3 restart machine:2 0 rolling; 4 restart machine:3 0 rolling";
        assert_eq!(
            begin_upgrade_with(schedule, 1).remaining_machines,
            ["n3", "n1", "n2"]
        );
        assert_eq!(begin_upgrade_with(schedule, 2).due_turns.len(), 2);
        let other_pattern: Schedule = "0 restart machine:1 0 join-storm".parse().unwrap();
        assert!(!RollingUpgrade::default().try_enqueue(Duration::ZERO, &other_pattern.faults()[0]));
    }

    #[test]
    fn the_leader_is_last_and_voters_come_after_standbys() {
        let remaining_machines = ["n1", "n2", "n3", "n4", "n5"].map(str::to_owned);
        let roles = [
            Role::Leader,
            Role::Voter,
            Role::Standby,
            Role::Worker,
            Role::Worker,
        ];
        let mut order = Vec::new();
        let mut not_restarted = remaining_machines.to_vec();
        let role_of = |machine: &str| {
            roles
                .get(remaining_machines.iter().position(|name| name == machine)?)
                .copied()
        };
        while let Some((index, _)) = next_to_restart(&not_restarted, role_of) {
            order.push(not_restarted.remove(index));
        }
        assert_eq!(order, ["n4", "n5", "n3", "n2", "n1"]);
        assert_eq!(
            next_to_restart(&remaining_machines, |_| None),
            None,
            "roles are unknown without a leader"
        );
    }

    #[test]
    fn a_turn_is_skipped_if_there_is_no_leader_for_too_long() {
        let world = World::new(&Plan::new(1, 3), &Trace::none());
        let mut rolling = begin_upgrade_with("0 restart machine:3 0 rolling", 1);
        let can_restart = |_: &str| true;
        assert_eq!(
            rolling.next(Duration::ZERO, &world, [].iter(), can_restart),
            None
        );
        assert!(!rolling.is_over());
        let turn = rolling.next(SKIP_TIMEOUT, &world, [].iter(), can_restart);
        assert!(matches!(turn, Some(Turn::Skipped(_))), "{turn:?}");
        assert!(rolling.is_over());
    }
}
