//! The current resource usage of pods and nodes, as last reported to the leader. Usage changes all the time, so it is
//! kept only in memory and never written to the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// The resource usage of a container or a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceUsage {
    /// The CPU time used per second, in nanoseconds. A value of 1,000,000,000 means one fully used CPU.
    pub cpu_nanos: u64,
    /// The memory in use, in bytes.
    pub memory_bytes: u64,
}

/// The resource usage of a node and its pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    /// The time of the measurement, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The length of the interval over which the CPU time was measured, in milliseconds.
    pub window_ms: u64,
    /// The usage of the whole machine; `None` if the node does not report it.
    pub machine: Option<ResourceUsage>,
    /// The usage of each container, by pod UID and container name.
    pub pods: BTreeMap<String, BTreeMap<String, ResourceUsage>>,
}

/// The last report of each node, by node name. Cheap to clone.
pub type ClusterUsage = OrdMap<String, Arc<NodeUsage>>;
