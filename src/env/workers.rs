//! [`Workers`]: threads for computations that take long. Also [`contain`], which keeps a panic in a request from ending
//! the process.
//!
//! All actors of a node share one thread with Raft's heartbeats. A long computation on that thread would delay other
//! clients and cause an election. Short computations stay on that thread, because moving them costs more than it saves.
//! If a computation panics, on any thread, the panic is logged and only that computation ends.

use std::any::Any;
use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread;

use tokio::sync::oneshot;

use crate::resource::Status;

/// Computations on at least this many bytes run on another thread. They take about 1 ms, some 100 times the cost of
/// handing them over.
pub const LONG_BYTES_MIN: usize = 32 << 10;
/// The minimum number of threads, even with one processor, so that one slow computation does not block all others.
const THREADS_MIN: usize = 2;
/// The maximum number of threads. It is low because the allocator keeps some memory for each thread.
const THREADS_MAX: usize = 4;
/// Parsers and planners recurse up to 128 levels deep; the main thread has a stack of the same size.
const STACK_BYTES: usize = 8 << 20;
/// Niceness of the threads, so that Raft's thread goes first when processors are scarce.
const NICENESS: i32 = 10;

/// A computation panicked. The panic's message is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an internal error (a panic) ended this computation; the node's log has the reason")]
pub struct Panicked;

impl From<Panicked> for Status {
    fn from(error: Panicked) -> Self {
        Self::internal(error.to_string())
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// Runs computations. Clones share the threads. The threads are started up front, because creating one later may fail.
#[derive(Clone, Debug, Default)]
pub struct Workers(Option<Arc<Sender<Job>>>);

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Makes every panic end the process, except in [`contain`]. Without this, tokio would only end the task that panicked,
/// and the node would go on with a broken invariant. In a build with debug assertions a panic in [`contain`] ends the
/// process too, so that tests notice it.
pub fn stop_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        if !IS_CONTAINED.get() || cfg!(debug_assertions) {
            std::process::abort();
        }
    }));
}

/// Runs a computation, and returns an error if it panics.
pub fn contain<T>(job: impl FnOnce() -> T) -> Result<T, Panicked> {
    let was_contained = IS_CONTAINED.replace(true);
    // Unwind-safe, because such a computation only reads shared data; what it has half built is dropped.
    let result = catch_unwind(AssertUnwindSafe(job));
    IS_CONTAINED.set(was_contained);
    result.map_err(panicked)
}

/// Polls a future, and ends it with an error if it panics.
pub async fn contain_future<F: Future>(future: F) -> Result<F::Output, Panicked> {
    let mut future = pin!(future);
    let poll = |cx: &mut Context<'_>| match contain(|| future.as_mut().poll(cx)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    };
    poll_fn(poll).await
}

fn panicked(payload: Box<dyn Any + Send>) -> Panicked {
    if cfg!(debug_assertions) {
        resume_unwind(payload);
    }
    Panicked
}

impl Workers {
    /// Runs everything at once on the caller's thread. For simulations, which must be repeatable.
    pub fn none() -> Self {
        Self(None)
    }

    /// Runs long computations on threads.
    pub fn with_threads() -> Self {
        Self(Some(Arc::new(start_threads())))
    }

    /// Returns new `Workers` with their own threads, so that their computations do not wait for those of `self`.
    #[must_use]
    pub fn separate_pool(&self) -> Self {
        Self(self.0.as_ref().map(|_| Arc::new(start_threads())))
    }

    /// Runs a computation. `bytes` is roughly the size of its input, and decides whether it runs on another thread.
    pub async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let Some(jobs) = self.0.as_ref().filter(|_| bytes >= LONG_BYTES_MIN) else {
            return contain(job);
        };
        let (result_sender, result) = oneshot::channel();
        let job = move || {
            // The client may have disconnected; then nobody needs the result.
            if !result_sender.is_closed() {
                drop(result_sender.send(contain(job)));
            }
        };
        let sent = jobs.send(Box::new(job));
        sent.expect("the threads never end");
        // In a build with debug assertions a panic ends the thread, and the process with it.
        result.await.unwrap_or(Err(Panicked))
    }

    /// Drops a value that may be large, on another thread if there are any.
    pub fn discard<T: Send + 'static>(&self, value: T) {
        if let Some(jobs) = &self.0 {
            let sent = jobs.send(Box::new(move || drop(value)));
            sent.expect("the threads never end");
        }
    }
}

/// Starts the threads.
fn start_threads() -> Sender<Job> {
    let (jobs, queue) = channel();
    let queue = Arc::new(Mutex::new(queue));
    let processors = thread::available_parallelism().map_or(1, usize::from);
    for number in 1..=processors.saturating_sub(1).clamp(THREADS_MIN, THREADS_MAX) {
        let queue = queue.clone();
        let thread = thread::Builder::new()
            .name(format!("worker-{number}"))
            .stack_size(STACK_BYTES);
        thread
            .spawn(move || run_jobs(&queue))
            .expect("the system lets a process have a few threads");
    }
    jobs
}

/// Runs jobs from the queue, one after the other.
fn run_jobs(queue: &Mutex<Receiver<Job>>) {
    if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of a worker thread");
    }
    loop {
        let job = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(job) = job else { return };
        job();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn long_work_runs_on_another_thread() {
        let test_thread = thread::current().id();
        let thread_id = || thread::current().id();
        let workers = Workers::with_threads();
        assert_eq!(
            workers.run(LONG_BYTES_MIN - 1, thread_id).await,
            Ok(test_thread)
        );
        assert_ne!(
            workers.run(LONG_BYTES_MIN, thread_id).await,
            Ok(test_thread)
        );
        let none = Workers::none();
        assert_eq!(none.run(LONG_BYTES_MIN, thread_id).await, Ok(test_thread));
    }

    #[test]
    fn a_contained_panic_propagates_only_with_debug_assertions() {
        let broken = || contain(|| -> () { panic!("broken") });
        if cfg!(debug_assertions) {
            assert!(catch_unwind(broken).is_err());
        } else {
            assert_eq!(broken(), Err(Panicked));
        }
        assert!(!IS_CONTAINED.get());
    }

    #[tokio::test]
    async fn a_future_is_contained_whenever_it_is_polled() {
        let breaks_later = async {
            tokio::task::yield_now().await;
            assert!(IS_CONTAINED.get());
            panic!("broken")
        };
        let contained = contain_future::<_>(breaks_later);
        let ended = AssertUnwindSafe(contained).catch_unwind().await;
        if cfg!(debug_assertions) {
            assert!(ended.is_err());
        } else {
            assert_eq!(ended.unwrap(), Err::<(), _>(Panicked));
        }
        assert!(!IS_CONTAINED.get());
        assert_eq!(contain_future(async { 1 }).await, Ok(1));
    }
}
