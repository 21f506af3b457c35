//! Connects one pod to the host with a veth (a pair of virtual Ethernet devices), and sets addresses and routes at both
//! ends.
//!
//! There is no bridge. The host has a route to each pod address, so a connection between two pods of a node passes the
//! same rules as any other connection. The host's end of the veth identifies the pod: the device's name contains the
//! pod's address, and the device's alias names the node and the pod.
//!
//! A dual-stack pod has two addresses. This module identifies a pod by the first address, see [`Ranges`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsFd;

use rustix::io::Errno;

use crate::address::{IpFamily, Range, Ranges, gateway, octets, to_bits};
use crate::device_names::{DEVICE_PREFIX, POD_DEVICE_PREFIX};
use crate::error::{AttachError, KernelError, OpenError, Step};
use crate::kernel::{errno, restrict_pod_ipv6};
use crate::links::{
    LOOPBACK_INDEX, Link, LinkAddress, Links, ROUTE_LOCALNET, RP_FILTER, Route, Veth,
};
use crate::namespace::Namespace;

/// The name of the veth's end inside the pod.
pub const POD_INTERFACE: &str = "eth0";
/// The largest MTU assumed for the network between nodes (the underlay). Some clouds' gateways drop longer packets.
const UNDERLAY_MTU_MAX: u32 = 1500;
/// The packet size that every IPv4 host must accept (RFC 791).
const IPV4_MTU_MIN: u32 = 576;
/// The minimum MTU of IPv6 (RFC 8200).
const IPV6_MTU_MIN: u32 = 1280;
/// The gateway's Ethernet address. It can be the same for all pods, because no two pods share a link.
const GATEWAY_LINK_ADDRESS: LinkAddress = [0x0a, 0x58, 0, 0, 0, 1];

/// Connects pods to the host, with the settings that all pods of a node share.
#[derive(Debug)]
pub struct Wiring {
    /// The node's name, which is written into each device's alias.
    pub node: String,
    /// The address ranges of the node's pods.
    pub ranges: Ranges,
    /// The node's own network namespace.
    pub host: Namespace,
    /// The pods' MTU in bytes.
    pub mtu: u32,
}

impl Wiring {
    /// Connects the pod to the host. Creates the veth, addresses and routes if they are missing.
    pub fn connect(
        &self,
        host: &mut Links,
        pod_namespace: &Namespace,
        pod_links: &mut Links,
        pod: &str,
        address: IpAddr,
    ) -> Result<(), AttachError> {
        let name = device_name(self.ranges, address);
        let host_end = host.find(&name).step("look for the pod's device")?;
        let eth0 = pod_links.find(POD_INTERFACE).step("look for eth0")?;
        let is_connected = host_end
            .zip(eth0)
            .is_some_and(|(host_end, eth0)| eth0.peer == Some(host_end.index));
        if !is_connected {
            host.remove(&name).step("remove the dead pod's device")?;
            let veth = Veth {
                name: &name,
                address: GATEWAY_LINK_ADDRESS,
                peer_name: POD_INTERFACE,
                peer_address: pod_link_address(address),
                peer_namespace: pod_namespace.file().as_fd(),
                mtu: self.mtu,
            };
            host.create_veth(&veth).step("create the pod's device")?;
        }
        let has_ipv6 = self.ranges.of(IpFamily::V6).is_some();
        let restrict_result = self
            .host
            .run_here_or_inside(|| restrict_pod_ipv6(&name, has_ipv6));
        restrict_result
            .map_err(errno)
            .step("enter the host's network namespace")??;
        self.set_up_host_end(host, &name, pod, address)?;
        self.set_up_pod_end(pod_links, address)?;
        Ok(())
    }

    fn set_up_host_end(
        &self,
        host: &mut Links,
        name: &str,
        pod: &str,
        address: IpAddr,
    ) -> Result<(), KernelError> {
        let device = device_index(host, name)?;
        let alias = format!("kagero {} {pod}", self.node);
        // Strict `rp_filter` keeps a pod from forging its source address. For IPv6, a rule in `firewall.rs` does that.
        // `route_localnet` lets `localhost:PORT` on the host reach the pod.
        let settings = [(RP_FILTER, 1), (ROUTE_LOCALNET, 1)];
        host.bring_up(device, Some(&alias), &settings)
            .step("switch the pod's device on")?;
        self.add_routes(host, device, address)
    }

    /// Each range's gateway, with the pod's address in that range.
    fn gateways_and_addresses(&self, pod: IpAddr) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        self.ranges
            .all()
            .map(gateway)
            .zip(self.ranges.addresses(pod))
    }

    fn add_routes(&self, host: &mut Links, device: u32, pod: IpAddr) -> Result<(), KernelError> {
        for (gateway, address) in self.gateways_and_addresses(pod) {
            if address.is_ipv6() {
                // The host cannot use neighbour discovery, because the device has no link-local address.
                host.add_neighbour(device, address, pod_link_address(pod))
                    .step("tell the host the pod's Ethernet address")?;
            }
            let route = Route {
                source: Some(gateway),
                ..Route::direct(Range::single(address), device)
            };
            host.add_route(&route).step("add the route to the pod")?;
        }
        Ok(())
    }

    /// Adds the gateway addresses to the host. Returns true if at least one address was missing.
    pub fn add_gateways(&self, host: &mut Links) -> Result<bool, KernelError> {
        let mut was_missing = false;
        for range in self.ranges.all() {
            let added = host.add_address(LOOPBACK_INDEX, gateway(range));
            was_missing |= added.step("take the gateway's address")?;
        }
        Ok(was_missing)
    }

    /// Restores the gateway addresses. Also restores the routes to `pods`, because the kernel deletes or changes these
    /// routes when a gateway address is removed. Returns true if at least one address was missing.
    pub fn restore_gateways(
        &self,
        host: &mut Links,
        pods: impl Iterator<Item = IpAddr>,
    ) -> Result<bool, KernelError> {
        if !self.add_gateways(host)? {
            return Ok(false);
        }
        for address in pods {
            let device = host.find(&device_name(self.ranges, address));
            // Without a device the pod is gone, and will be detached.
            if let Some(device) = device.step("look for the pod's device")? {
                self.add_routes(host, device.index, address)?;
            }
        }
        Ok(true)
    }

    fn set_up_pod_end(&self, pod: &mut Links, first_address: IpAddr) -> Result<(), KernelError> {
        pod.bring_up(LOOPBACK_INDEX, None, &[])
            .step("switch the pod's loopback on")?;
        let device = device_index(pod, POD_INTERFACE)?;
        pod.bring_up(device, None, &[]).step("switch eth0 on")?;
        for (gateway, address) in self.gateways_and_addresses(first_address) {
            pod.add_address(device, address)
                .step("give the pod its address")?;
            // Add a static neighbour entry. The gateway's address is on the host's loopback device, so the host does
            // not answer neighbour queries for that address in IPv6, nor in IPv4 if `arp_ignore` is set.
            pod.add_neighbour(device, gateway, GATEWAY_LINK_ADDRESS)
                .step("tell the pod its gateway")?;
            pod.add_route(&Route::direct(Range::single(gateway), device))
                .step("add the pod's route to its gateway")?;
            let route = Route {
                gateway: Some(gateway),
                ..Route::direct(Range::whole_family(IpFamily::of(gateway)), device)
            };
            pod.add_route(&route).step("add the pod's default route")?;
        }
        Ok(())
    }
}

/// Checks an address range for pods or Services. Fails if the range overlaps a route of this machine. Changes nothing,
/// and needs no privileges.
pub fn check_range(range: Range) -> Result<(), OpenError> {
    check_no_overlap(&mut Links::open().step("open netlink")?, range)
}

/// Fails if the range overlaps a route that Kagero did not create.
pub fn check_no_overlap(links: &mut Links, range: Range) -> Result<(), OpenError> {
    for (route, device) in routes_with_devices(links, range.family())? {
        // Routes that earlier Kagero processes left do not count. They lead to Services, to an IPv6 gateway, or to
        // other machines' pods.
        let is_from_gateway = route.source.is_some_and(|source| range.contains(source));
        let is_route_to_other_node = route.gateway.is_some() && is_from_gateway;
        let route = route.destination;
        let is_range_or_one_address =
            route == range || route.prefix() == range.family().address_bytes() * 8;
        let is_on_loopback = device.index == LOOPBACK_INDEX && is_range_or_one_address;
        let is_ours =
            device.name.starts_with(DEVICE_PREFIX) || is_on_loopback || is_route_to_other_node;
        if route.overlaps(range) && !is_default_route(route) && !is_ours {
            let device = device.name;
            return Err(OpenError::Overlaps {
                range,
                route,
                device,
            });
        }
    }
    Ok(())
}

/// The pods' MTU in bytes: the MTU of the default route minus the headers of the overlay (the VXLAN tunnel between
/// nodes).
pub fn pod_mtu(links: &mut Links, ranges: Ranges, underlay: IpFamily) -> Result<u32, OpenError> {
    // The IP header, plus 8 bytes each for the UDP and VXLAN headers.
    let header_bytes = match underlay {
        IpFamily::V4 => 20 + 16,
        IpFamily::V6 => 40 + 16,
    };
    let underlay_mtu = find_assumed_mtu(links, ranges, underlay)?.bytes;
    let needed = IPV6_MTU_MIN + header_bytes;
    if ranges.of(IpFamily::V6).is_some() && underlay_mtu < needed {
        return Err(OpenError::Mtu {
            found: underlay_mtu,
            needed,
        });
    }
    Ok(underlay_mtu.max(IPV4_MTU_MIN) - header_bytes)
}

/// The size of the largest packets that a node expects to reach other machines.
#[derive(Clone, Debug)]
pub struct AssumedMtu {
    /// The size, with the IP header.
    pub bytes: u32,
    /// The device whose MTU decides the size; `None` without a default route.
    pub device: Option<String>,
}

/// The MTU that a node would assume on this machine. Fails if it is too small for `ranges`. Changes nothing.
pub fn assumed_mtu(ranges: Ranges, underlay: IpFamily) -> Result<AssumedMtu, OpenError> {
    let mut links = Links::open().step("open netlink")?;
    pod_mtu(&mut links, ranges, underlay)?;
    Ok(find_assumed_mtu(&mut links, ranges, underlay)?)
}

fn find_assumed_mtu(
    links: &mut Links,
    ranges: Ranges,
    underlay: IpFamily,
) -> Result<AssumedMtu, KernelError> {
    let mut routes = Vec::new();
    for family in ranges.families().chain([underlay]) {
        routes.extend(routes_with_devices(links, family)?);
    }
    routes.retain(|(route, _)| is_default_route(route.destination));
    let narrowest = routes
        .iter()
        .map(|(_, device)| device)
        .min_by_key(|device| device.mtu);
    Ok(AssumedMtu {
        bytes: narrowest.map_or(UNDERLAY_MTU_MAX, |device| device.mtu.min(UNDERLAY_MTU_MAX)),
        device: narrowest.map(|device| device.name.clone()),
    })
}

/// The name of the device by which this machine reaches an address; `None` without a route.
pub fn device_towards(address: IpAddr) -> Result<Option<String>, KernelError> {
    let mut links = Links::open().step("open netlink")?;
    let mut routes = routes_with_devices(&mut links, IpFamily::of(address))?;
    routes.retain(|(route, _)| route.destination.contains(address));
    let best = routes
        .into_iter()
        .min_by_key(|(route, _)| route.destination.host_bits());
    Ok(best.map(|(_, device)| device.name))
}

/// Each route, with the device through which it leads.
fn routes_with_devices(
    links: &mut Links,
    family: IpFamily,
) -> Result<Vec<(Route, Link)>, KernelError> {
    let devices = links.list().step("list devices")?;
    let routes = links.routes(family).step("list routes")?;
    let with_device = |route: Route| {
        let device = devices.iter().find(|device| device.index == route.device)?;
        Some((route, device.clone()))
    };
    Ok(routes.into_iter().filter_map(with_device).collect())
}

/// Whether a route leads to the internet. This includes the two `/1` routes with which VPNs override the default route.
fn is_default_route(destination: Range) -> bool {
    destination.prefix() <= 1
}

/// Returns the address of each of this node's pods, keyed by pod id. Also removes two kinds of devices:
///
/// - Devices without an alias. Such a device remains if a process is killed while it attaches a pod.
/// - Devices from an earlier range of this node. Their addresses may now belong to another node's pods.
pub fn find_pods(
    links: &mut Links,
    ranges: Ranges,
    node: &str,
) -> Result<BTreeMap<String, IpAddr>, KernelError> {
    let mut pods = BTreeMap::new();
    for Link { name, alias, .. } in links.list().step("list devices")? {
        if !name.starts_with(POD_DEVICE_PREFIX) {
            continue;
        }
        let owner = alias
            .as_deref()
            .and_then(|alias| alias.strip_prefix("kagero ")?.split_once(' '));
        match (owner, address_of_device(ranges, &name)) {
            (Some((owner, pod)), Some(address)) if owner == node => {
                pods.insert(pod.to_owned(), address);
            }
            (Some((owner, _)), None) if owner == node => {
                links.remove(&name).step("remove an earlier pod's device")?;
            }
            (None, Some(_)) => {
                links.remove(&name).step("remove a half-made device")?;
            }
            _ => {} // the device belongs to another node
        }
    }
    Ok(pods)
}

/// The name of the host's end of a pod's veth, e.g. `kgp0a2a0102` for 10.42.1.2. The kernel refuses duplicate device
/// names, so two pods cannot get the same address.
///
/// An IPv6 address is too long for a name. For an IPv6-only pod, the name contains the address's hash (FNV-1a) and the
/// address's last 16 bits.
pub fn device_name(ranges: Ranges, pod: IpAddr) -> String {
    if let Some(ipv4) = ranges.addresses(pod).find(IpAddr::is_ipv4) {
        return format!("{POD_DEVICE_PREFIX}{:08x}", to_bits(ipv4));
    }
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = octets(pod).into_iter().fold(0x811c_9dc5, mix);
    format!("{POD_DEVICE_PREFIX}{hash:08x}{:04x}", to_bits(pod) as u16)
}

/// The reverse of [`device_name`]: the pod's address, or `None` if the name belongs to no address in `ranges`.
pub fn address_of_device(ranges: Ranges, name: &str) -> Option<IpAddr> {
    let name_suffix = u128::from_str_radix(name.strip_prefix(POD_DEVICE_PREFIX)?, 16).ok()?;
    let pod = ranges.pod_range().at(name_suffix);
    (device_name(ranges, pod) == name).then_some(pod)
}

/// A locally administered Ethernet address. As in the CNI plugins, it is derived from the IP address, so a recreated
/// pod keeps its Ethernet address.
fn pod_link_address(address: IpAddr) -> LinkAddress {
    let [a, b, c, d] = (to_bits(address) as u32).to_be_bytes();
    [0x0a, 0x58, a, b, c, d]
}

/// The index of a device that must exist.
pub fn device_index(links: &mut Links, name: &str) -> Result<u32, KernelError> {
    let link = links.find(name).and_then(|link| link.ok_or(Errno::NODEV));
    link.map(|link| link.index)
        .step("find a device of the pods' network")
}
