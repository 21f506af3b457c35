//! A model of its own: two machines that cannot reach each other share an object store. Each is a cluster of one voter.
//!
//! The product's [`Lineage`] decides. The order of the calls is that of `restorer/loading.rs` and `ownership.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kagero_epochs::archive::lineage::{Kin, Lineage, Start};
use kagero_epochs::archive::{EpochClaim, Purpose};
use kagero_raft::PeerId;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The leader takes a write, and saves it if it gets the store.
    Save,
    Restart,
    RestartWithoutStore,
    /// A process claims an epoch, and dies before it begins it.
    Abandon,
    /// The operator empties the machine, and starts it with `--init`.
    Restore,
    /// The operator overrules the claim that `status` names, and restarts the machine.
    Take,
}

const STEPS: [Step; 6] = [
    Step::Save,
    Step::Restart,
    Step::RestartWithoutStore,
    Step::Abandon,
    Step::Restore,
    Step::Take,
];

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    lineage: Lineage,
    /// The machine that took each write.
    writes: Vec<usize>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    disks: [Option<State>; 2],
    /// The highest epoch that each machine has backed.
    backed: [u64; 2],
    /// The claimant and its machine, by epoch.
    claims: BTreeMap<u64, (PeerId, usize)>,
    newest: State,
    processes: u64,
    /// The machine to which the operator has last given the store.
    chosen: usize,
}

impl World {
    fn latest(&self) -> u64 {
        self.claims.keys().last().copied().unwrap_or_default()
    }

    fn judge(&self, machine: usize, lineage: &Lineage) -> Kin {
        let mut worst = Kin::Abandoned;
        for (&epoch, &(claimant, by)) in self.claims.iter().rev() {
            let claim = EpochClaim {
                cluster: 0,
                epoch,
                purpose: Purpose::Bootstrap,
                claimant,
                node: String::new(),
                address: String::new(),
                machine: String::new(),
                seeds: BTreeSet::new(),
                time: String::new(),
            };
            let kin = lineage.kin(&claim, by == machine, Some(self.newest.lineage.epoch));
            worst = worst.max(kin);
            if kin.is_final() {
                break;
            }
        }
        worst
    }

    fn claim(&mut self, machine: usize, epoch: u64, claimant: PeerId) {
        for epoch in [epoch.min(self.latest() + 1), epoch] {
            self.claims.entry(epoch).or_insert((claimant, machine));
        }
    }

    /// With `by_number`, no founder is recorded. The error is the property that breaks.
    fn take(&mut self, machine: usize, step: Step, by_number: bool) -> Result<(), &'static str> {
        if matches!(step, Step::Restore) {
            (self.disks[machine], self.backed[machine]) = (Some(self.newest.clone()), 0);
        }
        let Some(mut state) = self.disks[machine].clone() else {
            return Ok(());
        };
        if matches!(step, Step::Take) {
            state.lineage.overruled = Some(self.latest());
        }
        if matches!(step, Step::Take | Step::Restore) {
            self.chosen = machine;
        }
        let (kin, from) = (self.judge(machine, &state.lineage), state.lineage.epoch);
        let may_claim = !kin.is_rival() || matches!(step, Step::Restore);
        if may_claim != (machine == self.chosen) {
            return Err("exactly the history that the operator has chosen gets the store");
        }
        if matches!(step, Step::Save) {
            // After an abandoned start, no leader runs.
            if self.backed[machine] > from {
                return Ok(());
            }
            state.writes.push(machine);
            if may_claim {
                if self.latest() > from {
                    return Err("the owner's snapshot is the newest");
                }
                self.claim(machine, from, state.lineage.founder().unwrap_or(PeerId(0)));
                self.newest = state.clone();
            }
        } else {
            let index = state.writes.len() as u64;
            let is_ahead = self.newest.lineage.epoch > from
                && self.newest.lineage.continues(&state.lineage, index);
            if is_ahead && !self.newest.writes.starts_with(&state.writes) {
                return Err("a snapshot that continues a disk has all its writes");
            }
            self.processes += 1;
            let (founder, mut epoch) = (PeerId(self.processes), from.max(self.backed[machine]) + 1);
            if may_claim && !matches!(step, Step::RestartWithoutStore) {
                epoch = epoch.max(self.latest() + 1);
                self.claim(machine, epoch, founder);
            }
            self.backed[machine] = epoch;
            if matches!(step, Step::Abandon) {
                return Ok(());
            }
            state.lineage.epoch = epoch;
            if !by_number {
                state.lineage.starts.insert(
                    epoch,
                    Start {
                        founder,
                        from,
                        index,
                        term: None,
                    },
                );
            }
        }
        self.disks[machine] = Some(state);
        Ok(())
    }
}

fn search(steps_max: usize, by_number: bool) -> Result<usize, String> {
    let first = World {
        disks: [Some(State::default()), None],
        claims: [(0, (PeerId(0), 0))].into(),
        ..World::default()
    };
    let (mut seen, mut queue) = (BTreeSet::new(), VecDeque::from([(first, Vec::new())]));
    while let Some((world, path)) = queue.pop_front() {
        for (machine, step) in STEPS.into_iter().flat_map(|step| [(0, step), (1, step)]) {
            let (mut next, mut path) = (world.clone(), path.clone());
            path.push((machine, step));
            let result = next.take(machine, step, by_number);
            result.map_err(|property| format!("\"{property}\" breaks: {path:?}"))?;
            if path.len() < steps_max && seen.insert(next.clone()) {
                queue.push_back((next, path));
            }
        }
    }
    Ok(seen.len())
}

/// Tries all orders of this many steps, and returns the number of states. Epochs' numbers alone must not pass.
pub fn check(steps_max: &str) -> Result<usize, String> {
    let steps_max = steps_max
        .parse()
        .map_err(|_| "expected a number of steps")?;
    if search(steps_max, true).is_ok() {
        return Err("too few steps for two histories with one epoch number".to_owned());
    }
    search(steps_max, false)
}
