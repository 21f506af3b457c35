//! [`Peer`]: a simulated peer, i.e. the consensus core with its own clock and store.
//!
//! A crashed peer never returns: it is dropped, and its id is not used again.

use std::time::Duration;

use kagero::raft::{Envelope, Index, Raft};
use kagero::store::{Revision, Store};

/// A clock that may run at a wrong rate and jump.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    set_at: Duration,
    reading: Duration,
    per_mille: u32,
}

impl Clock {
    /// A clock that shows `reading` now and runs at `per_mille` thousandths of true time.
    pub fn new(now: Duration, reading: Duration, per_mille: u32) -> Self {
        Self {
            set_at: now,
            reading,
            per_mille,
        }
    }

    /// What the clock shows at a true time.
    pub fn local(&self, now: Duration) -> Duration {
        let passed = nanos(now.saturating_sub(self.set_at));
        self.reading + Duration::from_nanos(passed * u64::from(self.per_mille) / 1_000)
    }

    /// The true time at which the clock shows `local`.
    pub fn true_time_of(&self, local: Duration) -> Duration {
        let remaining = nanos(local.saturating_sub(self.reading));
        self.set_at + Duration::from_nanos((remaining * 1_000).div_ceil(u64::from(self.per_mille)))
    }

    /// Sets the clock and its rate.
    pub fn set(&mut self, now: Duration, reading: Duration, per_mille: u32) {
        *self = Self::new(now, reading, per_mille);
    }

    /// The clock's rate; 1,000 is correct.
    pub fn per_mille(&self) -> u32 {
        self.per_mille
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("no run lasts 500 years")
}

/// The state machine of one peer.
#[derive(Debug)]
pub struct Machine {
    /// The real store.
    pub store: Store,
    /// The last index applied.
    pub applied: Index,
    /// The revision at which the store's watch history begins: the revision of the restored snapshot, or 0.
    pub history_start: Revision,
}

/// A living peer.
#[derive(Debug)]
pub struct Peer {
    /// The core.
    pub raft: Raft,
    /// Its clock.
    pub clock: Clock,
    /// The latest time that the core was given; it never goes back.
    pub local_time: Duration,
    /// Its state machine.
    pub machine: Machine,
    /// The true time of its next tick.
    pub wake_at: Duration,
    /// Whether it is paused, so that it makes no steps.
    pub paused: bool,
    /// Messages that arrived while it was paused.
    pub inbox: Vec<Envelope>,
}
