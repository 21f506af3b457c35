//! Part of the output of `kagero status`: how pod traffic travels between machines (the *transport*), and which port
//! each transport needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kagero_protocol::wire::Contact;
use kagero_records::pod_network::{
    OVERLAY_PORT, PodNetworkMode, TransportKind, WIREGUARD_PORT, is_public, transport_kind,
};
use kagero_resource::cache::nodes::CONTACT;
use serde_json::Value;

/// Returns one line for each transport (overlay, WireGuard or direct) that some pair of machines uses. The text is
/// empty if all nodes share one machine.
pub(super) fn describe(nodes: &[Value]) -> String {
    // The transport depends only on each machine's `--pod-network` mode and on whether its address is public. So group
    // the machines by these two properties, and keep only two machines of each group. Two are enough to form every kind
    // of pair.
    let mut machine_groups: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (mode, address) in nodes.iter().filter_map(mode_and_address) {
        let group = machine_groups
            .entry((mode, is_public(address)))
            .or_default();
        if group.len() < 2 {
            group.insert((mode, address));
        }
    }
    let machines = || machine_groups.values().flatten().copied();
    let pairs = machines().flat_map(|one| machines().map(move |other| [one, other]));
    let pairs = pairs.filter(|[(_, address), (_, other_address)]| address != other_address);
    let lines: BTreeSet<_> = pairs
        .map(|pair| transport_line(transport_kind(pair)))
        .collect();
    lines.into_iter().collect()
}

/// The node's `--pod-network` mode and its IP address.
fn mode_and_address(node: &Value) -> Option<(PodNetworkMode, IpAddr)> {
    let mut addresses = node["status"]["addresses"].as_array()?.iter();
    let address = addresses.find(|address| address["type"] == "InternalIP")?;
    // This annotation tells other nodes how to reach the node. It includes the mode.
    let contact = node["metadata"]["annotations"][CONTACT].as_str();
    let contact = contact.and_then(|text| Contact::decode(text.as_bytes()).ok());
    let mode = contact.map_or_default(|contact| contact.pod_network.mode);
    Some((mode, address["address"].as_str()?.parse().ok()?))
}

fn transport_line(transport: TransportKind) -> String {
    let firewall_hint = "firewalls must let it through";
    let description = match transport {
        TransportKind::Overlay => {
            format!("by UDP port {OVERLAY_PORT}, not encrypted; {firewall_hint}")
        }
        TransportKind::WireGuard => {
            format!("by UDP port {WIREGUARD_PORT}, encrypted by WireGuard; {firewall_hint}")
        }
        TransportKind::Direct => "by plain routes, not encrypted".to_owned(),
    };
    format!("between machines: pods' packets go {description}\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_transport_in_use_is_listed_once() {
        let lines_for_addresses = |addresses: &[&str]| {
            let mut contact = kagero_protocol::testing::contact(1);
            contact.pod_network.mode = PodNetworkMode::Auto;
            let annotations = json!({CONTACT: String::from_utf8_lossy(&contact.encode())});
            let node = |address| {
                let addresses = json!([{"type": "InternalIP", "address": address}]);
                json!({"metadata": {"annotations": annotations}, "status": {"addresses": addresses}})
            };
            describe(&addresses.iter().map(node).collect::<Vec<_>>())
        };
        let (overlay_line, wireguard_line) = (
            transport_line(TransportKind::Overlay),
            transport_line(TransportKind::WireGuard),
        );
        assert_eq!(
            lines_for_addresses(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]),
            overlay_line
        );
        assert_eq!(
            lines_for_addresses(&["10.0.0.1", "2a01::1"]),
            wireguard_line
        );
        assert_eq!(
            lines_for_addresses(&["10.0.0.1", "10.0.0.2", "2a01::1"]),
            overlay_line + wireguard_line.as_str()
        );
    }
}
