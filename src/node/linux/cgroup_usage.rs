//! Reads a cgroup's CPU and memory usage from the kernel's files. Asking Docker for these statistics would take a
//! second for each container.

use std::collections::BTreeMap;

use kagero_agent::{PodUsage, Usage};
use kagero_containers::Cgroup;

/// `None` if the cgroup does not exist.
pub(super) fn read(cgroup: &Cgroup) -> Option<Usage> {
    cgroup.usage().map(|usage| Usage {
        cpu_nanos: usage.cpu_nanos,
        memory_bytes: usage.memory_bytes,
    })
}

/// Groups containers, each given by its pod's UID and its name.
pub(super) fn by_pod(containers: impl Iterator<Item = (String, String, Usage)>) -> Vec<PodUsage> {
    let mut pods: BTreeMap<String, BTreeMap<String, Usage>> = BTreeMap::new();
    for (uid, name, usage) in containers {
        pods.entry(uid).or_default().insert(name, usage);
    }
    let of_pod = |(uid, containers)| PodUsage { uid, containers };
    pods.into_iter().map(of_pod).collect()
}
