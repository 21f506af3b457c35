//! Kagero runs containers on machines that can disappear at any time.
//!
//! This crate has the command line, and offers items of the other crates under one name:
//!
//! - Those of `kagero_core` are pure: their results depend only on their state, their input and the time that the
//!   caller passes in.
//! - [`mod@env`] defines the interfaces to the outside world as traits: network, clock, container runtimes.
//! - [`actors`] connects the pure crates to these interfaces.
//! - [`http`] serves the Kubernetes API.
//! - [`node`] puts all parts together.
//!
//! The simulation (`sim`) runs the same code, but passes simulated implementations of the traits to [`node`].
//!
//! # What stays
//!
//! What a release exported here keeps compiling, and so does each type that can be reached from it (`tests/released`).
//! A new item is internal, even if it is `pub` in its own crate, unless a list in `src/offered` names it. A new method
//! of a released type is internal if it is `#[doc(hidden)]`.
//!
//! When a released type must grow, the product moves to an internal successor. The old type stays as a working adapter,
//! in a module `retired`.

#[path = "commands/cli/mod.rs"]
pub mod cli;
mod offered;
#[cfg(target_os = "linux")]
mod retired;

#[cfg(target_os = "linux")]
pub use offered::{actors, agent, control, env, http, node, raft, resource, schedule, store};
