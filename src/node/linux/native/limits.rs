//! Limits for all pods together, so that they cannot starve the node's process or the rest of the system. The kubelet
//! does the same with its cgroup `kubepods`.
//!
//! The limits of [`root_cgroup`] depend only on the machine. If several nodes run on one machine, they all write the
//! same values. These limits do not change a node's allocatable resources.

use kagero_containers::{Resources, enclosing_cgroup, limit_cgroup};
use kagero_interfaces::machine::pids_max;
use tracing::warn;

/// The parent of the cgroups of all nodes on this machine. It is a sibling of systemd's `system.slice`, because the
/// kernel compares CPU weights only among siblings.
pub(super) fn root_cgroup() -> String {
    enclosing_cgroup().unwrap_or_default() + "/kagero"
}

/// The CPU weight of all pods together. It equals the weight of a container that requests one CPU. With cgroup v2 this
/// weight becomes 39, while `system.slice` has 100. With cgroup v1 the two weights are equal. Pods still get all CPU
/// time that the system leaves idle.
const CPU_SHARES: u64 = 1_024;
/// The memory that is reserved for the system, in bytes. It is twice the amount of free memory below which the node
/// evicts pods (`kubernetes/agent/machine_resources.rs`). With a much larger reserve, free memory would never fall that low. The
/// kernel would then always kill pods before the node could evict them.
const MEMORY_RESERVE_BYTES: u64 = 200 << 20;
/// The memory reserve is at most the machine's memory divided by this number. This matters only on small machines.
const MEMORY_RESERVE_DIVISOR: u64 = 5;
/// The machine's process ids are divided by this number to get the reserve for the system. The node
/// reports PID pressure at the same threshold.
const PIDS_RESERVE_DIVISOR: u64 = 10;
/// The smallest reserve of process ids. A machine with 512 MB allows only about 3,500 threads.
const PIDS_RESERVE_MIN: u64 = 1_000;
/// The most processes and threads that any container may have.
const CONTAINER_PIDS_MAX: u64 = 32_768;

/// Sets the limits for all pods of this machine. Also limits the memory of one node's pods, so that the node's
/// `--reserved-memory` stays free. If the kernel refuses a limit, logs one warning; pods then run without that limit.
pub(super) fn apply(node_cgroup: &str, reserved_memory_bytes: u64) {
    let memory_bytes = crate::enclosure::memory_bytes();
    let machine = machine_limits(memory_bytes, pids_max());
    // The node's memory limit is written even if nothing is reserved, to replace the limit from an earlier run. A limit
    // of 0 is never written, because it would kill the running pods. A node that reserves all memory refuses to start
    // anyway.
    let node = Resources {
        memory_bytes: memory_bytes
            .map(|total| total.saturating_sub(reserved_memory_bytes))
            .filter(|bytes| *bytes > 0),
        ..Resources::default()
    };
    let machine_result = limit_cgroup(&root_cgroup(), &machine);
    let node_result = limit_cgroup(node_cgroup, &node);
    if let Err(error) = machine_result.and(node_result) {
        warn!(%error, "a limit for all pods together is missing, so they can starve this node");
    }
}

/// The limit of process ids for one container: a quarter of the machine's ids, and at most [`CONTAINER_PIDS_MAX`]. So a
/// fork bomb cannot take the ids that other pods need.
pub(super) fn container_pids_max() -> u64 {
    pids_max().map_or(CONTAINER_PIDS_MAX, |pid_max| {
        (pid_max / 4).min(CONTAINER_PIDS_MAX)
    })
}

/// The limits for all pods of a machine with this much memory and this many processes and threads.
fn machine_limits(memory_bytes: Option<u64>, pids: Option<u64>) -> Resources {
    let memory_reserve = |total: u64| (total / MEMORY_RESERVE_DIVISOR).min(MEMORY_RESERVE_BYTES);
    let pids_reserve = |total: u64| (total / PIDS_RESERVE_DIVISOR).max(PIDS_RESERVE_MIN);
    Resources {
        cpu_shares: Some(CPU_SHARES),
        cpu_quota_us: None,
        memory_bytes: memory_bytes.map(|total| total - memory_reserve(total)),
        pids: pids.map(|total| total - pids_reserve(total).min(total / 2)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_leave_a_reserve_on_small_and_large_machines() {
        let limits = |mebibytes: u64, pids: u64| {
            let limits = machine_limits(Some(mebibytes << 20), Some(pids));
            (limits.memory_bytes.unwrap() >> 20, limits.pids.unwrap())
        };
        assert_eq!(limits(100, 800), (80, 400));
        assert_eq!(limits(500, 3_500), (400, 2_500));
        assert_eq!(limits(16_000, 120_000), (15_800, 108_000));
    }
}
