//! [`Injector`]: injects the faults of a schedule at their times, if that is safe.
//!
//! Any fault is safe, unless the plan asks that a majority of the voters still works (`quorum.rs`). A fault that is
//! unsafe, or finds its machine down already, waits for some seconds and is then skipped. Because that is checked only
//! at run time, a schedule stays valid when `run/minimise.rs` removes some of its faults.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::action::DriverAction;
use super::quorum::majority_survives;
use super::roles::{resolve_target, role_name};
use super::rolling::{RollingUpgrade, Turn};
use super::{Fault, PlannedFault, Schedule};
use crate::run::scenarios::steps::leader;
use crate::world::World;

/// Coverage counter: after a fault, no majority of the voters worked.
pub const MAJORITY_TAKEN: &str = "storm: majority taken";

/// A fault that is still unsafe, or whose target matches no machine, is skipped after this time.
const SKIP_TIMEOUT: Duration = Duration::from_secs(8);
/// A machine that is unreachable for longer than this may lose its pods. Pods are replaced after 15 s without a
/// heartbeat. This limit is lower, because after a fault the leader needs some seconds to reach the machine again.
const UNREACHABLE_MAX: Duration = Duration::from_secs(8);
/// If two faults of a machine are closer together than this, the leader may see them as one long outage.
const FAULT_GAP_MIN: Duration = Duration::from_secs(10);

/// Minimum time between the end of a machine's fault and a pause. Without it, two pauses in a row could stop a node for
/// longer than 11 s. The guarantee that a StatefulSet's pod never runs twice assumes that limit (`deploy/docs/guides/workloads.md`).
const PAUSE_GAP_MIN: Duration = Duration::from_secs(1);

/// A *notice* is the cloud's warning that it will terminate a machine. Once the notice period is over, the injector
/// checks at this interval whether the termination is safe.
const TERMINATION_RETRY_DELAY: Duration = Duration::from_secs(1);

/// For notices of 0 s: the time from the notice to the termination of the machine. The machine's process asks the cloud
/// every second, so it usually learns of the notice, but too late to act.
const LATE_NOTICE_MS: (u64, u64) = (50, 1_500);
/// A number that is mixed into the seed when a time is drawn from [`LATE_NOTICE_MS`]. Each notice seeds its own
/// generator, so removing faults from a schedule does not change the times of the remaining notices.
const LATE_NOTICE_SEED_SALT: u64 = 0xfa17_5c4e_d01e_0003;

/// The state of a schedule that is being injected.
pub struct Injector {
    started_at: Duration,
    /// Faults that are not due yet, latest first.
    upcoming: Vec<PlannedFault>,
    /// Faults that are due, but are not safe yet or match no machine.
    waiting: Vec<PlannedFault>,
    rolling_upgrade: RollingUpgrade,
    active: Vec<ActiveFault>,
    /// When the last fault of each machine ended.
    fault_ended_at: BTreeMap<String, Duration>,
}

/// The machines that a fault hits.
#[derive(Debug)]
struct Victims {
    machines: Vec<String>,
    /// The subset of `machines` that may be unable to work as voters because of the fault.
    impaired: Vec<String>,
}

/// A fault that has begun and not ended.
struct ActiveFault {
    fault: Fault,
    victims: Victims,
    ends_at: Duration,
    /// Only for a termination notice: how long the machine will stay away after its termination.
    downtime: Duration,
}

impl Injector {
    /// Creates an injector whose schedule starts at `now`.
    pub fn new(schedule: &Schedule, now: Duration) -> Self {
        Self {
            started_at: now,
            upcoming: schedule.faults().iter().rev().copied().collect(),
            waiting: Vec::new(),
            rolling_upgrade: RollingUpgrade::default(),
            active: Vec::new(),
            fault_ended_at: BTreeMap::new(),
        }
    }

    /// Whether all faults have ended.
    pub fn is_over(&self) -> bool {
        let have_all_begun =
            self.upcoming.is_empty() && self.waiting.is_empty() && self.rolling_upgrade.is_over();
        have_all_begun && self.active.is_empty()
    }

    /// The next action that is due, if any. Call this method again after each action.
    pub fn next(&mut self, now: Duration, world: &World) -> Option<DriverAction> {
        // Forget the notice of a machine that was lost meanwhile because of another fault.
        self.active.retain(|active| {
            let is_notice = matches!(active.fault, Fault::TerminationNotice(_));
            !is_notice || world.cloud().is_announced(active.victims.first())
        });
        while let Some(index) = self.active.iter().position(|active| active.ends_at <= now) {
            let ended_fault = self.active.remove(index);
            if matches!(ended_fault.fault, Fault::TerminationNotice(_)) {
                if let Some(action) = self.terminate_machine(ended_fault, now, world) {
                    return Some(action);
                }
                continue;
            }
            for machine in &ended_fault.victims.machines {
                self.fault_ended_at.insert(machine.clone(), now);
            }
            return Some(end_action(ended_fault.fault, &ended_fault.victims));
        }
        while let Some(planned) = self
            .upcoming
            .pop_if(|planned| self.started_at + millis(planned.at_ms) <= now)
        {
            if !self.rolling_upgrade.try_enqueue(now, &planned) {
                self.waiting.push(planned);
            }
        }
        match self.next_upgrade_step(now, world) {
            Some(Turn::Restart(planned, machine)) => {
                let victims = Victims::one(planned.fault, machine);
                return Some(self.begin(&planned, victims, now, world));
            }
            Some(Turn::Skipped(planned)) => record_skipped(&planned, now, world),
            None => {}
        }
        let mut index = 0;
        while index < self.waiting.len() {
            let planned = self.waiting[index];
            if let Some(victims) = self.choose_victims(&planned, now, world) {
                self.waiting.remove(index);
                return Some(self.begin(&planned, victims, now, world));
            }
            if self.started_at + millis(planned.at_ms) + SKIP_TIMEOUT <= now {
                self.waiting.remove(index);
                record_skipped(&planned, now, world);
            } else {
                index += 1;
            }
        }
        None
    }

    /// The machines that a fault hits now; `None` if that is not safe yet.
    fn choose_victims(
        &self,
        planned: &PlannedFault,
        now: Duration,
        world: &World,
    ) -> Option<Victims> {
        let mut machines = resolve_target(planned.target, world);
        match planned.fault {
            Fault::Split => self.choose_split_side(machines, world),
            Fault::CutLink => self.choose_link(machines, world),
            fault => {
                let machine = machines.pop().filter(|_| machines.is_empty())?;
                let last_fault_end = self.fault_ended_at.get(&machine);
                let is_long_after_last_fault =
                    last_fault_end.is_none_or(|end| *end + PAUSE_GAP_MIN <= now);
                let is_allowed = fault != Fault::Pause || is_long_after_last_fault;
                let is_allowed = is_allowed && self.can_inject(fault, &machine, world);
                is_allowed.then(|| Victims::one(fault, machine))
            }
        }
    }

    /// Chooses the side of a split that is cut off: `group` or all other machines. That side must not have a majority
    /// of the voters. It must not contain all seed nodes (the nodes through which the others join) either: if they all
    /// have no state and reach no other node, they bootstrap a new cluster.
    fn choose_split_side(&self, group: Vec<String>, world: &World) -> Option<Victims> {
        let others = world
            .machines()
            .filter(|name| !group.iter().any(|member| member == name));
        let others: Vec<String> = others.map(str::to_owned).collect();
        if group.is_empty() || others.is_empty() {
            return None;
        }
        let seeds = &world.plan().machine_names()[..world.plan().seed_nodes];
        let is_allowed = |side: &Vec<String>| {
            let has_all_seeds = seeds.iter().all(|seed| side.contains(seed));
            !has_all_seeds && self.is_safe(side, world)
        };
        let impaired = [group, others].into_iter().find(is_allowed)?;
        Some(Victims {
            machines: impaired.clone(),
            impaired,
        })
    }

    /// Accepts a pair of machines for a cut link only if the voters would keep their majority without the first
    /// machine, and also without the second. The first machine of the pair that is not the leader then counts as
    /// impaired.
    fn choose_link(&self, pair: Vec<String>, world: &World) -> Option<Victims> {
        let is_safe_to_lose = |name: &String| self.is_safe(std::slice::from_ref(name), world);
        if pair.len() != 2 || !pair.iter().all(is_safe_to_lose) {
            return None;
        }
        let leader = leader(world);
        let impaired = pair.iter().find(|name| leader.as_ref() != Some(*name));
        Some(Victims {
            impaired: impaired.into_iter().cloned().collect(),
            machines: pair,
        })
    }

    /// The next restart of a rolling upgrade.
    fn next_upgrade_step(&mut self, now: Duration, world: &World) -> Option<Turn> {
        let mut rolling_upgrade = std::mem::take(&mut self.rolling_upgrade);
        let turn = rolling_upgrade.next(now, world, self.upcoming.iter().rev(), |machine| {
            self.can_inject(Fault::Restart, machine, world)
        });
        self.rolling_upgrade = rolling_upgrade;
        turn
    }

    /// Whether `fault` may hit `machine` now. Not used for faults that hit several machines.
    fn can_inject(&self, fault: Fault, machine: &str, world: &World) -> bool {
        let name = machine.to_owned();
        // A machine may have at most two faults at once: one that can disable a voter, and one that cannot.
        let has_similar_fault = if fault.can_disable_voter() {
            self.is_impaired(machine)
        } else {
            let mut active = self
                .active
                .iter()
                .filter(|active| !active.fault.can_disable_voter());
            active.any(|active| active.victims.machines.contains(&name))
        };
        let is_allowed = !has_similar_fault && world.is_running(machine);
        is_allowed && (!fault.can_disable_voter() || self.is_safe(&[name], world))
    }

    /// Whether an active fault keeps this machine from working as a voter.
    fn is_impaired(&self, machine: &str) -> bool {
        let mut impaired = self
            .active
            .iter()
            .flat_map(|active| &active.victims.impaired);
        impaired.any(|name| name == machine)
    }

    /// Whether the plan lets `machines` fail in addition to the impaired machines.
    fn is_safe(&self, machines: &[String], world: &World) -> bool {
        !world.plan().spares_majority || self.keeps_majority(machines, world)
    }

    fn keeps_majority(&self, machines: &[String], world: &World) -> bool {
        majority_survives(world, machines, |name| self.is_impaired(name))
    }

    /// Terminates a machine whose notice period is over. If that is not safe, tries again later.
    fn terminate_machine(
        &mut self,
        notice_fault: ActiveFault,
        now: Duration,
        world: &World,
    ) -> Option<DriverAction> {
        let (machine, downtime) = (
            notice_fault.victims.first().to_owned(),
            notice_fault.downtime,
        );
        if !self.can_inject(Fault::LoseMachine, &machine, world) {
            let ends_at = now + TERMINATION_RETRY_DELAY;
            self.active.push(ActiveFault {
                ends_at,
                ..notice_fault
            });
            return None;
        }
        let role = role_name(&machine, world);
        world.count(&format!("notice: taken away as {role}"), 1);
        if notice_fault.fault == Fault::TerminationNotice(0) {
            let was_received = world.cloud().notice_received_at(&machine).is_some();
            world.count("notice: 0 s, heard", u64::from(was_received));
        }
        world.trace_line_at(now, &format!("{machine} is taken away as {role}"));
        let victims = || Victims::one(Fault::LoseMachine, machine.clone());
        self.active.push(ActiveFault {
            fault: Fault::LoseMachine,
            victims: victims(),
            ends_at: now + downtime,
            downtime: Duration::ZERO,
        });
        Some(start_action(Fault::LoseMachine, &victims()))
    }

    /// Records `planned` as an active fault, and returns the action that starts it.
    fn begin(
        &mut self,
        planned: &PlannedFault,
        victims: Victims,
        now: Duration,
        world: &World,
    ) -> DriverAction {
        let PlannedFault {
            fault, duration_ms, ..
        } = *planned;
        world.count(&format!("pattern: {}", planned.pattern.name()), 1);
        let machine_names = victims.machines.join("+");
        world.trace_line_at(now, &format!("planned {planned} hits {machine_names}"));
        let time_to_termination = notice_period(planned, world.plan().seed);
        for machine in &victims.machines {
            let fault_end = self.fault_ended_at.get(machine);
            let follows_recent_fault =
                fault_end.is_some_and(|fault_end| now < *fault_end + FAULT_GAP_MIN);
            if time_to_termination.is_some()
                || fault.can_disable_voter()
                    && (millis(duration_ms) > UNREACHABLE_MAX || follows_recent_fault)
            {
                world.allow_container_stops(machine);
            }
        }
        count_coverage(fault, &victims, world);
        let takes_majority = !self.keeps_majority(&victims.impaired, world);
        if takes_majority && !world.plan().spares_majority {
            world.count(MAJORITY_TAKEN, 1);
            // The majority may be on the victim's side, and then misses all others.
            if millis(duration_ms) > UNREACHABLE_MAX || self.active.iter().any(ActiveFault::impairs)
            {
                world
                    .machines()
                    .for_each(|name| world.allow_container_stops(name));
            }
        }
        let action = start_action(fault, &victims);
        if fault != Fault::Restart {
            self.active.push(ActiveFault {
                fault,
                victims,
                ends_at: now + time_to_termination.unwrap_or(millis(duration_ms)),
                downtime: millis(duration_ms),
            });
        }
        action
    }
}

impl ActiveFault {
    fn impairs(&self) -> bool {
        !self.victims.impaired.is_empty()
    }
}

impl Victims {
    /// The victims of a fault that hits only this machine.
    fn one(fault: Fault, machine: String) -> Self {
        let impaired = fault.can_disable_voter().then(|| machine.clone());
        Self {
            machines: vec![machine],
            impaired: impaired.into_iter().collect(),
        }
    }

    fn first(&self) -> &str {
        self.machines
            .first()
            .expect("a fault hits at least one machine")
    }

    fn last(&self) -> &str {
        self.machines
            .last()
            .expect("a fault hits at least one machine")
    }
}

/// Updates the coverage counters, which record which variants of a fault the run has injected.
fn count_coverage(fault: Fault, victims: &Victims, world: &World) {
    let leader = leader(world);
    let is_leader = |name: &String| leader.as_ref() == Some(name);
    match fault {
        Fault::TerminationNotice(seconds) => {
            let role = role_name(victims.first(), world);
            world.count(&format!("notice: to {role}"), 1);
            world.count(&format!("notice: {seconds} s"), 1);
        }
        Fault::Split if victims.impaired.iter().any(is_leader) => {
            world.count("split: with the leader in the minority", 1);
        }
        Fault::Split => world.count("split: with the leader in the majority", 1),
        Fault::CutLink if victims.machines.iter().any(is_leader) => {
            world.count("link: of the leader", 1);
        }
        Fault::CutLink => world.count("link: of others", 1),
        _ => {}
    }
}

fn record_skipped(planned: &PlannedFault, now: Duration, world: &World) {
    world.count(&format!("left out: {}", planned.fault.name()), 1);
    world.trace_line_at(now, &format!("left out: {planned}"));
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The time between a termination notice and the machine's termination; `None` for other faults.
fn notice_period(planned: &PlannedFault, seed: u64) -> Option<Duration> {
    match planned.fault {
        Fault::TerminationNotice(0) => {
            let seed = seed ^ LATE_NOTICE_SEED_SALT ^ planned.at_ms.rotate_left(32);
            let mut rng = StdRng::seed_from_u64(seed);
            Some(millis(
                rng.random_range(LATE_NOTICE_MS.0..=LATE_NOTICE_MS.1),
            ))
        }
        Fault::TerminationNotice(seconds) => Some(Duration::from_secs(seconds.into())),
        _ => None,
    }
}

fn start_action(fault: Fault, victims: &Victims) -> DriverAction {
    let machine = victims.first().to_owned();
    match fault {
        Fault::LoseMachine => DriverAction::LoseMachine(machine),
        Fault::TerminationNotice(seconds) => {
            DriverAction::AnnounceTermination(machine, Duration::from_secs(seconds.into()))
        }
        Fault::Restart => DriverAction::RestartProcess(machine),
        Fault::CutOff => DriverAction::CutOff(machine),
        Fault::Mute => DriverAction::Mute(machine),
        Fault::Deaf => DriverAction::Deafen(machine),
        Fault::Slow(latency_ms) => DriverAction::Slow(machine, latency_ms),
        Fault::Pause => DriverAction::Pause(machine),
        Fault::Skew { percent, jump_ms } => DriverAction::Skew(machine, percent, jump_ms.into()),
        Fault::Split => DriverAction::Split(victims.machines.clone()),
        Fault::CutLink => DriverAction::CutLink(machine, victims.last().to_owned()),
    }
}

fn end_action(fault: Fault, victims: &Victims) -> DriverAction {
    let machine = victims.first().to_owned();
    match fault {
        Fault::LoseMachine => DriverAction::ReturnMachine(machine),
        Fault::Restart => unreachable!("a restart has no duration"),
        Fault::TerminationNotice(_) => unreachable!("a machine is taken away after its notice"),
        Fault::CutOff | Fault::Mute | Fault::Deaf => DriverAction::Heal(machine),
        Fault::Slow(_) => DriverAction::Slow(machine, 0),
        Fault::Pause => DriverAction::Resume(machine),
        Fault::Skew { jump_ms, .. } => DriverAction::CorrectClock(machine, -i64::from(jump_ms)),
        Fault::Split => DriverAction::HealSplit(victims.machines.clone()),
        Fault::CutLink => DriverAction::HealLink(machine, victims.last().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::trace::Trace;
    use crate::world::Plan;

    #[test]
    fn a_fault_whose_target_matches_no_machine_waits_and_is_skipped() {
        let world = World::new(&Plan::new(1, 3), &Trace::none());
        let schedule = "0 lose leader 1000 single".parse().unwrap();
        let mut injector = Injector::new(&schedule, Duration::ZERO);
        assert_eq!(injector.next(Duration::ZERO, &world), None);
        assert!(!injector.is_over());
        assert_eq!(injector.next(SKIP_TIMEOUT, &world), None);
        assert!(injector.is_over());
        assert_eq!(world.coverage().of("left out: lose"), 1);
    }

    #[test]
    fn a_machine_is_terminated_shortly_after_a_notice_of_0_seconds() {
        let mut periods = Vec::new();
        for seed in 1..=20 {
            let schedule: Schedule = "700 notice:0 machine:1 1000 single".parse().unwrap();
            let planned = &schedule.faults()[0];
            let period = notice_period(planned, seed).unwrap();
            assert!(
                period >= millis(LATE_NOTICE_MS.0),
                "seed {seed}: {period:?}"
            );
            assert!(
                period <= millis(LATE_NOTICE_MS.1),
                "seed {seed}: {period:?}"
            );
            assert_eq!(notice_period(planned, seed), Some(period));
            periods.push(period);
        }
        periods.dedup();
        assert!(periods.len() > 1, "the delay must depend on the seed");
    }
}
