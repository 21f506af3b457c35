//! Test doubles for actor tests. Those of the environment are in `kagero_interfaces::testing`.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

pub mod host;
pub mod peer;
pub mod secured;
pub mod seed;
pub mod store;
