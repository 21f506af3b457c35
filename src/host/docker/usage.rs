//! Reads the resource usage of containers from their cgroups, because Docker's own statistics API is slow.

use std::collections::BTreeMap;
use std::path::Path;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use jiff::Timestamp;
use kagero_agent::{PodUsage, Usage};
use kagero_env::runtime::stats::{ContainerStats, Stats};
use kagero_env::volumes::run_blocking;

use super::labels::{Identity, Role};
use crate::{cgroup_usage, counters};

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

/// The stats of the running containers. Docker's list says only when a container was created, which is a moment before
/// its start.
pub(super) async fn read_stats(summaries: Vec<ContainerSummary>) -> Stats {
    let measure = |summary: ContainerSummary| {
        let labels = summary.labels?;
        let identity = Identity::parse(|key| labels.get(key))?;
        let is_running = summary.state == Some(ContainerSummaryStateEnum::RUNNING);
        let id = summary.id.filter(|_| is_running)?;
        let Role::Container {
            name,
            sandbox_id,
            image,
            ..
        } = identity.role
        else {
            return None;
        };
        let read = |cgroup: &String| counters::read(&format!("/{cgroup}"), None);
        Some(ContainerStats {
            counters: possible_cgroups(&id).iter().find_map(read)?,
            pod: identity.pod,
            name,
            id,
            sandbox_id,
            image,
            started_at: Timestamp::from_second(summary.created?).ok()?,
        })
    };
    let read_all = move || summaries.into_iter().filter_map(measure).collect();
    run_blocking(move || counters::with_machine(read_all())).await
}

/// A container's cgroup with each of Docker's cgroup drivers, `cgroupfs` and `systemd`.
fn possible_cgroups(id: &str) -> [String; 2] {
    [
        format!("docker/{id}"),
        format!("system.slice/docker-{id}.scope"),
    ]
}

/// Reads the usage of a container's cgroup.
pub(super) fn read_container(id: &str) -> Option<Usage> {
    let root = Path::new("/sys/fs/cgroup");
    possible_cgroups(id).iter().find_map(|cgroup| {
        let v1_path = |controller: &str| root.join(controller).join(cgroup);
        cgroup_usage::read_v2(&root.join(cgroup))
            .or_else(|| cgroup_usage::read_v1(&v1_path("cpuacct"), &v1_path("memory")))
    })
}
