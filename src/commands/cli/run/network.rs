//! The addresses of pods, of Services and of the node itself.

use std::net::{IpAddr, Ipv6Addr};

use kagero_interfaces::data_plane::mode::{PodNetworkMode, is_public};
use kagero_linux::node_network::default_address;
use kagero_pod_network::Ranges;
use kagero_settings::values::{PublicAddress, is_routable};

use super::Run;
use crate::cli::real_env::NetworkOptions;

impl Run {
    /// Checks that the flags fit together. `advertised_ip` is the IP address to which other nodes connect; it is `None` if
    /// they connect to a host name.
    pub(super) fn check_network(&self, advertised_ip: Option<IpAddr>) -> Result<(), String> {
        let (pod_ranges, service_ranges) = (self.pod_ranges()?, self.service_ranges()?);
        if !pod_ranges.families().eq(service_ranges.families()) {
            return Err(format!(
                "--pod-cidr {pod_ranges} and --service-cidr {service_ranges} need the same families in the same order, for example \
                 --pod-cidr 10.42.0.0/16,fd00:42::/56 --service-cidr 10.43.0.0/16,fd00:43::/112"
            ));
        }
        let mut pairs = pod_ranges.all().zip(service_ranges.all());
        if let Some((pod_range, service_range)) =
            pairs.find(|(pod_range, service_range)| pod_range.overlaps(*service_range))
        {
            return Err(format!(
                "--pod-cidr {pod_range} overlaps --service-cidr {service_range}"
            ));
        }
        match self.public_address[..] {
            [] | [_] => {}
            [PublicAddress(Some(first)), PublicAddress(Some(second))]
                if first.is_ipv4() != second.is_ipv4() => {}
            _ => {
                return Err(
                    "--public-address: give at most one address of each family, or only `none`"
                        .into(),
                );
            }
        }
        let addresses: Vec<_> = advertised_ip.iter().chain(&self.node_ip).collect();
        for node_ip in &self.node_ip {
            let is_conflicting =
                |other: &&&IpAddr| **other != node_ip && other.is_ipv4() == node_ip.is_ipv4();
            if let Some(other) = addresses.iter().find(is_conflicting) {
                return Err(format!(
                    "--node-ip {node_ip}: a node has one address of each family, and this one has {other} by --advertise, --listen or --node-ip"
                ));
            }
        }
        Ok(())
    }

    /// The options for the network of pods and Services. `other_ips` are the node's addresses except `advertised_ip`.
    pub(super) fn network_options(
        &self,
        advertised_ip: Option<IpAddr>,
        other_ips: &[IpAddr],
    ) -> Result<NetworkOptions, String> {
        Ok(NetworkOptions {
            pods: self.pod_ranges()?,
            services: self.service_ranges()?,
            ipv6: first_routable_ipv6(advertised_ip.iter().chain(other_ips)),
            mode: self.network_mode(advertised_ip),
            always_encrypted: self.always_encrypted_ranges(advertised_ip),
            dns_upstream: self.dns_upstream.clone(),
        })
    }

    /// The value of `--pod-network`. `None` if the node listens on loopback, because such a node has no peers on other
    /// machines.
    fn network_mode(&self, advertised_ip: Option<IpAddr>) -> Option<PodNetworkMode> {
        let is_local_only =
            self.node_ip.is_empty() && advertised_ip.is_some_and(|address| address.is_loopback());
        (!is_local_only).then_some(self.pod_network)
    }

    /// The address ranges to which this node must never send unencrypted packets. These are the pod ranges if the node
    /// uses WireGuard for every other machine. Otherwise there are none.
    fn always_encrypted_ranges(&self, advertised_ip: Option<IpAddr>) -> Option<Ranges> {
        let is_encrypted = match self.network_mode(advertised_ip)? {
            PodNetworkMode::WireGuard => true,
            PodNetworkMode::Auto => advertised_ip.is_some_and(is_public),
            PodNetworkMode::Direct | PodNetworkMode::Overlay => false,
        };
        self.pod_ranges().ok().filter(|_| is_encrypted)
    }

    fn pod_ranges(&self) -> Result<Ranges, String> {
        parse_ranges("--pod-cidr", &self.pod_cidr)
    }

    /// The address ranges of Services.
    pub(super) fn service_ranges(&self) -> Result<Ranges, String> {
        parse_ranges("--service-cidr", &self.service_cidr)
    }

    /// The node's addresses except `advertised_ip`. These are the addresses of `--node-ip`. If the pods use an IP
    /// family in which the node has no address yet, this machine's source address on that family's default route is
    /// added.
    pub(super) fn other_addresses(&self, advertised_ip: Option<IpAddr>) -> Vec<IpAddr> {
        let mut other_ips = self.node_ip.clone();
        other_ips.retain(|address| Some(*address) != advertised_ip);
        other_ips.dedup();
        // A node on loopback is not meant to be reached from other machines.
        let Some(advertised_ip) = advertised_ip.filter(|address| is_routable(*address)) else {
            return other_ips;
        };
        for pod_range in self.pod_ranges().into_iter().flat_map(Ranges::all) {
            let family = pod_range.family();
            if other_ips
                .iter()
                .chain([&advertised_ip])
                .any(|node_ip| family.has(*node_ip))
            {
                continue;
            }
            match default_address(family) {
                Ok(address) if is_routable(address) && !pod_range.contains(address) => {
                    other_ips.push(address);
                }
                found => tracing::warn!(
                    ?found,
                    "this node has no {family} address, so LoadBalancers and Ingresses name none; --node-ip sets one"
                ),
            }
        }
        other_ips
    }
}

/// The first of these addresses that other machines can reach by IPv6.
fn first_routable_ipv6<'a>(mut addresses: impl Iterator<Item = &'a IpAddr>) -> Option<Ipv6Addr> {
    addresses.find_map(|address| match address {
        IpAddr::V6(ipv6) if is_routable(*address) => Some(*ipv6),
        _ => None,
    })
}

fn parse_ranges(flag: &str, texts: &[String]) -> Result<Ranges, String> {
    texts
        .join(",")
        .parse()
        .map_err(|error| format!("{flag}: {error}"))
}
