//! Finds the nodes whose reports a client asks for, by the addresses and the port in their Nodes.

use k8s_openapi::api::core::v1::Node;
use kagero_protocol::registration::decode_registered_node;
use kagero_resource::Status;
use kagero_resource::kinds::registry;
use kagero_store::View;
use memchr::memmem;

use super::ports::{port_number, read_object};

/// The port of a node's reports. Fails if the node does not exist, or serves none.
pub fn report_port(view: &View, name: &str) -> Result<u16, Status> {
    let kind = registry::find_served("", "v1", "nodes").expect("Nodes are built in");
    let node = read_object(view, kind, "", name)?;
    let port = port_number(&node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]);
    port.filter(|port| *port != 0).ok_or_else(|| {
        Status::unavailable(format!(
            "node {name:?} has reported no port for metrics: wait until it is ready, or upgrade it and the leader"
        ))
    })
}

/// The name of the node with this address, which may be a host name, and this port. `own_name` comes first, so that a
/// worker cannot replace a member's reports by claiming its address. Nodes that are not ready count only if no other
/// does, because clouds give the addresses of lost machines to new ones.
pub fn node_at(
    view: &View,
    address: &str,
    port: u16,
    own_name: Option<&str>,
) -> Result<Option<String>, Status> {
    // Whatever a node claims, a client that calls the Service `kubernetes` means the API server.
    let (service, quoted) = (
        view.get("services/default/kubernetes"),
        format!("\"{address}\""),
    );
    if service.is_some_and(|record| memmem::find(&record.value, quoted.as_bytes()).is_some()) {
        return Ok(None);
    }
    let quoted_address = format!("\"address\":\"{address}\"");
    let decode_if_called = |value: &[u8]| {
        memmem::find(value, quoted_address.as_bytes())?;
        let (node, ..) = decode_registered_node(value)?;
        has_endpoint(&node, address, port).then_some(node)
    };
    let own_record = own_name.and_then(|name| view.get(&format!("nodes//{name}")));
    if let Some(node) = own_record.and_then(|record| decode_if_called(&record.value)) {
        return Ok(node.metadata.name);
    }
    let records = view.range("nodes/");
    let nodes = records.filter_map(|(_, record)| decode_if_called(&record.value));
    let (ready, others): (Vec<Node>, Vec<Node>) = nodes.partition(is_ready);
    let nodes = if ready.is_empty() { others } else { ready };
    let mut names = nodes.into_iter().filter_map(|node| node.metadata.name);
    match (names.next(), names.next()) {
        (Some(one), Some(other)) => Err(Status::unavailable(format!(
            "the nodes {one:?} and {other:?} both have this address: use /api/v1/nodes/NAME/proxy"
        ))),
        (name, _) => Ok(name),
    }
}

fn has_endpoint(node: &Node, address: &str, port: u16) -> bool {
    node.status.as_ref().is_some_and(|status| {
        let endpoints = status.daemon_endpoints.as_ref();
        let endpoint = endpoints.and_then(|endpoints| endpoints.kubelet_endpoint.as_ref());
        let mut addresses = status.addresses.iter().flatten();
        endpoint.is_some_and(|endpoint| endpoint.port == i32::from(port))
            && addresses.any(|one| one.address == address)
    })
}

fn is_ready(node: &Node) -> bool {
    let statuses = node.status.iter();
    let mut conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
