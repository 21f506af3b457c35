//! Runs containers without a daemon. Starts an isolated process from an unpacked image and a description, records its
//! log and exit code, and runs additional commands in it.
//!
//! [`Containers::start`] writes an OCI bundle with its `config.json`. The bundle is read by Kagero's own runtime (the
//! module `inside`), or by another OCI runtime such as runc ([`Settings::runtime`]). One process per node, the
//! *keeper*, is the parent of all containers. So containers and their exit codes survive a restart of the *agent*, the
//! node's main process. Other crates handle images, pod addresses and restart policies.
//!
//! **Why not youki's `libcontainer`?** Version 0.7 was measured. It is fast enough: it starts 100 containers in
//! 0.5–0.6 s, while this crate needs 0.3 s and runc 1.1–1.7 s. These are the reasons against `libcontainer`:
//!
//! - Size: it adds 41 crates, 23,000 lines and up to 5 MB. Kagero's binary was 22 MB, and its limit is 28 MB.
//! - It is not safe in a program with threads: 4 of 700 containers failed, because it changes the working directory of
//!   the whole process (youki#2772), and it runs Rust code after a bare `clone` (youki#3011). With a new process per
//!   container, none of 500 failed. So it could replace only the module `inside`; the extra processes would stay.
//! - Without the C library libseccomp it ignores a seccomp profile, and only logs a warning. So it would not replace
//!   the module `seccomp` either: Kagero would have to load its own filter in a hook of `libcontainer`.
//! - It accepts any configuration. Two of the three container escapes found in runc in November 2025 affected it too
//!   (CVE-2025-62161, CVE-2025-62596; fixed in 0.5.7). `inside` mounts only a fixed list of file systems, and holds
//!   each mount point open while it mounts.
//!
//! The drawback of Kagero's own runtime is that fewer people review its code. User namespaces and the escape tests in
//! `tests/containers/walls.rs` reduce that risk, and [`Settings::runtime`] can select another runtime, including youki.

#![expect(
    clippy::disallowed_methods,
    reason = "no simulation runs containers, so this crate uses the host's clock, processes and files directly; \
              none of its files must survive a power cut (see `containers/leftovers.rs`)"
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
mod fence;
mod helper;
mod helper_main;
mod inside;
mod keeper;
mod loopback;
mod oci;
mod pause;
mod plain;
mod pod_log;
mod processes;
mod propagation;
mod sandbox;
mod seccomp;
mod state;
mod users;
mod wire;

pub use app_armor::load_app_armor;
pub use capabilities::UnknownCapability;
pub use cgroup::controllers::{MissingControllers, check_controllers};
pub use cgroup::nested::{enclosing_cgroup, vacate_enclosing_cgroup};
pub use cgroup::{Cgroup, Usage, limit_cgroup, parse_field};
pub use config::ConfigError;
pub use containers::exec::{Exec, ExecDescription, resize};
pub use containers::{AttachedStreams, Containers, Output, Settings};
pub use description::{
    CPU_PERIOD_US, ContainerDescription, DeviceOwner, Group, HostDevice, ImageConfig, Mount,
    MountSource, NamespaceChoice, Namespaces, Propagation, Resources, UserNamespace,
};
pub use error::{Error, StartError};
pub use fence::{FenceProcess, FencedPods};
pub use helper_main::run_helper;
pub use inside::copy::from_image as copy_from_image;
pub use loopback::connect;
pub use oci::Hook;
pub use plain::{PlainCommand, PlainProcesses};
pub use pod_log::{FILE_BYTES_MAX as LOG_FILE_BYTES_MAX, PodLog, rotated_log};
pub use sandbox::{Sandbox, SandboxDescription};
pub use state::{ContainerInfo, Exit, State};
pub use users::UserError;
