//! The lists of what the library offers. A name that is added here must work in all later releases.
//!
//! Each item is named: a glob or a whole module would also offer whatever is added to it.

#![expect(deprecated, reason = "released items stay")]

pub mod actors;
pub mod agent;
pub mod cli;
pub mod control;
pub mod env;
pub mod http;
pub mod node;
pub mod raft;
pub mod resource;
pub mod schedule;
pub mod store;
