//! Chooses the addresses for the cluster's DNS name. This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kagero_interfaces::data_plane::mode::is_public;
use kagero_pod_network::IpFamily;
use kagero_resource::cache::ingresses::serves_ingresses;
use kagero_resource::cache::nodes::{addresses_of, outside_addresses, takes_visitors};
use serde::Deserialize;

/// An answer with this many IPv6 addresses still fits into one packet, and providers limit the size of a record set.
const ADDRESSES_PER_FAMILY_MAX: usize = 16;

/// A node, as visitors see it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "Node")]
pub(super) struct Entrance {
    /// Each address, and whether it is public.
    addresses: Vec<(IpAddr, bool)>,
    pub(super) is_open: bool,
    serves_ingresses: bool,
}

impl From<Node> for Entrance {
    fn from(node: Node) -> Self {
        let external: BTreeSet<_> = addresses_of(&node, "ExternalIP").collect();
        let addresses = outside_addresses(&node).filter_map(|text| {
            let address = text.parse().ok()?;
            Some((address, is_public(address) || external.contains(text)))
        });
        Self {
            addresses: addresses.collect(),
            is_open: takes_visitors(&node),
            serves_ingresses: serves_ingresses(&node.metadata),
        }
    }
}

/// The addresses at which both the sites and the API answer, sorted. Every node serves the API.
pub(super) fn choose(nodes: &[&Entrance]) -> Vec<IpAddr> {
    let has_sites = nodes
        .iter()
        .any(|node| node.is_open && node.serves_ingresses);
    let is_listed = |node: &&&Entrance| node.is_open && (node.serves_ingresses || !has_sites);
    let of_family = |family: IpFamily| {
        // A node that is down counts here: private addresses are no substitute for its public one.
        let mut all = nodes.iter().flat_map(|node| &node.addresses);
        let has_public = all.any(|&(address, is_public)| family.has(address) && is_public);
        let listed = nodes
            .iter()
            .filter(is_listed)
            .flat_map(|node| node.addresses.iter().copied());
        let reachable =
            listed.filter(|&(address, is_public)| family.has(address) && is_public == has_public);
        reachable
            .map(|(address, _)| address)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .take(ADDRESSES_PER_FAMILY_MAX)
    };
    of_family(IpFamily::V4)
        .chain(of_family(IpFamily::V6))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node is its address, with the word `down` or `sites` where that applies.
    fn chosen(nodes: &str) -> Vec<String> {
        let node = |text: &str| Entrance {
            addresses: text
                .split(' ')
                .filter_map(|word| word.parse().ok())
                .map(|address| (address, is_public(address)))
                .collect(),
            is_open: !text.contains("down"),
            serves_ingresses: text.contains("sites"),
        };
        let nodes: Vec<_> = nodes.split(',').map(node).collect();
        let addresses = choose(&nodes.iter().collect::<Vec<_>>());
        addresses.iter().map(IpAddr::to_string).collect()
    }

    #[test]
    fn only_addresses_that_serve_visitors_are_chosen() {
        for (nodes, expected) in [
            (
                "10.0.0.2, 10.0.0.1, 10.0.0.1, 10.0.0.3 down",
                "10.0.0.1 10.0.0.2",
            ),
            ("10.0.0.1, 10.0.0.2 sites", "10.0.0.2"),
            ("10.0.0.1, 10.0.0.2 sites down", "10.0.0.1"),
            ("10.0.0.1, 20.0.0.2", "20.0.0.2"),
            ("10.0.0.1, 20.0.0.2 down", ""),
            ("2a00::1 10.0.0.1, fd00::2", "10.0.0.1 2a00::1"),
        ] {
            assert_eq!(chosen(nodes).join(" "), expected, "{nodes}");
        }
        let many: Vec<_> = (1..100).map(|n| format!("10.0.0.{n} fd00::{n}")).collect();
        assert_eq!(chosen(&many.join(",")).len(), 2 * ADDRESSES_PER_FAMILY_MAX);
    }
}
