//! The simulation's clients. They send HTTP requests to the cluster during the whole run, also during faults, and
//! record the responses for the checkers.

pub mod contenders;
mod environment;
pub(crate) mod probe;
pub mod watchers;
pub mod writers;

use std::time::Duration;

use kagero_client::client::Client;
use tokio::task::JoinHandle;

pub(crate) use environment::Environment;

/// Timeout of a request. It is longer than an election takes. A request that times out may or may not have taken
/// effect.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
/// API path of the ConfigMaps.
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Starts the clients that write; they stop when [`Environment::should_keep_writing`] becomes false.
pub(crate) fn start_writing(world: &impl Environment) -> Vec<JoinHandle<()>> {
    let mut tasks = writers::start(world);
    tasks.extend(contenders::start(world));
    tasks
}

/// An API client for a random machine, with the machine's name.
pub(crate) fn random_client(world: &impl Environment) -> (Client, String) {
    let machines = world.machines();
    let index = world.random_in(0..=machines.len() as u64 - 1);
    let name = machines[usize::try_from(index).expect("a small index fits into usize")].clone();
    (world.client(&name).with_timeout(REQUEST_TIMEOUT), name)
}
