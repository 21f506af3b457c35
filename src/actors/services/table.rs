//! [`ServiceTable`] holds a node's routes for all Services, and computes the differences after each change. This module
//! does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use kagero_pod_network::{Backends, Binding, ServiceName};

use super::routes::Routes;
use crate::env::data_plane::{NameChanges, ServiceChanges};
use crate::resource::ObjectKey;

/// The maximum number of backends of all Services together. This many backends take about 100 MB. Beyond this limit, a
/// Service with many ports or addresses gets fewer endpoints. Without the limit, a Service object of only 20 KB could
/// use 5 MB of memory on every node.
pub(super) const ALL_BACKENDS_MAX: usize = 2_000_000;
/// The maximum number of bindings of all Services together. A binding takes about 1.5 KB even with one backend, and a
/// Service object of 2 KB can have a thousand bindings.
const ALL_BINDINGS_MAX: usize = 100_000;
/// A Service may have this many bindings even if [`ALL_BINDINGS_MAX`] is reached: five ports with three addresses each.
const GUARANTEED_BINDINGS: usize = 16;

/// The routes of all Services.
///
/// A binding is an address, a protocol and a port. Invariant: `services_by_binding` has exactly the bindings that occur
/// in `routes`.
#[derive(Debug, Default)]
pub(super) struct ServiceTable {
    routes: BTreeMap<ObjectKey, Routes>,
    /// The Services that want each binding. The first Service in the set owns the binding.
    ///
    /// The `bool` is false if the address is the Service's cluster IP, and `false` sorts first. So a cluster IP wins
    /// over an external address. Otherwise any user who may write a Service could steal other Services' connections.
    services_by_binding: BTreeMap<Binding, BTreeSet<(bool, ObjectKey)>>,
    /// The number of backends in `routes`.
    backend_count: usize,
    /// The number of bindings in `routes`.
    binding_count: usize,
}

/// Changes for the data plane.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) services: ServiceChanges,
    pub(super) names: NameChanges,
}

impl ServiceTable {
    /// Sets the routes of a Service (empty for a deleted one), and adds the differences to `changes`.
    pub(super) fn set(&mut self, key: &ObjectKey, routes: Routes, changes: &mut Changes) {
        let previous = self.routes.remove(key).unwrap_or_default();
        self.backend_count = self.backend_count - previous.backend_count() + routes.backend_count();
        self.binding_count = self.binding_count - previous.bindings.len() + routes.bindings.len();
        if previous.dns_record != routes.dns_record {
            let name = ServiceName::new(&key.namespace, &key.name);
            changes.names.insert(name, routes.dns_record.clone());
        }
        let affected = previous.bindings.keys().chain(routes.bindings.keys());
        let affected: BTreeSet<Binding> = affected.copied().collect();
        for binding in affected {
            let before = self.owner_backends(binding, key, &previous).cloned();
            let services = self.services_by_binding.entry(binding).or_default();
            services.remove(&(previous.is_external(binding), key.clone()));
            if routes.bindings.contains_key(&binding) {
                services.insert((routes.is_external(binding), key.clone()));
            }
            if services.is_empty() {
                self.services_by_binding.remove(&binding);
            }
            let after = self.owner_backends(binding, key, &routes).cloned();
            if before != after {
                changes.services.insert(binding, after.unwrap_or_default());
            }
        }
        if routes != Routes::default() {
            self.routes.insert(key.clone(), routes);
        }
    }

    /// The number of backends that are left for the Service `key`: [`ALL_BACKENDS_MAX`] minus those of all other
    /// Services.
    pub(super) fn free_backends(&self, key: &ObjectKey) -> usize {
        let own = self.routes.get(key).map_or(0, Routes::backend_count);
        ALL_BACKENDS_MAX.saturating_sub(self.backend_count - own)
    }

    /// Removes from the new routes of the Service `key` the bindings that exceed [`ALL_BINDINGS_MAX`]. The bindings of
    /// cluster IPs are removed last. The endpoints of a removed binding count as dropped.
    pub(super) fn limit_bindings(&self, key: &ObjectKey, routes: &mut Routes) {
        let own = self.routes.get(key).map_or(0, |old| old.bindings.len());
        let free = ALL_BINDINGS_MAX.saturating_sub(self.binding_count - own);
        let mut bindings: Vec<Binding> = routes.bindings.keys().copied().collect();
        bindings.sort_by_key(|binding| routes.is_external(*binding));
        for binding in bindings.iter().skip(free.max(GUARANTEED_BINDINGS)) {
            let removed = routes.bindings.remove(binding).unwrap_or_default();
            routes.dropped_endpoints = routes.dropped_endpoints.max(removed.endpoints.len());
        }
    }

    /// How many endpoints of a Service get no connections.
    pub(super) fn dropped_endpoints(&self, key: &ObjectKey) -> usize {
        self.routes
            .get(key)
            .map_or(0, |routes| routes.dropped_endpoints)
    }

    /// The backends of the Service that owns `binding`. If the owner is the Service `key`, its routes are taken from
    /// `service_routes` and not from the table.
    ///
    /// If two Services with endpoints request the same external address and port, the first Service by name is the
    /// owner.
    fn owner_backends<'a>(
        &'a self,
        binding: Binding,
        key: &ObjectKey,
        service_routes: &'a Routes,
    ) -> Option<&'a Backends> {
        let (_, owner) = self.services_by_binding.get(&binding)?.first()?;
        let routes = if owner == key {
            service_routes
        } else {
            self.routes.get(owner)?
        };
        routes.bindings.get(&binding)
    }
}
