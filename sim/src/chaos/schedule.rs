//! Generates a random schedule of faults from a seed: which fault happens, when, and on which machine. The period in
//! which these faults are injected is called a storm.
//!
//! The schedule consists of rounds. A round contains each kind of fault once, so the first round covers all kinds.
//!
//! The simulation's `faults::Schedule` is not used, for two reasons. First, that schedule may skip a fault in order to
//! keep a majority of voters working. Here, no fault of the first round may be skipped. Second, that schedule has no
//! packet loss, because the simulated network (turmoil) loses no packets.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::world::faults::Target;

/// Separates the schedule's random numbers from those of the clients, which use the same seed.
const SEED_SALT: u64 = 0xfa17_5c4e_d01e_0003;
/// The range of the time between the starts of two faults. Faults often overlap.
const FAULT_INTERVAL_MS: (u64, u64) = (500, 3_500);
/// The range of a fault's duration. The shortest fault is shorter than an election timeout. The longest fault lasts
/// more than 10 s, which is the time after which a silent voter is replaced.
const FAULT_DURATION_MS: (u64, u64) = (200, 12_000);
/// Added one-way latency of a slow link: from an intercontinental latency up to half an election timeout.
const ADDED_LATENCY_MS: (u32, u32) = (20, 200);
/// Percentage of packets that are lost in each direction. TCP turns these losses into delays.
const LOSS_PERCENT: (u32, u32) = (5, 30);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    /// The machine's link is cut, then its process is killed (SIGKILL). Later the machine restarts without its state,
    /// with a new boot id.
    LoseMachine,
    /// The process is killed (SIGKILL) and started again at once. The kernel closes its connections.
    Restart,
    /// The process is asked to stop (SIGTERM), and started again later.
    Stop,
    /// The process is suspended (SIGSTOP) and continued.
    Pause,
    /// Each packet from or to the machine is delayed by this many milliseconds. If the kernel cannot delay packets (`tc
    /// netem`), the bandwidth is limited instead (`network.rs`).
    Slow(u32),
    /// This percentage of packets from and to the machine is lost.
    Lossy(u32),
    /// The machine cannot exchange packets with other machines; clients still reach it.
    CutOff,
    /// The machine's packets do not reach other machines.
    Mute,
    /// Packets of other machines do not reach this one.
    Deaf,
}

impl FaultKind {
    /// The name of this kind in coverage counters and in the timeline.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::LoseMachine => "lose",
            Self::Restart => "restart",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Slow(_) => "slow",
            Self::Lossy(_) => "lossy",
            Self::CutOff => "cut-off",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
        }
    }
}

/// The names of all kinds of faults. A run must inject each kind at least once.
pub(super) const FAULT_KIND_NAMES: [&str; 9] = [
    "lose", "restart", "stop", "pause", "slow", "lossy", "cut-off", "mute", "deaf",
];

/// The shortest storm, in seconds, that always has time for the first round.
pub(super) const STORM_SECONDS_MIN: u64 =
    (FAULT_KIND_NAMES.len() as u64 * FAULT_INTERVAL_MS.1).div_ceil(1_000);

/// A single fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlannedFault {
    /// Milliseconds from the start of the storm.
    pub(super) at_ms: u64,
    /// What happens.
    pub(super) kind: FaultKind,
    /// The machine that the fault hits, given by its number or by its Raft role. The machine that has the role is
    /// looked up when the fault begins.
    pub(super) target: Target,
    /// Duration in milliseconds; 0 for a restart, which has no duration.
    pub(super) duration_ms: u64,
    /// Whether this is the schedule's first fault of its kind. Such a fault is never skipped.
    pub(super) is_first_of_its_kind: bool,
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at_ms,
            kind,
            target,
            duration_ms,
            ..
        } = self;
        write!(f, "{at_ms} {}", kind.name())?;
        match kind {
            FaultKind::Slow(amount) | FaultKind::Lossy(amount) => write!(f, ":{amount}")?,
            _ => {}
        }
        write!(f, " {target} {duration_ms}")
    }
}

/// Generates the faults for a storm that lasts `seconds`, ordered by time.
pub(super) fn generate_schedule(seed: u64, machine_count: u8, seconds: u64) -> Vec<PlannedFault> {
    let mut rng = StdRng::seed_from_u64(seed ^ SEED_SALT);
    let mut faults = Vec::new();
    let mut at_ms = 0;
    loop {
        let is_first_round = faults.is_empty();
        for kind in random_round(&mut rng) {
            at_ms += rng.random_range(FAULT_INTERVAL_MS.0..=FAULT_INTERVAL_MS.1);
            if at_ms > seconds * 1_000 {
                return faults;
            }
            // Cubing the fraction makes short faults frequent, including faults that end before any node notices them.
            let fraction: f64 = rng.random();
            let random_duration_ms = FAULT_DURATION_MS.0
                + (fraction.powi(3) * (FAULT_DURATION_MS.1 - FAULT_DURATION_MS.0) as f64) as u64;
            faults.push(PlannedFault {
                at_ms,
                kind,
                target: random_target(&mut rng, machine_count),
                duration_ms: if kind == FaultKind::Restart {
                    0
                } else {
                    random_duration_ms
                },
                is_first_of_its_kind: is_first_round,
            });
        }
    }
}

/// Each kind once, in random order.
fn random_round(rng: &mut StdRng) -> [FaultKind; FAULT_KIND_NAMES.len()] {
    let mut kinds = [
        FaultKind::LoseMachine,
        FaultKind::Restart,
        FaultKind::Stop,
        FaultKind::Pause,
        FaultKind::Slow(rng.random_range(ADDED_LATENCY_MS.0..=ADDED_LATENCY_MS.1)),
        FaultKind::Lossy(rng.random_range(LOSS_PERCENT.0..=LOSS_PERCENT.1)),
        FaultKind::CutOff,
        FaultKind::Mute,
        FaultKind::Deaf,
    ];
    kinds.shuffle(rng);
    kinds
}

/// A random target: the leader (40%), a follower (30%), a learner (15%) or any machine (15%).
fn random_target(rng: &mut StdRng, machine_count: u8) -> Target {
    let number = rng.random_range(0..machine_count);
    match rng.random_range(0..100_u32) {
        0..40 => Target::Leader,
        40..70 => Target::Follower(number),
        70..85 => Target::Learner(number),
        _ => Target::Machine(number + 1),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_shortest_storm_of_any_seed_has_every_kind() {
        for seed in 0..200 {
            let faults = generate_schedule(seed, 5, STORM_SECONDS_MIN);
            let first_round = faults.iter().filter(|planned| planned.is_first_of_its_kind);
            let kinds: BTreeSet<&str> = first_round.map(|planned| planned.kind.name()).collect();
            assert_eq!(kinds, BTreeSet::from(FAULT_KIND_NAMES), "seed {seed}");
            assert!(faults.is_sorted_by_key(|planned| planned.at_ms));
        }
    }

    #[test]
    fn a_seed_determines_the_schedule_and_a_longer_storm_extends_it() {
        assert_eq!(generate_schedule(7, 5, 60), generate_schedule(7, 5, 60));
        assert_ne!(generate_schedule(7, 5, 60), generate_schedule(8, 5, 60));
        let (short, long) = (generate_schedule(7, 5, 60), generate_schedule(7, 5, 600));
        assert!(long.starts_with(&short));
        assert!(long.len() > 200, "{}", long.len());
    }
}
