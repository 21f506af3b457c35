//! [`Demand`]: the resources, ports, images and PersistentVolumeClaims that one pod uses on a node.
//!
//! A `Demand` is only a summary. Filters that need more details read the pod itself.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use kagero_resource::cache::controller_of;
use kagero_resource::cache::pods::{is_terminating, other_requests, requests};
use kagero_resource::cache::storage::claims_of;
use kagero_resource::schema::quantity::QuantityError;

/// When nodes are scored, a pod without a CPU request counts as this much CPU (Kubernetes' `DefaultMilliCPURequest`).
const CPU_MILLIS_DEFAULT: u64 = 100;
/// When nodes are scored, a pod without a memory request counts as this much memory (Kubernetes'
/// `DefaultMemoryRequest`).
const MEMORY_BYTES_DEFAULT: u64 = 200 << 20;

/// A port on the host. An empty `address` means all addresses. The order of the fields matters: in a sorted map,
/// entries with the same port and protocol are next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    pub(crate) port: i32,
    pub(crate) protocol: String,
    pub(crate) address: String,
}

/// What a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    /// The pod's priority. The pod may preempt pods with a lower priority.
    pub(crate) priority: i32,
    /// Requested CPU. `filters.rs` checks that a node has this much free CPU.
    pub(crate) cpu_millis: u64,
    /// Requested memory. `filters.rs` checks that a node has this much free memory.
    pub(crate) memory_bytes: u64,
    /// Requested CPU, or the default if there is no request. `scores.rs` uses this value to rank nodes.
    pub(crate) scored_cpu_millis: u64,
    /// Requested memory, or the default if there is no request. `scores.rs` uses this value to rank nodes.
    pub(crate) scored_memory_bytes: u64,
    /// Requested ephemeral storage, huge pages and devices, by resource name.
    pub(crate) other_resources: BTreeMap<String, u64>,
    /// Ports on the host.
    pub(crate) ports: Vec<HostPort>,
    /// The hashes of the pod's image names, sorted.
    pub(crate) images: Vec<u64>,
    /// The pod's PersistentVolumeClaims.
    pub(crate) claims: Vec<ObjectKey>,
    /// The UID of the pod's controller. The scheduler avoids nodes that already have pods of the same controller. A pod
    /// that is being deleted should not count there, so for such a pod this field is `None`.
    pub controller_uid: Option<String>,
}

impl Demand {
    /// Sums up a pod's requests.
    pub(crate) fn of(pod: &Pod) -> Result<Self, QuantityError> {
        let requested = requests(pod)?;
        let or_default = |amount: u64, default: u64| if amount == 0 { default } else { amount };
        Ok(Self {
            priority: pod.spec.as_ref().and_then(|s| s.priority).unwrap_or(0),
            cpu_millis: requested.cpu_millis,
            memory_bytes: requested.memory_bytes,
            scored_cpu_millis: or_default(requested.cpu_millis, CPU_MILLIS_DEFAULT),
            scored_memory_bytes: or_default(requested.memory_bytes, MEMORY_BYTES_DEFAULT),
            other_resources: other_requests(pod)?,
            ports: host_ports(pod),
            images: image_hashes(pod),
            claims: claims_of(pod)
                .map(|claim_use| {
                    ObjectKey::new(
                        pod.metadata.namespace.as_deref().unwrap_or_default(),
                        claim_use.claim,
                    )
                })
                .collect(),
            controller_uid: controller_uid(pod)
                .filter(|_| !is_terminating(pod))
                .map(str::to_owned),
        })
    }
}

/// The UID of the pod's controller.
pub(crate) fn controller_uid(pod: &Pod) -> Option<&str> {
    controller_of(&pod.metadata).map(|controller| controller.uid.as_str())
}

/// The hashes of a pod's image names, sorted and without duplicates.
pub(super) fn image_hashes(pod: &Pod) -> Vec<u64> {
    let Some(spec) = &pod.spec else {
        return Vec::new();
    };
    let containers = spec.containers.iter();
    let containers = containers.chain(spec.init_containers.iter().flatten());
    let image_names = containers.filter_map(|container| container.image.as_deref());
    let hashes = image_names.filter(|name| !name.is_empty()).map(|name| {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        hasher.finish()
    });
    let mut hashes: Vec<u64> = hashes.collect();
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

fn host_ports(pod: &Pod) -> Vec<HostPort> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|init| init.restart_policy.as_deref() == Some("Always"));
        spec.containers.iter().chain(sidecars)
    });
    let ports = containers.flat_map(|c| c.ports.iter().flatten());
    let host_ports = ports.filter_map(|port| {
        let number = port.host_port.filter(|&number| number > 0)?;
        let address = port.host_ip.clone().unwrap_or_default();
        let is_wildcard = matches!(address.as_str(), "0.0.0.0" | "::");
        Some(HostPort {
            address: if is_wildcard { String::new() } else { address },
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
            port: number,
        })
    });
    host_ports.collect()
}
