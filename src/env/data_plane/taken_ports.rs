//! [`TakenPorts`]: the Service ports on which another program on this machine is already listening.
//!
//! nftables sees a packet before any program does. So without this check, a `LoadBalancer` or a node port would
//! silently take over that program's connections.

use std::collections::BTreeSet;

use kagero_pod_network::{Binding, Ranges, is_port_taken};

use super::ServiceChanges;

/// The maximum number of ports that a message lists.
const LISTED_MAX: usize = 5;

/// The ports that Services cannot use on this machine.
#[derive(Debug)]
pub(super) struct TakenPorts {
    /// The range of ClusterIPs. Programs of the machine never listen on these addresses.
    services: Ranges,
    taken: BTreeSet<Binding>,
}

impl TakenPorts {
    /// Creates an empty set.
    pub(super) fn new(services: Ranges) -> Self {
        let taken = BTreeSet::new();
        Self { services, taken }
    }

    /// Removes the entries for taken ports from `changes`, and remembers these ports. `served` holds the ports that are
    /// already in use by Services. They are not checked here, but only when all rules are reloaded.
    pub(super) fn withhold(&mut self, changes: &mut ServiceChanges, served: &ServiceChanges) {
        changes.retain(|binding, backends| {
            if backends.endpoints.is_empty() {
                self.taken.remove(binding);
            } else if !served.contains_key(binding) && self.is_taken(*binding) {
                self.taken.insert(*binding);
            }
            !self.taken.contains(binding)
        });
    }

    /// Forgets the ports that have become free. Returns the entries of `wanted` for these ports.
    pub(super) fn release(&mut self, wanted: &ServiceChanges) -> ServiceChanges {
        let (still_taken, freed) = self
            .taken
            .iter()
            .partition(|binding| self.is_taken(**binding));
        self.taken = still_taken;
        let wanted = |binding| Some((binding, wanted.get(&binding)?.clone()));
        BTreeSet::into_iter(freed).filter_map(wanted).collect()
    }

    /// A message that lists the taken ports, if there are any.
    pub(super) fn problem(&self) -> Option<String> {
        let listed = self.taken.iter().take(LISTED_MAX).map(Binding::to_string);
        let listed = listed.collect::<Vec<_>>().join(", ");
        (!listed.is_empty()).then(|| {
            format!("another program of this machine listens at {listed}, so a Service cannot use that port here: stop that program, or give the Service another port")
        })
    }

    fn is_taken(&self, binding: Binding) -> bool {
        let is_cluster_ip = |address| self.services.all().any(|range| range.contains(address));
        let mut families = self.services.families();
        !binding.address.is_some_and(is_cluster_ip)
            && families.any(|family| is_port_taken(binding, family))
    }
}
