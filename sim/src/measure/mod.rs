//! Everything that the simulation measures and prints: recovery times, the summary of many runs, counters of faults and
//! events ("coverage"), and the log of a run ("trace").

pub mod availability;
pub mod coverage;
pub mod figures;
pub(crate) mod meter;
pub mod page;
pub mod summary;
pub mod timeline;
pub mod trace;
