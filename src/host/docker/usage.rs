//! Reads the resource usage of containers from their cgroups, because Docker's own statistics API is slow.

use std::collections::BTreeMap;
use std::path::Path;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use kagero_agent::{PodUsage, Usage};

use super::labels::{Identity, Role};
use crate::cgroup_usage;

/// The usage of each pod that has a running container.
pub(super) fn read_pods(summaries: &[ContainerSummary]) -> Vec<PodUsage> {
    let mut pods: BTreeMap<String, BTreeMap<String, Usage>> = BTreeMap::new();
    for summary in summaries {
        let labels = summary.labels.as_ref();
        let identity = Identity::parse(|key| labels.and_then(|labels| labels.get(key)));
        let is_running = summary.state == Some(ContainerSummaryStateEnum::RUNNING);
        let id = summary.id.as_ref().filter(|_| is_running);
        if let (Some(identity), Some(usage)) = (identity, id.and_then(|id| read_container(id)))
            && let Role::Container { name, .. } = identity.role
        {
            pods.entry(identity.pod.uid)
                .or_default()
                .insert(name, usage);
        }
    }
    let pods = pods.into_iter();
    pods.map(|(uid, containers)| PodUsage { uid, containers })
        .collect()
}

/// Reads the usage of a container's cgroup. Tries the paths of both of Docker's cgroup drivers, `cgroupfs` and
/// `systemd`.
pub(super) fn read_container(id: &str) -> Option<Usage> {
    let root = Path::new("/sys/fs/cgroup");
    let cgroups = [
        format!("docker/{id}"),
        format!("system.slice/docker-{id}.scope"),
    ];
    cgroups.iter().find_map(|cgroup| {
        let v1_path = |controller: &str| root.join(controller).join(cgroup);
        cgroup_usage::read_v2(&root.join(cgroup))
            .or_else(|| cgroup_usage::read_v1(&v1_path("cpuacct"), &v1_path("memory")))
    })
}
