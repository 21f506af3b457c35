//! Measures the resource and disk usage of containers.

use std::collections::BTreeMap;
use std::io;

use kagero_agent::PodUsage;
use kagero_containers::{Cgroup, State};
use kagero_interfaces::runtime::ListError;
use kagero_interfaces::runtime::stats::{ContainerStats, Stats};
use kagero_interfaces::trees;

use super::Inner;
use super::labels::Identity;
use crate::{cgroup_usage, counters};

impl Inner {
    /// The bytes that each container has written, including its log, by pod UID and container name. Only the pods in
    /// `uids` are measured. Returns an empty map if the containers cannot be listed.
    pub(super) fn disk_usage(&self, uids: &[String]) -> BTreeMap<String, BTreeMap<String, u64>> {
        let mut pods: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
        for info in self.containers.list().unwrap_or_default() {
            let Some(identity) = Identity::parse(&info.labels) else {
                continue;
            };
            let name = identity.container.map(|container| container.name);
            let paths = self.containers.written_paths(&info.id).unwrap_or_default();
            if let Some(name) = name.filter(|_| uids.contains(&identity.pod.uid)) {
                let bytes: u64 = paths.iter().map(|path| trees::size(path)).sum();
                *pods
                    .entry(identity.pod.uid)
                    .or_default()
                    .entry(name)
                    .or_default() += bytes;
            }
        }
        pods
    }

    pub(super) fn stats(&self) -> Result<Stats, ListError> {
        let containers = self.containers.list();
        let containers = containers.map_err(|error| ListError::Unavailable(error.to_string()))?;
        let measured = containers.into_iter().filter_map(|info| {
            let State::Running { pid, started_at } = info.state else {
                return None;
            };
            let identity = Identity::parse(&info.labels)?;
            let details = identity.container?;
            Some(ContainerStats {
                counters: counters::read(&self.containers.cgroup_path(&info.id), Some(pid))?,
                pod: identity.pod,
                name: details.name,
                id: info.id,
                sandbox_id: details.sandbox_id,
                image: details.image,
                started_at,
            })
        });
        Ok(counters::with_machine(measured.collect()))
    }

    pub(super) fn usage(&self) -> io::Result<Vec<PodUsage>> {
        let mut containers = self.containers.list().map_err(io::Error::other)?;
        containers.retain(|info| matches!(info.state, State::Running { .. }));
        Ok(cgroup_usage::by_pod(containers.iter().filter_map(|info| {
            let identity = Identity::parse(&info.labels)?;
            let usage = cgroup_usage::read(&Cgroup::at(&self.containers.cgroup_path(&info.id)))?;
            Some((identity.pod.uid, identity.container?.name, usage))
        })))
    }
}
