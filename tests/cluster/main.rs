//! Tests the program `kagero` from the outside: its command line, and clusters of real processes. Needs root.
//!
//! A test has `docker` in its name, or in that of its module, exactly if it needs a Docker engine.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod backup;
mod batch;
mod cli;
mod compose;
mod conformance;
mod damage;
mod demo;
mod doctor;
mod everyday;
mod evict;
mod fixtures;
mod grafana;
mod ingress;
mod network;
mod recover;
mod registry;
mod restic;
mod restore;
mod revoke;
mod settings;
mod streams;
mod ui;
mod upgrade;
mod waiting;
