//! What the model keeps of Raft's log: its end, its newest configuration, and which writes it has.

use std::fmt;

/// The most machines of a model.
pub const MACHINES_MAX: usize = 3;
/// The most processes that one machine runs, one after the other. Each has a bit in [`Processes`].
const LIVES_MAX: u8 = 8;
/// As many again may follow after its disk has moved.
const IDS_PER_MACHINE: u8 = 2 * LIVES_MAX;

/// A process. It is shown as its machine's letter, a capital after a move, and the number of its predecessors there.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub u8);

impl Id {
    pub fn first_on(machine: usize) -> Self {
        Self(machine as u8 * IDS_PER_MACHINE)
    }

    /// A machine of the model follows its disk, also to another server.
    pub fn machine(self) -> usize {
        usize::from(self.0 / IDS_PER_MACHINE)
    }

    pub fn letter(self) -> &'static str {
        let letters = [["a", "A"], ["b", "B"], ["c", "C"]];
        letters[self.machine()][usize::from(self.has_moved())]
    }

    pub fn has_moved(self) -> bool {
        self.0 % IDS_PER_MACHINE >= LIVES_MAX
    }

    /// The first process with its name, address and machine id.
    pub fn node(self) -> Self {
        Self(self.0 - self.0 % LIVES_MAX)
    }

    pub fn successor(self) -> Self {
        let next = Self(self.0 + 1);
        assert_eq!(
            next.node(),
            self.node(),
            "the bounds allow too many restarts"
        );
        next
    }

    pub fn after_move(self) -> Self {
        assert!(!self.has_moved(), "a disk moves only once");
        Self(self.node().0 + LIVES_MAX)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.letter(), self.0 % LIVES_MAX)
    }
}

/// A set of processes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Processes(u64);

impl Processes {
    pub fn of(id: Id) -> Self {
        Self(1 << id.0)
    }

    pub fn has(self, id: Id) -> bool {
        self.0 & (1 << id.0) != 0
    }

    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub fn among(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn iter(mut self) -> impl Iterator<Item = Id> {
        std::iter::from_fn(move || {
            let id = (self.0 != 0).then_some(Id(self.0.trailing_zeros() as u8))?;
            self.0 &= self.0 - 1;
            Some(id)
        })
    }

    /// All but the empty one.
    pub fn subsets(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), move |last| {
            Some(Self(last.0.checked_sub(1)? & self.0))
        })
        .filter(|subset| !subset.is_empty())
    }

    /// Their machines, each under the id of its first process.
    pub fn machines(self) -> Self {
        self.iter().map(|id| Id::first_on(id.machine())).collect()
    }

    /// Their nodes, each under the id of its first process.
    pub fn nodes(self) -> Self {
        self.iter().map(Id::node).collect()
    }
}

impl FromIterator<Id> for Processes {
    fn from_iter<T: IntoIterator<Item = Id>>(ids: T) -> Self {
        ids.into_iter().map(Self::of).fold(Self(0), Self::with)
    }
}

impl fmt::Debug for Processes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A configuration of Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Config {
    pub voters: Processes,
    pub outgoing: Processes,
    pub learners: Processes,
}

impl Config {
    pub fn all_voters(self) -> Processes {
        self.voters.with(self.outgoing)
    }

    pub fn members(self) -> Processes {
        self.all_voters().with(self.learners)
    }

    pub fn voter_sets(self) -> impl Iterator<Item = Processes> {
        [self.voters, self.outgoing]
            .into_iter()
            .filter(|set| !set.is_empty())
    }

    pub fn is_quorum(self, agreed: Processes) -> bool {
        self.voter_sets()
            .all(|set| 2 * set.among(agreed).len() > set.len())
    }

    pub fn nodes(self) -> Self {
        Self {
            voters: self.voters.nodes(),
            outgoing: self.outgoing.nodes(),
            learners: self.learners.nodes(),
        }
    }
}

/// Where a log ends.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct End {
    pub epoch: u8,
    pub term: u8,
    pub index: u8,
}

impl End {
    /// Before the epoch's first entry.
    pub fn start_of(epoch: u8) -> Self {
        Self {
            epoch,
            ..Self::default()
        }
    }
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.epoch, self.term, self.index)
    }
}

/// One bit for each write of a client.
pub type Writes = u8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log {
    pub end: End,
    pub config: Config,
    pub writes: Writes,
}

impl Log {
    /// An epoch's log after its first election.
    pub fn first(epoch: u8, config: Config, writes: Writes) -> Self {
        let end = End {
            epoch,
            term: 1,
            index: 1,
        };
        Self {
            end,
            config,
            writes,
        }
    }
}
