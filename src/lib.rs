//! Kagero runs containers on machines that can disappear at any time.
//!
//! Each module imports only from the modules that are listed before it in this file (`tests/tidy.rs` checks this).
//!
//! - The modules that are re-exported from the crate `kagero_core` are pure: their results depend only on their state, their input and the time that the
//!   caller passes in.
//! - `env` defines the interfaces to the outside world as traits: network, clock, container runtimes.
//! - `actors` connects the pure modules to these interfaces.
//! - `http` serves the Kubernetes API.
//! - `node` puts all parts together.
//!
//! The simulation is a separate crate (`sim`). It runs the same code, but passes simulated implementations of the `env`
//! traits to [`node`].

pub use kagero_core::{agent, control, raft, resource, schedule, store};

pub mod env;

pub mod actors;

pub mod http;

pub mod cli;
pub mod node;
