//! [`ServiceProxy`] runs on each node, and sets up the routes and DNS names of Services from the node's own copy of the
//! state.
//!
//! The leader sends no commands to the proxy, and a node without a leader keeps its current rules. The module `routes`
//! computes the routes of one Service, the module `table` computes what has changed, and [`DataPlane`] applies the changes.
//!
//! The proxy is a task and not an actor, because it does one thing at a time. All changes that arrive while the proxy is
//! busy are handled together afterwards.

mod health;
mod load_balancer;
mod names;
mod other_names;
mod routes;
pub(super) mod slices;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::api::core::v1::{Node, NodeStatus, ServicePort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_agent::{LinkedPort, ServiceLink, ServiceLinks};
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::data_plane::{DataPlane, Problems};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::timers;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::read_registration;
use kagero_records::traffic::{NODE_LABELS, ZONE_LABEL};
use kagero_replica::replica::{Objects, Replica, StateUpdate};
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingresses::{SERVES_INGRESS, serves_ingresses};
use kagero_resource::cache::nodes::{CONTACT, INCARNATION, address_of, own_ports};
use kagero_resource::cache::ports::INGRESS_PORTS;
use tokio::time::{Instant, sleep_until};

use self::health::HealthChecks;
use self::load_balancer::uses_machine_addresses;
use self::other_names::OtherNames;
use self::routes::{HEADLESS, NodeLocation, Service, health_check_port, routes};
use self::slices::{Slice, SliceIndex};
use self::table::{Changes, ServiceTable, TICK_INTERVAL};
use super::worker::agent::ServicesChanged;

/// The maximum number of warnings for one update. Thousands of Services may exceed a limit at once.
const WARNINGS_MAX: usize = 10;
/// How often the machine's addresses are read while a LoadBalancer uses them. DHCP or a VPN may add one at any time.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of the node that the proxy uses.
pub struct Dependencies {
    /// This node's name.
    pub node: String,
    /// The node's replica of the state.
    pub replica: Replica,
    /// Applies the routes and DNS names on this machine.
    pub data_plane: Rc<dyn DataPlane>,
    /// Opens the health check ports for load balancers.
    pub network: Rc<dyn Network>,
    /// The node's agent (its kubelet), which puts the addresses of Services into the environment variables of
    /// containers.
    pub agent: Recipient<ServicesChanged>,
    /// Submits Events.
    pub submit: Recipient<Submit>,
    /// Timestamps for Events.
    pub clock: Rc<dyn Clock>,
    /// Random names for Events.
    pub entropy: Entropy,
    /// The bytes of memory that the node's process may use.
    pub process_memory_bytes: u64,
}

/// The task that keeps the routes of Services up to date. Invariant: the data plane has the routes in `table`, and the
/// agent has a copy of `service_links`.
pub struct ServiceProxy {
    deps: Dependencies,
    services: Objects<Service>,
    slices: Objects<Slice>,
    nodes: Objects<Node>,
    /// The cached result of [`reserved_ports`] for each node. Computing it for all nodes on every change would be slow.
    reserved: BTreeMap<ObjectKey, Vec<(IpAddr, u16)>>,
    slice_index: SliceIndex,
    location: NodeLocation,
    /// The LoadBalancers that use all addresses of the machine.
    machine_wide: BTreeSet<ObjectKey>,
    next_address_check: Instant,
    table: ServiceTable,
    other_names: OtherNames,
    /// The data for the Services' environment variables in containers.
    service_links: ServiceLinks,
    health_checks: HealthChecks,
}

impl ServiceProxy {
    /// Creates the proxy of one node.
    pub fn new(deps: Dependencies) -> Self {
        Self {
            health_checks: HealthChecks::new(deps.network.clone()),
            table: ServiceTable::new(deps.process_memory_bytes),
            other_names: OtherNames::new(deps.process_memory_bytes),
            deps,
            services: Objects::new("services"),
            slices: Objects::new("endpointslices.discovery.k8s.io"),
            nodes: trimmed_nodes(),
            reserved: BTreeMap::new(),
            slice_index: SliceIndex::default(),
            location: NodeLocation::default(),
            machine_wide: BTreeSet::new(),
            next_address_check: Instant::now(),
            service_links: ServiceLinks::default(),
        }
    }

    /// Keeps the routes and DNS names up to date until the node stops.
    pub async fn run(mut self) {
        let data_plane = self.deps.data_plane.clone();
        let mut problems = data_plane.problems();
        let mut is_first_update = true;
        let mut next_tick = Instant::now();
        loop {
            let changes = tokio::select! {
                state_update = self.deps.replica.next() => {
                    let Some(state_update) = state_update else { return };
                    self.update(&state_update).await
                }
                () = sleep_until(next_tick), if self.table.needs_tick() => {
                    let retries = self.table.tick();
                    let changes = self.update_services(retries).await;
                    next_tick = Instant::now() + TICK_INTERVAL;
                    changes
                }
                () = sleep_until(self.next_address_check), if !self.machine_wide.is_empty() => {
                    let affected = self.check_machine_addresses().await;
                    self.update_services(affected).await
                }
                Ok(()) = problems.changed() => {
                    let current_problems = problems.borrow_and_update().clone();
                    self.report_problems(&current_problems);
                    continue;
                }
            };
            if is_first_update || !changes.services.is_empty() {
                data_plane
                    .update_restricted_services(changes.services, changes.restrictions)
                    .await;
            }
            let other_names = self.other_names.take_updates();
            data_plane.update_other_names(other_names).await;
            if is_first_update || !changes.names.is_empty() {
                data_plane.update_names(changes.names).await;
            }
            is_first_update = false;
        }
    }

    /// Computes the routes of all Services that the changes affect.
    async fn update(&mut self, state_update: &StateUpdate) -> Changes {
        let mut affected = self.services.update(state_update).await;
        for key in &affected {
            if self
                .services
                .get(key)
                .is_some_and(|one| uses_machine_addresses(one))
            {
                self.machine_wide.insert(key.clone());
            } else {
                self.machine_wide.remove(key);
            }
        }
        affected.extend(self.check_machine_addresses().await);
        let changed_slices = self.slices.update(state_update).await;
        let nodes = self.nodes.update(state_update).await;
        for key in &nodes {
            let node = self.nodes.get(key).map(|node| &**node);
            self.other_names.set_node(&key.name, node);
        }
        self.other_names.read_corefile(&state_update.view);
        for slice in changed_slices {
            let found = self.slices.get(&slice);
            let service = found.and_then(|found| found.service.as_deref());
            affected.extend(self.slice_index.assign(&slice, service));
            tokio::task::consume_budget().await;
        }
        if !nodes.is_empty() {
            affected.extend(self.update_location(nodes));
        }
        self.update_services(affected).await
    }

    /// Computes the routes and the environment variables of these Services, and reports those that exceed a limit.
    async fn update_services(&mut self, keys: impl IntoIterator<Item = ObjectKey>) -> Changes {
        let mut changes = Changes::default();
        let mut warnings = Vec::new();
        let mut have_links_changed = false;
        for key in table::in_turns(keys) {
            let service_link = self
                .services
                .get(&key)
                .and_then(|service| service_link(service));
            have_links_changed |= self.service_links.set(&key, service_link);
            warnings.extend(self.update_routes(&key, &mut changes));
            // One Service may have 200,000 backends.
            tokio::task::yield_now().await;
        }
        warnings.truncate(WARNINGS_MAX);
        for problem in &warnings {
            tracing::warn!("{problem}");
        }
        self.write_events("TooManyEndpoints", &warnings);
        if have_links_changed {
            let links = ServicesChanged(self.service_links.clone());
            self.deps.agent.do_send(links);
        }
        changes
    }

    /// Computes the routes of one Service, and adds the differences to `changes`. Returns a warning if the Service now
    /// exceeds a limit.
    fn update_routes(&mut self, key: &ObjectKey, changes: &mut Changes) -> Option<String> {
        let service = self.services.get(key);
        let slices = self.slice_index.slices_for(key);
        let slices: Vec<_> = slices
            .filter_map(|slice| self.slices.get(slice).map(|slice| &**slice))
            .collect();
        let spec = service.map(|service| &service.spec);
        let names_problem = self.other_names.set_service(key, spec, &slices);
        let naming = service.map(|service| service.metadata.naming.clone());
        self.other_names.set_naming(key, naming.unwrap_or_default());
        let health_check =
            service.and_then(|service| health_check_port(service, &slices, &self.location));
        self.health_checks.set(key, health_check);
        let free_backends = self.table.free_backends(key);
        let routes = service.map(|service| routes(service, &slices, &self.location, free_backends));
        let mut routes = routes.unwrap_or_default();
        self.table.limit_bindings(key, &mut routes);
        self.table.limit_memory(key, &mut routes);
        let dropped = routes.dropped_endpoints;
        let is_new_problem = dropped > 0 && self.table.dropped_endpoints(key) == 0;
        self.table.set(key, routes, changes);
        is_new_problem.then(|| {
            format!("Service {key} has too many endpoints, addresses or source ranges, alone or together with the other Services: {dropped} get no connections from this node")
        }).or(names_problem)
    }

    /// Updates the addresses that Services may not use, and this node's location (its zone and the nodes on its
    /// machine), after `nodes` have changed. Returns the Services whose routes must be computed again.
    fn update_location(&mut self, nodes: BTreeSet<ObjectKey>) -> Vec<ObjectKey> {
        let has_machine_changed = update_local_nodes(
            &mut self.location.nodes,
            &self.nodes,
            &nodes,
            &self.deps.node,
        );
        let mut have_addresses_changed = false;
        for key in nodes {
            let old = self.reserved.remove(&key).unwrap_or_default();
            let new = self.nodes.get(&key).map(|node| reserved_ports(node));
            let new_addresses = new.as_deref().unwrap_or_default();
            have_addresses_changed |= self.location.replace_reserved(&old, new_addresses);
            self.reserved.extend(new.map(|new| (key, new)));
        }
        have_addresses_changed |= self.update_own_nodes();
        let zone = self.own_zone();
        let has_location_changed = has_machine_changed || zone != self.location.zone;
        if !has_location_changed && !have_addresses_changed {
            return Vec::new();
        }
        self.location.zone = zone;
        // Each new node reserves more addresses. That only affects Services that have addresses outside the cluster.
        let is_affected = |Service { spec, .. }: &Service| {
            has_location_changed
                || spec.external_ips.is_some()
                || spec.type_.as_deref() == Some("LoadBalancer")
        };
        let services = self.services.iter();
        let affected = services.filter(|(_, service)| is_affected(service));
        affected.map(|(key, _)| key.clone()).collect()
    }

    /// Reads this node's addresses, and the labels of its machine's nodes. Returns whether they have changed.
    fn update_own_nodes(&mut self) -> bool {
        let node = |name: &String| self.nodes.get(&ObjectKey::new("", name));
        let labels = self
            .location
            .nodes
            .iter()
            .filter_map(node)
            .map(|node| ObjectMeta {
                labels: node.metadata.labels.clone(),
                ..ObjectMeta::default()
            });
        let labels: Vec<_> = labels.collect();
        let own_node = node(&self.deps.node).into_iter();
        let addresses: BTreeSet<_> = own_node.flat_map(|node| reported_addresses(node)).collect();
        let location = &mut self.location;
        let has_changed = labels != location.node_labels || addresses != location.node_addresses;
        (location.node_labels, location.node_addresses) = (labels, addresses);
        has_changed
    }

    /// Reads the machine's addresses, if that is due. Returns the Services whose routes must be computed again.
    async fn check_machine_addresses(&mut self) -> BTreeSet<ObjectKey> {
        if self.machine_wide.is_empty() || Instant::now() < self.next_address_check {
            return BTreeSet::new();
        }
        self.next_address_check = timers::deadline(ADDRESS_CHECK_INTERVAL);
        match self.deps.data_plane.machine_addresses().await {
            Some(addresses) if addresses != self.location.machine_addresses => {
                self.location.machine_addresses = addresses;
                self.machine_wide.clone()
            }
            _ => BTreeSet::new(),
        }
    }

    fn own_zone(&self) -> Option<String> {
        let key = ObjectKey::new("", &*self.deps.node);
        let own_node = self.nodes.get(&key);
        let labels = own_node.and_then(|node| node.metadata.labels.as_ref());
        labels.and_then(|labels| labels.get(ZONE_LABEL)).cloned()
    }

    /// Reports the data plane's problems.
    fn report_problems(&mut self, problems: &Problems) {
        for (part, problem) in problems {
            tracing::warn!(part, "a part of the pods' network does not work: {problem}");
        }
        if problems.is_empty() {
            tracing::info!("the pods' network works again");
        }
        let problems: Vec<_> = problems.values().cloned().collect();
        self.write_events("PodNetworkProblem", &problems);
    }

    /// Writes Events about this Node without waiting for the result. If an Event is lost, the message is still in the
    /// log.
    fn write_events(&mut self, reason: &str, messages: &[String]) {
        let key = ObjectKey::new("", &*self.deps.node);
        let Some(node) = self.nodes.get(&key).filter(|_| !messages.is_empty()) else {
            return;
        };
        let source = EventSource::core("kagero-service-proxy", "Node", &node.metadata);
        let (now, entropy) = (self.deps.clock.wall_time(), &mut self.deps.entropy);
        let requests = messages
            .iter()
            .map(|message| event(source, Level::Warning, reason, message, now, entropy));
        self.deps.submit.do_send(Submit(requests.collect()));
    }
}

/// An empty set of Nodes that keeps, and follows, only what this module reads.
pub(super) fn trimmed_nodes() -> Objects<Node> {
    let nodes = Objects::new("nodes").trimmed_by(trim_node);
    nodes.ignoring_other_fields()
}

/// Keeps the parts of a Node that this module reads: its identity, some labels, registration and addresses.
fn trim_node(node: &mut Node) {
    if let Some(labels) = &mut node.metadata.labels {
        labels.retain(|name, _| NODE_LABELS.contains(&name.as_str()));
    }
    if let Some(annotations) = &mut node.metadata.annotations {
        annotations
            .retain(|name, _| [CONTACT, INCARNATION, SERVES_INGRESS].contains(&name.as_str()));
    }
    node.spec = None;
    node.status = node.status.take().map(|status| NodeStatus {
        addresses: status.addresses,
        ..NodeStatus::default()
    });
}

/// The IP addresses in a Node's status.
fn reported_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten());
    all.filter_map(|address| address.address.parse().ok())
}

/// The addresses and ports of a node that no Service may use: the peer and API ports, the SSH port, the ports of the pod
/// network, and the Ingress ports while the node serves Ingresses. Without this list, any user who may write a Service of
/// type `LoadBalancer` could take over these ports on all nodes and break the cluster.
fn reserved_ports(node: &Node) -> Vec<(IpAddr, u16)> {
    let contact = read_registration(node).map(|(_, contact)| [contact.address, contact.api]);
    let contact = contact.into_iter().flatten();
    let listen_addresses: Vec<SocketAddr> = contact.filter_map(|text| text.parse().ok()).collect();
    let addresses = reported_addresses(node).chain(listen_addresses.iter().map(SocketAddr::ip));
    let mut ports: Vec<u16> = own_ports(node).collect();
    if serves_ingresses(&node.metadata) {
        ports.extend(INGRESS_PORTS.map(|port| port.number));
    }
    let all = addresses.flat_map(|address| ports.iter().map(move |port| (address, *port)));
    all.collect()
}

/// The data for a Service's environment variables in containers; `None` if the Service has no address.
fn service_link(service: &Service) -> Option<ServiceLink> {
    let address = service.spec.cluster_ip.clone();
    let port = |port: &ServicePort| LinkedPort {
        name: port.name.clone().unwrap_or_default(),
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
        port: port.port,
    };
    Some(ServiceLink {
        address: address.filter(|text| !text.is_empty() && text != HEADLESS)?,
        ports: service.spec.ports.iter().flatten().map(port).collect(),
    })
}

/// Updates `local`, the nodes on the machine of `node`, after some Nodes have `changed`. Returns whether it differs.
/// Nodes with the same address share a machine, as they do under `kagero dev`.
pub(super) fn update_local_nodes(
    local: &mut BTreeSet<String>,
    nodes: &Objects<Node>,
    changed: &BTreeSet<ObjectKey>,
    node: &str,
) -> bool {
    let address = |key: &ObjectKey| address_of(nodes.get(key)?, "InternalIP");
    let own_key = ObjectKey::new("", node);
    let own_address = address(&own_key);
    let all = changed.contains(&own_key).then(|| nodes.iter());
    let others = all.into_iter().flatten().map(|(key, _)| key);
    let mut differs = false;
    for key in changed.iter().chain(others).chain([&own_key]) {
        differs |= if *key == own_key || (own_address.is_some() && address(key) == own_address) {
            local.insert(key.name.clone())
        } else {
            local.remove(&key.name)
        };
    }
    differs
}
