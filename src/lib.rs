//! Kagero runs containers on machines that can disappear at any time.
//!
//! Each module imports only from modules above it in this file (`tests/tidy.rs` checks this). The modules of
//! `kagero_core` are pure: deterministic functions of (state, input, now). `env` defines the interfaces to the outside
//! world as traits: network, clock, container runtimes. `actors` connects the pure modules to these interfaces. `http`
//! serves the Kubernetes API, and `node` puts all parts together. The simulation is a separate crate (`sim`), which
//! replaces only the interfaces that [`node`] receives.

pub use kagero_core::{agent, control, raft, resource, schedule, store};

pub mod env;

pub mod actors;

pub mod http;

pub mod cli;
pub mod node;
