//! Keeps the cluster's state and its volumes, and brings them back.
//!
//! | where the data is | kept by | brought back by |
//! |---|---|---|
//! | in the members' memory | [`membership`] replaces lost voters | [`recovery`], after the loss of a majority |
//! | in a member's journal | `kagero_cluster::journal` | [`recovery`] or [`membership::joiner`], after crashes |
//! | on a member's disk | [`disk`] | [`membership::joiner`], after all were off |
//! | in an object store | [`archive`] | [`membership::joiner`], after the loss of all machines |
//! | in older snapshots, and copies of volumes | [`backup`] | [`backup`], into the living cluster |
//! | in a volume's folder | [`folders`] | [`moves`], on another machine |
//!
//! [`follow`] gives workers their part of the state. [`registry`] keeps pushed images, and [`history`] the charts' series.

pub mod archive;
pub mod backup;
pub mod disk;
pub mod folders;
pub mod follow;
pub mod history;
pub mod membership;
pub mod moves;
pub mod recovery;
pub mod registry;
mod volume_support;
