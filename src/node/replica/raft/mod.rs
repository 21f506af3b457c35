//! The Raft peer: the consensus core and the store in one actor, and the connections between peers.

pub mod cluster_view;
mod member;
pub mod peer;
mod pending;
pub mod start_epoch;
pub mod state_quota;
pub mod transport;
