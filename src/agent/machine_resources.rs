//! The resources that all pods of a machine share, and the thresholds for a shortage. Resources and thresholds are the
//! same as in the kubelet, with one exception: the kubelet wants 10% of the disk to be free, but here
//! [`DISK_FREE_BYTES_MIN`] is always enough.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::types::{PodUsage, Uid};

/// How often the available resources are measured (the kubelet's `MonitoringInterval`).
pub const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the node still reports a shortage after the shortage has ended. This keeps new pods from being scheduled
/// here at once (the kubelet's `evictionPressureTransitionPeriod`).
pub(super) const PRESSURE_TRANSITION_PERIOD: Duration = Duration::from_secs(300);
/// Memory is short if fewer bytes than this are free.
const MEMORY_FREE_BYTES_MIN: u64 = 100 << 20;
/// Disk space is short if fewer bytes than this are free.
const DISK_FREE_BYTES_MIN: u64 = 2 << 30;
/// A resource's threshold is its capacity divided by this number. For memory and disk, the threshold is at most
/// [`MEMORY_FREE_BYTES_MIN`] and [`DISK_FREE_BYTES_MIN`].
const THRESHOLD_DIVISOR: u64 = 10;

/// The capacity of a resource, and the available amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supply {
    /// The available amount.
    pub available: u64,
    /// The total amount.
    pub capacity: u64,
}

/// A resource that all pods of a machine share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    /// Bytes of memory.
    Memory,
    /// Bytes of the disk on which containers write.
    Disk,
    /// Process ids.
    Pids,
}

impl Resource {
    /// All resources, the most urgent one first.
    pub const ALL: [Self; 3] = [Self::Memory, Self::Disk, Self::Pids];

    /// The type of the Node condition that reports a shortage of this resource.
    pub fn condition(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pids => "PIDPressure",
        }
    }

    /// The resource's name in the kubelet's messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "ephemeral-storage",
            Self::Pids => "pids",
        }
    }

    /// Whether the available amount is below the threshold for a shortage.
    pub fn is_short(self, supply: Supply) -> bool {
        supply.available < self.threshold(supply)
    }

    /// The minimum amount that must be available.
    pub(super) fn threshold(self, supply: Supply) -> u64 {
        let fraction = supply.capacity / THRESHOLD_DIVISOR;
        match self {
            Self::Memory => fraction.min(MEMORY_FREE_BYTES_MIN),
            Self::Disk => fraction.min(DISK_FREE_BYTES_MIN),
            Self::Pids => fraction,
        }
    }
}

/// A pod's usage of the node's disk, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodDiskUse {
    /// The bytes in each emptyDir volume, by volume name.
    pub volumes: BTreeMap<String, u64>,
    /// The bytes in each container's logs and writable layer, by container name.
    pub containers: BTreeMap<String, u64>,
}

impl PodDiskUse {
    /// The sum over all volumes and containers.
    pub fn total(&self) -> u64 {
        self.volumes.values().chain(self.containers.values()).sum()
    }
}

/// A measurement of a machine's available resources and of the pods' usage. Unknown values are absent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurement {
    /// The capacity and the available amount of each resource.
    pub resources: BTreeMap<Resource, Supply>,
    /// The resource usage of each pod's containers. It is only needed if memory is short.
    pub container_usage: Vec<PodUsage>,
    /// The disk usage of the pods that [`super::Agent::pods_to_measure`] lists.
    pub disk_usage: BTreeMap<Uid, PodDiskUse>,
}

/// Formats bytes as a Kubernetes quantity, such as `100Mi`.
pub(super) fn format_quantity(bytes: u64) -> String {
    let units = [(30, "Gi"), (20, "Mi"), (10, "Ki")];
    let divides_evenly = |(shift, _): &&(u32, &str)| bytes > 0 && bytes.trailing_zeros() >= *shift;
    units.iter().find(divides_evenly).map_or_else(
        || bytes.to_string(),
        |(shift, unit)| format!("{}{unit}", bytes >> shift),
    )
}
