//! The clouds, as a node uses them.

pub mod registries;

pub use kagero_cloud::*;
