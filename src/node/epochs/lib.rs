//! Keeps the cluster's state and its voters, and decides who may begin an epoch. `src/docs/safety.md` has the argument.
//!
//! | where the state is | kept by | brought back by |
//! |---|---|---|
//! | in the members' memory | [`membership`] replaces lost voters | [`recovery`], after the loss of a majority |
//! | in a member's journal | `kagero_replica::journal` | [`recovery`] or [`membership::joiner`], after crashes |
//! | on a member's disk | [`disk`] | [`membership::joiner`], after all were off |
//! | in an object store | [`archive`] | [`membership::joiner`], after the loss of all machines |
//!
//! Each way back needs to know that the earlier processes have ended, and asks [`death`].

pub mod archive;
pub mod death;
pub mod disk;
pub mod membership;
pub mod recovery;
