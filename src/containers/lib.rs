//! Runs containers without a daemon: from an unpacked image and a description to an isolated process, its log, its exit
//! code, further commands in it.
//!
//! [`Containers::start`] writes an OCI bundle with its `config.json`. Kagero's own runtime reads it (`inside`), or
//! another OCI runtime such as runc ([`Settings::runtime`]). One keeper process per node is the parent of all
//! containers, so that they and their exit codes survive the agent. Images, pod addresses and restart policies are
//! other crates' work.
//!
//! **Why not youki's `libcontainer`?** It was measured with version 0.7: executed anew for each container it works, 100
//! containers in 0.5–0.6 s against 0.3 s here. It was not taken because it brings 41 crates and needs the C library
//! libseccomp: without it, it ignores a seccomp profile and only logs a warning. youki's program can still be used as
//! the other OCI runtime.

#![expect(
    clippy::disallowed_methods,
    reason = "no simulation has containers: this crate is the host's clock, processes and files"
)]

mod app_armor;
mod bundle;
mod capabilities;
mod cgroup;
mod config;
mod containers;
mod description;
mod devices;
mod error;
mod exec;
mod helper;
mod inside;
mod keeper;
mod loopback;
mod oci;
mod pause;
mod plain;
mod processes;
mod sandbox;
mod seccomp;
mod state;
mod users;
mod wire;

pub use app_armor::load_app_armor;
pub use capabilities::UnknownCapability;
pub use cgroup::Usage;
pub use config::ConfigError;
pub use containers::{Attached, Containers, Output, Settings};
pub use description::{
    CPU_PERIOD_US, ContainerDescription, Group, ImageConfig, Mount, MountSource, NamespaceChoice,
    Namespaces, Resources, Users,
};
pub use error::{Error, StartError};
pub use exec::{Exec, ExecDescription, give_terminal, resize};
pub use helper::run_helper;
pub use loopback::connect;
pub use plain::{PlainCommand, PlainProcesses};
pub use sandbox::{Sandbox, SandboxDescription};
pub use state::{Exit, Found, State};
pub use users::UserError;
