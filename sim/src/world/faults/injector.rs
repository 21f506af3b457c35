//! [`Injector`]: injects the faults of a schedule at their times, if that is safe.
//!
//! A fault is safe if a majority of the voters still works (`quorum.rs`). An unsafe fault waits for some seconds and is
//! then left out. A schedule itself may contain unsafe faults, so that it stays valid when faults are removed to shrink
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::action::DriverAction;
use super::quorum::majority_survives;
use super::roles::{find, role};
use super::rolling::{Rolling, Turn};
use super::{Fault, Planned, Schedule};
use crate::run::scenarios::steps::leader;
use crate::world::World;

/// A fault that is still unsafe, or still has no target, is left out after this time.
const WAIT: Duration = Duration::from_secs(8);
/// A machine that is unreachable for longer may lose its pods: they are replaced after 15 s without a heartbeat, and
/// the leader needs some seconds to reach the machine again.
const UNREACHABLE_MAX: Duration = Duration::from_secs(8);
/// If two faults of a machine are closer together than this, the leader may see a single silence.
const FAULT_GAP_MIN: Duration = Duration::from_secs(10);

/// Minimum time between the end of a machine's fault and a pause. Without it, two pauses in a row could stop a node for
/// longer than the 11 s that `deploy/README.md` assumes for unique pods.
const PAUSE_REST: Duration = Duration::from_secs(1);

/// How often to check whether a machine whose notice has run out can be taken away safely.
const EVICT_AGAIN: Duration = Duration::from_secs(1);

/// For notices of 0 s: the machine goes within this many milliseconds after the notice. Its process asks the cloud
/// every second, so it mostly learns of the notice, but too late to act.
const TOO_LATE_MS: (u64, u64) = (50, 1_500);
/// A separate random stream for these times. Each notice has its own, so that removing faults from a schedule does not
/// move the others.
const TOO_LATE_STREAM: u64 = 0xfa17_5c4e_d01e_0003;

/// The state of a schedule that is being injected.
pub struct Injector {
    began: Duration,
    /// Faults that have not begun, latest first.
    due: Vec<Planned>,
    waiting: Vec<Planned>,
    rolling: Rolling,
    active: Vec<Active>,
    /// When the last fault of each machine ended.
    fault_ended_at: BTreeMap<String, Duration>,
}

/// The machines that a fault hits.
#[derive(Debug)]
struct Hit {
    machines: Vec<String>,
    /// The machines among them that may be unable to work as voters.
    hampered: Vec<String>,
}

/// A fault that has begun and not ended.
struct Active {
    fault: Fault,
    hit: Hit,
    until: Duration,
    /// After a termination notice: how long the machine is away.
    away: Duration,
}

impl Injector {
    /// Begins a schedule now.
    pub fn new(schedule: &Schedule, now: Duration) -> Self {
        Self {
            began: now,
            due: schedule.faults().iter().rev().copied().collect(),
            waiting: Vec::new(),
            rolling: Rolling::default(),
            active: Vec::new(),
            fault_ended_at: BTreeMap::new(),
        }
    }

    /// Whether all faults have ended.
    pub fn is_over(&self) -> bool {
        let begun = self.due.is_empty() && self.waiting.is_empty() && self.rolling.is_over();
        begun && self.active.is_empty()
    }

    /// The next action that is due, if any. Call it again after each action.
    pub fn next(&mut self, now: Duration, world: &World) -> Option<DriverAction> {
        // Forget the notice of a machine that another fault has taken away meanwhile.
        self.active.retain(|active| {
            let noticed = matches!(active.fault, Fault::Notice(_));
            !noticed || world.cloud().is_announced(active.hit.first())
        });
        while let Some(at) = self.active.iter().position(|active| active.until <= now) {
            let over = self.active.remove(at);
            if matches!(over.fault, Fault::Notice(_)) {
                if let Some(action) = self.take_away(over, now, world) {
                    return Some(action);
                }
                continue;
            }
            for machine in &over.hit.machines {
                self.fault_ended_at.insert(machine.clone(), now);
            }
            return Some(undo(over.fault, &over.hit));
        }
        while let Some(next) = self
            .due
            .pop_if(|next| self.began + millis(next.at_ms) <= now)
        {
            if !self.rolling.take(now, &next) {
                self.waiting.push(next);
            }
        }
        match self.turn(now, world) {
            Some(Turn::Restart(planned, machine)) => {
                let hit = Hit::one(planned.fault, machine);
                return Some(self.begin(&planned, hit, now, world));
            }
            Some(Turn::LeftOut(planned)) => leave_out(&planned, now, world),
            None => {}
        }
        let mut at = 0;
        while at < self.waiting.len() {
            let planned = self.waiting[at];
            if let Some(hit) = self.victims(&planned, now, world) {
                self.waiting.remove(at);
                return Some(self.begin(&planned, hit, now, world));
            }
            if self.began + millis(planned.at_ms) + WAIT <= now {
                self.waiting.remove(at);
                leave_out(&planned, now, world);
            } else {
                at += 1;
            }
        }
        None
    }

    /// The machines that a fault hits now; `None` if that is not safe yet.
    fn victims(&self, planned: &Planned, now: Duration, world: &World) -> Option<Hit> {
        let mut found = find(planned.target, world);
        match planned.fault {
            Fault::Split => self.parted(found, world),
            Fault::Link => self.linked(found, world),
            fault => {
                let machine = found.pop().filter(|_| found.is_empty())?;
                let over = self.fault_ended_at.get(&machine);
                let rested = over.is_none_or(|over| *over + PAUSE_REST <= now);
                let may = fault != Fault::Pause || rested;
                let may = may && self.may_have(fault, &machine, world);
                may.then(|| Hit::one(fault, machine))
            }
        }
    }

    /// Chooses which of two groups is cut off: one without a majority of the voters. It must not contain all seeds
    /// either: seeds that are all empty and reach no other node bootstrap a new cluster (see README).
    fn parted(&self, group: Vec<String>, world: &World) -> Option<Hit> {
        let others = world
            .machines()
            .filter(|name| !group.iter().any(|one| one == name));
        let others: Vec<String> = others.map(str::to_owned).collect();
        if group.is_empty() || others.is_empty() {
            return None;
        }
        let seeds = &world.plan().names()[..world.plan().seeds];
        let may = |side: &Vec<String>| {
            let bootstraps = seeds.iter().all(|seed| side.contains(seed));
            !bootstraps && self.is_safe(side, world)
        };
        let hampered = [group, others].into_iter().find(may)?;
        Some(Hit {
            machines: hampered.clone(),
            hampered,
        })
    }

    /// Chooses two machines to separate, if the voters keep their majority without either. If one of them leads, the
    /// other counts as unable to vote; the remaining majority stays connected.
    fn linked(&self, pair: Vec<String>, world: &World) -> Option<Hit> {
        let safe = |name: &String| self.is_safe(std::slice::from_ref(name), world);
        if pair.len() != 2 || !pair.iter().all(safe) {
            return None;
        }
        let leader = leader(world);
        let hampered = pair.iter().find(|name| leader.as_ref() != Some(*name));
        Some(Hit {
            hampered: hampered.into_iter().cloned().collect(),
            machines: pair,
        })
    }

    /// The next restart of a rolling upgrade.
    fn turn(&mut self, now: Duration, world: &World) -> Option<Turn> {
        let mut rolling = std::mem::take(&mut self.rolling);
        let turn = rolling.next(now, world, self.due.iter().rev(), |machine| {
            self.may_have(Fault::Restart, machine, world)
        });
        self.rolling = rolling;
        turn
    }

    /// Whether a machine may have this fault now, apart from faults of groups.
    fn may_have(&self, fault: Fault, machine: &str, world: &World) -> bool {
        let name = machine.to_owned();
        let busy = if fault.hampers() {
            self.is_hampered(machine)
        } else {
            let mut active = self.active.iter().filter(|active| !active.fault.hampers());
            active.any(|active| active.hit.machines.contains(&name))
        };
        let may = !busy && world.is_running(machine);
        may && (!fault.hampers() || self.is_safe(&[name], world))
    }

    /// Whether an active fault keeps this machine from working as a voter.
    fn is_hampered(&self, machine: &str) -> bool {
        let mut hampered = self.active.iter().flat_map(|active| &active.hit.hampered);
        hampered.any(|name| name == machine)
    }

    /// Whether the voters keep their majority if these machines fail in addition.
    fn is_safe(&self, machines: &[String], world: &World) -> bool {
        majority_survives(world, machines, |name| self.is_hampered(name))
    }

    /// Takes away a machine whose notice has run out; if that is not safe, tries again later.
    fn take_away(&mut self, noticed: Active, now: Duration, world: &World) -> Option<DriverAction> {
        let (machine, away) = (noticed.hit.first().to_owned(), noticed.away);
        if !self.may_have(Fault::Lose, &machine, world) {
            let until = now + EVICT_AGAIN;
            self.active.push(Active { until, ..noticed });
            return None;
        }
        let part = role(&machine, world);
        world.count(&format!("notice: taken away as {part}"), 1);
        if noticed.fault == Fault::Notice(0) {
            let received = world.cloud().notice_received_at(&machine).is_some();
            world.count("notice: 0 s, heard", u64::from(received));
        }
        world.note_at(now, &format!("{machine} is taken away as {part}"));
        let hit = || Hit::one(Fault::Lose, machine.clone());
        self.active.push(Active {
            fault: Fault::Lose,
            hit: hit(),
            until: now + away,
            away: Duration::ZERO,
        });
        Some(action_of(Fault::Lose, &hit()))
    }

    fn begin(&mut self, planned: &Planned, hit: Hit, now: Duration, world: &World) -> DriverAction {
        let Planned { fault, for_ms, .. } = *planned;
        world.count(&format!("pattern: {}", planned.pattern.name()), 1);
        let machine_names = hit.machines.join("+");
        world.note_at(now, &format!("planned {planned} hits {machine_names}"));
        let noticed = notice_of(planned, world.plan().seed);
        for machine in &hit.machines {
            let fault_end = self.fault_ended_at.get(machine);
            let again = fault_end.is_some_and(|fault_end| now < *fault_end + FAULT_GAP_MIN);
            if noticed.is_some() || fault.hampers() && (millis(for_ms) > UNREACHABLE_MAX || again) {
                world.allow_container_ends(machine);
            }
        }
        count(fault, &hit, world);
        let action = action_of(fault, &hit);
        if fault != Fault::Restart {
            self.active.push(Active {
                fault,
                hit,
                until: now + noticed.unwrap_or(millis(for_ms)),
                away: millis(for_ms),
            });
        }
        action
    }
}

impl Hit {
    /// A fault that hits only this machine.
    fn one(fault: Fault, machine: String) -> Self {
        let hampered = fault.hampers().then(|| machine.clone());
        Self {
            machines: vec![machine],
            hampered: hampered.into_iter().collect(),
        }
    }

    fn first(&self) -> &str {
        self.machines.first().expect("a fault hits somebody")
    }

    fn last(&self) -> &str {
        self.machines.last().expect("a fault hits somebody")
    }
}

/// Counts details of a fault in the coverage.
fn count(fault: Fault, hit: &Hit, world: &World) {
    let leader = leader(world);
    let leads = |name: &String| leader.as_ref() == Some(name);
    match fault {
        Fault::Notice(seconds) => {
            let part = role(hit.first(), world);
            world.count(&format!("notice: to {part}"), 1);
            world.count(&format!("notice: {seconds} s"), 1);
        }
        Fault::Split if hit.hampered.iter().any(leads) => {
            world.count("split: with the leader in the minority", 1);
        }
        Fault::Split => world.count("split: with the leader in the majority", 1),
        Fault::Link if hit.machines.iter().any(leads) => world.count("link: of the leader", 1),
        Fault::Link => world.count("link: of others", 1),
        _ => {}
    }
}

fn leave_out(planned: &Planned, now: Duration, world: &World) {
    world.count(&format!("left out: {}", planned.fault.name()), 1);
    world.note_at(now, &format!("left out: {planned}"));
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The time between a termination notice and the machine's end; `None` for other faults.
fn notice_of(planned: &Planned, seed: u64) -> Option<Duration> {
    match planned.fault {
        Fault::Notice(0) => {
            let seed = seed ^ TOO_LATE_STREAM ^ planned.at_ms.rotate_left(32);
            let mut chance = StdRng::seed_from_u64(seed);
            Some(millis(chance.random_range(TOO_LATE_MS.0..=TOO_LATE_MS.1)))
        }
        Fault::Notice(seconds) => Some(Duration::from_secs(seconds.into())),
        _ => None,
    }
}

fn action_of(fault: Fault, hit: &Hit) -> DriverAction {
    let machine = hit.first().to_owned();
    match fault {
        Fault::Lose => DriverAction::LoseMachine(machine),
        Fault::Notice(seconds) => {
            DriverAction::Announce(machine, Duration::from_secs(seconds.into()))
        }
        Fault::Restart => DriverAction::RestartProcess(machine),
        Fault::CutOff => DriverAction::CutOff(machine),
        Fault::Mute => DriverAction::Mute(machine),
        Fault::Deaf => DriverAction::Deafen(machine),
        Fault::Slow(latency_ms) => DriverAction::Slow(machine, latency_ms),
        Fault::Pause => DriverAction::Pause(machine),
        Fault::Skew { percent, jump_ms } => DriverAction::Skew(machine, percent, jump_ms.into()),
        Fault::Split => DriverAction::Split(hit.machines.clone()),
        Fault::Link => DriverAction::CutLink(machine, hit.last().to_owned()),
    }
}

fn undo(fault: Fault, hit: &Hit) -> DriverAction {
    let machine = hit.first().to_owned();
    match fault {
        Fault::Lose => DriverAction::ReturnMachine(machine),
        Fault::Restart => unreachable!("a restart has no duration"),
        Fault::Notice(_) => unreachable!("a machine is taken away after its notice"),
        Fault::CutOff | Fault::Mute | Fault::Deaf => DriverAction::Heal(machine),
        Fault::Slow(_) => DriverAction::Slow(machine, 0),
        Fault::Pause => DriverAction::Resume(machine),
        Fault::Skew { jump_ms, .. } => DriverAction::SetRight(machine, -i64::from(jump_ms)),
        Fault::Split => DriverAction::Unite(hit.machines.clone()),
        Fault::Link => DriverAction::HealLink(machine, hit.last().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::trace::Trace;
    use crate::world::Plan;

    #[test]
    fn a_fault_without_a_target_waits_and_is_left_out() {
        let world = World::new(&Plan::of(1, 3), &Trace::none());
        let schedule = "0 lose leader 1000 single".parse().unwrap();
        let mut injector = Injector::new(&schedule, Duration::ZERO);
        assert_eq!(injector.next(Duration::ZERO, &world), None);
        assert!(!injector.is_over());
        assert_eq!(injector.next(WAIT, &world), None);
        assert!(injector.is_over());
        assert_eq!(world.coverage().of("left out: lose"), 1);
    }

    #[test]
    fn a_notice_of_0_s_comes_shortly_before_the_end() {
        let mut all = Vec::new();
        for seed in 1..=20 {
            let schedule: Schedule = "700 notice:0 machine:1 1000 single".parse().unwrap();
            let planned = &schedule.faults()[0];
            let within = notice_of(planned, seed).unwrap();
            assert!(within >= millis(TOO_LATE_MS.0), "seed {seed}: {within:?}");
            assert!(within <= millis(TOO_LATE_MS.1), "seed {seed}: {within:?}");
            assert_eq!(notice_of(planned, seed), Some(within));
            all.push(within);
        }
        all.dedup();
        assert!(all.len() > 1, "every seed has its own");
    }
}
