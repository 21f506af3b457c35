//! Runs simulations, one at a time or many in parallel. A run starts a cluster, injects faults, and waits until the
//! cluster settles. If a run fails, `minimise` finds the faults that cause the failure.

pub mod batch;
pub mod driver;
pub mod minimise;
pub mod play;
pub mod scenarios;
mod settle;
mod supervisor;
