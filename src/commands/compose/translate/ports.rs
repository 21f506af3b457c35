//! Published ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;

use kagero_resource::limits::ITEMS_MAX;
use serde_json::{Value, json};

use super::output::push;
use super::{Field, Output, Pod, Service, networks};

/// SSH, the API, and the traffic between nodes.
const NODE_PORTS: [u16; 4] = [22, 6443, 7443, 7444];
pub const TCP: &str = "TCP";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub number: u16,
    pub protocol: &'static str,
}

impl Port {
    pub fn forwarded_to(self, target: Self) -> Value {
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
    /// At this address of the home. It needs no Service.
    Home(IpAddr),
}

/// The nodes' ports that the project uses, each with a description of its user.
#[derive(Default)]
pub struct Published(BTreeMap<Port, String>);

impl Published {
    /// Adds the objects, and returns the container's ports that any client may reach.
    pub fn translate(
        &mut self,
        service: &Service<'_>,
        pod: &mut Pod<'_>,
        output: &mut Output,
    ) -> BTreeSet<Port> {
        let field = service.field.get("ports");
        let mut ways = BTreeMap::<Way, BTreeMap<Port, Port>>::new();
        for item in field.items() {
            let published = self.publish(service, &item, pod.input.may_use_home, &output.namespace);
            if let Some((way, outer, target)) = published {
                ways.entry(way).or_default().insert(outer, target);
            }
        }
        let mut open = BTreeSet::new();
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
                Way::Home(address) => {
                    // A pod always admits its own node.
                    open.extend(ports.values().filter(|_| !address.is_loopback()));
                    on_home(&field, address, &ports, pod);
                    continue;
                }
            };
            spec["ports"] = ports
                .iter()
                .map(|(outer, target)| outer.forwarded_to(*target))
                .collect();
            spec["publishNotReadyAddresses"] = service.publishes_while_unhealthy().into();
            output.add_service(&field, &format!("{}-{suffix}", service.name), service, spec);
            open.extend(ports.into_values());
        }
        open
    }

    /// The way, the Service's port and the container's port of an item of `ports`.
    fn publish(
        &mut self,
        service: &Service<'_>,
        item: &Field<'_>,
        may_use_home: bool,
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
        if !networks::can_publish(&service.field) {
            item.warn("is not published, as in Docker: that needs a network that is not `internal`, `host` or `none`");
            return None;
        }
        let address = address.map(|address| address.to_canonical());
        if let Some(address) = address.filter(|address| !address.is_unspecified()) {
            let number = published.map_or(0, |ports| *ports.start());
            let is_possible = number > 0
                && !NODE_PORTS.contains(&number)
                && service.is_single()
                && !service.chooses_nodes();
            if is_possible && (may_use_home || !address.is_loopback()) {
                item.needs_privilege(format!("port {number} at the home's address {address}"));
                return Some((Way::Home(address), Port { number, ..target }, target));
            }
            if address.is_loopback() {
                item.warn(format!(
                    "a loopback port is published only with a number that the nodes do not use, for a single pod, and at the level `privileged`; to reach it: kubectl port-forward -n {namespace} {}/{} {number}:{}",
                    service.kind.name().to_ascii_lowercase(), service.name, target.number
                ));
            } else {
                item.refuse(format!("only a single pod on the home can have a port at {address}, and only with a number that the nodes do not use; remove the address, or change the port"));
            }
            return None;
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
    pub fn take(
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
}

fn on_home(origin: &Field<'_>, address: IpAddr, ports: &BTreeMap<Port, Port>, pod: &mut Pod<'_>) {
    pod.needs_home = true;
    for (outer, target) in ports {
        let list = &mut pod.container["ports"];
        let mut taken = list.as_array().into_iter().flatten();
        if taken.any(|it| it["containerPort"] == target.number && it["protocol"] == target.protocol)
        {
            origin.warn(format!(
                "port {} is not published at {address}, because a container's port can have only one such address",
                outer.number
            ));
            continue;
        }
        let port = json!({"containerPort": target.number, "protocol": target.protocol, "hostPort": outer.number, "hostIP": address});
        push(list, port);
    }
}

/// The ports of a Service that forwards each known port of the container to itself.
pub fn inner(service: &Service<'_>) -> Vec<Value> {
    let mut ports = known_ports(&service.field);
    let protocol = TCP;
    let of_image = service
        .image_ports
        .iter()
        .take(ITEMS_MAX.saturating_sub(ports.len()));
    ports.extend(of_image.map(|&number| Port { number, protocol }));
    let forwarded = ports.into_iter().map(|port| port.forwarded_to(port));
    forwarded.collect()
}

pub fn known_ports(service: &Field<'_>) -> BTreeSet<Port> {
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
