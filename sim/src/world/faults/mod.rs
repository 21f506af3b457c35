//! Faults as plain data: what happens to which machine, when, and for how long.
//!
//! A schedule is drawn from the seed before the run (`draw.rs`), can be printed and parsed (`text.rs`), and is carried
//! out during the run (`injector.rs`). A target may be a role, such as the leader: the machine is looked up when the
//! fault begins.

pub mod action;
pub mod draw;
pub mod injector;
pub mod links;
pub mod quorum;
mod roles;
mod rolling;
mod text;

pub use text::ParseError;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The machine vanishes with its containers, and later comes back empty.
    LoseMachine,
    /// The machine's cloud announces its termination this many seconds ahead, and then the machine vanishes for the
    /// fault's duration.
    TerminationNotice(u32),
    /// The machine's process dies and another starts in its place at once; its containers keep running. Has no
    /// duration.
    Restart,
    /// The machine cannot exchange messages with other machines. Clients still reach it.
    CutOff,
    /// The machine receives messages, but what it sends reaches no other machine.
    Mute,
    /// The machine can send, but receives nothing from other machines.
    Deaf,
    /// Each message from or to the machine is delayed by this many milliseconds.
    Slow(u32),
    /// The machine's process is suspended, as by SIGSTOP.
    Pause,
    /// The machine's clocks run at a wrong rate, and its wall clock jumps.
    Skew {
        /// The clocks' rate, in percent of the correct rate.
        percent: u32,
        /// The jump of the wall clock in milliseconds; negative for a jump back.
        jump_ms: i32,
    },
    /// The machines form two groups, and no message passes between the groups.
    Split,
    /// Two machines cannot exchange messages; both still reach all others.
    CutLink,
}

/// The machine that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The leader at that time.
    Leader,
    /// A voter other than the leader. The number is an index into these voters, modulo their count.
    Follower(u8),
    /// A member that does not vote. The number is an index, as for `Follower`.
    Learner(u8),
    /// A machine without a replica of the cluster's state. The number is an index, as for `Follower`.
    Worker(u8),
    /// The machine with this number: 1 for `n1`, and so on.
    Machine(u8),
    /// Several machines together.
    Machines(MachineSet),
}

/// A set of machine numbers, from 1 to [`MachineSet::NUMBER_MAX`]. Bit `n` stands for machine `n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachineSet(u32);

impl MachineSet {
    /// The largest machine number. A simulation never has more machines than this.
    pub const NUMBER_MAX: u8 = 31;

    /// Adds a machine.
    ///
    /// # Panics
    /// If the number is greater than [`MachineSet::NUMBER_MAX`].
    #[must_use]
    pub fn with(self, number: u8) -> Self {
        assert!(
            number <= Self::NUMBER_MAX,
            "machine number {number} is too large"
        );
        Self(self.0 | 1 << number)
    }

    /// The machines' numbers, in order.
    pub fn numbers(self) -> impl Iterator<Item = u8> {
        (0..=Self::NUMBER_MAX).filter(move |number| self.0 & 1 << number != 0)
    }
}

/// How a fault is combined with other faults. The pattern appears in printed schedules, and in the coverage tables that
/// count what a run has injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern {
    /// A single fault.
    Single,
    /// Several machines vanish at the same moment.
    SimultaneousLosses,
    /// Machines are cut off one by one and reconnected in another order. FoundationDB's simulator calls this "swizzle".
    StaggeredCutOffs,
    /// All processes restart, one after the other (`rolling.rs`).
    Rolling,
    /// Several processes restart at the same moment, and join the cluster at once.
    SimultaneousRestarts,
}

/// One fault of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedFault {
    /// Milliseconds from the start of the schedule.
    pub at_ms: u64,
    /// What happens.
    pub fault: Fault,
    /// The machine or role that the fault hits.
    pub target: Target,
    /// Duration in milliseconds; 0 if the fault has none.
    pub duration_ms: u64,
    /// How the fault is combined with other faults.
    pub pattern: Pattern,
}

/// Faults, ordered by time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule(Vec<PlannedFault>);

impl Schedule {
    /// Creates a schedule from faults in any order.
    pub fn new(mut faults: Vec<PlannedFault>) -> Self {
        faults.sort();
        Self(faults)
    }

    /// The faults, ordered by time.
    pub fn faults(&self) -> &[PlannedFault] {
        &self.0
    }

    /// Number of faults.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the schedule has no faults.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The same schedule without the faults at these positions.
    #[must_use]
    pub fn without(&self, range: std::ops::Range<usize>) -> Self {
        let kept = self.0.iter().enumerate();
        let kept = kept.filter(|(index, _)| !range.contains(index));
        Self(kept.map(|(_, fault)| *fault).collect())
    }
}

impl Fault {
    /// The name in coverage tables and printed schedules, without the fault's parameters.
    pub fn name(self) -> &'static str {
        match self {
            Self::LoseMachine => "lose",
            Self::TerminationNotice(_) => "notice",
            Self::Restart => "restart",
            Self::CutOff => "cut-off",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::Slow(_) => "slow",
            Self::Pause => "pause",
            Self::Skew { .. } => "skew",
            Self::Split => "split",
            Self::CutLink => "link",
        }
    }

    /// Whether this fault may keep a voter from working.
    pub fn can_disable_voter(self) -> bool {
        !matches!(self, Self::Skew { .. } | Self::TerminationNotice(_))
    }
}

impl Pattern {
    /// All patterns.
    pub const ALL: [Self; 5] = [
        Self::Single,
        Self::SimultaneousLosses,
        Self::StaggeredCutOffs,
        Self::Rolling,
        Self::SimultaneousRestarts,
    ];

    /// The name in coverage tables and printed schedules.
    pub fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::SimultaneousLosses => "together",
            Self::StaggeredCutOffs => "swizzle",
            Self::Rolling => "rolling",
            Self::SimultaneousRestarts => "join-storm",
        }
    }
}

/// Names of all kinds of faults that random schedules contain.
pub const FAULT_NAMES: [&str; 11] = [
    "lose", "notice", "restart", "cut-off", "mute", "deaf", "slow", "pause", "skew", "split",
    "link",
];
