//! The resources that all pods of a machine share, and the thresholds for a shortage. Resources and thresholds are the
//! same as in the kubelet, with one exception: the kubelet wants 10% of the disk to be free, but here
//! [`DISK_FREE_BYTES_MIN`] is always enough.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
    #[doc(hidden)]
    pub fn name(self) -> &'static str {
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
    #[doc(hidden)]
    pub fn threshold(self, supply: Supply) -> u64 {
        let fraction = supply.capacity / THRESHOLD_DIVISOR;
        match self {
            Self::Memory => fraction.min(MEMORY_FREE_BYTES_MIN),
            Self::Disk => fraction.min(DISK_FREE_BYTES_MIN),
            Self::Pids => fraction,
        }
    }
}

/// The resource usage of a pod's containers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodUsage {
    /// The pod's UID.
    pub uid: String,
    /// By container name.
    pub containers: BTreeMap<String, Usage>,
}

/// The resource usage of one container, or of a whole machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The CPU time used so far, in nanoseconds.
    pub cpu_nanos: u64,
    /// The working set in bytes: the memory in use, without reclaimable file cache.
    pub memory_bytes: u64,
}
