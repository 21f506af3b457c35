//! Reads a tar stream, compressed or not.

pub mod archive;
pub mod decode;
mod fields;
mod pax;
pub mod sparse;

pub use archive::{Archive, EntryKind};
pub use decode::{decode, is_compressed};
