//! The traits through which the program uses its environment, and their production implementations. The simulator has
//! its own implementations of these traits.
//!
//! Only this module opens sockets, reads clocks and draws random numbers. It does not depend on actors or HTTP.

pub(crate) mod acme_http;
pub mod allocator;
pub mod audit;
pub mod bucket;
mod cgroup_usage;
pub mod checkpoint;
pub mod clock;
pub mod cloud;
pub mod connection_limiter;
pub mod data_plane;
pub mod docker;
pub mod entropy;
mod event_loop;
pub mod exec;
pub(crate) mod fair_semaphore;
pub mod frames;
pub mod gateway_listener;
mod image_user;
pub mod issuer;
pub mod local_client;
mod log_files;
pub mod machine;
pub mod memory_shortage;
pub mod native;
pub mod network;
pub(crate) mod node_network;
pub mod objects;
pub(crate) mod own_thread;
pub mod pace;
pub mod pod_key;
#[cfg(test)]
#[path = "../../tests/dev/ports.rs"]
pub(crate) mod ports;
pub mod probe;
pub mod process;
pub(crate) mod reservation;
pub mod runtime;
pub mod sealed;
pub mod signer;
pub mod tcp;
pub mod timers;
pub mod tls;
mod trees;
pub mod turns;
pub mod volumes;
pub(crate) mod waits;
pub(crate) mod weak_map;
pub mod worker_threads;
pub(crate) mod yielding_stream;

use std::rc::Rc;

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
