//! The actors that run a node's pods. They exist on every node, not only on workers (nodes without a replica of the
//! state). A node receives its pods through its session: its connection with the leader.

pub mod agent;
mod checks;
pub mod device_amounts;
mod env_files;
pub mod node_report;
pub mod node_warnings;
mod operations;
pub mod planned_stop;
pub mod renewal;
pub mod routes;
pub mod session;
pub mod termination_watcher;
