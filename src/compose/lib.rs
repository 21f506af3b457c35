//! Runs a Compose or stack file on a cluster.

pub mod fill;
pub mod translate;
