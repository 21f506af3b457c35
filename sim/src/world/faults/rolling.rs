//! [`Rolling`]: a rolling upgrade, which restarts workers first, then standbys, then voters, and the leader last. It
//! waits until the previous machine is Ready again.
//!
//! A schedule describes an upgrade as one restart per machine. These restarts say which machines take part, and the
//! earliest time of each turn (the restart of one machine). The order is decided here at run time, because roles change
//! during the upgrade. Machines with the same role keep the schedule's order. The wait for a machine has a timeout,
//! because another fault may hit the machine. The upgrade does not really change the version of the program.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use kagero::raft::PeerId;
use kagero::resource::cache::nodes::INCARNATION;
use serde_json::Value;

use super::roles::{Role, role};
use super::{Fault, Pattern, Planned, Target};
use crate::run::scenarios::steps::{has_condition, leader};
use crate::world::World;

/// After this time the upgrade continues even if the previous machine is not Ready, because another fault may have hit
/// it.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
/// A machine that could not be restarted safely for this time is left out.
const SKIP_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of the rolling upgrades of a schedule.
///
/// Invariant: while machines are left to restart, there is a turn now or later in the schedule.
#[derive(Debug, Default)]
pub struct Rolling {
    /// Restarts whose time has come, with that time.
    turns: VecDeque<(Duration, Planned)>,
    /// Machines that have not restarted yet, in the schedule's order.
    remaining: Vec<String>,
    previous: Option<Restarted>,
    /// Whether the previous machine of this upgrade was Ready again before the upgrade continued.
    was_ready: bool,
    /// When the upgrade could continue after the previous machine.
    unblocked_at: Duration,
}

/// The machine that restarted last.
#[derive(Debug)]
struct Restarted {
    machine: String,
    /// The Raft identity of the process before the restart.
    old_id: Option<PeerId>,
    at: Duration,
}

/// The outcome of a turn.
#[derive(Debug, PartialEq, Eq)]
pub enum Turn {
    /// Restart the process of this machine now.
    Restart(Planned, String),
    /// Restart no machine.
    LeftOut(Planned),
}

/// The machine that a fault restarts, if the fault is part of a rolling upgrade.
fn upgraded_machine(planned: &Planned) -> Option<String> {
    match (planned.fault, planned.pattern, planned.target) {
        (Fault::Restart, Pattern::Rolling, Target::Machine(number)) => Some(format!("n{number}")),
        _ => None,
    }
}

impl Rolling {
    /// Whether no restart is due.
    pub fn is_over(&self) -> bool {
        self.turns.is_empty()
    }

    /// Takes over a restart whose time has come; false if it is not part of an upgrade.
    pub fn try_enqueue(&mut self, now: Duration, planned: &Planned) -> bool {
        let is_upgrade = upgraded_machine(planned).is_some();
        if is_upgrade {
            self.turns.push_back((now, *planned));
        }
        is_upgrade
    }

    /// Begins an upgrade: collects the machines of the due restarts and the later restarts. Stops at the first machine
    /// that appears twice, because its second restart belongs to the next upgrade.
    fn begin_upgrade<'a>(&mut self, later: impl Iterator<Item = &'a Planned>) {
        let mut seen = BTreeSet::new();
        let turns = self.turns.iter();
        let turns = turns.filter_map(|(_, planned)| upgraded_machine(planned));
        let all = turns.chain(later.filter_map(upgraded_machine));
        self.remaining = all
            .take_while(|machine| seen.insert(machine.clone()))
            .collect();
    }

    /// The outcome of the next turn, if it can be decided now. `later` are the faults to come, in order; `can_restart` says
    /// whether a machine can be restarted safely.
    pub fn next<'a>(
        &mut self,
        now: Duration,
        world: &World,
        later: impl Iterator<Item = &'a Planned>,
        can_restart: impl Fn(&str) -> bool,
    ) -> Option<Turn> {
        let (due_at, planned) = *self.turns.front()?;
        if !self.may_continue(now, world) {
            return None;
        }
        if self.remaining.is_empty() {
            self.begin_upgrade(later);
            self.was_ready = false;
        }
        let candidate = next_to_restart(&self.remaining, |machine| role(machine, world));
        match candidate {
            Some((at, role)) if can_restart(&self.remaining[at]) => {
                let machine = self.remaining.remove(at);
                self.turns.pop_front();
                world.count(
                    "rolling: the one before was Ready",
                    u64::from(self.was_ready),
                );
                let is_leader_last = role == Role::Leader && self.remaining.is_empty();
                world.count("rolling: the leader last", u64::from(is_leader_last));
                self.previous = Some(Restarted {
                    old_id: world.incarnations().get(&machine).copied(),
                    machine: machine.clone(),
                    at: now,
                });
                Some(Turn::Restart(planned, machine))
            }
            candidate if now >= due_at.max(self.unblocked_at) + SKIP_TIMEOUT => {
                self.remaining.remove(candidate.map_or(0, |(at, _)| at));
                self.turns.pop_front();
                self.unblocked_at = now;
                Some(Turn::LeftOut(planned))
            }
            _ => None,
        }
    }

    /// Whether the upgrade can continue: the previous machine is Ready again, or has taken too long.
    fn may_continue(&mut self, now: Duration, world: &World) -> bool {
        let Some(previous) = &self.previous else {
            return true;
        };
        self.was_ready = is_ready_again(previous, world);
        if !self.was_ready && now < previous.at + READY_TIMEOUT {
            return false;
        }
        world.count("rolling: went on without one", u64::from(!self.was_ready));
        self.previous = None;
        self.unblocked_at = now;
        true
    }
}

/// Whether the machine's new process is registered and its node is Ready, according to the leader.
fn is_ready_again(previous: &Restarted, world: &World) -> bool {
    let id = world.incarnations().get(&previous.machine).copied();
    let Some((id, leader)) = id
        .filter(|id| previous.old_id != Some(*id))
        .zip(leader(world))
    else {
        return false;
    };
    let mut ready = false;
    world.for_each_cluster_view(|name, published, _| {
        let key = format!("nodes//{}", previous.machine);
        let record = published.view.get(&key).filter(|_| name == leader);
        let node = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
        ready |= node.is_some_and(|node| {
            let registered = &node["metadata"]["annotations"][INCARNATION];
            *registered == id.to_string() && has_condition(&node, "Ready")
        });
    });
    ready
}

/// Position and role of the machine that restarts next; `None` if none is left, or if there is no leader.
fn next_to_restart(
    remaining: &[String],
    role: impl Fn(&str) -> Option<Role>,
) -> Option<(usize, Role)> {
    let roles = remaining.iter().enumerate();
    let roles = roles.filter_map(|(at, machine)| Some((at, role(machine)?)));
    roles.min_by_key(|(at, role)| (*role, *at))
}

#[cfg(test)]
mod tests {
    use super::super::Schedule;
    use super::*;
    use crate::measure::trace::Trace;
    use crate::world::Plan;

    fn rolling_with(schedule: &str, due_count: usize) -> Rolling {
        let schedule: Schedule = schedule.parse().unwrap();
        let faults = schedule.faults();
        let mut rolling = Rolling::default();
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
        assert_eq!(rolling_with(schedule, 1).remaining, ["n3", "n1", "n2"]);
        assert_eq!(rolling_with(schedule, 2).turns.len(), 2);
        let other: Schedule = "0 restart machine:1 0 join-storm".parse().unwrap();
        assert!(!Rolling::default().try_enqueue(Duration::ZERO, &other.faults()[0]));
    }

    #[test]
    fn the_leader_is_last_and_voters_come_after_standbys() {
        let remaining = ["n1", "n2", "n3", "n4", "n5"].map(str::to_owned);
        let roles = [
            Role::Leader,
            Role::Voter,
            Role::Standby,
            Role::Worker,
            Role::Worker,
        ];
        let mut order = Vec::new();
        let mut rest = remaining.to_vec();
        let role_of = |machine: &str| {
            roles
                .get(remaining.iter().position(|name| name == machine)?)
                .copied()
        };
        while let Some((at, _)) = next_to_restart(&rest, role_of) {
            order.push(rest.remove(at));
        }
        assert_eq!(order, ["n4", "n5", "n3", "n2", "n1"]);
        assert_eq!(
            next_to_restart(&remaining, |_| None),
            None,
            "roles are unknown without a leader"
        );
    }

    #[test]
    fn a_turn_that_stays_unsafe_is_left_out() {
        let world = World::new(&Plan::of(1, 3), &Trace::none());
        let mut rolling = rolling_with("0 restart machine:3 0 rolling", 1);
        let can_restart = |_: &str| true;
        assert_eq!(
            rolling.next(Duration::ZERO, &world, [].iter(), can_restart),
            None
        );
        assert!(!rolling.is_over());
        let turn = rolling.next(SKIP_TIMEOUT, &world, [].iter(), can_restart);
        assert!(matches!(turn, Some(Turn::LeftOut(_))), "{turn:?}");
        assert!(rolling.is_over());
    }
}
