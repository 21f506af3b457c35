//! [`Budget`]: limits the memory for unfinished messages of all connections of a node together.
//!
//! `FRAME_BYTES_MAX` limits each connection, but thousands of connections with 8 MB each would still use up a machine's
//! memory.

use std::cell::Cell;
use std::rc::Rc;

/// The most bytes of unfinished messages of all connections. Frames are decoded as soon as they are complete, so
/// ordinary peers have only a few unfinished ones at a time.
pub const UNFINISHED_BYTES_MAX: usize = 256 << 20;

/// The sum for all connections of a listener. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Budget(Rc<Totals>);

#[derive(Debug, Default)]
struct Totals {
    bytes: Cell<usize>,
    connections: Cell<usize>,
}

/// One connection's part of the budget. Invariant: `bytes` is included in the sum.
#[derive(Debug)]
pub(super) struct Share {
    totals: Rc<Totals>,
    bytes: usize,
}

impl Budget {
    pub(super) fn share(&self) -> Share {
        let totals = Rc::clone(&self.0);
        totals.connections.set(totals.connections.get() + 1);
        Share { totals, bytes: 0 }
    }
}

impl Share {
    /// Sets how many bytes this connection holds. Returns false if the budget is exceeded and this connection holds
    /// more than an equal share: then it must be closed.
    pub(super) fn hold(&mut self, bytes: usize) -> bool {
        let total = self.totals.bytes.get() - self.bytes + bytes;
        self.totals.bytes.set(total);
        self.bytes = bytes;
        total <= UNFINISHED_BYTES_MAX
            || bytes <= UNFINISHED_BYTES_MAX / self.totals.connections.get()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.hold(0);
        self.totals
            .connections
            .set(self.totals.connections.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_that_holds_most_is_closed() {
        let budget = Budget::default();
        let (mut greedy, mut modest) = (budget.share(), budget.share());
        assert!(greedy.hold(UNFINISHED_BYTES_MAX));
        assert!(modest.hold(1_000), "it holds less than its share");
        assert!(!greedy.hold(UNFINISHED_BYTES_MAX));
        drop(greedy);
        assert!(
            modest.hold(UNFINISHED_BYTES_MAX),
            "no other connection is left"
        );
        drop(modest);
        assert_eq!(budget.0.bytes.get(), 0);
    }
}
