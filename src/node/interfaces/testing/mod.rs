//! Test doubles of the environment: an in-memory network and object store, and a runtime that runs nothing.
//!
//! These doubles simulate only simple faults: a host can stop responding, or it can disappear. Faults inside a stream,
//! such as lost data, are tested only in the simulation (`sim/`).

#![allow(clippy::unwrap_used, reason = "only tests use it")]

pub use kagero_transport::test_network as network;

pub mod objects;
pub mod runtime;
