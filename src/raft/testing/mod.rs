//! Tests of the whole Raft core on a small in-memory cluster: scripted tests, and tests of the membership plan with the
//! timeouts used in production.
//!
//! Random faults are tested in the simulation (`sim/src/core`).

mod cluster;
mod recovery;
mod scripts;
mod show;
