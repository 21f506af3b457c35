//! Cluster membership: bootstrap, join, admission, voters, leadership transfer.

pub use cloud::STEADY_PAUSE_MS;

pub mod admission;
pub(crate) mod backing;
pub mod certificate;
pub(crate) mod cloud;
pub mod formation;
pub mod gate;
pub mod hand_over;
pub mod joiner;
pub mod last_contact;
pub mod leadership_transfer;
mod pod_certificates;
pub mod readiness;
pub mod removed;
pub mod restart_turn;
pub mod voters;
pub mod workers;
