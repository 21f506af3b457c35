//! [`Reserved`]: the questions or answers of a write, with the reservation for their memory.
//!
//! They can be millions of JSON values. Freeing so many on the node's thread takes long enough to cause an election.

use std::sync::Arc;
use std::time::Duration;

use kagero_env::reservation::Reservation;
use kagero_env::worker_threads::WorkerThreads;
use kagero_resource::Status;

/// Values that take at least this many bytes are freed on a worker thread.
const LARGE_BYTES_MIN: usize = 1 << 20;
/// How often to check whether all other references to a large value are gone.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// When this is dropped, a large value is freed on a worker thread. Its memory stays reserved until then.
pub(super) struct Reserved<T: Send + Sync + 'static> {
    pub(super) value: Arc<T>,
    /// The memory of the value, including the bytes that could not be reserved.
    bytes: usize,
    reservation: Reservation,
    workers: WorkerThreads,
}

impl<T: Send + Sync + 'static> Reserved<T> {
    pub(super) fn new(value: T, reservation: Reservation, workers: WorkerThreads) -> Self {
        Self {
            value: Arc::new(value),
            bytes: 0,
            reservation,
            workers,
        }
    }

    /// Counts more of the value's memory. Fails with 429 if the limit is reached.
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Status> {
        self.bytes += bytes;
        self.reservation.grow(bytes)
    }
}

impl<T: Send + Sync + 'static> Drop for Reserved<T> {
    fn drop(&mut self) {
        if self.bytes < LARGE_BYTES_MIN {
            return;
        }
        let (value, workers) = (self.value.clone(), self.workers.clone());
        let reservation = self.reservation.take();
        kagero_env::task::spawn(async move {
            // The planner may still hold the answers of a cancelled write. The last reference frees the value.
            while Arc::strong_count(&value) > 1 {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            if let Err(error) = workers.run(LARGE_BYTES_MIN, move || drop(value)).await {
                tracing::warn!(%error, "cannot free the memory of webhook calls");
            }
            drop(reservation);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{self, ThreadId};

    use kagero_env::memory_shortage::MemoryShortage;

    use super::super::MEMORY_LIMIT;
    use super::*;

    /// Reports the thread on which it is dropped.
    struct DropReporter(Sender<ThreadId>);

    impl Drop for DropReporter {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[actix::test]
    async fn a_large_value_stays_reserved_until_another_thread_has_freed_it() {
        let (total, (sender, dropped_on)) = (Rc::default(), channel());
        let reservation = Reservation::new(MEMORY_LIMIT, &total, &MemoryShortage::default());
        let workers = WorkerThreads::with_threads();
        let mut reserved = Reserved::new(DropReporter(sender), reservation, workers);
        reserved.grow(LARGE_BYTES_MIN).unwrap();
        let other_reference = reserved.value.clone();
        drop(reserved);
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        assert_eq!(total.get(), LARGE_BYTES_MIN);
        drop(other_reference);
        while total.get() > 0 {
            tokio::task::yield_now().await;
        }
        assert_ne!(dropped_on.try_recv().unwrap(), thread::current().id());
    }
}
