//! The ways in from outside: published ports, and the site of the label `kagero.dev/host`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;

use kagero_resource::limits::ITEMS_MAX;
use kagero_resource::request::names::dns_subdomain_error;
use serde_json::{Value, json};

use super::{Field, Output, Service, networks};

const HOST_LABEL: &str = "kagero.dev/host";
/// SSH, the API, and the traffic between nodes.
const NODE_PORTS: [u16; 4] = [22, 6443, 7443, 7444];
const INGRESS_PORTS: [u16; 2] = [80, 443];
const TCP: &str = "TCP";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub number: u16,
    pub protocol: &'static str,
}

impl Port {
    fn forwarded_to(self, target: Self) -> Value {
        let name = format!("{}-{}", self.protocol.to_ascii_lowercase(), self.number);
        json!({"name": name, "protocol": self.protocol, "port": self.number, "targetPort": target.number})
    }
}

/// How a port is published. Each way needs its own Service.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    AllNodes,
    OwnNodes,
    AnyPort,
}

/// The nodes' ports that the project uses, each with a description of its user.
#[derive(Default)]
pub struct Published(BTreeMap<Port, String>);

impl Published {
    /// Adds the objects, and returns the container's ports that any client may reach.
    pub fn translate(&mut self, service: &Service<'_>, output: &mut Output) -> BTreeSet<Port> {
        let field = service.field.get("ports");
        let mut ways = BTreeMap::<Way, BTreeMap<Port, Port>>::new();
        for item in field.items() {
            if let Some((way, outer, target)) = self.publish(service, &item, &output.namespace) {
                ways.entry(way).or_default().insert(outer, target);
            }
        }
        let mut open = BTreeSet::from_iter(self.site(service, output));
        for (way, ports) in ways {
            let (suffix, mut spec) = match way {
                Way::AllNodes => (
                    "ports",
                    json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false}),
                ),
                Way::OwnNodes => (
                    "local",
                    json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "externalTrafficPolicy": "Local"}),
                ),
                Way::AnyPort => ("random", json!({"type": "NodePort"})),
            };
            spec["ports"] = ports
                .iter()
                .map(|(outer, target)| outer.forwarded_to(*target))
                .collect();
            spec["publishNotReadyAddresses"] = service.serves_while_unhealthy().into();
            output.add_service(
                &field,
                &format!("{}-{suffix}", service.name),
                service.name,
                spec,
            );
            open.extend(ports.into_values());
        }
        open
    }

    /// The way, the Service's port and the container's port of an item of `ports`.
    fn publish(
        &mut self,
        service: &Service<'_>,
        item: &Field<'_>,
        namespace: &str,
    ) -> Option<(Way, Port, Port)> {
        let mode = item.get("mode").one_of(&["ingress", "host"]);
        let address = item.get("host_ip").typed("an IP address", |value| {
            value.as_str()?.parse::<IpAddr>().ok()
        });
        let published = item
            .get("published")
            .typed("a port or a range of ports", |value| {
                range(value.to_string().trim_matches('"'))
            });
        let target = target(item)?;
        match address.map(|address| address.to_canonical()) {
            Some(address) if address.is_loopback() => {
                item.warn(format!(
                    "a loopback port is not published; to reach it: kubectl port-forward -n {namespace} {}/{} {}:{}",
                    service.kind.name().to_ascii_lowercase(), service.name, published.map_or(0, |ports| *ports.start()), target.number
                ));
                return None;
            }
            Some(address) if !address.is_unspecified() => {
                item.refuse(format!("would be open at all addresses of all nodes, not only at {address}; remove the address or the port"));
                return None;
            }
            _ if !networks::can_publish(&service.field) => {
                item.warn("is not published, as in Docker: that needs a network that is not `internal`, `host` or `none`");
                return None;
            }
            _ => {}
        }
        let Some(numbers) = published.filter(|ports| *ports.start() > 0) else {
            return Some((Way::AnyPort, target, target));
        };
        let user = format!("port {} of the service {}", target.number, service.name);
        let outer = self.take(item, numbers, target.protocol, &user)?;
        Some((
            if mode == Some("host") {
                Way::OwnNodes
            } else {
                Way::AllNodes
            },
            outer,
            target,
        ))
    }

    /// Takes the first of these ports that nothing else uses.
    fn take(
        &mut self,
        origin: &Field<'_>,
        numbers: RangeInclusive<u16>,
        protocol: &'static str,
        user: &str,
    ) -> Option<Port> {
        let first = Port {
            number: *numbers.start(),
            protocol,
        };
        let mut ports = numbers
            .filter(|number| !NODE_PORTS.contains(number))
            .map(|number| Port { number, protocol });
        let free =
            ports.find(|port| self.0.entry(*port).or_insert_with(|| user.to_owned()) == user);
        if free.is_none() {
            let other = self
                .0
                .get(&first)
                .map_or("the nodes themselves", String::as_str);
            origin.refuse(format!(
                "port {} is in use for {other}; publish another port",
                first.number
            ));
        }
        free
    }

    /// Adds the service's Ingress, and returns the port behind it.
    fn site(&mut self, service: &Service<'_>, output: &mut Output) -> Option<Port> {
        let labels = [
            service.field.get("labels"),
            service.field.get("deploy").get("labels"),
        ];
        let label = labels
            .iter()
            .map(|labels| labels.get(HOST_LABEL))
            .find(Field::is_set)?;
        let known = known_ports(&service.field);
        let (host, number) = label.typed(
            "HOST:PORT with the container's port, such as shop.example.com:8080",
            |value| {
                let text = value.as_str()?.trim();
                let (host, number) = match text.split_once(':') {
                    Some((host, port)) => (host, port.parse::<NonZeroU16>().ok()?.get()),
                    None => (text, known.first().filter(|_| known.len() == 1)?.number),
                };
                let host = host.to_ascii_lowercase();
                (dns_subdomain_error(&host).is_none() && host.parse::<IpAddr>().is_err())
                    .then_some((host, number))
            },
        )?;
        for port in INGRESS_PORTS {
            self.take(
                &label,
                port..=port,
                TCP,
                &format!("the sites of `{HOST_LABEL}`"),
            );
        }
        let (name, port) = (
            format!("{}-site", service.name),
            Port {
                number,
                protocol: TCP,
            },
        );
        output.add_service(
            &label,
            &name,
            service.name,
            json!({"ports": [port.forwarded_to(port)]}),
        );
        let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": number}}}});
        let spec = json!({
            "rules": [{"host": host, "http": {"paths": [path]}}],
            "tls": [{"hosts": [host], "secretName": format!("{host}-tls")}],
        });
        output.add(
            &label,
            "Ingress",
            &host,
            json!({"metadata": service.metadata(), "spec": spec}),
        );
        Some(port)
    }
}

/// The ports of a Service that forwards each known port of the container to itself.
pub fn inner(service: &Field<'_>) -> Vec<Value> {
    known_ports(service)
        .into_iter()
        .map(|port| port.forwarded_to(port))
        .collect()
}

fn known_ports(service: &Field<'_>) -> BTreeSet<Port> {
    let mut ports: BTreeSet<_> = service
        .get("ports")
        .items()
        .iter()
        .filter_map(target)
        .collect();
    for item in service.get("expose").items() {
        let exposed = item.typed("a port or a range, such as 80 or 5000-5009/udp", |value| {
            let text = value.as_str()?;
            let (numbers, name) = text.split_once('/').unwrap_or((text, TCP));
            let (numbers, protocol) = (
                range(numbers).filter(|ports| *ports.start() > 0)?,
                protocol(name)?,
            );
            Some(numbers.map(move |number| Port { number, protocol }))
        });
        ports.extend(exposed.into_iter().flatten());
    }
    if ports.len() > ITEMS_MAX {
        service.get("ports").refuse(format!("`ports` and `expose` may list {ITEMS_MAX} ports; list fewer, or use `network_mode: host`"));
    }
    ports
}

fn target(item: &Field<'_>) -> Option<Port> {
    let protocol = item
        .get("protocol")
        .typed("tcp, udp or sctp", |value| protocol(value.as_str()?));
    let Some(number) = item.get("target").number::<NonZeroU16>() else {
        item.refuse("needs a `target` from 1 to 65535");
        return None;
    };
    Some(Port {
        number: number.get(),
        protocol: protocol.unwrap_or(TCP),
    })
}

fn protocol(name: &str) -> Option<&'static str> {
    [TCP, "UDP", "SCTP"]
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(name))
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}
