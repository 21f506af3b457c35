//! [`Peer`]: a simulated peer, i.e. the consensus core with its own clock and store.
//!
//! A crashed peer never returns: it is dropped, and its id is not used again.

use std::time::Duration;

use kagero_raft::{Envelope, Index, Raft};
use kagero_store::{Revision, Store};

/// The rate of a correct clock. A rate is the speed of a clock in thousandths of the correct speed.
pub const CORRECT_RATE: u32 = 1_000;

/// A clock that may jump, and may run at a wrong rate. "True time" is the simulation's own time, which is always
/// correct.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The true time at which the clock was last set.
    set_at: Duration,
    /// What the clock showed at `set_at`.
    reading: Duration,
    rate_per_mille: u32,
}

impl Clock {
    /// A clock that shows `reading` now and runs at the given rate.
    pub fn new(now: Duration, reading: Duration, rate_per_mille: u32) -> Self {
        Self {
            set_at: now,
            reading,
            rate_per_mille,
        }
    }

    /// What the clock shows at a true time.
    pub fn local_time_at(&self, now: Duration) -> Duration {
        let elapsed = nanos(now.saturating_sub(self.set_at));
        self.reading + Duration::from_nanos(elapsed * u64::from(self.rate_per_mille) / 1_000)
    }

    /// The true time at which the clock shows `local_time`.
    pub fn true_time_of(&self, local_time: Duration) -> Duration {
        let remaining = nanos(local_time.saturating_sub(self.reading));
        self.set_at
            + Duration::from_nanos((remaining * 1_000).div_ceil(u64::from(self.rate_per_mille)))
    }

    /// Sets the clock and its rate.
    pub fn set(&mut self, now: Duration, reading: Duration, rate_per_mille: u32) {
        *self = Self::new(now, reading, rate_per_mille);
    }

    /// The clock's speed, in thousandths of the correct speed.
    pub fn rate_per_mille(&self) -> u32 {
        self.rate_per_mille
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos())
        .expect("a u64 holds 500 years in nanoseconds, and no run lasts that long")
}

/// The state machine of one peer.
#[derive(Debug)]
pub struct StateMachine {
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
    /// The time that was last passed to the core. Unlike `clock`, this time never goes back.
    pub local_time: Duration,
    /// Its state machine.
    pub machine: StateMachine,
    /// The true time of its next tick.
    pub next_tick_at: Duration,
    /// Whether it is paused, so that it makes no steps.
    pub paused: bool,
    /// Messages that arrived while it was paused.
    pub inbox: Vec<Envelope>,
}
