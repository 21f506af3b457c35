//! The cluster's only judgement of its health. No I/O.
//!
//! `checks` compare what is wanted with what is there, and give *findings*. A [`Judge`] remembers since when each has
//! lasted, puts effects under their cause, and so makes the list. [`telling`] decides which messages the list is worth.

mod checks;
mod evidence;
mod facts;
mod finding;
mod judge;
mod silence;
pub mod telling;
#[cfg(test)]
mod tests;
mod visible;
mod words;

pub use facts::{Disagreement, Facts, Fixed, Fleet, NodeAnswer, SettingValue, Votes};
pub use judge::{Judge, Judgement};
pub use visible::{Right, restrict};
