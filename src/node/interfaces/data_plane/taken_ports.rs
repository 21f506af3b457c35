//! [`TakenPorts`]: the Service ports on which another program on this machine is already listening.
//!
//! nftables sees a packet before any program does. So without this check, a `LoadBalancer` or a node port would
//! silently take over that program's connections.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kagero_pod_network::{AddressUse, Binding, Ranges, is_port_taken, local_addresses};

use super::ServiceChanges;

/// The maximum number of ports that a message lists.
const PORTS_LISTED_MAX: usize = 5;

/// The ports that Services cannot use on this machine.
#[derive(Debug)]
pub(super) struct TakenPorts {
    /// The range of ClusterIPs. Programs on this machine never listen on these addresses, so they are not checked.
    cluster_ips: Ranges,
    taken: BTreeSet<Binding>,
}

impl TakenPorts {
    /// Creates an empty set.
    pub(super) fn new(cluster_ips: Ranges) -> Self {
        let taken = BTreeSet::new();
        Self { cluster_ips, taken }
    }

    /// Removes the entries for taken ports from `changes`, and remembers these ports. Only new ports are checked. The
    /// ports in `existing`, which Services used before these changes, are checked again only when all rules are
    /// reloaded.
    pub(super) fn remove_taken(&mut self, changes: &mut ServiceChanges, existing: &ServiceChanges) {
        changes.retain(|binding, backends| {
            if backends.endpoints.is_empty() {
                self.taken.remove(binding);
            } else if !existing.contains_key(binding) && self.is_taken(*binding) {
                self.taken.insert(*binding);
            }
            !self.taken.contains(binding)
        });
    }

    /// Forgets the ports that have become free. Returns the entries of `wanted` for these ports, so that the caller can
    /// install their rules.
    pub(super) fn forget_freed(&mut self, wanted: &ServiceChanges) -> ServiceChanges {
        let (still_taken, freed) = self
            .taken
            .iter()
            .partition(|binding| self.is_taken(**binding));
        self.taken = still_taken;
        let wanted_entry = |binding| Some((binding, wanted.get(&binding)?.clone()));
        BTreeSet::into_iter(freed)
            .filter_map(wanted_entry)
            .collect()
    }

    /// A message that lists the taken ports, if there are any.
    pub(super) fn problem(&self) -> Option<String> {
        let listed = self
            .taken
            .iter()
            .take(PORTS_LISTED_MAX)
            .map(Binding::to_string);
        let listed = listed.collect::<Vec<_>>().join(", ");
        (!listed.is_empty()).then(|| {
            format!("another program of this machine listens at {listed}, so a Service cannot use that port here: stop that program, or give the Service another port")
        })
    }

    fn is_taken(&self, binding: Binding) -> bool {
        let is_cluster_ip = |address| self.cluster_ips.all().any(|range| range.contains(address));
        let mut families = self.cluster_ips.families();
        !binding.address.is_some_and(is_cluster_ip)
            && families.any(|family| is_port_taken(binding, family))
            && !binding.address.is_some_and(is_moving)
    }
}

/// Whether the machine only holds this address for a Service. A program that listens at all addresses has no claim to it.
/// If the kernel does not tell, the program keeps the port until the next check.
fn is_moving(address: IpAddr) -> bool {
    local_addresses().is_ok_and(|all| all.contains(&(address, AddressUse::Moving)))
}
