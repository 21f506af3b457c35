//! [`SimProcess`]: the lanes and the memory of a node's process.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::ready;

use kagero_interfaces::lanes::{Build, Lane, LaneEnded, LaneEnv, Lanes};
use kagero_interfaces::machine::Machine;
use kagero_interfaces::task::{spawn, task_set};
use prometheus::Registry;
use tokio::sync::mpsc;

use super::PauseSwitch;

/// Each lane is a set of tasks on the host's thread. A stalled one is not polled, so its timers, sockets and mailboxes
/// wait while time goes on. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct SimProcess {
    switches: [PauseSwitch; Lane::ALL.len()],
    resident_bytes: Rc<Cell<u64>>,
}

impl SimProcess {
    /// The memory that a process may use.
    pub const LIMIT_BYTES: u64 = 8 << 30;

    /// The switch that stalls a lane.
    pub fn switch(&self, lane: Lane) -> &PauseSwitch {
        &self.switches[lane as usize]
    }

    /// Sets how much of its limit the process takes.
    pub fn fill_memory(&self, percent: u64) {
        self.resident_bytes.set(Self::LIMIT_BYTES / 100 * percent);
    }

    /// Runs `first`, and the tasks that it spawns, as a lane.
    pub async fn run<T>(self, lane: Lane, first: impl Future<Output = T>) -> T {
        let tasks = task_set();
        let mut all = pin!(tasks.run_until(first));
        poll_fn(|cx| {
            ready!(self.switch(lane).poll_resumed(cx));
            all.as_mut().poll(cx)
        })
        .await
    }

    /// What starts the other lanes. Call it outside of any lane, because a lane would stall those inside it.
    pub fn lanes(&self) -> Box<dyn Lanes> {
        let (process, (sender, mut starts)) = (self.clone(), mpsc::unbounded_channel());
        let starter = Starter(sender);
        spawn(async move {
            while let Some((lane, env, build)) = starts.recv().await {
                spawn(process.clone().run(lane, async move {
                    build(env);
                    pending::<()>().await;
                }));
            }
        });
        Box::new(starter)
    }
}

struct Starter(mpsc::UnboundedSender<(Lane, LaneEnv, Build)>);

impl Lanes for Starter {
    fn start(&self, lane: Lane, env: LaneEnv, build: Build) -> io::Result<()> {
        self.0
            .send((lane, env, build))
            .map_err(|_| io::Error::other(LaneEnded))
    }
}

impl Machine for SimProcess {
    fn register(&self, _: &Registry) -> prometheus::Result<()> {
        Ok(())
    }

    fn measure_event_loop_lag(&self, _: &Registry) -> prometheus::Result<()> {
        Ok(())
    }

    fn resident_bytes(&self) -> Option<u64> {
        Some(self.resident_bytes.get())
    }
}
