//! A *lane* is one of a node's event loops, with its own actors. [`Lanes`] starts them: as [`Threads`] in production,
//! and on one thread in tests and in the simulation. `src/docs/threads.md` says what runs where.

mod on_lane;
mod threads;
mod watchdog;

use std::io;
use std::rc::Rc;

pub use kagero_transport::task::Portable;
pub use on_lane::{LaneEnded, OnLane};
pub use threads::{Threads, runtime};

use crate::Env;
use crate::clock::Clock;
use crate::entropy::Entropy;
use crate::machine::Machine;
use crate::network::Network;
use crate::worker_threads::WorkerThreads;

/// The lanes of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Raft, the store and the peer port.
    Cluster,
    /// The leader's cache, controllers and scheduler.
    Control,
    /// The leader's connections to all nodes.
    Sessions,
    /// All that touches this machine, its cloud or the object store. It starts the other lanes.
    Node,
    /// The Kubernetes API.
    Api,
}

impl Lane {
    /// All lanes, in the order of their discriminants.
    pub const ALL: [Self; 5] = [
        Self::Cluster,
        Self::Control,
        Self::Sessions,
        Self::Node,
        Self::Api,
    ];

    /// The name in logs, and that of the lane's thread.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Control => "control",
            Self::Sessions => "sessions",
            Self::Node => "node",
            Self::Api => "api",
        }
    }
}

/// The part of [`Env`] that every lane has.
#[derive(Clone)]
pub struct LaneEnv {
    /// Opens listeners and connections, which stay on this lane.
    pub network: Rc<dyn Network>,
    /// Reads the time, which is the same on all lanes.
    pub clock: Rc<dyn Clock>,
    /// Generates random numbers.
    pub entropy: Entropy,
    /// Measures the machine and this process.
    pub machine: Rc<dyn Machine>,
    /// The pool that all lanes share.
    pub workers: WorkerThreads,
}

impl From<&Env> for LaneEnv {
    fn from(env: &Env) -> Self {
        Self {
            network: env.network.clone(),
            clock: env.clock.clone(),
            entropy: env.entropy.clone(),
            machine: env.machine.clone(),
            workers: env.workers.clone(),
        }
    }
}

/// Spawns a lane's first tasks. It is `Send` even on one thread, so the compiler checks what crosses between lanes.
pub type Build = Box<dyn FnOnce(LaneEnv) + Send>;

/// Starts lanes.
pub trait Lanes {
    /// Calls `build` on a new lane, with that lane's twin of `env`. The lane runs until the node ends.
    fn start(&self, lane: Lane, env: LaneEnv, build: Build) -> io::Result<()>;
}

/// Runs all lanes in the caller's event loop.
pub struct OneThread;

impl Lanes for OneThread {
    fn start(&self, _: Lane, env: LaneEnv, build: Build) -> io::Result<()> {
        build(env);
        Ok(())
    }
}
