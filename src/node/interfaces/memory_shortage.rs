//! Another name for [`Memory`].

use super::memory::Memory;

/// The same as [`Memory`].
pub type MemoryShortage = Memory;
pub use super::memory::{LIMIT_DIVISOR, MemoryUsage, OLD_BYTES_MAX};
