//! Test doubles for actor tests: in-memory networks, hosts that can be stopped, and a runtime that runs nothing.
//!
//! Here a host responds, stays silent or is gone. Only the simulation (`sim/`) tests faults inside a stream.

pub(crate) mod host;
pub(crate) mod network;
pub(crate) mod objects;
pub(crate) mod peer;
pub(crate) mod runtime;
pub(crate) mod secured;
pub(crate) mod seed;
pub(crate) mod store;
