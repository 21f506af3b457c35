//! The names under the cluster domain.
//!
//! Follows Kubernetes' DNS specification (<https://github.com/kubernetes/dns/blob/master/docs/specification.md>), and
//! beyond it the `kubernetes` plug-in of CoreDNS with `pods insecure`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::rr::rdata::{CNAME, NS, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::answer::{Found, TTL, absolute_name, address_record};
use super::{DnsEndpoint, DnsPort, DnsRecords, DnsService, ServiceName, host_name};
use crate::host_port::Protocol;

const SCHEMA_VERSION: &str = "1.1.0";
const SCHEMA_VERSION_TTL: u32 = 28_800;
/// No more `SRV` records fit into a message of 64 KiB.
const SRV_RECORDS_MAX: usize = 2_048;
/// All `SRV` records of a name have this priority, and share this weight.
const PRIORITY: u16 = 0;
const ALL_WEIGHTS: u16 = 100;

/// An address that a name under a Service stands for, with one of its ports.
struct Target<'a> {
    address: IpAddr,
    /// `None` for a cluster IP.
    endpoint: Option<&'a DnsEndpoint>,
    port: Option<&'a DnsPort>,
}

impl DnsRecords {
    /// The records of a name, at least those of the type `kind`. `labels` do not include the zone. Returns `None` if the
    /// name does not exist.
    pub(super) fn find_in_cluster(
        &self,
        labels: &[&str],
        kind: RecordType,
        client: IpAddr,
    ) -> Option<Found> {
        let found = self.find_in_zone(labels, kind, client);
        found.or_else(|| self.find_alias(labels, kind, client))
    }

    fn find_in_zone(&self, labels: &[&str], kind: RecordType, client: IpAddr) -> Option<Found> {
        match labels {
            [] if kind == RecordType::NS => {
                let server = self.full_name(&host_name(&own_service(), None))?;
                let addresses = self.own_addresses().iter();
                Some(Found {
                    additional: addresses.map(|address| glue(&server, *address)).collect(),
                    ..Found::of([RData::NS(NS(server))])
                })
            }
            [] => Some(Found::of([self.start_of_authority()])),
            ["ns", "dns"] => Some(Found::addresses(self.own_addresses())),
            ["dns-version"] => {
                let version = TXT::try_new([SCHEMA_VERSION.as_bytes()].into_iter()).ok()?;
                Some(Found {
                    ttl: SCHEMA_VERSION_TTL,
                    ..Found::of([RData::TXT(version)])
                })
            }
            ["svc" | "pod"] | [_, "pod"] => Some(Found::of([])),
            [.., host, namespace, "pod"] => {
                let parse_with = |separator| host.replace('-', separator).parse().ok();
                let address = parse_with(".").or_else(|| parse_with(":"))?;
                if kind != RecordType::SRV {
                    return Some(Found::addresses(&[address]));
                }
                let name = self.full_name(&format!("{host}.{namespace}.pod"))?;
                Some(Found {
                    additional: vec![glue(&name, address)],
                    ..Found::of([RData::SRV(SRV::new(PRIORITY, ALL_WEIGHTS, 0, name))])
                })
            }
            [namespace, "svc"] => {
                // Workers know only those namespaces that have a Service.
                let lower_bound = ServiceName::new(namespace, "");
                let (first_service, _) = self.services.range(lower_bound..).next()?;
                (first_service.namespace == *namespace).then(|| Found::of([]))
            }
            [leading_labels @ .., service, namespace, "svc"] => self.find_service(
                &ServiceName::new(namespace, service),
                leading_labels,
                kind,
                client,
            ),
            _ => None,
        }
    }

    fn find_alias(&self, labels: &[&str], kind: RecordType, client: IpAddr) -> Option<Found> {
        let first = (labels.join("."), [i64::MIN; 3], ServiceName::new("", ""));
        let next = self.reverse_aliases.range(&first..).next();
        let (host, _, service) = next.filter(|(host, ..)| *host == first.0)?;
        if self.is_for_tasks(host, service) {
            return self.find_tasks(service);
        }
        self.find_service(service, &[], kind, client)
    }

    /// The addresses at which pods reach this server as a Service.
    pub(super) fn own_addresses(&self) -> &[IpAddr] {
        match self.services.get(&own_service()) {
            Some(DnsService::ClusterIp { addresses, .. }) => addresses,
            _ => &[],
        }
    }

    /// The records of a Service's name, or of the name that has `leading_labels` in front of it.
    fn find_service(
        &self,
        name: &ServiceName,
        leading_labels: &[&str],
        kind: RecordType,
        client: IpAddr,
    ) -> Option<Found> {
        if leading_labels.is_empty()
            && kind != RecordType::SRV
            && let Some(found) = self.find_lasting(name, client)
        {
            return Some(found);
        }
        let mut targets = match (self.services.get(name)?, leading_labels) {
            (DnsService::ExternalName(target), []) => {
                return Some(Found::of([RData::CNAME(CNAME(absolute_name(target)?))]));
            }
            (DnsService::ClusterIp { addresses, ports }, [] | [_, _]) => {
                let targets = addresses
                    .iter()
                    .flat_map(|address| targets(*address, None, ports.iter()));
                targets.collect()
            }
            (DnsService::ClusterIp { .. }, [host]) => {
                endpoint_targets(self.endpoints.get(name)?, Some(host))
            }
            (DnsService::Headless(endpoints), [] | [_, _]) => endpoint_targets(endpoints, None),
            (DnsService::Headless(endpoints), [host]) => endpoint_targets(endpoints, Some(host)),
            _ => return None,
        };
        if let [name, protocol] = leading_labels {
            targets.retain(|target| {
                target
                    .port
                    .is_some_and(|port| is_port(port, name, protocol))
            });
        }
        if targets.is_empty() {
            return None;
        }
        if kind == RecordType::SRV {
            return Some(self.srv_records(name, &targets));
        }
        let addresses: BTreeSet<_> = targets.iter().map(|target| target.address).collect();
        Some(Found::addresses(&addresses))
    }

    /// One `SRV` record for each host and port, and the hosts' addresses.
    fn srv_records(&self, name: &ServiceName, targets: &[Target<'_>]) -> Found {
        let weight = (usize::from(ALL_WEIGHTS) / targets.len()).max(1) as u16;
        let mut found = Found::of([]);
        let (mut seen_ports, mut seen_addresses) = (BTreeSet::new(), BTreeSet::new());
        for target in targets.iter().take(SRV_RECORDS_MAX) {
            let host = host_name(name, target.endpoint);
            let (Some(port), Some(full_name)) = (target.port, self.full_name(&host)) else {
                continue;
            };
            if seen_addresses.insert((host.clone(), target.address)) {
                found.additional.push(glue(&full_name, target.address));
            }
            if seen_ports.insert((host, port.port)) {
                let record = SRV::new(PRIORITY, weight, port.port, full_name);
                found.data.push(RData::SRV(record));
            }
        }
        found
    }

    /// Appends the zone to a host name. `None` if the result is longer than DNS allows.
    pub(super) fn full_name(&self, host: &str) -> Option<Name> {
        Name::from_str_relaxed(host)
            .ok()?
            .append_domain(&self.zone)
            .ok()
    }

    /// The zone's `SOA` record. Its last field says how long clients may cache a negative answer.
    pub(super) fn start_of_authority(&self) -> RData {
        const SERIAL: u32 = 1;
        let [refresh, retry, expire] = [7200, 1800, 86400]; // seconds; only secondary DNS servers use them
        let name = |host| self.full_name(host).unwrap_or_else(|| self.zone.clone());
        RData::SOA(SOA::new(
            name("ns.dns"),
            name("hostmaster"),
            SERIAL,
            refresh,
            retry,
            expire,
            TTL,
        ))
    }
}

fn own_service() -> ServiceName {
    ServiceName::new("kube-system", "kube-dns")
}

/// A record for the additional section, which saves the client a query.
fn glue(name: &Name, address: IpAddr) -> Record {
    Record::from_rdata(name.clone(), TTL, address_record(address))
}

/// A target for each port, or a single one if there is no port.
fn targets<'a>(
    address: IpAddr,
    endpoint: Option<&'a DnsEndpoint>,
    mut ports: impl Iterator<Item = &'a DnsPort>,
) -> impl Iterator<Item = Target<'a>> {
    let ports = std::iter::once(ports.next()).chain(ports.map(Some));
    ports.map(move |port| Target {
        address,
        endpoint,
        port,
    })
}

/// The targets of all endpoints, or of those with the first label `host`.
fn endpoint_targets<'a>(endpoints: &'a [DnsEndpoint], host: Option<&str>) -> Vec<Target<'a>> {
    let is_wanted = |endpoint: &&DnsEndpoint| host.is_none_or(|host| endpoint.host() == host);
    let targets = endpoints.iter().filter(is_wanted).flat_map(|endpoint| {
        let ports = endpoint.ports.iter().flat_map(|list| list.iter());
        targets(endpoint.address, Some(endpoint), ports)
    });
    targets.collect()
}

/// Whether labels such as `_http` and `_tcp` mean this port. The underscore is optional; alone, it matches all.
fn is_port(port: &DnsPort, name_label: &str, protocol_label: &str) -> bool {
    let protocol = match port.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Sctp => "sctp",
    };
    let matches =
        |label: &str, value: &str| ["", value].contains(&label.strip_prefix('_').unwrap_or(label));
    matches(name_label, &port.name) && matches(protocol_label, protocol)
}
