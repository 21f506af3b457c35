//! The lists of what the library offers. A name that is added here must work in all later releases.
//!
//! Each item is named: a glob or a whole module would also offer whatever is added to it.

#![cfg_attr(
    target_os = "linux",
    expect(deprecated, reason = "released items stay")
)]

#[cfg(target_os = "linux")]
pub mod actors;
#[cfg(target_os = "linux")]
pub mod agent;
pub mod cli;
#[cfg(target_os = "linux")]
pub mod control;
#[cfg(target_os = "linux")]
pub mod env;
#[cfg(target_os = "linux")]
pub mod http;
#[cfg(target_os = "linux")]
pub mod node;
#[cfg(target_os = "linux")]
pub mod raft;
#[cfg(target_os = "linux")]
pub mod resource;
#[cfg(target_os = "linux")]
pub mod schedule;
#[cfg(target_os = "linux")]
pub mod store;
