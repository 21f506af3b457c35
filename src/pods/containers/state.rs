//! The state of a container: created, running or exited.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::Resources;

/// A container that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerInfo {
    /// The id that it was started with.
    pub id: String,
    /// Created, running or exited.
    pub state: State,
    /// Its current resource limits.
    pub resources: Resources,
    /// The limits that it shares with the other containers of its group (its pod), if it is in a group.
    pub group_limits: Option<Resources>,
    /// The labels that it was started with ([`crate::ContainerDescription::labels`]).
    pub labels: BTreeMap<String, String>,
}

/// The state of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The container is being started, or its start was interrupted.
    Created,
    /// The container's command is running.
    Running {
        /// The pid of its first process on the host.
        pid: i32,
        /// When its command was executed.
        started_at: Timestamp,
    },
    /// It has ended.
    Exited(Exit),
}

/// How a container ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The exit code; 128 + signal number if a signal ended it. `None` if the code is unknown, because the machine
    /// restarted or the keeper (the parent process of all containers) was killed.
    pub code: Option<i32>,
    /// Whether the kernel killed one of the container's processes because of the memory limit (OOM kill).
    pub out_of_memory: bool,
    /// When its command started.
    pub started_at: Timestamp,
    /// When it ended.
    pub finished_at: Timestamp,
}
