//! The series of the history. Saved objects and other members know a series by its position, so add new ones at the end.

/// One value of each of [`SERIES`]; NaN if it is unknown.
pub(super) type Values = [f32; SERIES.len()];

pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) unit: &'static str,
    /// A long step has the last value of a running total, and the mean of any other series.
    pub(super) is_total: bool,
}

const fn level(name: &'static str, title: &'static str, unit: &'static str) -> Series {
    Series {
        name,
        title,
        unit,
        is_total: false,
    }
}

const fn total(name: &'static str, title: &'static str, unit: &'static str) -> Series {
    Series {
        is_total: true,
        ..level(name, title, unit)
    }
}

pub(super) const SERIES: [Series; 12] = [
    level("nodes_ready", "Ready nodes", "count"),
    level("nodes_not_ready", "Nodes not ready", "count"),
    level("pods_running", "Running pods", "count"),
    level("pods_waiting", "Waiting pods", "count"),
    level("pods_failed", "Failed pods", "count"),
    level("cpu_used", "CPU used by pods", "cores"),
    level("memory_used", "Memory used by pods", "bytes"),
    level("writes", "Writes", "per_second"),
    total("term", "Raft term", "count"),
    level("voters", "Voters", "count"),
    level("state_size", "Size of the state", "bytes"),
    total("cost", "Cost this month", "money"),
];
