//! How many requests run at once, and how much memory they may hold.

pub(crate) mod gate;
pub(crate) mod memory;
