//! The traits through which the program uses its environment, and their production implementations. The simulator has
//! its own implementations of these traits.
//!
//! Container runtimes and buckets are in `kagero_linux`. What commands need too is in `kagero_transport` and `kagero_cloud`.
//! Only these four crates open sockets, read clocks and draw random numbers for the actors and the API.

pub mod acme_http;
pub mod allocator;
pub mod audit;
pub mod checkpoint;
pub mod cloud;
pub mod data_plane;
pub mod devices;
mod event_loop;
mod fair_queue;
pub mod fair_tasks;
pub mod gateway_listener;
pub mod hook;
pub mod issuer;
pub mod lanes;
pub mod listeners;
pub mod local_client;
pub mod machine;
pub mod memory_shortage;
pub mod objects;
pub mod pod_key;
pub mod probe;
pub mod receiver;
pub mod repositories;
pub mod runtime;
pub mod sealed;
pub mod signer;
pub mod state_files;
pub mod storage_drivers;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
pub mod trees;
pub mod volumes;
pub mod weak_map;
pub mod worker_threads;

use std::rc::Rc;

#[doc(hidden)]
pub use kagero_transport::test_ports;
pub use kagero_transport::{
    clock, connection_limiter, entropy, exec, frames, memory, network, task, tcp, timers, tls,
};

/// All interfaces to the environment that a node uses. Cheap to clone; one per node.
#[derive(Clone)]
pub struct Env {
    /// Opens listeners and connections.
    pub network: Rc<dyn network::Network>,
    /// Reads the time.
    pub clock: Rc<dyn clock::Clock>,
    /// Generates random numbers.
    pub entropy: entropy::Entropy,
    /// Runs containers.
    pub runtime: Rc<dyn runtime::ContainerRuntime>,
    /// Carries the pods' traffic.
    pub data_plane: Rc<dyn data_plane::DataPlane>,
    /// Runs health probes against pods.
    pub prober: Rc<dyn probe::Prober>,
    /// Exports metrics of the machine and of this process.
    pub machine: Rc<dyn machine::Machine>,
    /// The object store that outlives all machines; `None` if it is not configured.
    pub objects: Option<Rc<dyn objects::Objects>>,
    /// Stores the state that this node needs after its process restarts. That state is lost when the machine reboots.
    pub checkpoint: Rc<dyn checkpoint::Checkpoint>,
    /// Queries the cloud provider about virtual machines.
    pub cloud: Rc<dyn cloud::Cloud>,
    /// A pool of threads for long computations. These are worker threads, not worker nodes.
    pub workers: worker_threads::WorkerThreads,
}
