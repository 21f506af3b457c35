//! Test doubles for actor tests: in-memory networks, hosts that can be stopped, and a runtime that runs nothing.
//!
//! Faults inside a stream are left to the simulation. Here a host either responds, is silent or is gone.

pub(crate) mod host;
pub(crate) mod network;
pub(crate) mod objects;
pub(crate) mod peer;
pub(crate) mod runtime;
pub(crate) mod secured;
pub(crate) mod seed;
pub(crate) mod store;
