//! Rejects new pods that this node cannot run. The scheduler sends no such pods, but a user may write `nodeName` into a
//! pod directly. A rejected pod fails, so that its controller replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kagero_resource::cache::pods::is_terminated;

use super::super::bounds::{CONTAINERS_PER_POD, NODE_CONTAINERS_MIN};
use super::super::pod::PodState;
use super::super::render;
use super::super::types::Uid;
use super::Agent;

/// A port's number and protocol, and its address; `None` stands for all addresses of the node.
type HostPort = ((i32, String), Option<IpAddr>);

impl Agent {
    /// The maximum number of containers in all active pods.
    pub(super) fn containers_max(&self) -> u64 {
        let for_all_pods = self.node.pods_max.saturating_mul(CONTAINERS_PER_POD);
        for_all_pods.max(NODE_CONTAINERS_MIN)
    }

    /// The number of containers in all active pods.
    pub(super) fn container_count(&self) -> u64 {
        let active = self.pods.values().filter(|pod| pod.is_active());
        active.map(PodState::container_count).sum()
    }

    /// Rejects the newest pods if the node has more pods or containers than its limits allow.
    pub(super) fn reject_excess_pods(&mut self, new_uids: &[Uid]) {
        let pods_max = self.node.pods_max;
        let containers_max = self.containers_max();
        let mut pods = self.pods.values().filter(|pod| pod.is_active()).count() as u64;
        let mut containers = self.container_count();
        for uid in new_uids.iter().rev() {
            let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.is_active()) else {
                continue;
            };
            let requested = pod.container_count();
            if pods > pods_max {
                let (requested, used) = (1, pods_max);
                pod.reject("pods", requested, used, pods_max);
            } else if containers > containers_max {
                pod.reject(
                    "containers",
                    requested,
                    containers - requested,
                    containers_max,
                );
            } else {
                return;
            }
            pods -= 1;
            containers -= requested;
        }
    }

    /// Rejects each new pod that wants a host port of an earlier pod. A pod that is ending does not count: the new pod
    /// waits for its port.
    pub(super) fn reject_pods_with_taken_ports(&mut self, new_uids: &[Uid]) {
        let mut new_pods = new_uids.iter().filter_map(|uid| self.pods.get(uid));
        if new_pods.all(|pod| host_ports(pod).is_empty()) {
            return;
        }
        let is_new: BTreeSet<&Uid> = new_uids.iter().collect();
        let old_uids = self.pods.keys().filter(|uid| !is_new.contains(uid));
        let uids: Vec<Uid> = old_uids.chain(new_uids).cloned().collect();
        let mut taken: BTreeMap<(i32, String), BTreeSet<Option<IpAddr>>> = BTreeMap::new();
        for uid in &uids {
            let Some(pod) = self.pods.get_mut(uid) else {
                continue;
            };
            let ports = host_ports(pod);
            let conflict = ports.iter().find(|(port, address)| {
                taken.get(port).is_some_and(|addresses| {
                    address.is_none() || addresses.contains(&None) || addresses.contains(address)
                })
            });
            if let Some(((number, protocol), _)) = conflict.filter(|_| is_new.contains(uid)) {
                let why = format!(
                    "another pod on this node has the host port {number}/{protocol}; choose another port, or leave \
                     nodeName out"
                );
                pod.reject_for_port(&why);
                continue;
            }
            for (port, address) in ports {
                taken.entry(port).or_default().insert(address);
            }
        }
    }
}

/// The host ports of a pod that is meant to go on running.
fn host_ports(pod: &PodState) -> Vec<HostPort> {
    let assignment = pod.desired.as_ref();
    let stays = pod.is_active() && !pod.is_deleted();
    let Some(assignment) = assignment.filter(|wanted| stays && !is_terminated(&wanted.pod)) else {
        return Vec::new();
    };
    let sidecars = render::init_containers(assignment).filter(|init| render::is_sidecar(init));
    let containers = render::main_containers(assignment).chain(sidecars);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let host_ports = ports.filter_map(|port| {
        let number = port.host_port.filter(|number| *number > 0)?;
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_owned();
        let address: Option<IpAddr> = port.host_ip.as_deref().and_then(|ip| ip.parse().ok());
        Some((
            (number, protocol),
            address.filter(|ip| !ip.is_unspecified()),
        ))
    });
    host_ports.collect()
}
