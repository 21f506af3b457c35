//! [`Threads`] gives each lane a thread.

use std::rc::Rc;
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

use super::watchdog::Watchdog;
use super::{Build, Lane, LaneEnv, Lanes};
use crate::allocator::release_memory_loop;
use crate::entropy::Entropy;
use crate::machine::ThisMachine;
use crate::task::spawn;
use crate::timers;

/// The same as the main thread's. Parsers and planners recurse up to 128 levels deep.
const STACK_BYTES: usize = 8 << 20;
/// How long a thread of Tokio's blocking pool may be idle before it ends. When a thread ends, the allocator frees the
/// memory that it kept for the thread. With Tokio's default of 10 s, the extra threads from a load peak would never
/// end, because the node's periodic checks use each idle thread in turn.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(250);

/// An event loop for one thread.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .build()
}

/// The lanes of a real node. Their threads end with the process.
pub struct Threads(Watchdog);

impl Threads {
    /// Makes the calling thread the lane [`Lane::Node`].
    pub fn from_here() -> Self {
        let watchdog = Watchdog::default();
        start_upkeep(Lane::Node, watchdog.clone());
        Self(watchdog)
    }
}

fn start_upkeep(lane: Lane, watchdog: Watchdog) {
    spawn(release_memory_loop());
    spawn(async move {
        let hung = watchdog.until_another_hangs(lane).await.name();
        panic!("the lane {hung} hangs; this process ends, so that another can take its place");
    });
}

impl Lanes for Threads {
    fn start(&self, lane: Lane, env: LaneEnv, build: Build) -> io::Result<()> {
        let (Some(network), Some(clock)) = (env.network.portable(), env.clock.portable()) else {
            return Err(io::Error::other(
                "this network or clock works on one thread only; use `OneThread`",
            ));
        };
        let (runtime, watchdog, origin) = (runtime()?, self.0.clone(), timers::origin());
        let (generator, workers) = (env.entropy.fork(), env.workers);
        let run = move || {
            timers::align_to(origin);
            LocalSet::new().block_on(&runtime, async {
                start_upkeep(lane, watchdog);
                build(LaneEnv {
                    network: network(),
                    clock: clock(),
                    entropy: Entropy::from(generator),
                    machine: Rc::new(ThisMachine),
                    workers,
                });
                std::future::pending::<()>().await;
            });
        };
        let thread = thread::Builder::new().name(lane.name().to_owned());
        thread.stack_size(STACK_BYTES).spawn(run).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use crate::lanes::OnLane;
    use crate::tcp::Tcp;
    use crate::worker_threads::WorkerThreads;

    #[actix::test]
    async fn a_blocked_lane_holds_up_no_other() {
        let env = LaneEnv {
            network: Rc::new(Tcp),
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
            machine: Rc::new(ThisMachine),
            workers: WorkerThreads::none(),
        };
        let threads = Threads(Watchdog::default());
        let [control, api] = [Lane::Control, Lane::Api]
            .map(|lane| OnLane::start(&threads, lane, env.clone()).unwrap());
        let (sender, receiver) = std::sync::mpsc::channel();
        let blocked =
            control.call(async move |env| (receiver.recv().unwrap(), env.entropy.bytes::<16>()));
        let free = api.call(async move |env| sender.send(env.entropy.bytes::<16>()).unwrap());
        let ((of_api, of_control), ()) = futures::try_join!(blocked, free).unwrap();
        assert_ne!(of_api, of_control, "each lane has its own random numbers");
    }
}
