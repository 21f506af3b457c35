//! The actors that every node runs for its pods. A node receives pods through its session with the leader, and runs
//! them.

pub mod agent;
mod checks;
pub mod current_leader;
pub mod folders;
pub mod moves;
mod operations;
pub mod renewal;
pub mod routes;
pub mod session;
pub mod termination_watcher;
mod volume_support;
