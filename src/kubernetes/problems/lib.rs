//! The cluster's only judgement of its health. No I/O.
//!
//! `checks` compare what is wanted with what is there, and give *findings*. A [`Judge`] remembers since when each has
//! lasted, puts effects under their cause, and so makes the list. [`notify`] decides which messages the list is worth.

mod checks;
mod evidence;
mod facts;
mod finding;
mod groups;
mod judge;
pub mod notify;
mod past;
mod silence;
#[cfg(test)]
mod tests;
mod turns;
mod visible;
mod words;

pub use checks::SkippedChecks;
pub use facts::{Disagreement, Facts, Fixed, Fleet, NodeAnswer, SettingValue, Votes};
pub use judge::{Judge, Judgement};
pub use past::{Ending, Epoch, OUTAGE_MIN, past};
pub use visible::{cut, restrict_to};
