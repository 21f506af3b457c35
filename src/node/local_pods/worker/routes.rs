//! Gives a node's data plane the routes to the pods of other machines. The routes are computed from the Node objects.
//!
//! A node's pods have addresses in the node's `spec.podCIDRs`. Packets for those pods are sent to the node's
//! `InternalIP`. Nodes with the same address share a machine, and need no such route, because each local pod has its
//! own route. The routes to a node that does not respond are kept, because its pods may still be running.
//!
//! `node/interfaces/data_plane/mode.rs` chooses the kind of route from the network modes that the two nodes have registered.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use kagero_interfaces::data_plane::mode::{PodNetworkInfo, PodNetworkMode, transport};
use kagero_interfaces::data_plane::{DataPlane, MachineRoutes};
use kagero_pod_network::{IpFamily, Range, Transport};
use kagero_protocol::wire::Contact;
use kagero_replica::replica::{Objects, Replica};
use serde::Deserialize;

/// Each change computes all routes again. So changes are merged for this long for each Node, or the work of adding many
/// Nodes would grow with the square of their number.
const DEBOUNCE_DELAY_PER_NODE: Duration = Duration::from_micros(200);
const DEBOUNCE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The fields of a Node that routing needs.
#[derive(Clone, Debug, PartialEq, Deserialize)]
struct RoutedNode {
    #[serde(default)]
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: String,
    annotations: Registration,
}

/// The fields that routing needs from a node's [`Contact`]: the data that the node has registered about itself in an
/// annotation. They are decoded once for each change of the Node.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Annotations")]
struct Registration {
    info: PodNetworkInfo,
    /// Whether the node joined with a token, and is therefore a worker (a node that is not a Raft member).
    has_token: bool,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(default, rename = "kagero.dev/contact")]
    contact: String,
}

impl From<Annotations> for Registration {
    fn from(annotations: Annotations) -> Self {
        // The annotation is missing if no Kagero process has registered as this Node.
        let contact = Contact::decode(annotations.contact.as_bytes());
        contact.map_or_else(
            |_| Self::default(),
            |contact| Self {
                has_token: contact.token.is_some(),
                info: contact.pod_network,
            },
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
struct Spec {
    #[serde(rename = "podCIDR")]
    pod_cidr: Option<String>,
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
struct Status {
    #[serde(default)]
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
struct Address {
    r#type: String,
    address: String,
}

impl RoutedNode {
    fn pod_ranges(&self) -> impl Iterator<Item = Range> {
        let all = self
            .spec
            .pod_cidr
            .iter()
            .chain(self.spec.pod_cidrs.iter().flatten());
        all.filter_map(|range| range.parse().ok())
    }

    /// The node's addresses. Other nodes connect to the first one.
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let addresses = self.status.addresses.iter();
        let internal = addresses.filter(|address| address.r#type == "InternalIP");
        internal.filter_map(|address| address.address.parse().ok())
    }

    /// The address at which `other` reaches this node. Both nodes choose the same IP family. If their first addresses
    /// are in the same family, they use that family. Otherwise they use any family in which both nodes have an address.
    fn address_for(&self, other: &Self) -> Option<IpAddr> {
        let first_family = |node: &Self| node.addresses().next().map(IpFamily::of);
        let shared_family = first_family(self).filter(|own| Some(*own) == first_family(other));
        let mut families = shared_family
            .into_iter()
            .chain([IpFamily::V4, IpFamily::V6]);
        families.find_map(|family| self.address_in(family, other))
    }

    /// This node's address in a family, if the other node also has one in that family.
    fn address_in(&self, family: IpFamily, other: &Self) -> Option<IpAddr> {
        let address_of = |node: &Self| node.addresses().find(|address| family.has(*address));
        address_of(other).and(address_of(self))
    }
}

/// Keeps the routes up to date until the node stops. `node_name` is the name of this node.
pub async fn keep_routes_updated(
    mut replica: Replica,
    node_name: String,
    data_plane: Rc<dyn DataPlane>,
) {
    let mut nodes = Objects::<RoutedNode>::new("nodes").ignoring_other_fields();
    let mode = data_plane.info().mode;
    let (mut applied_routes, mut has_warned) = (None, false);
    while let Some(state_update) = replica.next().await {
        if nodes.update(&state_update).await.is_empty() {
            continue;
        }
        let routed_nodes: BTreeMap<_, _> = nodes
            .iter()
            .map(|(key, node)| (key.name.as_str(), &**node))
            .collect();
        let Some(this_node) = routed_nodes.get(node_name.as_str()) else {
            continue;
        };
        if this_node.addresses().next().is_none() {
            // A new Node has no addresses for a moment. Warn only if it has addresses, but no IP address.
            if !has_warned && !this_node.status.addresses.is_empty() {
                has_warned = true;
                tracing::warn!(
                    "this node has no IP address, so pods on other machines and its own do not reach each other: \
                     set --listen or --advertise to one, or set --node-ip"
                );
            }
            continue;
        }
        let routes = routes_to_other_machines(this_node, mode, routed_nodes.values().copied());
        if applied_routes.as_ref() != Some(&routes) {
            data_plane.set_routes(routes.clone()).await;
            applied_routes = Some(routes);
        }
        drop(state_update);
        let delay = DEBOUNCE_DELAY_PER_NODE * routed_nodes.len() as u32;
        tokio::time::sleep(delay.min(DEBOUNCE_DELAY_MAX)).await;
    }
}

/// Returns the routes to the pod ranges of all other machines. `mode` comes from this node's command line, because
/// the Node object may still contain the mode of an earlier process.
fn routes_to_other_machines<'a>(
    this_node: &RoutedNode,
    mode: PodNetworkMode,
    routed_nodes: impl Iterator<Item = &'a RoutedNode>,
) -> MachineRoutes {
    // If several machines register the same WireGuard key, only the first machine gets it. Raft members come before
    // workers, and older nodes before newer ones. So a worker cannot register another machine's key to receive that
    // machine's packets.
    let mut routed_nodes: Vec<_> = routed_nodes.collect();
    routed_nodes.sort_by_key(|node| {
        (
            node.metadata.annotations.has_token,
            &node.metadata.creation_timestamp,
        )
    });
    let (mut routes, mut address_by_key) = (MachineRoutes::new(), BTreeMap::new());
    for node in routed_nodes {
        let Some((address, own_address)) =
            node.address_for(this_node).zip(this_node.address_for(node))
        else {
            continue;
        };
        let info = &node.metadata.annotations.info;
        let key = info
            .key()
            .filter(|key| *address_by_key.entry(*key).or_insert(address) == address);
        let is_same_machine = this_node.addresses().any(|own| own == address);
        if is_same_machine {
            continue;
        }
        let route_kind = transport([(mode, own_address), (info.mode, address)], key);
        for range in node.pod_ranges() {
            let route = match (route_kind, node.address_in(range.family(), this_node)) {
                (Transport::Direct, Some(address)) => (address, route_kind),
                // A direct route needs a next hop in the same address family.
                (Transport::Direct, None) => (address, Transport::Overlay),
                _ => (address, route_kind),
            };
            routes.insert(range, route);
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_other_machine_is_reached_at_its_own_address() {
        let node = |range: Value, addresses: &[&str]| {
            let address = |address: &&str| json!({"type": "InternalIP", "address": address});
            let mut addresses: Vec<_> = addresses.iter().map(address).collect();
            addresses.insert(0, json!({"type": "Hostname", "address": "10.9.9.9"}));
            let node = json!({"spec": {"podCIDR": range}, "status": {"addresses": addresses}});
            serde_json::from_value::<RoutedNode>(node).unwrap()
        };
        let routed_nodes = [
            node(json!("10.42.0.0/24"), &["192.0.2.1"]),
            node(json!("10.42.1.0/24"), &["192.0.2.1"]),
            node(json!("10.42.2.0/24"), &["fd00::2", "192.0.2.2"]),
            node(json!("10.42.3.0/24"), &["fd00::3"]),
            node(Value::Null, &["192.0.2.4"]),
        ];
        let expected = (
            "10.42.2.0/24".parse().unwrap(),
            ([192, 0, 2, 2].into(), Transport::Overlay),
        );
        assert_eq!(
            routes_to_other_machines(&routed_nodes[0], PodNetworkMode::Auto, routed_nodes.iter()),
            MachineRoutes::from([expected])
        );
        let next_hops = |from| {
            let routes = routes_to_other_machines(from, PodNetworkMode::Auto, routed_nodes.iter());
            routes
                .values()
                .map(|route| route.0.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            next_hops(&routed_nodes[2]),
            ["192.0.2.1", "192.0.2.1", "fd00::3"]
        );
        assert_eq!(next_hops(&routed_nodes[3]), ["fd00::2"]);
    }

    /// A registered node whose WireGuard key is the byte `key`, repeated. Its pod ranges follow from `number`: node 2
    /// has 10.42.2.0/24 and fd42:2::/64.
    fn registered_node(number: u16, mode: &str, key: u8, token: Option<&str>) -> RoutedNode {
        let contact = Contact {
            pod_network: PodNetworkInfo::new(mode.parse().unwrap(), Some([key; 32])),
            token: token.map(str::to_owned),
            ..kagero_protocol::testing::contact(number)
        };
        let contact = String::from_utf8(contact.encode().into()).unwrap();
        let node = json!({
            "metadata": {"annotations": {kagero_resource::cache::nodes::CONTACT: contact}},
            "spec": {"podCIDRs": [format!("10.42.{number}.0/24"), format!("fd42:{number}::/64")]},
            "status": {"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}]},
        });
        serde_json::from_value(node).unwrap()
    }

    /// The kind of each route from the first node to the pod ranges of the other nodes.
    fn route_kinds(nodes: &[RoutedNode]) -> Vec<Transport> {
        routes_to_other_machines(
            &nodes[0],
            nodes[0].metadata.annotations.info.mode,
            nodes.iter(),
        )
        .values()
        .map(|(_, route_kind)| *route_kind)
        .collect()
    }

    #[test]
    fn a_worker_cannot_take_the_wireguard_key_of_a_member() {
        let nodes = [
            registered_node(1, "wireguard", 1, None),
            registered_node(2, "overlay", 3, Some("spot")),
            registered_node(3, "wireguard", 3, None),
        ];
        let per_family = [
            Transport::WireGuard(None),
            Transport::WireGuard(Some([3; 32])),
        ];
        assert_eq!(route_kinds(&nodes), [per_family, per_family].concat());
    }

    #[test]
    fn ipv6_pods_on_ipv4_machines_use_the_overlay() {
        let nodes = [1, 2].map(|number| registered_node(number, "direct", 0, None));
        assert_eq!(route_kinds(&nodes), [Transport::Direct, Transport::Overlay]);
    }
}
