//! Generates a random fault schedule from a seed.
//!
//! This module does not check whether a fault is safe. When a fault is due, `injector.rs` delays or skips it if it
//! would disable a majority of the voters.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use super::{Fault, MachineSet, Pattern, PlannedFault, Schedule, Target};

/// An arbitrary number that is mixed into the seed, so that the schedule gets other random numbers than the rest of the
/// simulation.
const SCHEDULE_SEED_SALT: u64 = 0xfa17_5c4e_d01e_0001;
/// Gives termination notices (the cloud's warnings before it removes a machine) their own random numbers, so that the
/// other faults are the same with or without notices.
const NOTICE_SEED_SALT: u64 = 0xfa17_5c4e_d01e_0002;
/// Gives network partitions ([`Fault::Split`] and [`Fault::CutLink`]) their own random numbers.
const PARTITION_SEED_SALT: u64 = 0xfa17_5c4e_d01e_0004;
/// Time between two partitions, minimum and maximum.
const PARTITION_INTERVAL_MS: (u64, u64) = (3_000, 25_000);
/// Percentage of partitions that split all machines into two sides; the others cut the link between two machines.
const SPLITS_PERCENT: u32 = 60;
/// Time between two termination notices.
const NOTICE_INTERVAL_MS: (u64, u64) = (3_000, 20_000);
/// Pairs of a notice period in seconds and its probability in percent. GCP and Azure announce a termination 30 s ahead,
/// AWS 120 s ahead, and some terminations come without warning.
const NOTICE_PERIODS: [(u32, u32); 3] = [(30, 60), (120, 20), (0, 20)];
/// Time between the starts of two groups of faults. A group is one fault or several related faults. The time is so
/// short that most groups overlap.
const GROUP_INTERVAL_MS: (u64, u64) = (200, 6_000);
/// Duration of a fault. The minimum is shorter than an election. The maximum is longer than the 15 s after which a
/// silent node's pods are replaced.
const DURATION_MS: (u64, u64) = (100, 20_000);
/// Duration of a pause, as in a stop-the-world garbage collection or a live migration.
const PAUSE_DURATION_MS: (u64, u64) = (50, 8_000);
/// One-way latency of a slow machine: from an intercontinental latency up to an election timeout.
const SLOW_LATENCY_MS: (u32, u32) = (20, 400);
/// Rates of bad clocks, in percent. The error of a real clock is a thousand times smaller; large errors find more bugs.
const SKEW_PERCENT: (u32, u32) = (80, 125);
/// How far a wall clock jumps when an administrator sets it.
const CLOCK_JUMP_MS: (i32, i32) = (-30_000, 30_000);
/// Maximum number of machines that vanish, restart or are cut off in one group of faults.
const MACHINES_PER_GROUP_MAX: usize = 4;

/// Parameters of a random schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduleShape {
    /// Number of machines.
    pub machine_count: u8,
    /// Latest start of a fault, in milliseconds.
    pub latest_start_ms: u64,
    /// Whether the schedule contains termination notices.
    pub has_notices: bool,
    /// Longest duration of a fault, in milliseconds.
    pub duration_max_ms: u64,
}

impl ScheduleShape {
    /// The parameters of a storm: one minute of random faults.
    pub fn storm(machine_count: u8) -> Self {
        Self {
            machine_count,
            latest_start_ms: 60_000,
            has_notices: false,
            duration_max_ms: DURATION_MS.1,
        }
    }

    /// The parameters of a storm that also contains termination notices.
    pub fn storm_with_notices(machine_count: u8) -> Self {
        Self {
            has_notices: true,
            ..Self::storm(machine_count)
        }
    }
}

/// Generates the random schedule that belongs to `seed`.
pub fn draw(seed: u64, shape: &ScheduleShape) -> Schedule {
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed ^ SCHEDULE_SEED_SALT),
        shape: *shape,
        faults: Vec::new(),
    };
    let mut at_ms = generator.random_between(0, GROUP_INTERVAL_MS.1);
    while at_ms < shape.latest_start_ms {
        generator.add_group(at_ms);
        at_ms += generator.random_between(GROUP_INTERVAL_MS.0, GROUP_INTERVAL_MS.1);
    }
    if shape.has_notices {
        generator.rng = StdRng::seed_from_u64(seed ^ NOTICE_SEED_SALT);
        generator.add_notices();
    }
    generator.rng = StdRng::seed_from_u64(seed ^ PARTITION_SEED_SALT);
    generator.add_partitions();
    Schedule::new(generator.faults)
}

struct Generator {
    rng: StdRng,
    shape: ScheduleShape,
    faults: Vec<PlannedFault>,
}

impl Generator {
    fn random_between(&mut self, low: u64, high: u64) -> u64 {
        self.rng.random_range(low..=high)
    }

    fn draw_duration(&mut self) -> u64 {
        // Cubing the fraction makes short faults frequent, including faults that end before any node notices.
        let fraction: f64 = self.rng.random();
        DURATION_MS.0
            + (fraction.powi(3) * (self.shape.duration_max_ms - DURATION_MS.0) as f64) as u64
    }

    /// Adds a group of faults that follow one [`Pattern`]. The ranges give each pattern's probability in percent.
    fn add_group(&mut self, at_ms: u64) {
        match self.rng.random_range(0..100_u32) {
            0..80 => self.add_single_fault(at_ms),
            80..86 => self.add_simultaneous_losses(at_ms),
            86..91 => self.add_staggered_cut_offs(at_ms),
            91..95 => self.add_rolling_upgrade(at_ms),
            _ => self.add_simultaneous_restarts(at_ms),
        }
    }

    fn add(
        &mut self,
        at_ms: u64,
        fault: Fault,
        target: Target,
        duration_ms: u64,
        pattern: Pattern,
    ) {
        self.faults.push(PlannedFault {
            at_ms,
            fault,
            target,
            duration_ms,
            pattern,
        });
    }

    fn add_single_fault(&mut self, at_ms: u64) {
        let duration_ms = self.draw_duration();
        let (fault, duration_ms) = match self.rng.random_range(0..100_u32) {
            0..25 => (Fault::LoseMachine, duration_ms),
            25..40 => (Fault::Restart, 0),
            40..52 => (Fault::CutOff, duration_ms),
            52..60 => (Fault::Mute, duration_ms),
            60..68 => (Fault::Deaf, duration_ms),
            68..78 => {
                let millis = self.rng.random_range(SLOW_LATENCY_MS.0..=SLOW_LATENCY_MS.1);
                (Fault::Slow(millis), duration_ms)
            }
            78..90 => (
                Fault::Pause,
                self.random_between(PAUSE_DURATION_MS.0, PAUSE_DURATION_MS.1),
            ),
            _ => {
                let skew = Fault::Skew {
                    percent: self.rng.random_range(SKEW_PERCENT.0..=SKEW_PERCENT.1),
                    jump_ms: self.rng.random_range(CLOCK_JUMP_MS.0..=CLOCK_JUMP_MS.1),
                };
                (skew, duration_ms)
            }
        };
        let target = self.draw_target();
        self.add(at_ms, fault, target, duration_ms, Pattern::Single);
    }

    fn add_notices(&mut self) {
        let mut at_ms = self.random_between(0, NOTICE_INTERVAL_MS.1);
        while at_ms < self.shape.latest_start_ms {
            let mut roll = self.rng.random_range(0..100_u32);
            let selected = NOTICE_PERIODS.iter().find(|(_, probability)| {
                let is_drawn = roll < *probability;
                roll = roll.saturating_sub(*probability);
                is_drawn
            });
            let (seconds, _) = selected.expect("the probabilities add up to 100");
            let (target, duration_ms) = (self.draw_target(), self.draw_duration());
            self.add(
                at_ms,
                Fault::TerminationNotice(*seconds),
                target,
                duration_ms,
                Pattern::Single,
            );
            at_ms += self.random_between(NOTICE_INTERVAL_MS.0, NOTICE_INTERVAL_MS.1);
        }
    }

    fn add_partitions(&mut self) {
        let mut at_ms = self.random_between(0, PARTITION_INTERVAL_MS.1);
        while at_ms < self.shape.latest_start_ms {
            let mut numbers: Vec<u8> = (1..=self.shape.machine_count).collect();
            numbers.shuffle(&mut self.rng);
            let is_split = self.rng.random_range(0..100) < SPLITS_PERCENT;
            let (fault, count) = if is_split {
                let count = self.rng.random_range(1..=numbers.len() / 2);
                (Fault::Split, count)
            } else {
                (Fault::CutLink, 2)
            };
            let machines = numbers[..count]
                .iter()
                .fold(MachineSet::default(), |set, number| set.with(*number));
            let duration_ms = self.draw_duration();
            self.add(
                at_ms,
                fault,
                Target::Machines(machines),
                duration_ms,
                Pattern::Single,
            );
            at_ms += self.random_between(PARTITION_INTERVAL_MS.0, PARTITION_INTERVAL_MS.1);
        }
    }

    fn draw_target(&mut self) -> Target {
        let number = self.rng.random_range(0..self.shape.machine_count);
        match self.rng.random_range(0..100_u32) {
            0..30 => Target::Leader,
            30..55 => Target::Follower(number),
            55..70 => Target::Learner(number),
            70..85 => Target::Worker(number),
            _ => Target::Machine(number + 1),
        }
    }

    /// Picks between two and [`MACHINES_PER_GROUP_MAX`] machines, in random order.
    fn draw_machines(&mut self) -> Vec<Target> {
        let mut numbers: Vec<u8> = (1..=self.shape.machine_count).collect();
        numbers.shuffle(&mut self.rng);
        let count_max = MACHINES_PER_GROUP_MAX.min(numbers.len());
        let count = self.rng.random_range(2..=count_max);
        numbers.truncate(count);
        numbers.into_iter().map(Target::Machine).collect()
    }

    fn add_simultaneous_losses(&mut self, at_ms: u64) {
        for target in self.draw_machines() {
            let duration_ms = self.draw_duration();
            self.add(
                at_ms,
                Fault::LoseMachine,
                target,
                duration_ms,
                Pattern::SimultaneousLosses,
            );
        }
    }

    fn add_staggered_cut_offs(&mut self, at_ms: u64) {
        let targets = self.draw_machines();
        let mut durations: Vec<u64> = targets
            .iter()
            .map(|_| self.random_between(3_000, DURATION_MS.1))
            .collect();
        durations.shuffle(&mut self.rng);
        let mut start_ms = at_ms;
        for (target, duration_ms) in targets.into_iter().zip(durations) {
            self.add(
                start_ms,
                Fault::CutOff,
                target,
                duration_ms,
                Pattern::StaggeredCutOffs,
            );
            start_ms += self.random_between(50, 1_500);
        }
    }

    /// Adds a restart for each machine. The times are lower bounds; `rolling.rs` decides the order of the machines at
    /// run time.
    fn add_rolling_upgrade(&mut self, at_ms: u64) {
        let mut numbers: Vec<u8> = (1..=self.shape.machine_count).collect();
        numbers.shuffle(&mut self.rng);
        let mut start_ms = at_ms;
        for machine in numbers {
            let target = Target::Machine(machine);
            self.add(start_ms, Fault::Restart, target, 0, Pattern::Rolling);
            start_ms += self.random_between(500, 4_000);
        }
    }

    /// Restarts several processes at the same moment, so that they all join the cluster at once.
    fn add_simultaneous_restarts(&mut self, at_ms: u64) {
        for target in self.draw_machines() {
            self.add(
                at_ms,
                Fault::Restart,
                target,
                0,
                Pattern::SimultaneousRestarts,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::FAULT_NAMES;
    use super::*;

    #[test]
    fn a_seed_determines_the_schedule_and_every_kind_of_fault_occurs() {
        let shape = ScheduleShape::storm_with_notices(6);
        assert_eq!(draw(7, &shape), draw(7, &shape));
        assert_ne!(draw(7, &shape), draw(8, &shape));
        let all_faults: Vec<PlannedFault> = (0..40)
            .flat_map(|seed| draw(seed, &shape).faults().to_vec())
            .collect();
        let faults: BTreeSet<&str> = all_faults
            .iter()
            .map(|planned| planned.fault.name())
            .collect();
        assert_eq!(faults, BTreeSet::from(FAULT_NAMES));
        let patterns: BTreeSet<Pattern> =
            all_faults.iter().map(|planned| planned.pattern).collect();
        assert_eq!(patterns, BTreeSet::from(Pattern::ALL));
    }

    #[test]
    fn adding_notices_does_not_change_the_other_faults() {
        for seed in 0..40 {
            let with_notices = draw(seed, &ScheduleShape::storm_with_notices(6));
            let other_faults = with_notices.faults().iter().copied();
            let other_faults =
                other_faults.filter(|other| !matches!(other.fault, Fault::TerminationNotice(_)));
            let without_notices = draw(seed, &ScheduleShape::storm(6));
            assert_eq!(Schedule::new(other_faults.collect()), without_notices);
            assert!(with_notices.len() > without_notices.len());
        }
    }
}
