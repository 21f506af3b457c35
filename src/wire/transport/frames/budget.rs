//! [`Budget`]: limits the total memory that a node's connections use for unfinished (partly received) messages.
//!
//! One message may have up to 8 MB (`FRAME_BYTES_MAX`). Thousands of connections with one such message each would use
//! up a machine's memory.

use std::cell::Cell;
use std::rc::Rc;

use crate::memory::{Class, Memory};

/// The highest limit for the total size of unfinished messages. Messages are decoded as soon as they are complete, so ordinary
/// peers stay far below this limit.
pub const UNFINISHED_BYTES_MAX: usize = 256 << 20;

/// Counts the bytes of unfinished messages over all connections of a listener. Clones share the same count.
#[derive(Clone, Debug, Default)]
pub struct Budget(Rc<Totals>);

#[derive(Debug, Default)]
struct Totals {
    /// `None` stands for [`UNFINISHED_BYTES_MAX`].
    bytes_max: Option<usize>,
    bytes: Cell<usize>,
    connections: Cell<usize>,
}

/// The bytes that one connection holds. Invariant: `bytes` is included in `totals.bytes`.
#[derive(Debug)]
pub(super) struct ConnectionUsage {
    totals: Rc<Totals>,
    bytes: usize,
}

impl Budget {
    /// A budget with the peers' share of `memory`.
    pub fn of(memory: &Memory) -> Self {
        Self(Rc::new(Totals {
            bytes_max: Some(memory.share(Class::Peers).max(2 * super::FRAME_BYTES_MAX)),
            ..Totals::default()
        }))
    }

    /// Counts a new connection until the returned [`ConnectionUsage`] is dropped.
    pub(super) fn add_connection(&self) -> ConnectionUsage {
        let totals = Rc::clone(&self.0);
        totals.connections.set(totals.connections.get() + 1);
        ConnectionUsage { totals, bytes: 0 }
    }
}

impl ConnectionUsage {
    /// Sets how many bytes this connection holds. Returns false if the caller must close the connection. That is the
    /// case when the budget is exceeded and this connection holds more than the budget divided by the number of
    /// connections.
    pub(super) fn set_usage(&mut self, bytes: usize) -> bool {
        let total = self.totals.bytes.get() - self.bytes + bytes;
        self.totals.bytes.set(total);
        self.bytes = bytes;
        let bytes_max = self.totals.bytes_max.unwrap_or(UNFINISHED_BYTES_MAX);
        total <= bytes_max || bytes <= bytes_max / self.totals.connections.get()
    }
}

impl Drop for ConnectionUsage {
    fn drop(&mut self) {
        self.set_usage(0);
        self.totals
            .connections
            .set(self.totals.connections.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connection_that_holds_the_most_bytes_is_closed() {
        let budget = Budget::default();
        let (mut large, mut small) = (budget.add_connection(), budget.add_connection());
        assert!(large.set_usage(UNFINISHED_BYTES_MAX));
        assert!(
            small.set_usage(1_000),
            "a connection below its share should stay open"
        );
        assert!(!large.set_usage(UNFINISHED_BYTES_MAX));
        drop(large);
        assert!(
            small.set_usage(UNFINISHED_BYTES_MAX),
            "the only connection should be allowed the whole budget"
        );
        drop(small);
        assert_eq!(budget.0.bytes.get(), 0);
    }
}
