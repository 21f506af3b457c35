//! [`MemoryShortage`] lowers the limits on clients' requests while the node's process has little memory left.
//!
//! All limits for requests in progress add up to about 2 GB. That is more than a small machine has, and the cluster's
//! state may already take half of its memory. The limits drop in steps before memory is short. Otherwise a client could fill
//! nearly half of the memory, and then use all limits at once.
//!
//! The leader's check of writes (`actors/raft/state_quota/pressure.rs`) reads the memory usage here too.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kagero_store::View;
use tokio::time::Instant;

use super::machine::Machine;

/// While memory is short, each limit is divided by this number.
pub const LIMIT_DIVISOR: usize = 8;
/// Memory is not short while the process may still take this many bytes, because all requests together need less.
const AMPLE_BYTES: u64 = 2 << 30;
/// A request that waits keeps old values of the cluster state in memory. So it is ended once this many bytes of the
/// state have changed during the wait. With this limit, a client that reads 100 MB/s can list 1 GB while the state
/// changes at 25 MB/s.
pub const OLD_BYTES_MAX: usize = 256 << 20;
/// How long a reading of the process's memory usage is used. Otherwise each request could read a file in /proc.
const READING_TTL: Duration = Duration::from_millis(10);

/// Tells whether memory is short. With the default value it never is. Cheap to clone.
#[derive(Clone, Default)]
pub struct MemoryShortage(Option<Rc<Monitor>>);

struct Monitor {
    machine: Rc<dyn Machine>,
    /// The bytes of memory that the process may use.
    limit_bytes: u64,
    /// The time of the last reading, and the bytes that the process took.
    last_reading: Cell<Option<(Instant, u64)>>,
    /// See [`MemoryShortage::set_reserved_bytes`].
    reserved_bytes: Cell<u64>,
}

/// A reading of the process's memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Bytes that the process takes or has reserved; 0 if the machine does not report its memory.
    pub resident: u64,
    /// Bytes that it may use.
    pub limit: u64,
}

impl MemoryUsage {
    /// Whether the process takes or has reserved more than this percentage of its limit.
    pub fn is_above(self, percent: u64) -> bool {
        self.resident > self.limit / 100 * percent
    }
}

impl MemoryShortage {
    /// `limit_bytes` is the memory that the process may use. Memory is short while less than half of it is left, and
    /// also less than 2 GiB.
    pub fn new(machine: Rc<dyn Machine>, limit_bytes: u64) -> Self {
        Self(Some(Rc::new(Monitor {
            machine,
            limit_bytes,
            last_reading: Cell::default(),
            reserved_bytes: Cell::default(),
        })))
    }

    /// Returns `limit`, or a lower limit if memory is short or nearly short.
    pub fn current_limit(&self, limit: usize) -> usize {
        limit / self.divisor()
    }

    /// Whether `amount` is within the [current limit](Self::current_limit). A small amount needs no reading, so a node
    /// with few requests never reads its memory usage.
    pub fn allows(&self, amount: usize, limit: usize) -> bool {
        amount <= limit / LIMIT_DIVISOR || amount <= self.current_limit(limit)
    }

    /// Whether a request may keep the view `old` any longer. See [`OLD_BYTES_MAX`].
    pub fn allows_old_view(&self, old: &View, newest: &View) -> bool {
        self.allows(newest.bytes_replaced_since(old) as usize, OLD_BYTES_MAX)
    }

    /// The process's memory usage. The reading is at most [`READING_TTL`] old.
    pub fn usage(&self) -> MemoryUsage {
        let Some(monitor) = &self.0 else {
            return MemoryUsage::default();
        };
        let limit = monitor.limit_bytes;
        if let Some((read_at, resident)) = monitor.last_reading.get()
            && read_at.elapsed() < READING_TTL
        {
            return MemoryUsage { resident, limit };
        }
        let resident = monitor.machine.resident_bytes();
        let resident = resident.map_or(0, |bytes| bytes + monitor.reserved_bytes.get());
        monitor.last_reading.set(Some((Instant::now(), resident)));
        MemoryUsage { resident, limit }
    }

    /// Sets how much more memory the process may need at any moment. Later readings of this value and of its clones
    /// count it as used.
    pub fn set_reserved_bytes(&self, bytes: u64) {
        if let Some(monitor) = &self.0 {
            monitor.reserved_bytes.set(bytes);
        }
    }

    /// Makes the next call of [`Self::usage`] take a new reading.
    pub fn forget_reading(&self) {
        if let Some(monitor) = &self.0 {
            monitor.last_reading.set(None);
        }
    }

    fn divisor(&self) -> usize {
        let MemoryUsage { resident, limit } = self.usage();
        let (left, needed) = (limit.saturating_sub(resident), AMPLE_BYTES.min(limit / 2));
        if left < needed {
            LIMIT_DIVISOR
        } else if left < needed + needed / 4 {
            LIMIT_DIVISOR / 2
        } else if left < needed + needed / 2 {
            LIMIT_DIVISOR / 4
        } else {
            1
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl MemoryShortage {
    /// Returns a value that reports no shortage, and a function that begins or ends a shortage.
    pub fn for_test() -> (Self, impl Fn(bool)) {
        let machine = Rc::new(super::machine::FakeMachine::default());
        let shortage = Self::new(machine.clone(), 1_000);
        let shared = shortage.clone();
        let set_short = move |is_short| {
            machine.0.set(if is_short { 600 } else { 0 });
            shared.forget_reading();
        };
        (shortage, set_short)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::FakeMachine;

    #[test]
    fn limits_drop_in_steps_as_less_memory_is_left() {
        let limit_at = |resident_mib: u64, limit_mib: u64| {
            let machine = Rc::new(FakeMachine((resident_mib << 20).into()));
            MemoryShortage::new(machine, limit_mib << 20).current_limit(80)
        };
        let small_machine = [256, 257, 384, 385, 512, 513, 2_000].map(|mib| limit_at(mib, 1_024));
        assert_eq!(small_machine, [80, 40, 40, 20, 20, 10, 10]);
        let large_machine = [13_312, 13_313, 14_336, 14_337].map(|mib| limit_at(mib, 16_384));
        assert_eq!(large_machine, [80, 40, 20, 10]);
        assert_eq!(MemoryShortage::default().current_limit(80), 80);
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_is_lower_until_a_reading_shows_that_the_shortage_has_ended() {
        let machine = Rc::new(FakeMachine(600.into()));
        let shortage = MemoryShortage::new(machine.clone(), 1_000);
        assert!(shortage.allows(10, 80) && !shortage.allows(11, 80));
        machine.0.set(0);
        assert!(!shortage.allows(11, 80));
        tokio::time::advance(READING_TTL).await;
        assert!(shortage.allows(80, 80) && !shortage.allows(81, 80));
    }
}
