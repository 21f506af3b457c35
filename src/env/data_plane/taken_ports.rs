//! [`TakenPorts`]: the ports of Services at which a program of the machine listens already.
//!
//! nftables sees a packet before any program does. So without this check, a `LoadBalancer` or a node port would
//! silently take over that program's connections.

use std::collections::BTreeSet;

use kagero_pod_network::{Binding, Ranges, is_port_taken};

use super::ServiceChanges;

/// The most ports that are listed in a message.
const LISTED_MAX: usize = 5;

/// The ports that Services do not get on this machine.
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

    /// Removes the changes that concern taken ports. Ports that are in `served` are checked again only when all rules
    /// are reloaded.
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

    /// The Services among `wanted` whose ports have become free.
    pub(super) fn release(&mut self, wanted: &ServiceChanges) -> ServiceChanges {
        let (still_taken, free) = self
            .taken
            .iter()
            .partition(|binding| self.is_taken(**binding));
        self.taken = still_taken;
        let wanted = |binding| Some((binding, wanted.get(&binding)?.clone()));
        BTreeSet::into_iter(free).filter_map(wanted).collect()
    }

    /// A message that lists the taken ports, if there are any.
    pub(super) fn problem(&self) -> Option<String> {
        let listed = self.taken.iter().take(LISTED_MAX).map(Binding::to_string);
        let listed = listed.collect::<Vec<_>>().join(", ");
        (!listed.is_empty()).then(|| {
            format!("another program of this machine listens at {listed}, so a Service does not get it here: stop that program, or give the Service another port")
        })
    }

    fn is_taken(&self, binding: Binding) -> bool {
        let is_cluster_ip = |address| self.services.all().any(|range| range.contains(address));
        let mut families = self.services.families();
        !binding.address.is_some_and(is_cluster_ip)
            && families.any(|family| is_port_taken(binding, family))
    }
}
