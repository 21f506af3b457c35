//! [`Waits`] tells whether a task currently waits in a queue, for example for a worker thread.
//!
//! A request that waits there keeps its view of the state, and with it all objects that are replaced meanwhile. The
//! HTTP server closes the connections of requests that keep too many. Worker threads begin a [`Wait`] for each job; a
//! handler begins one if it keeps a view while it waits for anything else.

use std::cell::RefCell;
use std::sync::Arc;

thread_local! {
    /// The waits of the task that this thread is polling. [`Waits::track`] sets it.
    static CURRENT: RefCell<Option<Arc<()>>> = const { RefCell::new(None) };
}

/// The waits of one task. Each [`Wait`] is a reference to the same value.
#[derive(Default)]
pub struct Waits(Arc<()>);

/// A wait that lasts until this value is dropped.
pub struct Wait {
    _reference: Option<Arc<()>>,
}

impl Waits {
    /// Calls `poll`. The waits that begin in it belong to `self`.
    pub fn track<T>(&self, poll: impl FnOnce() -> T) -> T {
        let _previous = Restore(CURRENT.replace(Some(self.0.clone())));
        poll()
    }

    /// Whether a wait has begun and not ended. Call it outside of [`Self::track`].
    pub fn is_waiting(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl Wait {
    /// Begins a wait of the current task. Has no effect if nobody tracks the task.
    pub fn begin() -> Self {
        Self {
            _reference: CURRENT.with_borrow(Clone::clone),
        }
    }
}

/// Restores [`CURRENT`], also after a panic.
struct Restore(Option<Arc<()>>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}
