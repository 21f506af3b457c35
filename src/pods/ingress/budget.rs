//! [`Budget`]: bytes of memory that all threads of a proxy share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Clones share the bytes.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    left: Arc<Semaphore>,
    bytes: usize,
}

/// A part of a [`Budget`]. It goes back when it is dropped.
#[derive(Debug)]
pub(crate) struct Share(OwnedSemaphorePermit);

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        let left = Arc::new(Semaphore::new(bytes));
        Self { left, bytes }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether half of it is taken.
    pub(crate) fn is_short(&self) -> bool {
        !self.can_spare(0)
    }

    /// Whether half of it would stay free without so many bytes.
    pub(crate) fn can_spare(&self, bytes: usize) -> bool {
        self.left.available_permits() >= self.bytes / 2 + bytes
    }

    /// A share of no bytes.
    pub(crate) fn share(&self) -> Share {
        let nothing = self.left.clone().try_acquire_many_owned(0);
        Share(nothing.expect("a budget is never closed"))
    }
}

impl Share {
    pub(crate) fn bytes(&self) -> usize {
        self.0.num_permits()
    }

    /// Returns false, and changes nothing, if the budget lacks the bytes.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let Some(missing) = bytes.checked_sub(self.bytes()) else {
            drop(self.0.split(self.bytes() - bytes));
            return true;
        };
        let budget = self.0.semaphore().clone();
        let more = budget.try_acquire_many_owned(u32::try_from(missing).unwrap_or(u32::MAX));
        more.map(|more| self.0.merge(more)).is_ok()
    }
}
