//! Tests the parts of one node on the real machine: the agent, the container runtimes and the allocator. Needs root.
//!
//! A test has `docker` in its name, or in that of its module, exactly if it needs a Docker engine.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod agent;
mod conformance;
mod docker_runtime;
mod fixtures;
mod process_runtime;
mod runtimes;
mod store_burst;

/// The allocator of the released program. `store_burst` measures it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
