//! A tenant's Services and its NetworkPolicy.
//!
//! | Service | leads to |
//! |---|---|
//! | `members` | each member by two node ports of its own, ready or not |
//! | `api` | any ready member, by a node port |
//! | `address` | any ready member, at an address that moves |

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use kagero_resource::cache::addresses::ADDRESS;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::address::Door;
use crate::host::Host;
use crate::objects::{CONFIG_MAPS, Objects, SERVICES};
use crate::record::{Member, Name, PORTS, RECORD, ROLE_LABEL, Record};
use crate::template::{MEMBER, MEMBERS_MAX, addresses, object};
use crate::{items, text};

/// The clouds' metadata services, among them the link-local ones.
const METADATA_RANGES: [&str; 5] = [
    "169.254.0.0/16",
    "168.63.129.16/32",
    "100.100.100.200/32",
    "fd00:ec2::/32",
    "fd20:ce::254/128",
];
/// All ports but the node ports, behind which are the host's pods and other tenants.
const OUTSIDE_PORTS: [(u16, u16); 2] = [(1, 29_999), (32_768, 65_535)];

/// One of the two ports of a node.
#[derive(Clone, Copy)]
pub struct Port {
    pub name: &'static str,
    pub number: u16,
}

pub const API: Port = Port {
    name: "api",
    number: 6443,
};
pub const PEER: Port = Port {
    name: "peer",
    number: 7443,
};

impl Port {
    /// Only this member's pod has a port of this name, so the Service's port leads only to that pod.
    pub fn name_for(self, member: usize) -> String {
        format!("{}-{}", self.name, member + 1)
    }

    fn number_for(self, member: usize) -> u16 {
        self.number + member as u16
    }
}

/// What the host has assigned to the Services `members` and `api`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ports {
    pub cluster_ip: IpAddr,
    /// Has every port of the two Services, by its name.
    pub node_ports: BTreeMap<String, u16>,
}

impl Ports {
    /// Those of the record, or else of the Services. `None` if one of these is missing or incomplete.
    pub async fn read(own: &Objects<'_>, name: &Name) -> anyhow::Result<Option<Self>> {
        let record = own.get(CONFIG_MAPS, RECORD).await?;
        if let Some(ports) = record.as_ref().and_then(Self::recorded) {
            return Ok(Some(ports));
        }
        let list = own.list(SERVICES).await;
        Ok(Self::of(
            name,
            &list.context("reading the tenant's Services")?,
        ))
    }

    /// Those in the record's ConfigMap, if its members have them. An earlier release may have taken new ones since.
    pub fn recorded(config_map: &Value) -> Option<Self> {
        let ports: Self = serde_json::from_str(text(&config_map["data"][PORTS])).ok()?;
        let members = Record::of(config_map).ok()?.members;
        let is_complete = [API, PEER].into_iter().all(|port| {
            let names = (0..MEMBERS_MAX).map(|member| port.name_for(member));
            let mut names = names.chain([port.name.to_owned()]);
            names.all(|it| ports.node_ports.contains_key(&it))
        });
        let has_them = |(index, member): (usize, &Member)| {
            let outside = format!(":{}", ports.node_ports[&PEER.name_for(index)]);
            let inside = format!("={}", ports.inside(PEER, index));
            let mut addresses = addresses(member).into_iter();
            addresses.any(|it| it.ends_with(&outside) || it.ends_with(&inside))
        };
        let mut known = members.iter().take(MEMBERS_MAX).enumerate();
        (is_complete && (members.is_empty() || known.any(has_them))).then_some(ports)
    }

    pub fn of(name: &Name, stored: &[Value]) -> Option<Self> {
        let spec =
            |name: &str| Some(&stored.iter().find(|it| it["metadata"]["name"] == name)?["spec"]);
        let mut node_ports = BTreeMap::new();
        for service in services(name, None) {
            let ports = items(&spec(text(&service["metadata"]["name"]))?["ports"]);
            for wanted in items(&service["spec"]["ports"]) {
                let port = ports.iter().find(|it| it["name"] == wanted["name"])?;
                node_ports.insert(
                    text(&port["name"]).to_owned(),
                    port["nodePort"].as_u64()? as u16,
                );
            }
        }
        let cluster_ip = text(&spec("members")?["clusterIP"]).parse().ok()?;
        Some(Self {
            cluster_ip,
            node_ports,
        })
    }

    /// The node port of all ready members.
    pub fn shared(&self, port: Port) -> u16 {
        self.node_ports[port.name]
    }

    /// The seeds for pods of the host.
    pub fn seeds(&self, size: usize) -> String {
        let seeds: Vec<_> = (0..size).map(|member| self.inside(PEER, member)).collect();
        seeds.join(",")
    }

    fn inside(&self, port: Port, member: usize) -> String {
        SocketAddr::new(self.cluster_ip, port.number_for(member)).to_string()
    }

    /// Where others reach a member on the machine with the address `host_ip`. Its claim keeps it on that machine, so
    /// this address lasts as long as the member does.
    pub fn advertised(
        &self,
        record: &Record,
        host: &Host,
        port: Port,
        member: usize,
        host_ip: &str,
    ) -> String {
        let number = self.node_ports[&port.name_for(member)];
        // Members on several machines must not depend on one address.
        let chosen = record
            .address
            .filter(|it| !it.is_loopback() && (record.size == 1 || host.node_address().is_none()));
        match (chosen, host.node_address()) {
            (Some(address), _) => SocketAddr::new(address, number).to_string(),
            (None, Some(address)) => with_port(host_ip, address, number),
            (None, None) => self.inside(port, member),
        }
    }
}

/// `host:port`, where `host` stands for an address of the same family as `like`.
pub fn with_port(host: &str, like: IpAddr, port: u16) -> String {
    match like {
        IpAddr::V4(_) => format!("{host}:{port}"),
        IpAddr::V6(_) => format!("[{host}]:{port}"),
    }
}

/// Without `known` ports, the host chooses them.
pub fn services(name: &Name, known: Option<&Ports>) -> [Value; 2] {
    let of_member = |member| {
        [API, PEER].map(|port| {
            let name = port.name_for(member);
            json!({"name": name, "port": port.number_for(member), "targetPort": name})
        })
    };
    let ports: Vec<_> = (0..MEMBERS_MAX).flat_map(of_member).collect();
    let members = json!({"type": "NodePort", "publishNotReadyAddresses": true, "ports": ports});
    let api = json!({"type": "NodePort", "ports": shared_ports(|port| port.number)});
    let mut services = [service(name, "members", members), service(name, "api", api)];
    if let Some(known) = known {
        services[0]["spec"]["clusterIP"] = json!(known.cluster_ip);
        let lists = services.iter_mut();
        for port in lists
            .filter_map(|it| it["spec"]["ports"].as_array_mut())
            .flatten()
        {
            port["nodePort"] = json!(known.node_ports[text(&port["name"])]);
        }
    }
    services
}

pub fn door_service(name: &Name, door: Door, ports: &Ports) -> Option<Value> {
    let spec = match door {
        Door::Machines => return None,
        // The numbers of the node ports are unique among all tenants.
        Door::Shared(address) => {
            json!({"type": "ClusterIP", "externalIPs": [address], "ports": shared_ports(|port| ports.shared(port))})
        }
        Door::Own(_) => json!({
            "type": "LoadBalancer",
            "allocateLoadBalancerNodePorts": false,
            "ipFamilyPolicy": "SingleStack",
            "ports": shared_ports(|port| port.number),
        }),
    };
    let mut service = service(name, "address", spec);
    if let Door::Own(address) = door {
        service["metadata"]["annotations"] = json!({ADDRESS: address});
    }
    Some(service)
}

fn shared_ports(number: impl Fn(Port) -> u16) -> [Value; 2] {
    [API, PEER]
        .map(|port| json!({"name": port.name, "port": number(port), "targetPort": port.number}))
}

fn service(tenant: &Name, name: &str, mut spec: Value) -> Value {
    spec["selector"] = json!({ROLE_LABEL: MEMBER});
    if spec["ipFamilyPolicy"].is_null() {
        spec["ipFamilyPolicy"] = json!("PreferDualStack");
    }
    object(tenant, "v1/Service", name, json!({"spec": spec}))
}

/// A tenant's administrator can make the members connect to any address, through a webhook for example. They need
/// each other, and addresses that nobody knows in advance: workers, object stores, repositories.
pub fn policy(name: &Name, host: &Host, ports: &Ports) -> Value {
    let closed = || {
        host.ranges
            .iter()
            .map(String::as_str)
            .chain(METADATA_RANGES)
    };
    let families = ["0.0.0.0/0", "::/0"].into_iter();
    let outside: Vec<_> = families
        .map(|all| {
            let except: Vec<_> = closed()
                .filter(|it| it.contains(':') == all.contains(':'))
                .collect();
            json!({"ipBlock": {"cidr": all, "except": except}})
        })
        .collect();
    let tcp = |port: u16| json!({"protocol": "TCP", "port": port});
    let ranges = OUTSIDE_PORTS
        .map(|(first, last)| json!({"protocol": "TCP", "port": first, "endPort": last}));
    let open: Vec<_> = ports
        .node_ports
        .values()
        .copied()
        .map(tcp)
        .chain(ranges)
        .collect();
    // Nested nodes serve Ingresses.
    let served = [API.number, PEER.number, 80, 443].map(tcp);
    let spec = json!({
        "podSelector": {},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": [{"podSelector": {}}]}, {"ports": served}],
        "egress": [{"to": [{"podSelector": {}}]}, {"to": outside, "ports": open}],
    });
    object(
        name,
        "networking.k8s.io/v1/NetworkPolicy",
        "tenant",
        json!({"spec": spec}),
    )
}
