//! How many requests run at once, and how much memory they may hold.

pub(crate) mod budget;
pub(crate) mod extension_calls;
pub(crate) mod flow;
