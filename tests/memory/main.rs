//! Measures the memory of the store and of the leader's cache, and counts the allocations of requests. The limits hold
//! for the system's allocator.
//!
//! Each test measures its whole process, so it needs a process of its own: use `cargo nextest run`, not `cargo test`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]
#![cfg(target_os = "linux")]

mod allocations;
mod cache;
mod store;
