//! Test doubles for actor tests: in-memory networks, hosts that can be stopped, and a runtime that runs nothing.
//!
//! These doubles simulate only simple faults: a host can stop responding, or it can disappear. Faults inside a stream,
//! such as lost data, are tested only in the simulation (`sim/`).

pub(crate) mod host;
pub(crate) mod network;
pub(crate) mod objects;
pub(crate) mod peer;
pub(crate) mod runtime;
pub(crate) mod secured;
pub(crate) mod seed;
pub(crate) mod store;
