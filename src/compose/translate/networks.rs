//! Who may reach whom. A network is a label on pods, and each service has a NetworkPolicy.

use std::collections::BTreeSet;

use kagero_resource::request::names::label_value_error;
use serde_json::{Value, json};

use super::output::{push, short_hash};
use super::ports::Port;
use super::{Field, Output, Pod, Service};

pub fn translate(
    service: &Service<'_>,
    open_ports: &BTreeSet<Port>,
    pod: &mut Pod<'_>,
    output: &mut Output,
) {
    let field = &service.field;
    let mut peers: Vec<_> = joined(field)
        .iter()
        .map(|(key, network)| join(key, network, pod))
        .collect();
    if let Some(origin) = host_network(field) {
        origin.needs_privilege();
        pod.spec["hostNetwork"] = true.into();
        return;
    }
    if is_on_bridge(field) {
        peers.push(member_of("bridge", pod));
    }
    let mut spec = json!({"podSelector": service.selector(), "policyTypes": ["Ingress"]});
    // A rule with an empty list would allow everything.
    if !peers.is_empty() {
        push(&mut spec["ingress"], json!({"from": peers}));
    }
    if !open_ports.is_empty() {
        let ports = open_ports
            .iter()
            .map(|port| json!({"port": port.number, "protocol": port.protocol}));
        push(
            &mut spec["ingress"],
            json!({"ports": ports.collect::<Value>()}),
        );
    }
    if !has_gateway(field) {
        // DNS needs no rule: a pod always reaches its own node.
        push(&mut spec["policyTypes"], "Egress".into());
        spec["egress"] = (!peers.is_empty()).then(|| json!([{"to": peers}])).into();
    }
    output.add(
        field,
        "NetworkPolicy",
        service.name,
        json!({"metadata": service.metadata(), "spec": spec}),
    );
}

pub fn can_publish(service: &Field<'_>) -> bool {
    has_gateway(service) && host_network(service).is_none()
}

fn has_gateway(service: &Field<'_>) -> bool {
    let is_internal = |(_, network): &(_, Field<'_>)| network.get("internal").is_true();
    is_on_bridge(service) || !joined(service).iter().all(is_internal)
}

fn mode<'a>(service: &Field<'a>) -> Option<&'a str> {
    service
        .get("network_mode")
        .one_of(&["bridge", "default", "host", "none"])
}

fn is_on_bridge(service: &Field<'_>) -> bool {
    matches!(mode(service), Some("bridge" | "default"))
}

/// The key that asks for the node's own network. A stack file joins the network named `host`.
fn host_network<'a>(service: &Field<'a>) -> Option<Field<'a>> {
    if mode(service) == Some("host") {
        return Some(service.get("network_mode"));
    }
    let mut networks = joined(service).into_iter().map(|(_, network)| network);
    networks.find(|network| network.get("name").text() == Some("host"))
}

/// The definitions of the service's networks.
fn joined<'a>(service: &Field<'a>) -> Vec<(&'a str, Field<'a>)> {
    let entries = service.get("networks").entries().into_iter();
    entries
        .map(|(key, _)| (key, service.top("networks").get(key)))
        .collect()
}

/// Makes the pod a member of a network, and returns the peer that selects all members.
fn join(key: &str, network: &Field<'_>, pod: &mut Pod<'_>) -> Value {
    network.get("driver").one_of(&["bridge", "overlay"]);
    network.get("internal").flag();
    let own_name = format!("{}_{key}", network.top("name").text().unwrap_or_default());
    let name = network.get("name").text().unwrap_or(&own_name);
    let mut peer = member_of(name, pod);
    if network.get("external").is_true() || name != own_name {
        network.warn("is open to each project that gives a network this `name`; their services are called SERVICE.PROJECT");
        peer["namespaceSelector"] = json!({});
    }
    peer
}

fn member_of(network: &str, pod: &mut Pod<'_>) -> Value {
    let name =
        label_value_error(network).map_or_else(|| network.to_owned(), |_| short_hash(network));
    let label = format!("network.compose.kagero.dev/{name}");
    pod.metadata["labels"][&label] = "true".into();
    json!({"podSelector": {"matchLabels": {label: "true"}}})
}
