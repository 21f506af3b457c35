//! The accountant of a node's memory. Each [`Class`] has a share of the process's limit, and one flow (a user) cannot
//! take all of a class. Nothing is queued: what does not fit is refused with 429, which clients repeat.
//!
//! Sizes are estimates, and small ones are not counted. So the limits also drop in steps as the resident memory grows.

mod class;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use class::HELD_PER_FREE;
pub use class::{CONNECTION_BYTES, Class, OLD_BYTES_MAX, STATE_PERCENT, STREAM_BYTES};
use kagero_resource::Status;
use kagero_store::View;
use tokio::time::Instant;

use super::machine::Machine;

/// While memory is short, the highest limits are divided by this number.
pub const LIMIT_DIVISOR: usize = 8;
/// Memory is short while less than half of it is left, and also less than this many bytes.
const AMPLE_BYTES: u64 = 2 << 30;
/// How long a reading of the process's memory usage is used. Otherwise each request could read a file in /proc.
const READING_TTL: Duration = Duration::from_millis(10);
/// The same for reservations that count nothing yet. Most never do.
const ROUGH_READING_TTL: Duration = Duration::from_millis(100);

/// The accounts of one node, which all its threads share. The default has the limits of a large machine.
#[derive(Clone, Debug, Default)]
pub struct Accounts(Arc<Books>);

#[derive(Debug, Default)]
struct Books {
    limit_bytes: Option<u64>,
    /// The newest [`MemoryUsage::resident`] that any lane has read.
    resident_bytes: AtomicU64,
    /// See [`Memory::set_reserved_bytes`].
    reserved_bytes: AtomicU64,
    ledgers: [Mutex<Ledger>; Class::ALL.len()],
}

/// The counted bytes of a class. Invariant: `total` is the sum of the values of `by_flow`, none of which is 0.
#[derive(Debug, Default)]
struct Ledger {
    total: usize,
    by_flow: BTreeMap<Arc<str>, usize>,
}

/// One lane's access to the [`Accounts`], for one flow. Cheap to clone.
#[derive(Clone, Default)]
pub struct Memory {
    accounts: Accounts,
    gauge: Option<Rc<Gauge>>,
    flow: Arc<str>,
}

struct Gauge {
    machine: Rc<dyn Machine>,
    read_at: Cell<Option<Instant>>,
}

/// Memory that is counted until this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    accounts: Accounts,
    class: Class,
    flow: Arc<str>,
    bytes: usize,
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

    fn divisor(self) -> usize {
        let left = self.limit.saturating_sub(self.resident);
        let needed = AMPLE_BYTES.min(self.limit / 2);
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

impl Accounts {
    /// `limit_bytes` is the memory that the process may use.
    pub fn new(limit_bytes: u64) -> Self {
        Self(Arc::new(Books {
            limit_bytes: Some(limit_bytes),
            ..Books::default()
        }))
    }

    /// The access for the calling lane, which reads the resident memory from `machine`.
    pub fn on_lane(&self, machine: Rc<dyn Machine>) -> Memory {
        let read_at = Cell::default();
        Memory {
            accounts: self.clone(),
            gauge: Some(Rc::new(Gauge { machine, read_at })),
            flow: Arc::default(),
        }
    }

    fn usage(&self) -> MemoryUsage {
        MemoryUsage {
            resident: self.0.resident_bytes.load(Relaxed),
            limit: self.0.limit_bytes.unwrap_or_default(),
        }
    }

    fn limit(&self, class: Class, divisor: usize) -> usize {
        let (percent, bytes_max) = class.share();
        let share = self.0.limit_bytes.unwrap_or(u64::MAX) / 100 * percent;
        share.min((bytes_max / divisor) as u64) as usize
    }

    fn ledger(&self, class: Class) -> MutexGuard<'_, Ledger> {
        let ledger = self.0.ledgers[class as usize].lock();
        ledger.expect("counting does not panic")
    }
}

impl Memory {
    /// Access to new [`Accounts`], which no other lane shares.
    pub fn new(machine: Rc<dyn Machine>, limit_bytes: u64) -> Self {
        Accounts::new(limit_bytes).on_lane(machine)
    }

    /// The same accounts, with reservations that belong to the flow `name`.
    #[must_use]
    pub fn for_flow(&self, name: &str) -> Self {
        Self {
            accounts: self.accounts.clone(),
            gauge: self.gauge.clone(),
            flow: name.into(),
        }
    }

    /// Reserves memory, or fails with 429.
    pub fn reserve(&self, class: Class, bytes: usize) -> Result<Reservation, Status> {
        if bytes > class.uncounted_bytes() {
            self.refresh_reading(READING_TTL);
        }
        let mut reservation = self.empty_reservation(class);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// A reservation that can grow later, on any thread.
    pub fn empty_reservation(&self, class: Class) -> Reservation {
        self.refresh_reading(ROUGH_READING_TTL);
        Reservation {
            accounts: self.accounts.clone(),
            class,
            flow: self.flow.clone(),
            bytes: 0,
        }
    }

    /// The bytes that a class may take while memory is not short.
    pub fn share(&self, class: Class) -> usize {
        self.accounts.limit(class, 1)
    }

    /// Whether a class may take `bytes` in all. A small amount needs no reading.
    pub fn fits(&self, class: Class, bytes: usize) -> bool {
        bytes <= self.accounts.limit(class, LIMIT_DIVISOR)
            || bytes <= self.accounts.limit(class, self.usage().divisor())
    }

    /// Whether a request may keep the view `old` any longer.
    pub fn allows_old_view(&self, old: &View, newest: &View) -> bool {
        self.fits(Class::OldViews, newest.bytes_replaced_since(old) as usize)
    }

    /// Returns `limit`, or a lower limit if memory is short or nearly short.
    pub fn current_limit(&self, limit: usize) -> usize {
        limit / self.usage().divisor()
    }

    /// Whether `amount` is within the [current limit](Self::current_limit). A small amount needs no reading.
    pub fn allows(&self, amount: usize, limit: usize) -> bool {
        amount <= limit / LIMIT_DIVISOR || amount <= self.current_limit(limit)
    }

    /// The process's memory usage. The reading is at most [`READING_TTL`] old.
    pub fn usage(&self) -> MemoryUsage {
        self.refresh_reading(READING_TTL);
        self.accounts.usage()
    }

    /// Sets how much more memory the process may need at any moment. Later readings on all lanes count it as used.
    pub fn set_reserved_bytes(&self, bytes: u64) {
        self.accounts.0.reserved_bytes.store(bytes, Relaxed);
    }

    /// Makes the next call of [`Self::usage`] take a new reading.
    pub fn forget_reading(&self) {
        if let Some(gauge) = &self.gauge {
            gauge.read_at.set(None);
        }
    }

    fn refresh_reading(&self, ttl: Duration) {
        let Some(gauge) = &self.gauge else { return };
        let (now, books) = (Instant::now(), &self.accounts.0);
        if gauge.read_at.get().is_none_or(|at| now >= at + ttl) {
            gauge.read_at.set(Some(now));
            let resident = gauge.machine.resident_bytes();
            let resident = resident.map_or(0, |bytes| bytes + books.reserved_bytes.load(Relaxed));
            books.resident_bytes.store(resident, Relaxed);
            // The step between these two changes nothing, because the change itself moves the reading.
            let divisor = self.accounts.usage().divisor();
            if divisor == 1 || divisor >= LIMIT_DIVISOR / 2 {
                gauge.machine.set_nearly_short(divisor > 1);
            }
        }
    }

    /// Returns the memory of a large machine, and a function that begins or ends a shortage.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_test() -> (Self, impl Fn(bool)) {
        let machine = Rc::new(super::machine::FakeMachine::default());
        let memory = Self::new(machine.clone(), 16 << 30);
        let shared = memory.clone();
        let set_short = move |is_short| {
            machine.0.set(if is_short { 15 << 30 } else { 0 });
            shared.forget_reading();
        };
        (memory, set_short)
    }
}

impl Reservation {
    /// Reserves more. Fails with 429, and reserves nothing, if the flow has had its part of the class.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Status> {
        let (class, counted) = (self.class, self.counted_bytes());
        let extra = (self.bytes + bytes).saturating_sub(class.uncounted_bytes()) - counted;
        if extra > 0 {
            let limit = self.accounts.limit(class, self.accounts.usage().divisor());
            let mut ledger = self.accounts.ledger(class);
            let held = ledger.by_flow.get(&self.flow).copied().unwrap_or(0);
            let fits = held + extra <= limit.saturating_sub(ledger.total + extra) * HELD_PER_FREE;
            // An object cannot be split, and may be larger than a small machine's share. So a flow's only reservation
            // may exceed it, unless several other flows have filled the class.
            let other_flows = ledger.by_flow.len() - usize::from(held > 0);
            let is_full = other_flows > 1 && ledger.total - held >= limit;
            let is_bounded = self.bytes == 0 || class.has_bounded_items();
            let may_exceed = is_bounded && held == counted && !is_full;
            if !fits && !may_exceed {
                return Err(Status::too_many_requests(class.refusal(), 1));
            }
            ledger.total += extra;
            ledger.by_flow.insert(self.flow.clone(), held + extra);
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Releases all of the memory.
    pub fn clear(&mut self) {
        let counted = self.counted_bytes();
        self.bytes = 0;
        if counted > 0 {
            let mut ledger = self.accounts.ledger(self.class);
            ledger.total -= counted;
            match ledger.by_flow.get_mut(&self.flow) {
                Some(held) if *held > counted => *held -= counted,
                _ => drop(ledger.by_flow.remove(&self.flow)),
            }
        }
    }

    /// How many more bytes would not be counted.
    pub fn uncounted_bytes_left(&self) -> usize {
        self.class.uncounted_bytes().saturating_sub(self.bytes)
    }

    fn counted_bytes(&self) -> usize {
        self.bytes.saturating_sub(self.class.uncounted_bytes())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}
