//! [`NodeState`]: the capacity of one node, and the sum of what its pods use.

use std::sync::Arc;

use imbl::OrdMap;
use k8s_openapi::api::core::v1::Node;
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::{is_ready, termination_notice_of};
use kagero_resource::schema::quantity::Quantity;

use super::demand::{Demand, HostPort};

/// The maximum number of pods on a node that does not report a limit. This is Kubernetes' default.
const PODS_MAX_DEFAULT: u64 = 110;

/// How many images are remembered for a node (Kubernetes' `nodeStatusMaxImages`).
const IMAGES_MAX: usize = 50;

/// One node, with the sum of what its pods use.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeState {
    /// `None` if pods are bound to this node name, but the Node object does not exist.
    pub(crate) node: Option<Arc<Node>>,
    pub(crate) is_ready: bool,
    /// Whether the node's machine has a termination notice, which means that the machine will soon be shut down.
    pub(crate) has_termination_notice: bool,
    pub(crate) allocatable_cpu_millis: u64,
    pub(crate) allocatable_memory_bytes: u64,
    pub(crate) pods_max: u64,
    /// The sum of the CPU requests of the node's pods. All such sums are `u128` to avoid overflow, because a client may
    /// bypass the scheduler and bind any number of pods to the node.
    pub(crate) cpu_millis: u128,
    pub(crate) memory_bytes: u128,
    /// Like `cpu_millis`, but a pod without a request counts with a default amount. Nodes are ranked by this sum.
    pub(crate) scored_cpu_millis: u128,
    pub(crate) scored_memory_bytes: u128,
    pub(crate) pod_count: u64,
    /// Ephemeral storage, huge pages and devices in use, by resource name.
    pub(crate) other_resources: OrdMap<String, u128>,
    /// Host ports in use, with the number of pods that use each.
    ports: OrdMap<HostPort, u32>,
    /// The same for PersistentVolumeClaims.
    pub(super) claims: OrdMap<ObjectKey, u32>,
    /// The number of pods on this node per controller, by the controller's UID.
    pub(crate) pods_per_controller: OrdMap<String, u32>,
    /// The hashes of the images that pods used on this node most recently, newest last. A pod starts faster on a node
    /// that already has the pod's image.
    pub(super) images: Arc<[u64]>,
    /// The number of pods on this node per priority.
    pub(super) pods_per_priority: OrdMap<i32, u32>,
}

impl NodeState {
    pub(super) fn set_node(&mut self, node: Option<Arc<Node>>) {
        let amount = |name: &str| allocatable(node.as_deref(), name);
        self.allocatable_cpu_millis = amount("cpu").map_or(0, Quantity::millis);
        self.allocatable_memory_bytes = amount("memory").map_or(0, Quantity::value);
        self.pods_max = amount("pods").map_or(PODS_MAX_DEFAULT, Quantity::value);
        self.is_ready = node.as_deref().is_some_and(is_ready);
        self.has_termination_notice = node.as_deref().and_then(termination_notice_of).is_some();
        self.node = node;
    }

    /// Adds one pod, which uses `demand`, to the node's sums.
    pub(super) fn add(&mut self, demand: &Demand) {
        self.remember_images(&demand.images);
        *self.pods_per_priority.entry(demand.priority).or_default() += 1;
        self.cpu_millis += u128::from(demand.cpu_millis);
        self.memory_bytes += u128::from(demand.memory_bytes);
        self.scored_cpu_millis += u128::from(demand.scored_cpu_millis);
        self.scored_memory_bytes += u128::from(demand.scored_memory_bytes);
        self.pod_count += 1;
        for (name, amount) in &demand.other_resources {
            *self.other_resources.entry(name.clone()).or_default() += u128::from(*amount);
        }
        for claim in &demand.claims {
            *self.claims.entry(claim.clone()).or_default() += 1;
        }
        for port in &demand.ports {
            *self.ports.entry(port.clone()).or_default() += 1;
        }
        if let Some(controller_uid) = &demand.controller_uid {
            *self
                .pods_per_controller
                .entry(controller_uid.clone())
                .or_default() += 1;
        }
    }

    /// Records that pods with these images ran here.
    pub(super) fn remember_images(&mut self, images: &[u64]) {
        let new_images = images.iter().filter(|image| !self.images.contains(image));
        let new_images: Vec<u64> = new_images.copied().collect();
        if !new_images.is_empty() {
            let excess = (self.images.len() + new_images.len()).saturating_sub(IMAGES_MAX);
            let all_images = self.images.iter().copied().chain(new_images);
            self.images = all_images.skip(excess).collect();
        }
    }

    /// Whether a host port is in use. A port with the wildcard address conflicts with every other use of that port.
    pub(crate) fn is_port_taken(&self, host_port: &HostPort) -> bool {
        let wildcard = HostPort {
            address: String::new(),
            ..host_port.clone()
        };
        if *host_port != wildcard {
            return self.ports.contains_key(host_port) || self.ports.contains_key(&wildcard);
        }
        // `ports` is sorted. The entries with the same port and protocol, if there are any, start at `wildcard`.
        let next_entry = self.ports.range(wildcard..).next();
        next_entry.is_some_and(|(port, _)| {
            (port.port, &port.protocol) == (host_port.port, &host_port.protocol)
        })
    }

    pub(super) fn subtract(&mut self, demand: &Demand) {
        assert!(self.pod_count > 0, "the node has no pod to subtract");
        count_down(&mut self.pods_per_priority, &demand.priority);
        self.cpu_millis -= u128::from(demand.cpu_millis);
        self.memory_bytes -= u128::from(demand.memory_bytes);
        self.scored_cpu_millis -= u128::from(demand.scored_cpu_millis);
        self.scored_memory_bytes -= u128::from(demand.scored_memory_bytes);
        self.pod_count -= 1;
        for (name, amount) in &demand.other_resources {
            let used = self.other_resources.remove(name).unwrap_or_default();
            let remaining = used - u128::from(*amount);
            if remaining > 0 {
                self.other_resources.insert(name.clone(), remaining);
            }
        }
        for claim in &demand.claims {
            count_down(&mut self.claims, claim);
        }
        for port in &demand.ports {
            count_down(&mut self.ports, port);
        }
        if let Some(controller_uid) = &demand.controller_uid {
            count_down(&mut self.pods_per_controller, controller_uid);
        }
    }
}

/// Subtracts one from a count, and removes it at zero.
pub(super) fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, u32>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

/// The amount of the resource `name` that the node offers to pods. If the node reports no `allocatable`, its `capacity`
/// is used.
pub(crate) fn allocatable(node: Option<&Node>, name: &str) -> Option<Quantity> {
    let status = node?.status.as_ref()?;
    let amounts = status.allocatable.as_ref().or(status.capacity.as_ref())?;
    Quantity::parse(&amounts.get(name)?.0).ok()
}
