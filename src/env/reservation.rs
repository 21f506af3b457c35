//! [`Reservation`] is one request's share of a [`Limit`] that applies to all requests of a node together.
//!
//! Nothing is queued: a request that does not fit is refused with 429.

use std::cell::Cell;
use std::rc::Rc;

use kagero_resource::Status;

use super::memory_shortage::MemoryShortage;

/// A limit for a total of bytes, objects or connections.
#[derive(Clone, Copy)]
pub struct Limit {
    /// The largest total. It is lower while memory is short.
    pub max: usize,
    /// A reservation may hold this much even if other reservations have used up the limit.
    pub always_allowed: usize,
    /// If true, `always_allowed` is the only exception. If false, that part of each reservation is not counted. Also,
    /// a reservation may then exceed the limit if it is the only one that counts, because a response cannot be split.
    pub is_strict: bool,
    /// The error message if the limit is reached.
    pub message: &'static str,
}

impl Limit {
    /// How much a reservation of this amount adds to the total.
    fn counted(self, amount: usize) -> usize {
        if self.is_strict {
            amount
        } else {
            amount.saturating_sub(self.always_allowed)
        }
    }
}

/// A share of a limit, released when this is dropped.
///
/// Invariant: `total` is the sum of the counted amounts of all reservations that share it.
pub struct Reservation {
    limit: Limit,
    total: Rc<Cell<usize>>,
    shortage: MemoryShortage,
    amount: usize,
}

impl Reservation {
    /// Creates an empty reservation. All reservations of one limit must share one `total`.
    pub fn new(limit: Limit, total: &Rc<Cell<usize>>, shortage: &MemoryShortage) -> Self {
        Self {
            limit,
            total: total.clone(),
            shortage: shortage.clone(),
            amount: 0,
        }
    }

    /// Moves the whole amount to a new reservation.
    #[must_use]
    pub fn take(&mut self) -> Self {
        let empty = Self::new(self.limit, &self.total, &self.shortage);
        std::mem::replace(self, empty)
    }

    /// Reserves more. Fails, and reserves nothing, if the limit is reached.
    pub fn grow(&mut self, extra: usize) -> Result<(), Status> {
        let (limit, amount) = (self.limit, self.amount + extra);
        let others = self.total.get() - limit.counted(self.amount);
        let total = others + limit.counted(amount);
        let is_exempt =
            extra == 0 || amount <= limit.always_allowed || (others == 0 && !limit.is_strict);
        if !is_exempt && !self.shortage.allows(total, limit.max) {
            return Err(Status::too_many_requests(limit.message, 1));
        }
        self.amount = amount;
        self.total.set(total);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let counted = self.limit.counted(self.amount);
        self.total.set(self.total.get() - counted);
    }
}
