//! The command-line client: how a command finds a cluster and talks to its API, and the commands that need nothing else.
//!
//! Commands that start nodes or change this machine are in the crate `kagero`, which also parses the command line.

pub mod access;
pub mod addresses;
pub mod backup;
pub mod client;
pub mod cluster_choice;
pub mod cost;
mod credentials;
pub mod duration;
pub mod evict;
pub mod exec;
pub mod gate;
#[doc(hidden)]
pub mod keys_file;
pub mod knock;
pub mod kubeconfig;
pub mod manifests;
pub mod notify;
pub mod outcome;
pub mod output;
pub mod push;
pub mod recover;
mod retired;
pub mod revoke;
pub mod roll;
pub mod rotate;
pub mod saved_settings;
pub mod seal;
pub mod secret_source;
pub mod ssh;
pub mod status;
pub mod text_file;
pub mod visit;
pub mod wait;
pub mod yaml;
