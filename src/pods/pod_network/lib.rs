//! A pod's network on its node: a veth pair into the pod's network namespace, an address, routes, outbound NAT, and
//! host ports.
//!
//! This crate configures the kernel by netlink. It has no daemon and does not need the programs `ip`, `iptables`, `nft`
//! and `conntrack`. It runs `iptables-legacy` only on machines that already use that program.
//!
//! | modules, lowest layer first | purpose |
//! |---|---|
//! | `address`, `slots`, `device_names` | address ranges and allocation, endpoint selection, names of devices; no I/O |
//! | `netlink` | attributes, requests, nftables' transactions |
//! | `links`, `conntrack`, `namespace`, `kernel` | devices and routes, tracked connections, network namespaces, settings of the kernel |
//! | `host_port`, `firewall` | reserving host ports; a node's nftables table for NAT and host ports |
//! | `legacy_iptables` | rules of `iptables-legacy`, which netlink cannot change |
//! | `wiring` | one pod's veth, addresses and routes |
//! | `docker_dns` | 127.0.0.11 inside a pod |
//! | `gate` | [`Gate`]: holds the connections to a pod that sleeps |
//! | `network` | [`PodNetwork`]: the pods of one node |
//! | `services` | [`Services`]: connections to a ClusterIP or node port go to one of the endpoints |
//! | `local_addresses`, `address_guard` | the machine's addresses; [`AddressGuard`]: closes its other ports at an address that moves |
//! | `policies` | [`Policies`]: enforces NetworkPolicies |
//! | `overlay`, `wireguard` | the tunnels to pods on other machines: VXLAN, and WireGuard (encrypted) |
//! | `node_routes` | [`NodeRoutes`]: the route to each other machine's pods, with or without a tunnel |
//! | `host_firewall` | [`HostFirewall`]: detects when ufw, firewalld or the like drops pods' packets |
//! | [`moving`] | addresses that move between machines: ARP, NDP, and their rules |
//! | [`trial`] | tries the kernel and the machine's firewall in temporary namespaces, for `kagero doctor` |
//! | `dns` | [`DnsServer`]: DNS for pods; independent of the other modules, and the only one that needs tokio |
//!
//! ```no_run
//! use kagero_pod_network::{Binding, HostPort, IpFamily, PodNetwork, Protocol};
//!
//! let network = PodNetwork::open("10.42.1.0/24".parse()?, "node-1", IpFamily::V4)?;
//! let address = network.attach("/run/kagero/pods/web/net".as_ref(), "web", None)?;
//! let host = Binding { address: None, protocol: Protocol::Tcp, port: 8080 };
//! network.publish("web", &[HostPort { host, pod_port: 80 }])?;
//! println!("http://{address} is also http://localhost:8080");
//! network.detach("web")?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! No bridges or CNI plug-ins are used.

mod address;
mod address_guard;
mod conntrack;
mod device_names;
mod dns;
mod docker_dns;
mod error;
mod firewall;
mod gate;
mod host_firewall;
mod host_port;
mod kernel;
mod legacy_iptables;
mod links;
mod local_addresses;
pub mod moving;
mod namespace;
mod netlink;
mod network;
mod node_routes;
mod overlay;
mod policies;
mod services;
mod slots;
#[cfg(test)]
mod tests;
pub mod trial;
mod wireguard;
mod wiring;

pub use address::{IpFamily, Range, RangeError, Ranges, gateway};
pub use address_guard::AddressGuard;
pub use dns::{
    AliasRank, Asker, Askers, BindError, DnsEndpoint, DnsPort, DnsRecords, DnsServer, DnsService,
    NameSource, NameUpdate, OwnNames, ServiceName, Upstream, ZoneError, resolv_conf,
};
pub use error::{AttachError, KernelError, OpenError, PublishError};
pub use firewall::DNS_SERVER_PORT;
pub use gate::{Gate, Passage, Senders, socket_inside};
pub use host_firewall::{HostFirewall, Opening};
pub use host_port::{Binding, HostPort, Protocol, is_port_taken};
pub use kernel::{check_family, forwarding_setting, is_forwarding};
pub use local_addresses::{AddressUse, local_addresses};
pub use network::PodNetwork;
pub use node_routes::{NodeRoutes, PeerRanges, RouteOptions, Transport};
pub use overlay::Overlay;
pub use policies::{AllowRule, Peers, PodPolicy, Policies, PortRange};
pub use services::api_connections::ApiMembers;
pub use services::sources::{Restrictions, Sources};
pub use services::{Backends, Services};
pub use slots::Endpoint;
pub use wireguard::{PublicKey, WireGuardKey};
pub use wiring::{AssumedMtu, assumed_mtu, check_range, device_towards};
