//! [`Pool`]: the threads behind `WorkerThreads`, or the tasks that stand for them in a simulation.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rustix::time::{ClockId, clock_gettime};

use crate::fair_queue::FairQueue;

/// The stack size of each thread, the same as the main thread's. Parsers and planners recurse up to 128 levels deep.
const STACK_BYTES: usize = 8 << 20;
/// The lanes go first when processors are scarce, but a thread still gets a third of the time that a busy lane gets.
const NICENESS: i32 = 5;
/// A thread ends after this long without a job, which frees its stack and its part of the allocator.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// A shorter job is charged its elapsed time, because reading the processor time is a system call.
const EXACT_CHARGE_MIN: Duration = Duration::from_millis(1);
/// In a simulation, one job in this many takes time.
const SIMULATED_DELAY_ONE_IN: u32 = 16;
/// Long enough for other writes to commit meanwhile.
const SIMULATED_DELAY_MS_MAX: u64 = 30;
const NOT_POISONED: &str = "no job runs under a lock";

/// Holds a job until a thread takes it. Only the caller owns the slot. So if the caller gives up, the job and its inputs
/// are freed at once.
pub(super) type JobSlot = Mutex<Option<Box<dyn FnOnce() + Send>>>;

#[derive(Debug)]
pub(super) struct Pool {
    state: Mutex<State>,
    wakeup: Condvar,
    threads_max: usize,
}

/// Invariant: `sleeping + woken` threads wait for [`Pool::wakeup`].
#[derive(Debug)]
struct State {
    queue: FairQueue<Weak<JobSlot>>,
    threads: usize,
    sleeping: usize,
    woken: usize,
    simulated_delays: Option<StdRng>,
}

impl Pool {
    pub(super) fn new(threads_max: usize, simulated_delays: Option<StdRng>) -> Arc<Self> {
        let state = State {
            queue: FairQueue::new(threads_max - 1),
            threads: 0,
            sleeping: 0,
            woken: 0,
            simulated_delays,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            wakeup: Condvar::new(),
            threads_max,
        })
    }

    /// Queues a job. A job that must wait for others of its flow wakes no thread.
    pub(super) fn add(self: &Arc<Self>, flow: &Arc<str>, slot: &Arc<JobSlot>) {
        let mut state = self.lock();
        if !state.queue.push(flow, Arc::downgrade(slot)) {
            return;
        }
        if state.sleeping > 0 {
            state.sleeping -= 1;
            state.woken += 1;
            drop(state);
            self.wakeup.notify_one();
        } else if state.threads < self.threads_max {
            state.threads += 1;
            if state.simulated_delays.is_some() {
                tokio::spawn(self.clone().simulate_thread());
            } else {
                drop(state);
                self.start_thread();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(NOT_POISONED)
    }

    fn start_thread(self: &Arc<Self>) {
        let pool = self.clone();
        let thread = thread::Builder::new().name("worker".to_owned());
        let started = thread.stack_size(STACK_BYTES).spawn(move || {
            if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
                tracing::debug!(%error, "cannot lower the priority of a worker thread");
            }
            pool.run_jobs(IDLE_TIMEOUT);
        });
        if let Err(error) = started {
            // Pods may have used up the machine's process ids, and it takes a write to delete them.
            tracing::warn!(%error, "cannot start a worker thread, so other requests wait for this one; check the limit on processes");
            self.run_jobs(Duration::ZERO);
        }
    }

    /// Runs jobs until there was none for `idle_timeout`.
    fn run_jobs(&self, idle_timeout: Duration) {
        let mut charged = read(ClockId::ThreadCPUTime);
        let mut state = self.lock();
        loop {
            while let Some((flow, slot)) = state.queue.pop() {
                drop(state);
                let time = measure(&mut charged, || run(&slot));
                state = self.lock();
                state.queue.finish(flow, time);
            }
            state.sleeping += 1;
            let waited = self
                .wakeup
                .wait_timeout_while(state, idle_timeout, |state| state.woken == 0);
            state = waited.expect(NOT_POISONED).0;
            if state.woken == 0 {
                state.sleeping -= 1;
                state.threads -= 1;
                return;
            }
            state.woken -= 1;
        }
    }

    async fn simulate_thread(self: Arc<Self>) {
        let next = || self.lock().queue.pop();
        while let Some((flow, slot)) = next() {
            let delay = self.lock().simulated_delays.as_mut().and_then(draw_delay);
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            run(&slot);
            self.lock().queue.finish(flow, delay.unwrap_or_default());
        }
        self.lock().threads -= 1;
    }
}

fn run(slot: &Weak<JobSlot>) {
    let job = slot
        .upgrade()
        .and_then(|slot| slot.lock().expect(NOT_POISONED).take());
    if let Some(job) = job {
        job();
    }
}

/// Runs a job, and returns its processor time. `charged` is this thread's processor time before the job.
fn measure(charged: &mut Duration, job: impl FnOnce()) -> Duration {
    let began = read(ClockId::Monotonic);
    job();
    let elapsed = read(ClockId::Monotonic).saturating_sub(began);
    if elapsed < EXACT_CHARGE_MIN {
        *charged += elapsed;
        return elapsed;
    }
    let before = std::mem::replace(charged, read(ClockId::ThreadCPUTime));
    charged
        .saturating_sub(before)
        .clamp(EXACT_CHARGE_MIN, elapsed)
}

fn read(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn draw_delay(random: &mut StdRng) -> Option<Duration> {
    let is_slow = random.random_ratio(1, SIMULATED_DELAY_ONE_IN);
    is_slow.then(|| Duration::from_millis(random.random_range(1..=SIMULATED_DELAY_MS_MAX)))
}
