//! [`ServiceTable`] holds a node's routes for all Services, and computes the differences after each change. This module
//! does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::time::Duration;

use kagero_interfaces::data_plane::{NameChanges, ServiceChanges};
use kagero_pod_network::{Backends, Binding, DnsService, Restrictions, ServiceName, Sources};
use kagero_resource::ObjectKey;

use super::routes::{Precedence, Routes};

/// The maximum number of backends of all Services together. This many backends take about 100 MB. Beyond this limit, a
/// Service with many ports or addresses gets fewer endpoints. Without the limit, a Service object of only 20 KB could
/// use 5 MB of memory on every node.
pub(super) const ALL_BACKENDS_MAX: usize = 2_000_000;
/// The maximum number of bindings of all Services together. A binding takes about 1.5 KB even with one backend, and a
/// Service object of 2 KB can have a thousand bindings.
const ALL_BINDINGS_MAX: usize = 100_000;
/// A Service may have this many bindings even if [`ALL_BINDINGS_MAX`] is reached, if they fit into memory: five ports
/// with three addresses each.
const GUARANTEED_BINDINGS: usize = 16;
/// The bindings and DNS endpoints of all Services may take this fraction of the process's memory limit. Unlike the limits
/// above, this one guarantees nothing to a Service, because a client can create tens of thousands of them.
const MEMORY_DIVISOR: u64 = 8;
/// The second half of that memory is a reserve, so that large Services cannot shut out all others. It is only for
/// [`GUARANTEED_BINDINGS`] bindings of each Service, and for this many endpoints of each binding or DNS record.
const RESERVE_ENDPOINTS_MAX: usize = 8;
/// Beyond the reserve, a quarter as much again is for the namespaces that have less than this fraction of the limit.
const SMALL_NAMESPACE_DIVISOR: usize = 64;
/// The time between two calls of [`ServiceTable::tick`].
pub(super) const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// One tick retries Services until their wanted routes add up to this many bytes: about 1,000 small Services, or a large
/// one. Changes of other Services wait meanwhile.
const RETRY_BYTES_PER_TICK: usize = 2 << 20;
/// While memory is short, a Service that loses endpoints keeps their memory for this many ticks. Otherwise it would lose
/// its routes to other Services whenever its pods restart.
pub(super) const UNUSED_MEMORY_TICKS: u32 = 300;
/// About how much memory a binding takes without its endpoints.
const BINDING_BYTES: usize = 1_500;
/// The same for one endpoint of a binding. The table and the data plane each have a copy.
const BACKEND_BYTES: usize = 100;
/// The same for one slot of a binding, mostly in the kernel. An endpoint has up to 64 slots.
const SLOT_BYTES: usize = 120;
/// The same for one source range of a binding.
const SOURCE_RANGE_BYTES: usize = 200;
/// The same for one endpoint of a headless Service.
const DNS_ENDPOINT_BYTES: usize = 600;

/// The routes of all Services.
///
/// A binding is an address, a protocol and a port. Invariant: `services_by_binding` has exactly the bindings that occur
/// in `routes`.
#[derive(Debug)]
pub(super) struct ServiceTable {
    routes: BTreeMap<ObjectKey, Routes>,
    /// The Services that want each binding. The first Service in the set owns the binding.
    services_by_binding: BTreeMap<Binding, BTreeSet<(Precedence, ObjectKey)>>,
    /// The number of backends in `routes`.
    backend_count: usize,
    /// The number of bindings in `routes`.
    binding_count: usize,
    /// The sum of [`memory_bytes`] over `routes`, plus all of `unused_memory`.
    memory_bytes: usize,
    memory_bytes_max: usize,
    unused_memory: BTreeMap<ObjectKey, UnusedMemory>,
    /// The Services that got less than they wanted because of `memory_bytes_max`, with the bytes that they wanted.
    short_of_memory: BTreeMap<ObjectKey, usize>,
    /// The part of `short_of_memory` that the next ticks compute again.
    retry_queue: BTreeMap<ObjectKey, usize>,
    /// Whether memory has become free since `retry_queue` was last filled.
    has_freed_memory: bool,
}

/// Memory that a Service no longer uses, but that other Services may not take yet.
#[derive(Debug)]
struct UnusedMemory {
    bytes: usize,
    ticks_left: u32,
}

/// Changes for the data plane.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) services: ServiceChanges,
    /// For the bindings in `services`.
    pub(super) restrictions: Restrictions,
    pub(super) names: NameChanges,
}

impl ServiceTable {
    /// Creates an empty table for a process that may use this many bytes of memory.
    pub(super) fn new(process_memory_bytes: u64) -> Self {
        Self {
            routes: BTreeMap::new(),
            services_by_binding: BTreeMap::new(),
            backend_count: 0,
            binding_count: 0,
            memory_bytes: 0,
            memory_bytes_max: (process_memory_bytes / MEMORY_DIVISOR) as usize,
            unused_memory: BTreeMap::new(),
            short_of_memory: BTreeMap::new(),
            retry_queue: BTreeMap::new(),
            has_freed_memory: false,
        }
    }

    /// Sets the routes of a Service (empty for a deleted one), and adds the differences to `changes`.
    pub(super) fn set(&mut self, key: &ObjectKey, routes: Routes, changes: &mut Changes) {
        self.count_memory(key, &routes);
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
            let before = self.owner_backends(binding, key, &previous);
            let services = self.services_by_binding.entry(binding).or_default();
            services.remove(&(previous.precedence(binding), key.clone()));
            if routes.bindings.contains_key(&binding) {
                services.insert((routes.precedence(binding), key.clone()));
            }
            if services.is_empty() {
                self.services_by_binding.remove(&binding);
            }
            let after = self.owner_backends(binding, key, &routes);
            if before != after {
                let (backends, sources) = after.unwrap_or_default();
                changes.services.insert(binding, backends);
                match sources {
                    Some(sources) => changes.restrictions.insert(binding, sources),
                    None => changes.restrictions.remove(&binding),
                };
            }
        }
        if routes != Routes::default() {
            self.routes.insert(key.clone(), routes);
        }
    }

    /// The part of `memory_bytes` that belongs to one Service.
    fn memory_bytes_of(&self, key: &ObjectKey) -> usize {
        let unused = self.unused_memory.get(key).map_or(0, |unused| unused.bytes);
        self.routes.get(key).map_or(0, memory_bytes) + unused
    }

    /// Counts the memory of a Service's new routes, before they replace the old ones.
    fn count_memory(&mut self, key: &ObjectKey, routes: &Routes) {
        let (old_bytes, new_bytes) = (self.memory_bytes_of(key), memory_bytes(routes));
        let old_unused = self.unused_memory.remove(key);
        let is_short =
            !self.short_of_memory.is_empty() || self.memory_bytes > self.memory_bytes_max / 2;
        let is_deleted = *routes == Routes::default();
        if is_short && !is_deleted && new_bytes < old_bytes {
            let unused = UnusedMemory {
                bytes: old_bytes - new_bytes,
                // The time does not start again, or one pod that restarts often would keep all of the memory.
                ticks_left: old_unused.map_or(UNUSED_MEMORY_TICKS, |old| old.ticks_left),
            };
            self.unused_memory.insert(key.clone(), unused);
        } else {
            self.memory_bytes = self.memory_bytes - old_bytes + new_bytes;
            self.has_freed_memory |= is_short && new_bytes < old_bytes;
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
        for binding in cluster_ips_first(routes)
            .iter()
            .skip(free.max(GUARANTEED_BINDINGS))
        {
            let removed = routes.bindings.remove(binding).unwrap_or_default();
            routes.dropped_endpoints = routes.dropped_endpoints.max(removed.endpoints.len());
        }
    }

    /// Removes from the new routes of the Service `key` the endpoints that do not fit into the memory for all Services.
    /// A Service may always take as much as it had before.
    pub(super) fn limit_memory(&mut self, key: &ObjectKey, routes: &mut Routes) {
        let mut used = self.memory_bytes - self.memory_bytes_of(key);
        let limit = (self.memory_bytes_max / 2).max(self.memory_bytes);
        self.short_of_memory.remove(key);
        self.retry_queue.remove(key);
        let wanted_bytes = memory_bytes(routes);
        if used + wanted_bytes <= limit {
            return;
        }
        // Pods reach the API through this Service, so it gets its routes even if the reserve is used up.
        let is_api = key.namespace == "default" && key.name == "kubernetes";
        let reserve_limit = if is_api {
            usize::MAX
        } else if self.is_small(&key.namespace) {
            (self.memory_bytes_max + self.memory_bytes_max / 4).max(limit)
        } else {
            self.memory_bytes_max.max(limit)
        };
        // Source ranges cannot be shortened, so their bindings are closed if they do not fit.
        let mut dropped = 0;
        if used + source_bytes(routes) > limit {
            for binding in cluster_ips_first(routes) {
                if routes.sources(binding).is_some() {
                    let closed = routes.bindings.remove(&binding).unwrap_or_default();
                    dropped = dropped.max(closed.endpoints.len());
                }
            }
        }
        used += source_bytes(routes);
        // First each guaranteed binding gets a few endpoints, so that one port cannot take the memory of the next.
        let bindings = cluster_ips_first(routes);
        let mut guaranteed_bytes = [0; GUARANTEED_BINDINGS];
        for (binding, guaranteed) in bindings.iter().zip(&mut guaranteed_bytes) {
            let mut backends = routes.bindings[binding].clone();
            remove_endpoints_until(&mut backends, |count, bytes| {
                count <= RESERVE_ENDPOINTS_MAX && used + bytes <= reserve_limit
            });
            if !backends.endpoints.is_empty() {
                *guaranteed = binding_bytes(&backends);
                used += *guaranteed;
            }
        }
        for (index, binding) in bindings.into_iter().enumerate() {
            let guaranteed = guaranteed_bytes.get(index).copied().unwrap_or(0);
            used -= guaranteed;
            let fits = |_, bytes| bytes <= guaranteed || used + bytes <= limit;
            let mut backends = routes.bindings.remove(&binding).unwrap_or_default();
            let wanted = backends.endpoints.len();
            remove_endpoints_until(&mut backends, fits);
            dropped = dropped.max(wanted - backends.endpoints.len());
            if !backends.endpoints.is_empty() {
                used += binding_bytes(&backends);
                routes.bindings.insert(binding, backends);
            }
        }
        if let Some(DnsService::Headless(endpoints)) = &mut routes.dns_record {
            let fitting = |limit: usize| limit.saturating_sub(used) / DNS_ENDPOINT_BYTES;
            let count_max = fitting(limit).max(fitting(reserve_limit).min(RESERVE_ENDPOINTS_MAX));
            dropped = endpoints.len().saturating_sub(count_max);
            endpoints.truncate(count_max);
            endpoints.shrink_to_fit();
        }
        routes.dropped_endpoints += dropped;
        if dropped > 0 {
            self.short_of_memory.insert(key.clone(), wanted_bytes);
        }
    }

    fn is_small(&self, namespace: &str) -> bool {
        let later = self.routes.range(ObjectKey::new(namespace, "")..);
        let mut own = later.take_while(|(key, _)| key.namespace == namespace);
        let left = own.try_fold(
            self.memory_bytes_max / SMALL_NAMESPACE_DIVISOR,
            |left, (_, routes)| left.checked_sub(memory_bytes(routes).max(BINDING_BYTES)),
        );
        left.is_some()
    }

    /// Whether [`Self::tick`] has anything to do.
    pub(super) fn needs_tick(&self) -> bool {
        self.has_freed_memory || !self.retry_queue.is_empty() || !self.unused_memory.is_empty()
    }

    /// Frees the memory that has been unused for long. Returns the next Services that were short of memory and may fit
    /// now. Their routes should be computed again.
    pub(super) fn tick(&mut self) -> Vec<ObjectKey> {
        self.unused_memory.retain(|_, unused| {
            unused.ticks_left -= 1;
            if unused.ticks_left == 0 {
                self.memory_bytes -= unused.bytes;
                self.has_freed_memory = true;
            }
            unused.ticks_left > 0
        });
        if self.retry_queue.is_empty() && std::mem::take(&mut self.has_freed_memory) {
            self.retry_queue.clone_from(&self.short_of_memory);
        }
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while bytes < RETRY_BYTES_PER_TICK
            && let Some((key, wanted_bytes)) = self.retry_queue.pop_first()
        {
            keys.push(key);
            bytes += wanted_bytes;
        }
        keys
    }

    /// How many endpoints of a Service get no connections.
    pub(super) fn dropped_endpoints(&self, key: &ObjectKey) -> usize {
        self.routes
            .get(key)
            .map_or(0, |routes| routes.dropped_endpoints)
    }

    /// The backends and sources of the Service that owns `binding`. If the owner is the Service `key`, its routes are taken from
    /// `service_routes` and not from the table.
    ///
    /// If two Services with endpoints request the same external address and port, the first Service by name is the
    /// owner.
    fn owner_backends(
        &self,
        binding: Binding,
        key: &ObjectKey,
        service_routes: &Routes,
    ) -> Option<(Backends, Option<Sources>)> {
        let (_, owner) = self.services_by_binding.get(&binding)?.first()?;
        let routes = if owner == key {
            service_routes
        } else {
            self.routes.get(owner)?
        };
        Some((
            routes.bindings.get(&binding)?.clone(),
            routes.sources(binding).cloned(),
        ))
    }
}

/// The order in which Services get their memory: the namespaces take turns. So after a restart, the one with the most
/// Services loses routes, whatever its name is.
pub(super) fn in_turns(keys: impl IntoIterator<Item = ObjectKey>) -> Vec<ObjectKey> {
    let mut counts = BTreeMap::<String, usize>::new();
    let with_turn = |key: ObjectKey| {
        let count = counts.entry(key.namespace.clone()).or_default();
        *count += 1;
        (*count, key)
    };
    let turns: BTreeSet<_> = keys.into_iter().map(with_turn).collect();
    turns.into_iter().map(|(_, key)| key).collect()
}

/// The bindings of a Service, in the order in which they get a limited resource.
fn cluster_ips_first(routes: &Routes) -> Vec<Binding> {
    let mut bindings: Vec<Binding> = routes.bindings.keys().copied().collect();
    bindings.sort_by_key(|binding| routes.precedence(*binding));
    bindings
}

/// Removes endpoints of a binding until `fits` accepts their number and the binding's bytes. A node port may have
/// endpoints of both IP families. The family with more endpoints loses one first, so that both keep working.
fn remove_endpoints_until(backends: &mut Backends, fits: impl Fn(usize, usize) -> bool) {
    // IPv6 addresses sort last.
    let mut ipv6 = Backends {
        endpoints: backends
            .endpoints
            .split_off(&(Ipv6Addr::UNSPECIFIED.into(), 0)),
        sticky: backends.sticky,
    };
    loop {
        let (ipv4_count, ipv6_count) = (backends.endpoints.len(), ipv6.endpoints.len());
        let bytes = binding_bytes(backends) + endpoint_bytes(&ipv6);
        let larger = if ipv4_count > ipv6_count {
            &mut *backends
        } else {
            &mut ipv6
        };
        if fits(ipv4_count + ipv6_count, bytes) || larger.endpoints.pop_last().is_none() {
            break;
        }
    }
    backends.endpoints.append(&mut ipv6.endpoints);
}

/// About how much memory the bindings and the DNS endpoints of a Service take, in this process and in the kernel.
fn memory_bytes(routes: &Routes) -> usize {
    let dns_endpoints = match &routes.dns_record {
        Some(DnsService::Headless(endpoints)) => endpoints.len(),
        _ => 0,
    };
    dns_endpoints * DNS_ENDPOINT_BYTES
        + source_bytes(routes)
        + routes.bindings.values().map(binding_bytes).sum::<usize>()
}

fn source_bytes(routes: &Routes) -> usize {
    let sources = routes
        .bindings
        .keys()
        .filter_map(|binding| routes.sources(*binding));
    sources
        .map(|sources| sources.ranges.len() * SOURCE_RANGE_BYTES)
        .sum()
}

fn binding_bytes(backends: &Backends) -> usize {
    BINDING_BYTES + endpoint_bytes(backends)
}

fn endpoint_bytes(backends: &Backends) -> usize {
    backends.endpoints.len() * BACKEND_BYTES + backends.slot_count() * SLOT_BYTES
}
