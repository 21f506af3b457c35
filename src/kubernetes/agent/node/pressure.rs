//! Evicts pods when the node runs short of a resource, and evicts pods that exceed their storage limits. The order of
//! eviction and the messages are the same as in the kubelet's eviction manager. Unlike the kubelet, a node with a
//! nearly full disk evicts only pods whose eviction frees space: see [`disk_bytes_to_evict`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kagero_resource::cache::pods::{AmountKind, totals};
use kagero_resource::schema::quantity::Quantity;

use super::super::machine_resources::{
    Measurement, PRESSURE_TRANSITION_PERIOD, PodDiskUse, Resource, Supply, format_quantity,
};
use super::super::pod::PodState;
use super::super::types::{Assignment, PodUsage, Uid};
use super::Agent;

/// Pods with this priority or a higher one are never evicted for a shortage (Kubernetes' `SystemCriticalPriority`).
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// A pod's files are large if they take the disk's threshold divided by this number.
const LARGE_FILES_DIVISOR: u64 = 10;
/// On a disk with no room left, files of this size are large too. It is more than a container's logs.
const LARGE_FILES_BYTES_MIN: u64 = 32 << 20;

impl Agent {
    /// The resources that the node is short of, or was short of recently.
    pub fn shortages(&self, now: Duration) -> BTreeSet<Resource> {
        let current = self
            .pressure_until
            .iter()
            .filter(|(_, until)| **until > now);
        current.map(|(resource, _)| *resource).collect()
    }

    /// The pods that are assigned to the node, whether they run or not.
    #[doc(hidden)]
    pub fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.pods.values().filter_map(|pod| pod.desired.as_ref())
    }

    /// The pods whose disk usage must be measured: pods with storage limits, or all pods if the disk is nearly full.
    pub fn pods_to_measure(&self, now: Duration) -> Vec<Uid> {
        let is_disk_short = self.shortages(now).contains(&Resource::Disk);
        let uid_to_measure = |(uid, state): (&Uid, &PodState)| {
            let spec = state.desired.as_ref()?.pod.spec.as_ref()?;
            (state.is_active() && (is_disk_short || has_storage_limit(spec))).then(|| uid.clone())
        };
        self.pods.iter().filter_map(uid_to_measure).collect()
    }

    /// Evicts pods that exceed their storage limits, and one more pod if the node is short of a resource.
    pub(super) fn on_measured(&mut self, measurement: &Measurement, now: Duration) {
        if let Some(disk) = measurement.resources.get(&Resource::Disk) {
            self.disk_bytes = disk.capacity;
        }
        for (uid, disk_usage) in &measurement.disk_usage {
            let state = self.pods.get_mut(uid).filter(|state| state.is_active());
            let Some(state) = state else { continue };
            let spec = state
                .desired
                .as_ref()
                .and_then(|assignment| assignment.pod.spec.as_ref());
            if let Some(reason) = spec.and_then(|spec| limit_violation(spec, disk_usage)) {
                let frees_disk = true;
                state.evict(reason, frees_disk);
            }
        }
        // The first resource that is short, which is also the most urgent one.
        let mut shortage = None;
        for (resource, supply) in &measurement.resources {
            if resource.is_short(*supply) {
                self.pressure_until
                    .insert(*resource, now + PRESSURE_TRANSITION_PERIOD);
                shortage = shortage.or(Some((*resource, *supply)));
            }
        }
        // Evict one pod at a time, because one eviction may free enough resources for the remaining pods.
        let is_evicting = self.pods.values().any(PodState::is_being_evicted);
        let Some((resource, supply)) = shortage.filter(|_| !is_evicting) else {
            return;
        };
        let is_disk = resource == Resource::Disk;
        if resource == Resource::Memory && self.sleepers.idle_bytes(&self.pods, now).is_some() {
            return;
        }
        let pod_usage = usage_by_pod(resource, measurement);
        let is_evictable = |state: &PodState| {
            let pod = state.desired.as_ref().map(|assignment| &assignment.pod);
            let spec = pod.and_then(|pod| pod.spec.as_ref());
            state.is_active()
                && (is_disk || !state.is_fast_asleep())
                && spec.is_some_and(|spec| spec.priority.unwrap_or(0) < CRITICAL_PRIORITY)
        };
        // Pods that use more than they request are evicted first. Next, a lower priority comes first, and then a larger
        // usage above the request.
        let eviction_rank = |uid: &Uid, state: &PodState| {
            let pod = &state.desired.as_ref()?.pod;
            let priority = pod.spec.as_ref()?.priority.unwrap_or(0);
            let used = pod_usage.get(uid).copied().unwrap_or(0);
            let request = requested_amount(pod, resource);
            let overuse = i128::from(used) - i128::from(request);
            Some((used > request, Reverse(priority), overuse))
        };
        let pods = self.pods.iter().filter(|(_, state)| is_evictable(state));
        let used = |uid: &Uid| pod_usage.get(uid).copied().unwrap_or(0);
        let used_min = match resource {
            Resource::Disk => disk_bytes_to_evict(supply, pods.clone().map(|(uid, _)| used(uid))),
            Resource::Memory | Resource::Pids => 0,
        };
        let pods = pods.filter(|(uid, _)| used(uid) >= used_min);
        let victim = pods.max_by_key(|(uid, state)| eviction_rank(uid, state));
        let victim = victim.map(|(uid, state)| {
            let reason = eviction_message(resource, supply, state, uid, measurement);
            (uid.clone(), reason)
        });
        if let Some((uid, reason)) = victim
            && let Some(state) = self.pods.get_mut(&uid)
        {
            state.evict(reason, is_disk);
        }
    }
}

/// How much of a short disk a pod must use to be evicted. `used` has the bytes of each pod that could be.
///
/// Pods with large files go if that can end the shortage. Otherwise the room is taken by something else, and a pod goes
/// only if that at least doubles the free space. So no pod can fill the disk, and none stops in vain.
fn disk_bytes_to_evict(disk: Supply, used: impl Iterator<Item = u64>) -> u64 {
    let threshold = Resource::Disk.threshold(disk);
    let large = (threshold / LARGE_FILES_DIVISOR).max(1);
    let doubling = disk.available.max(large.min(LARGE_FILES_BYTES_MIN));
    let freed: u64 = used.filter(|bytes| *bytes >= large).sum();
    if disk.available.saturating_add(freed) >= threshold {
        large.min(doubling)
    } else {
        doubling
    }
}

fn has_storage_limit(spec: &PodSpec) -> bool {
    let mut volumes = spec.volumes.iter().flatten();
    let is_disk = |medium: &Option<String>| medium.as_deref() != Some("Memory");
    let has_limit = |container: &Container| storage_limit(container).is_some();
    spec.containers.iter().any(has_limit)
        || volumes.any(|volume| {
            let empty_dir = volume.empty_dir.as_ref();
            empty_dir.is_some_and(|empty_dir| {
                empty_dir.size_limit.is_some() && is_disk(&empty_dir.medium)
            })
        })
}

/// A container's storage limit, in bytes.
fn storage_limit(container: &Container) -> Option<u64> {
    let limits = container.resources.as_ref()?.limits.as_ref()?;
    let bytes = Quantity::parse(&limits.get(EPHEMERAL_STORAGE)?.0)
        .ok()?
        .value();
    (bytes > 0).then_some(bytes)
}

/// The eviction message if a pod exceeds a storage limit; `None` if it does not.
fn limit_violation(spec: &PodSpec, disk_usage: &PodDiskUse) -> Option<String> {
    for volume in spec.volumes.iter().flatten() {
        let size = volume
            .empty_dir
            .as_ref()
            .and_then(|empty_dir| empty_dir.size_limit.as_ref());
        let bytes = size.and_then(|size| Quantity::parse(&size.0).ok());
        let bytes = bytes.map(Quantity::value).filter(|bytes| *bytes > 0);
        if let (Some(size), Some(bytes), Some(used)) =
            (size, bytes, disk_usage.volumes.get(&volume.name))
            && *used > bytes
        {
            let name = &volume.name;
            return Some(format!(
                "Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ",
                size.0
            ));
        }
    }
    // If any container has no limit, the pod has no total limit.
    let mut limits = spec.containers.iter().map(storage_limit);
    let total_limit = limits.try_fold(0, |sum: u64, limit| Some(sum.saturating_add(limit?)));
    if let Some(total_limit) = total_limit.filter(|total_limit| disk_usage.total() > *total_limit) {
        let total_limit = format_quantity(total_limit);
        return Some(format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {total_limit}. "
        ));
    }
    let exceeds_limit = |container: &&Container| {
        let used = disk_usage
            .containers
            .get(&container.name)
            .copied()
            .unwrap_or_default();
        storage_limit(container).is_some_and(|limit| used > limit)
    };
    let container = spec.containers.iter().find(exceeds_limit)?;
    let limit = format_quantity(storage_limit(container).unwrap_or_default());
    Some(format!(
        "Container {} exceeded its local ephemeral storage limit {limit:?}. ",
        container.name
    ))
}

/// How much of a resource each pod uses.
fn usage_by_pod(resource: Resource, measurement: &Measurement) -> BTreeMap<&Uid, u64> {
    let memory = |pod: &PodUsage| {
        pod.containers
            .values()
            .map(|usage| usage.memory_bytes)
            .sum()
    };
    match resource {
        Resource::Memory => measurement
            .container_usage
            .iter()
            .map(|pod| (&pod.uid, memory(pod)))
            .collect(),
        Resource::Disk => measurement
            .disk_usage
            .iter()
            .map(|(uid, disk_usage)| (uid, disk_usage.total()))
            .collect(),
        // Process ids are not counted per pod.
        Resource::Pids => BTreeMap::new(),
    }
}

/// The amount of a resource that a pod requests. Pods that use no more than they request are evicted last.
fn requested_amount(pod: &Pod, resource: Resource) -> u64 {
    let name = resource.name();
    let spec = pod.spec.as_ref();
    let requests = spec.and_then(|spec| totals(spec, AmountKind::Requests).ok());
    requests
        .and_then(|requests| requests.get(name).copied())
        .unwrap_or_default()
}

fn eviction_message(
    resource: Resource,
    supply: Supply,
    state: &PodState,
    uid: &Uid,
    measurement: &Measurement,
) -> String {
    let (name, threshold) = (resource.name(), format_quantity(resource.threshold(supply)));
    let text = format!(
        "The node was low on resource: {name}. Threshold quantity: {threshold}, available: {}. ",
        format_quantity(supply.available)
    );
    let usage_of = |container: &str| match resource {
        Resource::Memory => {
            let pod = measurement
                .container_usage
                .iter()
                .find(|pod| pod.uid == *uid)?;
            pod.containers
                .get(container)
                .map(|usage| usage.memory_bytes)
        }
        Resource::Disk => measurement
            .disk_usage
            .get(uid)?
            .containers
            .get(container)
            .copied(),
        Resource::Pids => None,
    };
    let spec = state
        .desired
        .as_ref()
        .and_then(|assignment| assignment.pod.spec.as_ref());
    let containers = spec.into_iter().flat_map(|spec| &spec.containers);
    let container_messages = containers.filter_map(|container| {
        let resources = container.resources.as_ref();
        let request = resources.and_then(|all| all.requests.as_ref()?.get(name));
        let request = request.and_then(|request| Quantity::parse(&request.0).ok());
        let request = request.map_or_default(Quantity::value);
        let used = usage_of(&container.name).filter(|used| *used > request)?;
        Some(format!(
            "Container {} was using {}, request is {}, has larger consumption of {name}. ",
            container.name,
            format_quantity(used),
            format_quantity(request)
        ))
    });
    text + &container_messages.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_disk_evicts_only_pods_whose_files_matter() {
        // In MiB. The threshold is 2,048.
        let cases: [(u64, &[u64], &[u64]); 7] = [
            (1_500, &[0, 20, 300], &[]),
            (1_500, &[20, 300, 400], &[300, 400]),
            (2_040, &[20, 100], &[]),
            (700, &[20, 300, 800], &[800]),
            (90, &[20, 100, 100], &[100, 100]),
            (0, &[0, 20], &[]),
            (0, &[20, 40], &[40]),
        ];
        for (free, pods, expected) in cases {
            let disk = Supply {
                available: free << 20,
                capacity: 100 << 30,
            };
            let used_min = disk_bytes_to_evict(disk, pods.iter().map(|used| used << 20));
            let evictable = pods.iter().copied().filter(|used| used << 20 >= used_min);
            assert_eq!(evictable.collect::<Vec<_>>(), expected, "{free} {pods:?}");
        }
    }
}
