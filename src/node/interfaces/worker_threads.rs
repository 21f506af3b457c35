//! [`WorkerThreads`]: the node's pool of threads for clients' computations. The module also has [`catch_panic`], which
//! keeps a panic in a request from ending the process.
//!
//! The pool serves the flow (a user or a component) that has used the least processor time, and one flow never holds
//! all threads. The jobs of a flow start in the order of their arrival.

mod pool;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::cell::Cell;
use std::future::poll_fn;
use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use kagero_resource::Status;
use pool::{JobSlot, Pool};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::oneshot;

/// Computations on at least this many bytes run on another thread. A computation of this size takes about 1 ms, which
/// is about 100 times the cost of passing it to another thread.
pub const LONG_BYTES_MIN: usize = 32 << 10;
/// About how long a computation takes for each byte of its input.
pub const TIME_PER_BYTE: Duration = Duration::from_nanos(30);
/// The minimum number of threads, even with one processor, so that one slow computation does not block all others.
const THREADS_MIN: usize = 2;
/// The maximum number of threads. It is low because each job may decode objects of tens of megabytes.
const THREADS_MAX: usize = 5;

/// A computation panicked. The panic's message is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an internal error (a panic) ended this computation; the node's log has the reason")]
pub struct Panicked;

impl From<Panicked> for Status {
    fn from(error: Panicked) -> Self {
        Self::internal(error.to_string())
    }
}

/// Runs the computations of one flow. Clones share the threads, which exist only while there is work.
#[derive(Clone, Debug, Default)]
pub struct WorkerThreads {
    pool: Option<Arc<Pool>>,
    flow: Arc<str>,
}

/// Whether [`catch_panic`] returns errors. Only [`stop_on_panic`] sets it, so a panic always fails a test or a simulation.
static SURVIVES_PANICS: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Whether this thread is inside `catch_panic`.
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Makes every panic end the process, except in [`catch_panic`]. Otherwise tokio would end only the task that panicked,
/// and the node would go on with a broken invariant. In a build with debug assertions a panic in [`catch_panic`] ends
/// the process too, so that tests notice it.
pub fn stop_on_panic() {
    SURVIVES_PANICS.store(true, Ordering::Relaxed);
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        if !IS_CATCHING.get() || cfg!(debug_assertions) {
            std::process::abort();
        }
    }));
}

/// Runs a computation, and returns an error if it panics. Before [`stop_on_panic`] is called, it passes the panic on.
pub fn catch_panic<T>(job: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch(job).map_err(error_or_resume)
}

fn catch<T>(job: impl FnOnce() -> T) -> thread::Result<T> {
    let was_catching = IS_CATCHING.replace(true);
    // Unwind-safe, because such a computation does not change shared data, and its partial results are dropped.
    let result = catch_unwind(AssertUnwindSafe(job));
    IS_CATCHING.set(was_catching);
    result
}

/// Polls a future, and ends it with an error if it panics.
pub async fn catch_panic_async<F: Future>(future: F) -> Result<F::Output, Panicked> {
    let mut future = pin!(future);
    let poll = |cx: &mut Context<'_>| match catch_panic(|| future.as_mut().poll(cx)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    };
    poll_fn(poll).await
}

/// Converts a caught panic to an error. Outside of a real node, resumes the panic instead.
fn error_or_resume(payload: Box<dyn Any + Send>) -> Panicked {
    if !SURVIVES_PANICS.load(Ordering::Relaxed) {
        resume_unwind(payload);
    }
    Panicked
}

impl WorkerThreads {
    /// No pool: each computation runs at once on the caller's thread.
    pub fn none() -> Self {
        Self::default()
    }

    /// A pool with about one thread for each processor.
    pub fn with_threads() -> Self {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        Self {
            pool: Some(Pool::new(processors.clamp(THREADS_MIN, THREADS_MAX), None)),
            flow: Arc::default(),
        }
    }

    /// A pool whose threads are tasks of the caller's runtime. `seed` decides which jobs take time.
    pub fn simulated(seed: u64) -> Self {
        Self {
            pool: Some(Pool::new(THREADS_MIN, Some(StdRng::seed_from_u64(seed)))),
            flow: Arc::default(),
        }
    }

    /// The same pool, with computations that belong to the flow `name`.
    #[must_use]
    pub fn for_flow(&self, name: &str) -> Self {
        Self {
            pool: self.pool.clone(),
            flow: name.into(),
        }
    }

    /// Runs a computation on the pool. If the future is dropped before the job has begun, the job is dropped too.
    pub async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let Some(pool) = &self.pool else {
            return catch_panic(job);
        };
        let (sender, result) = oneshot::channel();
        let job = move || drop(sender.send(catch(job)));
        let slot: Arc<JobSlot> = Arc::new(Mutex::new(Some(Box::new(job))));
        pool.add(&self.flow, &slot);
        let result = result.await.expect("a job runs while its slot exists");
        result.map_err(error_or_resume)
    }

    /// Runs a computation whose time is linear in `bytes`: at once below [`LONG_BYTES_MIN`], otherwise on the pool.
    pub async fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        bytes: usize,
        job: F,
    ) -> Result<T, Panicked> {
        if bytes < LONG_BYTES_MIN {
            return catch_panic(job);
        }
        self.compute(job).await
    }

    /// Another flow of the same pool.
    #[deprecated = "use `for_flow`"]
    #[must_use]
    pub fn separate_pool(&self) -> Self {
        self.for_flow("separate")
    }

    /// Has no effect.
    #[deprecated = "use `for_flow`"]
    #[must_use]
    pub fn with_operation(self, _operation: impl Hash, _namespace: impl Hash) -> Self {
        self
    }

    /// Has no effect.
    #[deprecated = "use `for_flow`"]
    #[must_use]
    pub fn for_custom_resource(self) -> Self {
        self
    }

    /// Drops a value.
    #[deprecated = "use `drop`"]
    pub fn discard<T: Send + 'static>(&self, _value: T) {}
}
