//! Knows where a volume's data is, and brings it to the node that needs it.
//!
//! | where the data is | kept by | brought back by |
//! |---|---|---|
//! | in older snapshots, and copies of volumes | [`backup`] | [`backup`], into the living cluster |
//! | in a volume's folder | [`folders`] | [`moves`], on another machine |

pub mod backup;
pub mod folders;
pub mod moves;
mod volume_support;
