//! [`ServiceTable`] holds a node's routes for all Services, and computes the differences after each change. Pure.

use std::collections::{BTreeMap, BTreeSet};

use kagero_pod_network::{Backends, Binding, ServiceName};

use super::routes::Routes;
use crate::env::data_plane::{NameChanges, ServiceChanges};
use crate::resource::ObjectKey;

/// The routes of all Services.
///
/// Invariant: `owners` has exactly the bindings of `routes`, each with all Services that want it.
#[derive(Debug, Default)]
pub(super) struct ServiceTable {
    routes: BTreeMap<ObjectKey, Routes>,
    /// `false` sorts first, so an address belongs to the Service that it was allocated to, and not to a Service that
    /// requests it as an external address. Otherwise any user who may write a Service could take the connections of all
    /// others.
    owners: BTreeMap<Binding, BTreeSet<(bool, ObjectKey)>>,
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
        if previous.name != routes.name {
            let name = ServiceName::new(&key.namespace, &key.name);
            changes.names.insert(name, routes.name.clone());
        }
        let touched = previous.bindings.keys().chain(routes.bindings.keys());
        let touched: BTreeSet<Binding> = touched.copied().collect();
        for binding in touched {
            let before = self.owner_backends(binding, key, &previous).cloned();
            let owners = self.owners.entry(binding).or_default();
            owners.remove(&(previous.is_only_requested(binding), key.clone()));
            if routes.bindings.contains_key(&binding) {
                owners.insert((routes.is_only_requested(binding), key.clone()));
            }
            if owners.is_empty() {
                self.owners.remove(&binding);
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

    /// How many endpoints of a Service get no connections.
    pub(super) fn left_out(&self, key: &ObjectKey) -> usize {
        self.routes.get(key).map_or(0, |routes| routes.left_out)
    }

    /// Two Services may request the same external address and port. The first by name gets it, as long as it has
    /// endpoints.
    fn owner_backends<'a>(
        &'a self,
        binding: Binding,
        key: &ObjectKey,
        key_routes: &'a Routes,
    ) -> Option<&'a Backends> {
        let (_, owner) = self.owners.get(&binding)?.first()?;
        let routes = if owner == key {
            key_routes
        } else {
            self.routes.get(owner)?
        };
        routes.bindings.get(&binding)
    }
}
