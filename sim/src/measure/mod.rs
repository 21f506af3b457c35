//! This module has everything that a run measures and prints: recovery times, the summary of a batch, coverage counters
//! and the trace.

pub mod coverage;
pub mod figures;
pub(crate) mod meter;
pub mod summary;
pub mod trace;
