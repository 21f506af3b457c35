//! The actors that work only on the leader: the cache of all objects, the controllers, the scheduler, and one session
//! with each node.

pub mod account_secrets;
mod adoption;
pub mod certificates;
pub mod clocks;
pub mod controllers;
pub mod dispatcher;
#[doc(hidden)]
pub mod duty;
pub mod informer;
pub mod last_words;
pub mod machines;
pub mod manifests;
pub mod monitor;
mod node_status;
pub mod outside_metrics;
pub mod relay;
pub mod scheduler;
pub mod session;
pub mod state_alarm;
#[cfg(test)]
mod test_leader;
mod usage;
