//! Reads the resource usage of containers from their cgroups, because Docker's own statistics API is slow.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use jiff::Timestamp;
use kagero_agent::{PodUsage, Usage};
use kagero_containers::Cgroup;
use kagero_interfaces::runtime::stats::{ContainerStats, Stats};
use kagero_interfaces::volumes::run_blocking;

use super::labels::{Identity, Role};
use crate::{cgroup_usage, counters};

/// The usage of each pod that has a running container.
pub(super) fn read_pods(summaries: &[ContainerSummary]) -> Vec<PodUsage> {
    cgroup_usage::by_pod(summaries.iter().filter_map(|summary| {
        let (id, identity) = running(summary)?;
        let Role::Container { name, .. } = identity.role else {
            return None;
        };
        Some((identity.pod.uid, name, read_container(&id)?))
    }))
}

/// The id and the identity of a container, if it runs.
fn running(summary: &ContainerSummary) -> Option<(String, Identity)> {
    let identity = Identity::parse(|key| summary.labels.as_ref()?.get(key))?;
    let is_running = summary.state == Some(ContainerSummaryStateEnum::RUNNING);
    is_running.then_some((summary.id.clone()?, identity))
}

/// The stats of the running containers. Docker's list says only when a container was created, which is a moment before
/// its start.
pub(super) async fn read_stats(summaries: Vec<ContainerSummary>) -> Stats {
    let measure = |summary: ContainerSummary| {
        let (id, identity) = running(&summary)?;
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
    let read = |path: &String| cgroup_usage::read(&Cgroup::at(path));
    possible_cgroups(id).iter().find_map(read)
}
