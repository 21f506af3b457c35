//! Keeps the data that is neither the members' state nor a volume.
//!
//! [`follow`] gives workers their part of the state. [`registry`] keeps pushed images, [`sharing`] passes public images
//! from node to node, and [`history`] keeps the charts' series.

pub mod follow;
pub mod history;
pub mod registry;
pub mod sharing;
