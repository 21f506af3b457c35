//! Raft consensus as a pure state machine: `step(input, now) → Ready`.
//!
//! This code (the *core*) does no I/O: it uses no async, sockets, clocks or disk, and payloads are opaque bytes.
//!
//! A peer is one *incarnation* of a process, i.e. one run from start to exit. A peer's id is chosen at random when the
//! process starts, and is never reused. So a restarted process joins as a new peer, and its old peer never returns
//! (`src/docs/safety.md`).
//!
//! - `node.rs`: the peer [`Raft`] and its step function. The rules are `impl Raft` blocks in `election.rs`,
//!   `replication.rs`, `read.rs`, `snapshot.rs`, `membership.rs`, `transfer.rs` and `idle.rs`.
//! - `log.rs`, `progress.rs`, `leadership.rs`, `pending_reads.rs`, `incoming.rs`: the data that the rules work on.
//!   `quorum.rs` counts votes.
//! - `membership_plan.rs`: which membership change to propose next. The core does not call this code; the leader's
//!   actor does.
//! - `recovery.rs`: whether a cluster that lost its majority may start a new epoch (a new generation of the cluster).
//! - `show.rs` and getters such as [`Raft::log`] serve the simulation's checkers and traces (`sim/src/core`).
//!
//! The core does not forward a follower's proposals to the leader; the core's caller does that. There are no lease
//! reads, because leases depend on accurate clocks.

mod election;
mod idle;
mod incoming;
mod leadership;
mod log;
mod membership;
mod membership_plan;
mod message;
mod node;
mod pending_reads;
mod progress;
mod quorum;
mod read;
mod recovery;
mod replication;
pub mod show;
mod snapshot;
#[cfg(test)]
mod testing;
mod transfer;
mod types;

pub use log::Log;
pub use membership_plan::{MemberCandidate, MembershipLimits, plan_membership};
pub use message::{Chunk, Message};
pub use node::Raft;
pub use recovery::{
    Evidence, MemberReport, MemberState, Position, ProcessInfo, RaftSummary, RecoveryPlan,
    RecoveryRefused, RecoveryReport, can_elect, plan_recovery,
};
pub use types::*;
