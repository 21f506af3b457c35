//! The model's state, and the steps between states.
//!
//! There is no network and no clock. Any step may be put off for ever, and any set of machines may be the ones that answer.
//! That covers every partition and every timeout.

use std::ops::{Index, IndexMut};

use crate::attempts::AttemptStep;
use crate::bounds::{Bounds, Budget};
use crate::ledger::{Beginning, Ignorance, Ledger};
use crate::log::{Config, Id, Log, MACHINES_MAX, Processes};
use crate::machine::{Fault, Flushed, Machine};
use crate::raft::RaftStep;
use crate::rules::Rules;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Raft(RaftStep),
    Attempt(AttemptStep),
    /// The disk writes what the process waits for.
    Keep,
    /// The disk catches up, although nothing waits for it.
    Flush,
    End(Fault, Flushed),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    machines: [Machine; MACHINES_MAX],
    count: usize,
    pub left: Budget,
    pub ledger: Ledger,
}

/// The machine of a process, which may run a successor by now.
impl Index<Id> for World {
    type Output = Machine;

    fn index(&self, id: Id) -> &Machine {
        &self.machines[id.machine()]
    }
}

impl IndexMut<Id> for World {
    fn index_mut(&mut self, id: Id) -> &mut Machine {
        &mut self.machines[id.machine()]
    }
}

impl World {
    /// A cluster at rest, whose first machine leads.
    pub fn new(bounds: &Bounds, rules: &Rules) -> Self {
        let mut world = Self {
            machines: std::array::from_fn(|machine| Machine {
                id: Id::first_on(machine),
                ..Machine::default()
            }),
            count: bounds.machines(),
            left: bounds.budget,
            ledger: Ledger::default(),
        };
        let config = Config {
            voters: (0..bounds.voters).map(Id::first_on).collect(),
            learners: (bounds.voters..)
                .take(bounds.standbys)
                .map(Id::first_on)
                .collect(),
            ..Config::default()
        };
        world.ledger.on_begin(
            Beginning {
                epoch: 1,
                ..Beginning::default()
            },
            Ignorance::None,
        );
        for id in config.members().iter() {
            world[id].take(Log::first(1, config, 0), rules);
            world[id].keep(rules);
            world[id].flush(Flushed::Both, rules);
        }
        world.machines[0].peer_mut().acknowledged = Some(config.voters);
        for (machine, fault) in (0..world.count).rev().zip(&bounds.first_faults) {
            world.restart(Id::first_on(machine), *fault, rules);
        }
        world
    }

    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines[..self.count].iter()
    }

    /// The living processes that `counts` accepts.
    pub fn those(&self, counts: impl Fn(&Machine) -> bool) -> Processes {
        self.machines()
            .filter(|it| counts(it))
            .map(|it| it.id)
            .collect()
    }

    /// All steps that can come next, each with the process that takes it.
    pub fn steps(&self, rules: &Rules, steps: &mut Vec<(Id, Step)>) {
        self.attempt_steps(rules, &mut |id, step| steps.push((id, Step::Attempt(step))));
        // After the last attempt, it only matters what an earlier epoch can still do.
        let is_decided = self.left.attempts == 0 && steps.is_empty();
        for machine in self.machines() {
            if is_decided
                && machine
                    .active()
                    .is_none_or(|it| it.epoch == self.ledger.last.epoch)
            {
                continue;
            }
            let mut offer = |step| steps.push((machine.id, step));
            self.raft_steps(machine, &mut |step| offer(Step::Raft(step)));
            if machine.active().is_some_and(|peer| peer.is_waiting) {
                offer(Step::Keep);
            }
            if self.left.faults > 0 && !is_decided {
                self.fault_steps(machine, rules, &mut offer);
            }
        }
    }

    /// A disk is read only after a fault. So each fault chooses how far it has got, which saves most orders of its writes.
    fn fault_steps(&self, machine: &Machine, rules: &Rules, offer: &mut impl FnMut(Step)) {
        offer(Step::End(Fault::Crash, Flushed::Nothing));
        offer(Step::End(Fault::PowerCut, Flushed::Nothing));
        if machine.peer.is_some() {
            offer(Step::End(Fault::CleanStop, Flushed::Nothing));
        }
        if self.left.lost_disks > 0 {
            offer(Step::End(Fault::LostDisk, Flushed::Nothing));
        }
        if self.left.moves > 0 && !machine.id.has_moved() {
            offer(Step::End(Fault::Move, Flushed::Nothing));
            offer(Step::End(Fault::Move, Flushed::Both));
        }
        let mut flushed = *machine;
        flushed.flush(Flushed::Both, rules);
        if flushed.disk != machine.disk {
            for flushed in [Flushed::State, Flushed::Members, Flushed::Both] {
                offer(Step::End(Fault::PowerCut, flushed));
            }
            if self.left.flushes > 0 {
                offer(Step::Flush);
            }
        }
    }

    pub fn take_step(&mut self, id: Id, step: Step, rules: &Rules) {
        match step {
            Step::Raft(step) => self.take_raft_step(id, step, rules),
            Step::Attempt(step) => self.take_attempt_step(id, step, rules),
            Step::Keep => self[id].keep(rules),
            Step::Flush => {
                self.left.flushes -= 1;
                self[id].flush(Flushed::Both, rules);
            }
            Step::End(fault, flushed) => {
                self.left.faults -= 1;
                self.left.lost_disks -= u8::from(fault == Fault::LostDisk);
                self.left.moves -= u8::from(fault == Fault::Move);
                self[id].flush(flushed, rules);
                self.restart(id, fault, rules);
            }
        }
        self.count_acknowledgements(rules);
    }

    pub fn restart(&mut self, id: Id, fault: Fault, rules: &Rules) {
        self.ledger.on_fault(&self.machines[id.machine()], fault);
        self[id].restart(fault, rules);
    }
}
