//! Tests real containers on this machine. Needs root.
//!
//! A test has `docker` in its name, or in that of its module, exactly if it needs a Docker engine.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod common;
mod debian_kernel;
mod devices;
mod docker;
mod exec;
mod host;
mod keeper;
mod life;
mod limits;
mod mounts;
mod oci_runtime;
mod view;
mod walls;
