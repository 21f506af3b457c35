//! Kagero runs containers on machines that can disappear at any time.
//!
//! This crate has the command line, and gathers the other crates under one name:
//!
//! - Those of `kagero_core` are pure: their results depend only on their state, their input and the time that the
//!   caller passes in.
//! - [`mod@env`] defines the interfaces to the outside world as traits: network, clock, container runtimes.
//! - [`actors`] connects the pure crates to these interfaces.
//! - [`http`] serves the Kubernetes API.
//! - [`node`] puts all parts together.
//!
//! The simulation (`sim`) runs the same code, but passes simulated implementations of the traits to [`node`].

pub use kagero_core::{agent, control, raft, resource, schedule, store};
pub use kagero_http as http;
pub use kagero_node as node;

pub mod cli;
mod retired;

/// The actors of a node.
pub mod actors {
    pub use kagero_actors::*;

    /// The actors that serve requests.
    pub mod api {
        pub use kagero_actors::api::*;

        pub use crate::retired::leader_only;
    }
}

/// The traits through which a node uses its environment, and all their implementations for real machines.
pub mod env {
    pub use kagero_env::*;
    pub use kagero_host::{bucket, docker, native, process};

    pub use crate::retired::{pace, turns};
}
