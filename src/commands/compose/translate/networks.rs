//! Who may reach whom. A network is a label on pods, and each service has a NetworkPolicy.

use std::collections::BTreeSet;

use kagero_resource::cache::dns_aliases::NETWORKS_LABEL;
use kagero_resource::request::names::label_value_error;
use serde_json::{Value, json};

use super::output::{dns_label, push, short_hash};
use super::ports::{Port, TCP};
use super::{Field, Output, Pod, Service};

/// Any client may reach the `published` ports, and those `of_sites`, which are names or numbers.
pub fn translate(
    service: &Service<'_>,
    (published, of_sites): (&BTreeSet<Port>, &[Value]),
    pod: &mut Pod<'_>,
    output: &mut Output,
) {
    let field = &service.field;
    let mut peers: Vec<_> = joined(field)
        .iter()
        .map(|(key, network)| join(key, network, pod))
        .collect();
    for (_, membership) in field.get("networks").entries() {
        fixed_addresses(&membership);
    }
    if let Some(origin) = host_network(field) {
        origin.needs_privilege("the machine's network");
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
    if !published.is_empty() || !of_sites.is_empty() {
        let ports = published
            .iter()
            .map(|port| json!({"port": port.number, "protocol": port.protocol}))
            .chain(
                of_sites
                    .iter()
                    .map(|port| json!({"port": port, "protocol": TCP})),
            );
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
        &service.name,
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
    if lender(service).is_some() {
        return None;
    }
    service
        .get("network_mode")
        .one_of(&["bridge", "default", "host", "none"])
}

/// The key of the service whose network this one uses.
pub fn lender<'a>(service: &Field<'a>) -> Option<&'a str> {
    let (kind, name) = service.get("network_mode").text()?.split_once(':')?;
    let mut services = service.top("services").entries().into_iter();
    let found = services.find(|(key, other)| match kind {
        "service" => *key == name,
        "container" => other.value["container_name"] == name,
        _ => false,
    });
    found.map(|(key, _)| key)
}

/// The keys of the service's networks that other projects can join, each with its name as a DNS label.
pub fn shared<'a>(service: &Field<'a>) -> Vec<(&'a str, String)> {
    let networks = joined(service).into_iter();
    let shared = networks.filter_map(|(key, network)| Some((key, shared_name(key, &network)?)));
    shared.map(|(key, name)| (key, dns_label(name))).collect()
}

fn own_name(key: &str, network: &Field<'_>) -> String {
    format!("{}_{key}", network.top("name").text().unwrap_or_default())
}

fn shared_name<'a>(key: &'a str, network: &Field<'a>) -> Option<&'a str> {
    let name = network.get("name").text();
    if network.get("external").is_true() {
        return name.or(Some(key));
    }
    name.filter(|name| *name != own_name(key, network))
}

/// Most files fix an address that nothing uses.
fn fixed_addresses(membership: &Field<'_>) {
    let users = ["services", "configs"].map(|key| membership.top_unread(key).to_string());
    for field in ["ipv4_address", "ipv6_address"].map(|key| membership.get(key)) {
        let Some(address) = field.text() else {
            continue;
        };
        let is_whole = |(start, _): &(usize, &str), text: &str| {
            !text[start + address.len()..].starts_with(|next: char| next.is_ascii_hexdigit())
        };
        let uses = |text: &String| {
            let found = text.match_indices(address);
            found.filter(|found| is_whole(found, text)).count()
        };
        if users.iter().map(uses).sum::<usize>() > 1 {
            field.refuse("each new pod gets a new address, and the file uses this one; use the service's name there");
        } else {
            field.warn("has no effect: each new pod gets a new address. Whatever uses this one must use the service's name");
        }
    }
}

fn is_on_bridge(service: &Field<'_>) -> bool {
    matches!(mode(service), Some("bridge" | "default"))
}

/// The key that asks for the node's own network. A stack file joins the network named `host`.
pub fn host_network<'a>(service: &Field<'a>) -> Option<Field<'a>> {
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
    let Some(name) = shared_name(key, network) else {
        return member_of(&own_name(key, network), pod);
    };
    network.warn("is open to each project of the cluster that gives a network this `name`");
    let domain = format!("{}.{NETWORKS_LABEL}.cluster.local", dns_label(name));
    push(&mut pod.spec["dnsConfig"]["searches"], domain.into());
    let mut peer = member_of(name, pod);
    peer["namespaceSelector"] = json!({});
    peer
}

fn member_of(network: &str, pod: &mut Pod<'_>) -> Value {
    let name =
        label_value_error(network).map_or_else(|| network.to_owned(), |_| short_hash(network));
    let label = format!("network.compose.kagero.dev/{name}");
    pod.metadata["labels"][&label] = "true".into();
    json!({"podSelector": {"matchLabels": {label: "true"}}})
}
