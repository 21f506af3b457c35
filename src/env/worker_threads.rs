//! [`WorkerThreads`]: a thread pool for long computations. The module also has [`catch_panic`], which keeps a panic in
//! a request from ending the process.
//!
//! All actors of a node share one thread with Raft's heartbeats. A long computation on that thread would delay other
//! clients and cause an election. Short computations stay on that thread, because moving them costs more than it saves.
//! If a computation panics, on any thread, the panic is logged and only that computation ends.
//!
//! The callers estimate how long a computation takes. If the estimates for a kind of write are too low, it moves to
//! the other threads (see `slow_jobs.rs`).
//!
//! Computations do not run in the order of their arrival. Different clients and kinds of work take turns (see
//! `queue.rs`). If long computations occupy the pool, others get extra threads (see `running_jobs.rs`). Work that
//! has recently been quick has its own turns and extra threads (see `quick_jobs.rs`).

mod queue;
mod quick_jobs;
mod running_jobs;
mod slow_jobs;
#[cfg(test)]
mod tests;

use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use kagero_resource::Status;
use queue::{JobKind, JobQueue, LONGEST_BYTES_MIN};
use quick_jobs::{QuickJobs, Speed};
use running_jobs::{JobLabel, LONG_TIME_MIN, RunningJobs};
use slow_jobs::{SlowJobs, monotonic_time, thread_processor_time};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::waits::Wait;

/// Computations on at least this many bytes run on another thread. A computation of this size takes about 1 ms, which
/// is about 100 times the cost of passing it to another thread.
pub const LONG_BYTES_MIN: usize = 32 << 10;
/// About how long a computation takes for each byte of its input.
pub const TIME_PER_BYTE: Duration = Duration::from_nanos(30);
/// The minimum number of threads, even with one processor, so that one slow computation does not block all others.
const THREADS_MIN: usize = 2;
/// The maximum number of threads. It is low because the allocator keeps some memory for each thread.
const THREADS_MAX: usize = 4;
/// The stack size of each thread, the same as the main thread's. Parsers and planners recurse up to 128 levels deep.
const STACK_BYTES: usize = 8 << 20;
/// The namespaces of one operation share this many queues. Each new job searches the queues one by one.
const QUEUES_PER_OPERATION: u64 = 64;
/// Niceness of the threads, so that Raft's thread goes first when processors are scarce.
const NICENESS: i32 = 10;
/// A waiting job asks for an extra thread again and again. The intervals double up to this one, because thousands of jobs
/// may wait.
const EXTRA_THREAD_INTERVAL_MAX: Duration = Duration::from_secs(2);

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
/// Holds a job until a thread takes it. Only the caller owns the slot. So if the caller gives up, the job and its inputs
/// are freed at once.
type JobSlot = Mutex<Option<Job>>;

/// Runs computations. Clones share the threads. The permanent threads are started up front, because creating one later
/// may fail.
#[derive(Clone, Debug, Default)]
pub struct WorkerThreads {
    pool: Option<Arc<Pool>>,
    /// The hash of the operation that [`Self::with_operation`] got.
    operation: Option<u64>,
    /// A hash of that operation's namespace, below [`QUEUES_PER_OPERATION`].
    namespace: u64,
    /// See [`Self::for_custom_resource`].
    is_custom_resource: bool,
}

/// The threads end when this value is dropped. Invariant: `wakeups` gets one message for each job in `queue`.
#[derive(Debug)]
struct Pool {
    queue: Arc<Mutex<JobQueue>>,
    wakeups: Sender<()>,
    slow_jobs: SlowJobs,
    quick_jobs: Arc<QuickJobs>,
    running: RunningJobs,
}

impl Pool {
    fn add(&self, label: JobLabel, namespace: u64, job: Job) {
        let (kind, operation) = label.work;
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.push(
            (kind, label.speed),
            (label.owner, label.is_custom_resource),
            (operation, namespace),
            job,
        );
        drop(queue);
        self.wakeups.send(()).expect("the threads never end");
    }

    /// Queues the job in a slot. If the slot is empty or dropped when its turn comes, nothing happens. `key` is the
    /// job's key in [`QuickJobs`].
    fn add_slot(self: &Arc<Self>, label: JobLabel, namespace: u64, key: u64, slot: Weak<JobSlot>) {
        let (pool, mut own_label) = (Arc::downgrade(self), label.clone());
        let run_if_needed = move || {
            let Some(pool) = pool.upgrade() else { return };
            let speed = pool.quick_jobs.speed(key);
            if speed < own_label.speed {
                // Otherwise one quick request could bring hundreds of slow ones into the queue of quick jobs.
                own_label.speed = speed;
                pool.add_slot(own_label, namespace, key, slot);
            } else if let Some(job) = take_job(&slot) {
                let _registration = pool.running.register(own_label, monotonic_time());
                job();
            }
        };
        self.add(label, namespace, Box::new(run_if_needed));
    }

    /// Starts an extra thread for the job in a slot, if [`RunningJobs`] allows that.
    fn try_extra_thread(&self, label: &JobLabel, slot: Weak<JobSlot>) {
        let Some(registration) = self.running.register_extra(label, monotonic_time()) else {
            return;
        };
        let started = start_thread("worker-extra".to_owned(), move || {
            let _registration = registration;
            if let Some(job) = take_job(&slot) {
                job();
            }
        });
        if let Err(error) = started {
            tracing::debug!(%error, "cannot start an extra worker thread; the job stays in the queue");
        }
    }
}

fn take_job(slot: &Weak<JobSlot>) -> Option<Job> {
    slot.upgrade()?.lock().ok()?.take()
}

/// Whether [`catch_panic`] returns errors. Only [`stop_on_panic`] sets it, so a panic always fails a test or a simulation.
static SURVIVES_PANICS: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Whether this thread is inside `catch_panic`.
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// The address or user of the client whose work this thread is doing. `with_owner` sets it.
    static OWNER: RefCell<Option<Rc<str>>> = const { RefCell::new(None) };
}

/// Calls `work`. The computations that it passes to other threads belong to `owner`, such as an address or a user.
pub(super) fn with_owner<T>(owner: &Rc<str>, work: impl FnOnce() -> T) -> T {
    let previous = OWNER.replace(Some(owner.clone()));
    let result = work();
    OWNER.set(previous);
    result
}

/// The owner that [`with_owner`] has set, or "" outside of it.
pub(super) fn current_owner() -> String {
    OWNER.with_borrow(|owner| owner.as_deref().unwrap_or_default().to_owned())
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
    let was_catching = IS_CATCHING.replace(true);
    // Unwind-safe, because such a computation does not change shared data, and its partial results are dropped.
    let result = catch_unwind(AssertUnwindSafe(job));
    IS_CATCHING.set(was_catching);
    result.map_err(error_or_resume)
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
    /// Starts no threads: each computation runs immediately on the caller's thread. For simulations, which must be
    /// repeatable.
    pub fn none() -> Self {
        Self::default()
    }

    /// Runs long computations on threads.
    pub fn with_threads() -> Self {
        let pool = Some(Arc::new(start_threads()));
        Self {
            pool,
            ..Self::default()
        }
    }

    /// Creates a second pool, whose computations do not wait for those of `self`. If `self` has no threads, the new
    /// pool has none either.
    #[must_use]
    pub fn separate_pool(&self) -> Self {
        self.pool
            .as_ref()
            .map_or_else(Self::none, |_| Self::with_threads())
    }

    /// Says what the computations are about: an operation, such as creating pods, in a namespace. One owner's
    /// operations take turns. An operation that is slower than estimated moves to the other threads.
    #[must_use]
    pub fn with_operation(self, operation: impl Hash, namespace: impl Hash) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        Self {
            operation: Some(hasher.hash_one(operation)),
            namespace: hasher.hash_one(namespace) % QUEUES_PER_OPERATION,
            ..self
        }
    }

    /// Says that the operation is about a custom resource. All such operations of an owner share one turn.
    #[must_use]
    pub fn for_custom_resource(self) -> Self {
        Self {
            is_custom_resource: true,
            ..self
        }
    }

    /// Runs a computation. `bytes` is roughly the size of its input. The computation runs on another thread if that
    /// is at least [`LONG_BYTES_MIN`], or if its [operation](Self::with_operation) has recently been slow for such an input.
    pub async fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        bytes: usize,
        job: F,
    ) -> Result<T, Panicked> {
        let Some(pool) = &self.pool else {
            return catch_panic(job);
        };
        if bytes < LONG_BYTES_MIN {
            let Some(operation) = self.operation else {
                return catch_panic(job);
            };
            if !pool.slow_jobs.may_be_slow(operation, bytes) {
                // The clock is cheaper to read than the processor time, and most jobs here take microseconds.
                let key = self.quick_jobs_key::<F>();
                let job = || {
                    pool.quick_jobs
                        .measure(key, monotonic_time, || catch_panic(job))
                };
                return pool.slow_jobs.measure(operation, bytes, job);
            }
        }
        let (result_sender, mut result) = oneshot::channel();
        let (quick_jobs, key) = (pool.quick_jobs.clone(), self.quick_jobs_key::<F>());
        let mut label = self.label(JobKind::new(TypeId::of::<F>(), bytes));
        label.speed = quick_jobs.speed(key);
        let job = move || quick_jobs.measure(key, thread_processor_time, || catch_panic(job));
        let job: Job = Box::new(move || drop(result_sender.send(job())));
        let slot = Arc::new(Mutex::new(Some(job)));
        pool.add_slot(label.clone(), self.namespace, key, Arc::downgrade(&slot));
        let _wait = Wait::begin();
        let mut interval = LONG_TIME_MIN;
        let received = loop {
            // The largest jobs get no extra threads, because more of them at once would take too much memory.
            if bytes >= LONGEST_BYTES_MIN {
                break result.await;
            }
            if let Ok(received) = timeout(interval, &mut result).await {
                break received;
            }
            label.speed = pool.quick_jobs.speed(key);
            pool.try_extra_thread(&label, Arc::downgrade(&slot));
            interval = EXTRA_THREAD_INTERVAL_MAX.min(2 * interval);
        };
        // The sender is dropped without a result only if a panic ends the thread, which happens only in tests.
        received.unwrap_or(Err(Panicked))
    }

    /// Drops a value on one of the pool's threads, because freeing a large value takes long. A pool without threads
    /// drops the value at once.
    pub fn discard<T: Send + 'static>(&self, value: T) {
        if let Some(pool) = &self.pool {
            let kind = JobKind::new(TypeId::of::<T>(), LONG_BYTES_MIN);
            pool.add(
                self.label(kind),
                self.namespace,
                Box::new(move || drop(value)),
            );
        }
    }

    /// The key in [`QuickJobs`] for a job of the current owner, whose closure has the type `F`.
    fn quick_jobs_key<F: 'static>(&self) -> u64 {
        let work = (TypeId::of::<F>(), self.operation, self.namespace);
        OWNER
            .with_borrow(|owner| BuildHasherDefault::<DefaultHasher>::new().hash_one((owner, work)))
    }

    /// The label for a job of the current owner.
    fn label(&self, kind: JobKind) -> JobLabel {
        JobLabel {
            owner: current_owner(),
            work: (kind, self.operation),
            is_custom_resource: self.is_custom_resource,
            speed: Speed::default(),
        }
    }
}

/// The number of permanent threads in each pool.
fn thread_count() -> usize {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    processors.saturating_sub(1).clamp(THREADS_MIN, THREADS_MAX)
}

/// Starts the threads of a new pool.
fn start_threads() -> Pool {
    let (wakeups, receiver) = channel();
    let receiver = Arc::new(Mutex::new(receiver));
    let queue = Arc::new(Mutex::new(JobQueue::default()));
    for number in 1..=thread_count() {
        let (receiver, queue) = (receiver.clone(), queue.clone());
        start_thread(format!("worker-{number}"), move || {
            run_jobs(&receiver, &queue);
        })
        .expect("the system lets a process have a few threads");
    }
    Pool {
        queue,
        wakeups,
        slow_jobs: SlowJobs::default(),
        quick_jobs: Arc::default(),
        running: RunningJobs::default(),
    }
}

/// Starts a thread with a low priority.
fn start_thread(name: String, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    let thread = thread::Builder::new().name(name).stack_size(STACK_BYTES);
    thread.spawn(move || {
        if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
            tracing::debug!(%error, "cannot lower the priority of a worker thread");
        }
        work();
    })?;
    Ok(())
}

/// Runs jobs from the queue, one after the other.
fn run_jobs(wakeups: &Mutex<Receiver<()>>, queue: &Mutex<JobQueue>) {
    loop {
        let wakeup = wakeups
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .recv();
        if wakeup.is_err() {
            return;
        }
        let mut queue = queue.lock().unwrap_or_else(PoisonError::into_inner);
        let job = queue.pop(monotonic_time());
        drop(queue);
        if let Some(job) = job {
            job();
        }
    }
}
