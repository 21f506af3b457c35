//! [`PodNetwork`]: connects and disconnects the pods of one node.
//!
//! All state is stored in the kernel. A device's name contains the pod's address, and its alias contains the pod's id. Host
//! ports are elements of the node's nftables table. So if the process is killed at any point, the next process can find
//! everything that was set up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use rustix::io::Errno;

use crate::address::{FreeAddresses, IpFamily, Ranges, gateway, node_prefix_limits};
use crate::conntrack::Conntrack;
use crate::device_names::{VXLAN_DEVICE, WIREGUARD_DEVICE};
use crate::error::{
    AttachError, KernelError, NODE_NAME_BYTES_MAX, OpenError, POD_ID_BYTES_MAX, PublishError, Step,
};
use crate::firewall::{DNS_PORT, Firewall, Forwarding};
use crate::host_port::{Binding, HostPort, Protocol, ReservedPort, reserve_port};
use crate::kernel::errno;
use crate::links::{LOOPBACK_INDEX, Link, Links};
use crate::namespace::Namespace;
use crate::wiring::{Wiring, address_of_device, check_no_overlap, device_name, find_pods, pod_mtu};
use crate::{host_firewall, kernel, legacy_iptables, node_routes, overlay, policies, services};

/// The pods' network of one node.
///
/// All methods act on the network namespace in which `open` was called, even from other threads. Several nodes may share a
/// machine if each node has its own name and range. Two processes must not use the same node name.
///
/// A pod has an address in each of the node's ranges. Functions that take or return one address use the first range.
///
/// Invariants: every address is free or belongs to exactly one pod; a socket reserves every forwarded host port.
#[derive(Debug)]
pub struct PodNetwork {
    wiring: Wiring,
    state: Mutex<State>,
    /// Pods waiting to be detached by the next thread that locks `remover`.
    detach_queue: Mutex<BTreeSet<String>>,
    /// Removes devices, so that `state` is free while the kernel waits. It is locked before `state`.
    remover: Mutex<Links>,
}

#[derive(Debug)]
struct State {
    ranges: Ranges,
    links: Links,
    firewall: Firewall,
    conntrack: Conntrack,
    free_addresses: FreeAddresses,
    /// Each pod's address by its id.
    pods: BTreeMap<String, IpAddr>,
    /// The addresses of the pods that may access the cloud's metadata service.
    metadata_clients: BTreeSet<IpAddr>,
    /// The forwarded host ports, each with the socket that reserves it.
    forwardings: BTreeMap<Forwarding, Option<ReservedPort>>,
    /// The nftables generation (a change counter) at which the node's table was last found complete.
    generation: u32,
    /// The kernel settings that were restored, and not yet reported.
    restored_settings: BTreeSet<&'static str>,
}

impl PodNetwork {
    /// Prepares the machine for the pods of a node, and finds the pods that an earlier process attached.
    ///
    /// `ranges` are the node's `podCIDRs`; the second address of each becomes the pods' gateway. `node` distinguishes
    /// nodes on one machine. `underlay` is the IP family of the network between machines; it determines the size of the
    /// tunnel's headers.
    pub fn open(ranges: Ranges, node: &str, underlay: IpFamily) -> Result<Self, OpenError> {
        if !is_valid_name(node, NODE_NAME_BYTES_MAX) {
            return Err(OpenError::Name(node.to_owned()));
        }
        for range in ranges.all() {
            let (shortest, longest) = node_prefix_limits(range.family());
            if !(shortest..=longest).contains(&range.prefix()) {
                return Err(OpenError::Range(range));
            }
        }
        kernel::prepare(ranges)?;
        Self::open_prepared(ranges, node, underlay)
    }

    /// The part of [`Self::open`] that has no effect outside the calling thread's network namespace.
    pub(crate) fn open_prepared(
        ranges: Ranges,
        node: &str,
        underlay: IpFamily,
    ) -> Result<Self, OpenError> {
        let host = Namespace::current()
            .map_err(errno)
            .step("find the network namespace")?;
        let mut links = Links::open().step("open netlink")?;
        for range in ranges.all() {
            check_no_overlap(&mut links, range)?;
        }
        let wiring = Wiring {
            node: node.to_owned(),
            ranges,
            host,
            mtu: pod_mtu(&mut links, ranges, underlay)?,
        };
        wiring.add_gateways(&mut links)?;
        for range in ranges.all() {
            // Otherwise packets for a deleted pod would go to the internet, and their sender would get no error.
            let added = links.add_unreachable_route(range);
            added.step("refuse addresses without a pod")?;
        }
        let pods = find_pods(&mut links, ranges, node)?;
        let addresses: Vec<_> = pods.values().copied().collect();

        let mut firewall = Firewall::open(node, ranges).step("open nftables")?;
        let mut forwardings = firewall.forwardings().step("read nftables")?;
        let all_addresses: Vec<_> = addresses
            .iter()
            .flat_map(|pod| ranges.addresses(*pod))
            .collect();
        forwardings.retain(|forwarding| all_addresses.contains(&forwarding.address));
        let mut metadata_clients = firewall.metadata_clients().step("read nftables")?;
        metadata_clients.retain(|pod| addresses.contains(pod));
        firewall
            .load(&addresses, &metadata_clients, &forwardings)
            .step("write nftables")?;
        firewall
            .add_accept_rules()
            .step("accept pods in iptables' chain FORWARD")?;
        ranges
            .families()
            .for_each(legacy_iptables::add_accept_rules);
        let generation = firewall.generation().step("read nftables")?;
        let mut state = State {
            ranges,
            links,
            firewall,
            conntrack: Conntrack::open().step("open connection tracking")?,
            free_addresses: FreeAddresses::new(ranges.pod_range(), &addresses),
            pods,
            metadata_clients: metadata_clients.into_iter().collect(),
            forwardings: forwardings.into_iter().map(reserve_again).collect(),
            generation,
            restored_settings: BTreeSet::new(),
        };
        state.redirect_udp_clients()?;
        Ok(Self {
            wiring,
            state: Mutex::new(state),
            detach_queue: Mutex::default(),
            remover: Mutex::new(Links::open().step("open netlink")?),
        })
    }

    /// The ranges of the pods' addresses.
    pub fn ranges(&self) -> Ranges {
        self.wiring.ranges
    }

    /// The node's own address in the first range. Pods use it as their gateway, and their DNS server may listen there.
    pub fn gateway(&self) -> IpAddr {
        gateway(self.ranges().first())
    }

    /// Given the address of a pod or of the gateway in the first range, returns its addresses in all ranges, in order.
    pub fn addresses(&self, first: IpAddr) -> Vec<IpAddr> {
        self.ranges().addresses(first).collect()
    }

    /// The pods' MTU in bytes: the MTU of the node's network minus the overlay's headers.
    pub fn mtu(&self) -> u32 {
        self.wiring.mtu
    }

    /// Maps the id of each attached pod to its address. This includes pods that an earlier process attached. The caller
    /// must [detach](Self::detach) the pods that no longer run.
    pub fn pods(&self) -> BTreeMap<String, IpAddr> {
        self.state().pods.clone()
    }

    /// Gives new pods these addresses only when no other is free, because clients may still take them for earlier pods.
    pub fn postpone(&self, addresses: &[IpAddr]) {
        self.state().free_addresses.postpone(addresses);
    }

    /// Connects a pod: afterwards its network namespace has loopback, `eth0` with its addresses, and routes. Returns
    /// the pod's address in the first range.
    ///
    /// `namespace` is a file such as `/proc/PID/ns/net`, or a mount of such a file. `requested` is a free address that
    /// the pod must get. Attaching a pod again is allowed. The pod then keeps its address, even if its namespace is
    /// new.
    pub fn attach(
        &self,
        namespace: &Path,
        pod: &str,
        requested: Option<IpAddr>,
    ) -> Result<IpAddr, AttachError> {
        if !is_valid_name(pod, POD_ID_BYTES_MAX) {
            return Err(AttachError::Id(pod.to_owned()));
        }
        let to_error = |source| AttachError::Namespace {
            path: namespace.to_owned(),
            source,
        };
        let netns = Namespace::open(namespace).map_err(to_error)?;
        if netns.is_same_as(&self.wiring.host).map_err(to_error)? {
            return Err(AttachError::HostNamespace(namespace.to_owned()));
        }
        let mut pod_links = netns
            .run_inside(Links::open)
            .map_err(to_error)?
            .step("open netlink in the pod")?;

        let mut state = self.state();
        state.load_if_missing()?;
        let current = state.pods.get(pod).copied();
        if let Some(address) = current.filter(|old| requested.is_none_or(|new| new == *old)) {
            self.wiring
                .connect(&mut state.links, &netns, &mut pod_links, pod, address)?;
            return Ok(address);
        }
        if current.is_some() {
            state.remove_pods(&BTreeSet::from([pod.to_owned()]))?;
        }
        let address = self.connect_new_pod(&mut state, &netns, &mut pod_links, pod, requested)?;
        state.pods.insert(pod.to_owned(), address);
        Ok(address)
    }

    /// Finds a free address that no pod of another node uses, and connects the pod.
    fn connect_new_pod(
        &self,
        state: &mut State,
        netns: &Namespace,
        pod_links: &mut Links,
        pod: &str,
        requested: Option<IpAddr>,
    ) -> Result<IpAddr, AttachError> {
        let range = self.ranges().pod_range();
        let mut used_elsewhere = Vec::new();
        let address = loop {
            let address = match requested {
                Some(address) if state.free_addresses.take_specific(address) => address,
                Some(address) => {
                    break Err(AttachError::NotFree { address, range });
                }
                None => match state.free_addresses.take() {
                    Some(address) => address,
                    None => break Err(AttachError::Full(range)),
                },
            };
            // An earlier node may have had this range, and its pods may still run.
            let device = state
                .links
                .find(&device_name(self.ranges(), address))
                .step("look for the pod's device")?;
            if device.is_none() {
                break Ok(address);
            }
            used_elsewhere.push(address);
            if requested.is_some() {
                break Err(AttachError::NotFree { address, range });
            }
        };
        for address in used_elsewhere {
            state.free_addresses.release(address);
        }
        let address = address?;
        // Another cluster's node with the same range may have removed the gateway address.
        self.wiring.add_gateways(&mut state.links)?;
        let connected = state
            .firewall
            .add_pod(address)
            .step("write nftables")
            .map_err(AttachError::from);
        let connected = connected.and_then(|()| {
            self.wiring
                .connect(&mut state.links, netns, pod_links, pod, address)
        });
        if let Err(error) = connected {
            state.clean_up(address);
            return Err(error);
        }
        Ok(address)
    }

    /// Lets the attached pod with this `namespace` find the node's DNS server at 127.0.0.11 too. Linux cannot lead from
    /// there to an IPv6 address, so this does nothing if the first range is of that family.
    pub fn add_docker_dns(&self, namespace: &Path) -> Result<(), AttachError> {
        let gateway = self.gateway();
        if gateway.is_ipv6() {
            return Ok(());
        }
        let added = Namespace::open(namespace)
            .and_then(|netns| netns.run_inside(|| crate::docker_dns::lead_to(gateway)));
        Ok(added.map_err(|source| AttachError::Namespace {
            path: namespace.to_owned(),
            source,
        })??)
    }

    /// Allows or denies a pod access to the cloud's metadata service, which hands out the machine's identity. Denied by default.
    pub fn set_metadata_access(&self, pod: &str, is_allowed: bool) -> Result<(), KernelError> {
        let mut state = self.state();
        let address = state.pods.get(pod).copied();
        let Some(address) = address.filter(|ip| state.metadata_clients.contains(ip) != is_allowed)
        else {
            return Ok(());
        };
        state.load_if_missing()?;
        let changed = state.firewall.set_metadata_access(address, is_allowed);
        changed.step("write nftables")?;
        if is_allowed {
            state.metadata_clients.insert(address);
        } else {
            state.metadata_clients.remove(&address);
        }
        Ok(())
    }

    /// Replaces all host ports of a pod. Changes nothing if it fails.
    pub fn publish(&self, pod: &str, ports: &[HostPort]) -> Result<(), PublishError> {
        let mut state = self.state();
        let address = *state
            .pods
            .get(pod)
            .ok_or_else(|| PublishError::NotAttached(pod.to_owned()))?;
        state.load_if_missing()?;
        let wanted = to_forwardings(ports, &self.addresses(address))?;
        let previous = state.forwardings_of(address);
        let removed: Vec<_> = previous.difference(&wanted).copied().collect();
        let added: Vec<_> = wanted.difference(&previous).copied().collect();

        // If a host port is only forwarded to a different pod port, the host port is already reserved.
        let is_reserved =
            |new: &Forwarding| removed.iter().any(|old| old.host_key() == new.host_key());
        let mut reservations = BTreeMap::new();
        for forwarding in &added {
            let socket = if is_reserved(forwarding) {
                None
            } else {
                self.reserve_port(forwarding.host_key())?
            };
            reservations.insert(*forwarding, socket);
        }
        state
            .firewall
            .update_forwardings(&removed, &added)
            .step("write nftables")?;
        for old in &removed {
            let socket = state.forwardings.remove(old).flatten();
            let key = old.host_key();
            let successor = reservations
                .iter_mut()
                .find(|(new, _)| new.host_key() == key);
            if let Some((_, successor_socket)) = successor {
                *successor_socket = socket;
            }
        }
        state.forwardings.append(&mut reservations);
        state.delete_flows(&removed)?;
        if added
            .iter()
            .any(|new| new.binding.protocol == Protocol::Udp)
        {
            state.redirect_udp_clients()?;
        }
        Ok(())
    }

    /// Reserves a port in the host's network namespace, even if the calling thread is in another namespace.
    fn reserve_port(
        &self,
        (binding, family): (Binding, IpFamily),
    ) -> Result<Option<ReservedPort>, PublishError> {
        let result = self
            .wiring
            .host
            .run_inside(|| reserve_port(binding, family))
            .map_err(errno)
            .and_then(|result| result);
        result.map_err(|reason| match reason {
            Errno::ADDRINUSE => PublishError::PortInUse(binding),
            Errno::ADDRNOTAVAIL => PublishError::NoSuchAddress(binding),
            reason => KernelError {
                step: "take the port on the host",
                reason,
            }
            .into(),
        })
    }

    /// Removes a pod's device, routes and host ports. Its address goes to the end of the free list. Succeeds if the pod
    /// or its namespace no longer exists.
    ///
    /// The kernel takes 10 to 100 ms to remove one device, and hardly longer for a hundred at once. So concurrent calls
    /// are batched: the next thread that gets the lock detaches the pods of all waiting threads.
    pub fn detach(&self, pod: &str) -> Result<(), KernelError> {
        if !self.state().pods.contains_key(pod) {
            return Ok(());
        }
        self.detach_queue().insert(pod.to_owned());
        let mut remover = self.remover.lock().expect("no lock holder panics");
        // A thread whose pod was in an earlier batch must not begin the next: all others of its batch would wait.
        if self.detach_queue().contains(pod) {
            let batch = std::mem::take(&mut *self.detach_queue());
            let device_of = |pod| Some(device_name(self.ranges(), *self.state().pods.get(pod)?));
            let devices: Vec<_> = batch.iter().filter_map(device_of).collect();
            let removed = remover.remove_all(&devices).step("remove the pod's device");
            let detached = removed.and_then(|()| self.state().remove_pods(&batch));
            if batch.len() == 1 {
                return detached;
            }
        }
        // If the batch failed, each thread retries its own pod here and so gets its own result.
        self.state().remove_pods(&BTreeSet::from([pod.to_owned()]))
    }

    /// Restores our rules, the gateway's address and the kernel's settings if another program has changed them. Returns
    /// true if something was missing. Call this every two seconds.
    ///
    /// The rules are removed by `nft flush ruleset`, a restart of `nftables.service`, `firewalld --reload` and `ufw enable`.
    /// The address is removed by `ip addr flush dev lo`. Package upgrades apply the files in `sysctl.d` again.
    pub fn repair(&self) -> Result<bool, KernelError> {
        // A failure of one must not prevent the other.
        let (rules, settings) = (self.repair_rules(), self.repair_settings());
        Ok(rules? | settings?)
    }

    /// The names of the forwarding settings that [`Self::repair`] has switched on since the last call.
    pub fn take_restored_settings(&self) -> BTreeSet<&'static str> {
        std::mem::take(&mut self.state().restored_settings)
    }

    fn repair_settings(&self) -> Result<bool, KernelError> {
        let ranges = self.ranges();
        let restored = self
            .wiring
            .host
            .run_here_or_inside(|| kernel::restore(ranges));
        let restored = restored
            .map_err(errno)
            .step("enter the host's network namespace")??;
        self.state().restored_settings.extend(&restored);
        Ok(!restored.is_empty())
    }

    fn repair_rules(&self) -> Result<bool, KernelError> {
        let state = &mut *self.state();
        let pods = state.pods.values().copied();
        let was_gateway_lost = self.wiring.restore_gateways(&mut state.links, pods)?;
        if state.firewall.generation().step("read nftables")? == state.generation {
            return Ok(was_gateway_lost);
        }
        let was_table_lost = state.load_if_missing()?;
        let were_rules_lost = state
            .firewall
            .add_accept_rules()
            .step("accept pods in iptables' chain FORWARD")?;
        state.generation = state.firewall.generation().step("read nftables")?;
        Ok(was_gateway_lost || was_table_lost || were_rules_lost)
    }

    /// Removes this node's whole network from the machine. Use it when the node will not run again.
    pub fn remove(self) -> Result<(), KernelError> {
        let state = &mut *self.state();
        let devices = device_names(state.ranges, state.pods.values());
        let removed = state.links.remove_all(&devices);
        removed.step("remove the pods' devices")?;
        // A node of another cluster may have the same range on this machine.
        let links = state.links.list().step("list devices")?;
        let is_in_range = |link: &Link| address_of_device(self.ranges(), &link.name).is_some();
        if !links.iter().any(is_in_range) {
            for range in self.ranges().all() {
                node_routes::remove_plain_routes(&mut state.links, gateway(range))?;
                let removed = state.links.remove_address(LOOPBACK_INDEX, gateway(range));
                removed.step("give the gateway's address back")?;
                let removed = state.links.remove_unreachable_route(range);
                removed.step("remove the range's route")?;
            }
        }
        state.firewall.remove().step("write nftables")?;
        let is_shared = state.firewall.has_other_nodes().step("read nftables")?;
        if is_shared {
            return Ok(());
        }
        // The kernel removes the route to Services along with the gateway's address (IPv4) or the device (IPv6).
        for device in [VXLAN_DEVICE, WIREGUARD_DEVICE, services::DEVICE] {
            let removed = state.links.remove(device);
            removed.step("remove a device that all nodes share")?;
        }
        for family in kernel::supported_families() {
            for table in [
                services::TABLE,
                overlay::TABLE,
                node_routes::TABLE,
                policies::TABLE,
                host_firewall::TABLE,
            ] {
                let removed = state.firewall.remove_table(family, table);
                removed.step("write nftables")?;
            }
            let removed = self
                .wiring
                .host
                .run_inside(|| legacy_iptables::remove_accept_rules(family));
            removed
                .map_err(errno)
                .step("enter the host's network namespace")?;
            let restored = state.firewall.remove_accept_rules(family);
            restored.step("restore iptables' chain FORWARD")?;
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no lock holder panics")
    }

    fn detach_queue(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.detach_queue.lock().expect("no lock holder panics")
    }
}

impl State {
    /// Loads the node's table again if another program has removed it. Returns true if the table was missing.
    fn load_if_missing(&mut self) -> Result<bool, KernelError> {
        if self.firewall.is_loaded().step("read nftables")? {
            return Ok(false);
        }
        let pods: Vec<_> = self.pods.values().copied().collect();
        let forwardings: Vec<_> = self.forwardings.keys().copied().collect();
        let metadata_clients: Vec<_> = self.metadata_clients.iter().copied().collect();
        self.firewall
            .load(&pods, &metadata_clients, &forwardings)
            .step("write nftables")?;
        self.redirect_udp_clients()?;
        Ok(true)
    }

    /// Ends the UDP flows to host ports and to the DNS server that began without the table's rule. A client that keeps
    /// its socket would otherwise never reach the server.
    fn redirect_udp_clients(&mut self) -> Result<(), KernelError> {
        let dns = (gateway(self.ranges.first()), DNS_PORT);
        let ports: BTreeSet<_> = self.forwardings.keys().map(Forwarding::host_key).collect();
        for family in self.ranges.families() {
            let deleted = self.conntrack.delete_udp_flows(family, |flow, bindings| {
                let is_host_port = bindings.iter().any(|one| ports.contains(&(*one, family)));
                !flow.is_translated() && (is_host_port || flow.original_destination == dns)
            });
            deleted.step("end the UDP flows that no rule has translated")?;
        }
        Ok(())
    }

    /// Removes the devices, rules and addresses of these pods. Unknown pods are ignored.
    fn remove_pods(&mut self, pods: &BTreeSet<String>) -> Result<(), KernelError> {
        let addresses: Vec<_> = pods
            .iter()
            .filter_map(|pod| self.pods.get(pod).copied())
            .collect();
        if addresses.is_empty() {
            return Ok(());
        }
        self.load_if_missing()?;
        let devices = device_names(self.ranges, addresses.iter());
        self.links
            .remove_all(&devices)
            .step("remove the pod's device")?;
        let forwardings: Vec<_> = addresses
            .iter()
            .flat_map(|address| self.forwardings_of(*address))
            .collect();
        self.firewall
            .remove_pods(&addresses, &forwardings)
            .step("write nftables")?;
        for address in &addresses {
            if self.metadata_clients.contains(address) {
                let changed = self.firewall.set_metadata_access(*address, false);
                changed.step("write nftables")?;
                self.metadata_clients.remove(address);
            }
        }
        self.forwardings
            .retain(|forwarding, _| !forwardings.contains(forwarding));
        self.pods.retain(|pod, _| !pods.contains(pod));
        for address in addresses {
            self.free_addresses.release(address);
        }
        // Otherwise the next pod with this address would receive packets from old clients of a UDP host port.
        self.delete_flows(&forwardings)
    }

    /// Deletes the tracked UDP flows of removed host ports. TCP is skipped, because scanning all connections takes the kernel
    /// about 10 ms, and a TCP client notices by itself that its server is gone.
    fn delete_flows(&mut self, removed: &[Forwarding]) -> Result<(), KernelError> {
        let udp_ports = removed
            .iter()
            .filter(|entry| entry.binding.protocol == Protocol::Udp);
        let addresses: BTreeSet<_> = udp_ports.map(|entry| entry.address).collect();
        for address in addresses {
            self.conntrack
                .delete_udp_flows_to(address)
                .step("end the flows of removed ports")?;
        }
        Ok(())
    }

    /// Undoes the steps of a failed `attach`. Logs a warning if undoing a step fails too.
    fn clean_up(&mut self, address: IpAddr) {
        let device = device_name(self.ranges, address);
        let results = [
            self.links.remove(&device).step("remove the pod's device"),
            self.firewall
                .remove_pods(&[address], &[])
                .step("write nftables"),
        ];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!(%address, %error, "cannot clean up after a failed attempt to connect a pod");
        }
        self.free_addresses.release(address);
    }

    fn forwardings_of(&self, address: IpAddr) -> BTreeSet<Forwarding> {
        self.forwardings
            .keys()
            .filter(|entry| self.ranges.addresses(address).any(|ip| ip == entry.address))
            .copied()
            .collect()
    }
}

/// Pairs each host port with the pod's address of the same IP family. A host port without `hostIP` is paired with all
/// of the pod's addresses. `0.0.0.0` and `::` stand for all host addresses of one family.
fn to_forwardings(
    ports: &[HostPort],
    pod: &[IpAddr],
) -> Result<BTreeSet<Forwarding>, PublishError> {
    let mut all = BTreeSet::new();
    for &HostPort { host, pod_port } in ports {
        let in_family = |pod_ip: &&IpAddr| {
            host.address
                .is_none_or(|host| IpFamily::of(host).has(**pod_ip))
        };
        if !pod.iter().any(|pod_ip| in_family(&pod_ip)) {
            return Err(PublishError::OtherFamily(host));
        }
        if host.address == Some(Ipv6Addr::LOCALHOST.into()) {
            return Err(PublishError::Ipv6Loopback(host));
        }
        let binding = Binding {
            address: host.address.filter(|address| !address.is_unspecified()),
            ..host
        };
        all.extend(pod.iter().filter(in_family).map(|&address| Forwarding {
            binding,
            address,
            port: pod_port,
        }));
    }
    Ok(all)
}

/// Reserves a host port again after a restart. If another program took it meanwhile, the pod still keeps the port.
fn reserve_again(forwarding: Forwarding) -> (Forwarding, Option<ReservedPort>) {
    let (binding, family) = forwarding.host_key();
    let result = reserve_port(binding, family);
    if let Err(error) = &result {
        tracing::warn!(port = %binding, %error, "a pod's host port is also used by a program of the host, which gets no packets");
    }
    (forwarding, result.ok().flatten())
}

fn device_names<'a>(ranges: Ranges, pods: impl Iterator<Item = &'a IpAddr>) -> Vec<String> {
    pods.map(|pod| device_name(ranges, *pod)).collect()
}

fn is_valid_name(text: &str, bytes_max: usize) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=bytes_max).contains(&text.len()) && text.bytes().all(allowed)
}
