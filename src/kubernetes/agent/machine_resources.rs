//! What a node measures of the resources that all its pods share, and how often.

use std::collections::BTreeMap;
use std::time::Duration;

pub use kagero_records::usage::{Resource, Supply};

use super::types::{PodUsage, Uid};

/// How often the available resources are measured (the kubelet's `MonitoringInterval`).
pub const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the node still reports a shortage after the shortage has ended. This keeps new pods from being scheduled
/// here at once (the kubelet's `evictionPressureTransitionPeriod`).
pub(super) const PRESSURE_TRANSITION_PERIOD: Duration = Duration::from_secs(300);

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
