//! The implementations of `kagero_interfaces`'s traits that only a real machine needs: the three container runtimes, the pods'
//! network, and buckets. The simulation does not compile this crate.

pub mod bucket;
mod cgroup_usage;
mod counters;
pub mod docker;
pub mod enclosure;
mod fence;
mod freeze;
mod gate;
mod image_user;
pub mod late;
mod log_files;
pub mod native;
pub mod node_network;
pub mod process;
mod self_image;
pub mod state_files;
