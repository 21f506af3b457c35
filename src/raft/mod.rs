//! Raft consensus as a pure state machine: `step(input, now) → Ready`.
//!
//! It does no I/O: no async, sockets, clocks or disk, and payloads are opaque bytes. A peer is one *incarnation* of a
//! process. Its id is drawn at process start and never reused, so a server never restarts here: it stops, and a new one
//! joins (src/README.md, "Why it is safe without a disk").
//!
//! - `node.rs`: the peer [`Raft`] and its step function. The rules are `impl Raft` blocks in `election.rs`,
//!   `replication.rs`, `read.rs`, `snapshot.rs`, `membership.rs`, `transfer.rs` and `idle.rs`.
//! - `log.rs`, `progress.rs`, `leadership.rs`, `pending_reads.rs`, `incoming.rs`: the data that the rules work on.
//!   `quorum.rs` counts votes.
//! - `membership_plan.rs`: which membership change to propose next. The leader's actor calls it, not the core.
//! - `recovery.rs`: whether a cluster that lost its majority may start a new epoch, with new peers.
//! - `show.rs` and getters such as [`Raft::log`]: for the simulation's checkers and traces (`sim/src/core`).
//!
//! Followers do not forward proposals (their caller does), and there are no lease reads, because these trust clocks.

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
pub use membership_plan::{Candidate, Limits, plan_membership};
pub use message::{Chunk, Message};
pub use node::Raft;
pub use recovery::{
    Evidence, MemberReport, MemberState, Position, ProcessInfo, RaftSummary, RecoveryPlan,
    RecoveryRefused, RecoveryReport, plan_recovery,
};
pub use types::*;
