//! The DNS records of Services and pods. Does no I/O.
//!
//! Follows schema 1.0.1 of <https://github.com/kubernetes/dns/blob/master/docs/specification.md>. Readiness is not checked
//! here: the caller passes only the ready endpoints of a headless Service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use hickory_proto::op::{Edns, Message, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::host_port::Protocol;

/// How many seconds clients may cache an answer. It is short because pods move.
const TTL: u32 = 5;
const SCHEMA_VERSION: &str = "1.0.1";
/// The maximum length of a chain of `ExternalName` Services. Longer chains are most likely loops.
const ALIASES_MAX: usize = 8;
/// The maximum number of names in the answer to a reverse lookup. An address usually has one name for each of its
/// Services, but EndpointSlices can give it millions.
const PTR_RECORDS_MAX: usize = 256;

/// Why a text is not a cluster domain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a cluster domain; a valid domain looks like cluster.local")]
pub struct ZoneError(String);

/// The namespace and name of a Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceName {
    /// Its namespace.
    pub namespace: String,
    /// The Service's name within the namespace.
    pub service: String,
}

impl ServiceName {
    /// Creates a name from a namespace and a Service's name.
    pub fn new(namespace: &str, service: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            service: service.to_owned(),
        }
    }
}

/// The data from which a Service's records are generated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsService {
    /// A Service that has a cluster IP.
    ClusterIp {
        /// `clusterIPs`: one address, or one address of each family.
        addresses: Vec<IpAddr>,
        /// Its named ports.
        ports: Vec<DnsPort>,
    },
    /// `clusterIP: None`, with the Service's ready endpoints. If no endpoint is ready, the specification requires that the
    /// Service's name does not exist.
    Headless(Vec<DnsEndpoint>),
    /// `type: ExternalName`: the Service is an alias (`CNAME`) for this name.
    ExternalName(String),
}

/// A port that has a name. Ports without a name have no DNS records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsPort {
    /// E.g. `http`.
    pub name: String,
    /// TCP, UDP or SCTP.
    pub protocol: Protocol,
    /// 1 to 65535.
    pub port: u16,
}

/// A pod behind a headless Service. A pod with two addresses is two endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsEndpoint {
    /// The pod's address.
    pub address: IpAddr,
    /// The endpoint's `hostname`, e.g. `db-0` in a StatefulSet. If `None`, the address is used: `10-42-1-2`, `fd00-42--2`.
    pub hostname: Option<String>,
    /// The named ports on which the pod serves this Service. Endpoints share these lists to save memory, because a
    /// thousand endpoints may have a hundred ports each.
    pub ports: Vec<Arc<[DnsPort]>>,
}

impl DnsEndpoint {
    /// The first label of this endpoint's DNS name, e.g. `db-0` in `db-0.db.default.svc`.
    fn host(&self) -> String {
        let dashed_address = || self.address.to_string().replace(['.', ':'], "-");
        self.hostname.clone().unwrap_or_else(dashed_address)
    }
}

/// All DNS records of a cluster.
///
/// Invariant: `reverse` contains exactly the addresses that occur in `services`.
#[derive(Clone, Debug)]
pub struct DnsRecords {
    zone: Name,
    services: BTreeMap<ServiceName, DnsService>,
    /// Pairs of an address and a host name (without the zone), for reverse lookups.
    reverse: BTreeSet<(IpAddr, String)>,
}

/// The result of looking up a query in the cluster's records.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The complete answer.
    Complete(Box<Message>),
    /// The query is for a name outside the cluster, or for an alias (`ExternalName`) that leads to such a name.
    Outside {
        /// The `CNAME` records that lead to `name`, in order.
        aliases: Vec<Record>,
        /// The name to resolve upstream.
        name: Name,
    },
}

/// The result of looking up one name, without following aliases.
enum Lookup {
    /// The name is outside the cluster's zone.
    Outside,
    /// There is no such name.
    NoSuchName,
    /// The name's records, of all types.
    Records(Vec<RData>),
}

impl DnsRecords {
    /// Creates an empty set of records. `zone` is the cluster domain, usually `cluster.local`.
    pub fn new(zone: &str) -> Result<Self, ZoneError> {
        let mut name = Name::from_ascii(zone).map_err(|_| ZoneError(zone.to_owned()))?;
        if name.num_labels() == 0 {
            return Err(ZoneError(zone.to_owned()));
        }
        name.set_fqdn(true);
        Ok(Self {
            zone: name.to_lowercase(),
            services: BTreeMap::new(),
            reverse: BTreeSet::new(),
        })
    }

    /// Sets the records of a Service; `None` removes them.
    pub fn set(&mut self, name: &ServiceName, service: Option<DnsService>) {
        for (address, host) in self
            .services
            .remove(name)
            .iter()
            .flat_map(|old| reverse_records(name, old))
        {
            self.reverse.remove(&(address, host));
        }
        if let Some(service) = service {
            self.reverse.extend(reverse_records(name, &service));
            self.services.insert(name.clone(), service);
        }
    }

    /// Replaces all Services.
    pub fn replace(&mut self, services: BTreeMap<ServiceName, DnsService>) {
        self.reverse = services
            .iter()
            .flat_map(|(name, service)| reverse_records(name, service))
            .collect();
        self.services = services;
    }

    /// Answers a query, or returns the name that must be resolved upstream.
    pub(super) fn answer(&self, query: &Message) -> Answer {
        let error_answer = |code| {
            let mut reply = reply_to(query);
            reply.metadata.response_code = code;
            Answer::Complete(Box::new(reply))
        };
        if query.metadata.op_code != OpCode::Query {
            return error_answer(ResponseCode::NotImp);
        }
        let [question] = &query.queries[..] else {
            return error_answer(ResponseCode::FormErr);
        };
        let mut aliases = Vec::new();
        let mut name = question.name().clone();
        for _ in 0..ALIASES_MAX {
            let records = match self.find(&name) {
                Lookup::Outside => return Answer::Outside { aliases, name },
                Lookup::NoSuchName => None,
                Lookup::Records(records) => Some(records),
            };
            let target = match records.as_deref() {
                Some([RData::CNAME(CNAME(target))])
                    if question.query_type() != RecordType::CNAME =>
                {
                    target.clone()
                }
                _ => {
                    return Answer::Complete(Box::new(
                        self.build_reply(query, question, aliases, &name, records),
                    ));
                }
            };
            aliases.push(Record::from_rdata(
                name,
                TTL,
                RData::CNAME(CNAME(target.clone())),
            ));
            name = target;
        }
        error_answer(ResponseCode::ServFail)
    }

    /// Builds the reply from the `records` of `name`. `records` is `None` if the name does not exist.
    fn build_reply(
        &self,
        query: &Message,
        question: &Query,
        aliases: Vec<Record>,
        name: &Name,
        records: Option<Vec<RData>>,
    ) -> Message {
        let mut reply = reply_to(query);
        reply.metadata.authoritative = true;
        if records.is_none() {
            reply.metadata.response_code = ResponseCode::NXDomain;
        }
        let matches_type =
            |data: &RData| [data.record_type(), RecordType::ANY].contains(&question.query_type());
        let mut matching: Vec<_> = records.into_iter().flatten().filter(matches_type).collect();
        if matching.is_empty() {
            reply.add_authority(Record::from_rdata(
                self.zone.clone(),
                TTL,
                self.start_of_authority(),
            ));
        } else {
            // Many clients use the first record, so rotate the records by the query's random id to spread the load.
            let first = usize::from(query.metadata.id) % matching.len();
            matching.rotate_left(first);
        }
        let matching = matching
            .into_iter()
            .map(|data| Record::from_rdata(name.clone(), TTL, data));
        reply.add_answers(aliases.into_iter().chain(matching));
        reply
    }

    fn find(&self, name: &Name) -> Lookup {
        let labels: Vec<_> = name
            .iter()
            .map(|label| String::from_utf8_lossy(label).to_lowercase())
            .collect();
        let labels: Vec<_> = labels.iter().map(String::as_str).collect();
        if self.zone.zone_of(name) {
            let relative_labels = &labels[..labels.len() - usize::from(self.zone.num_labels())];
            return self
                .find_in_zone(relative_labels)
                .map_or(Lookup::NoSuchName, Lookup::Records);
        }
        let records = address_of_reverse_name(&labels).map(|address| self.ptr_records(address));
        match records {
            Some(records) if !records.is_empty() => Lookup::Records(records),
            _ => Lookup::Outside,
        }
    }

    /// The records of a name in the cluster. `labels` do not include the zone. Returns `None` if the name does not
    /// exist, and an empty list if it exists but has no records.
    fn find_in_zone(&self, labels: &[&str]) -> Option<Vec<RData>> {
        match labels {
            [] => Some(vec![self.start_of_authority()]),
            ["dns-version"] => Some(vec![RData::TXT(
                TXT::try_new([SCHEMA_VERSION.as_bytes()].into_iter()).ok()?,
            )]),
            ["svc" | "pod"] => Some(Vec::new()),
            [address, _namespace, "pod"] => {
                let parse_with = |separator| address.replace('-', separator).parse().ok();
                Some(vec![address_record(
                    parse_with(".").or_else(|| parse_with(":"))?,
                )])
            }
            [namespace, "svc"] => {
                // The name `NAMESPACE.svc` exists only if the namespace has a Service.
                let lower_bound = ServiceName::new(namespace, "");
                let (first_service, _) = self.services.range(lower_bound..).next()?;
                (first_service.namespace == *namespace).then(Vec::new)
            }
            [leading_labels @ .., service, namespace, "svc"] => {
                let name = ServiceName::new(namespace, service);
                self.find_service(&name, self.services.get(&name)?, leading_labels)
            }
            _ => None,
        }
    }

    /// The records of a Service's name, or of the name that has `leading_labels` in front of the Service's name.
    fn find_service(
        &self,
        name: &ServiceName,
        service: &DnsService,
        leading_labels: &[&str],
    ) -> Option<Vec<RData>> {
        let data = match (service, leading_labels) {
            (DnsService::ClusterIp { addresses, .. }, []) => {
                addresses.iter().copied().map(address_record).collect()
            }
            (DnsService::ExternalName(target), []) => {
                let mut target = Name::from_str_relaxed(target).ok()?;
                target.set_fqdn(true);
                vec![RData::CNAME(CNAME(target))]
            }
            (DnsService::Headless(endpoints), []) => endpoints
                .iter()
                .map(|endpoint| address_record(endpoint.address))
                .collect(),
            (_, [port, protocol]) => {
                self.srv_records(name, service, port.strip_prefix('_')?, protocol)
            }
            (DnsService::Headless(endpoints), [host]) => {
                let matching = endpoints.iter().filter(|endpoint| endpoint.host() == *host);
                matching
                    .map(|endpoint| address_record(endpoint.address))
                    .collect()
            }
            _ => return None,
        };
        (!data.is_empty()).then_some(data)
    }

    /// The `SRV` records of a port. A Service with a cluster IP has one record. A headless Service has one record for
    /// each endpoint.
    fn srv_records(
        &self,
        name: &ServiceName,
        service: &DnsService,
        port: &str,
        protocol: &str,
    ) -> Vec<RData> {
        const PRIORITY: u16 = 0;
        const WEIGHT: u16 = 100;
        let service_host = service_host_name(name);
        let port_number = |ports: &[DnsPort]| {
            let is_requested = |candidate: &&DnsPort| {
                candidate.name == port && protocol_label(candidate.protocol) == protocol
            };
            ports.iter().find(is_requested).map(|port| port.port)
        };
        let hosts: Vec<_> = match service {
            DnsService::ClusterIp { ports, .. } => vec![(service_host, port_number(ports))],
            DnsService::ExternalName(_) => Vec::new(),
            DnsService::Headless(endpoints) => {
                let host_and_port = |endpoint: &DnsEndpoint| {
                    let port_number = endpoint.ports.iter().find_map(|list| port_number(list));
                    (format!("{}.{service_host}", endpoint.host()), port_number)
                };
                let mut seen = BTreeSet::new();
                endpoints
                    .iter()
                    .map(host_and_port)
                    .filter(|host| seen.insert(host.clone()))
                    .collect()
            }
        };
        let record = |(host, port_number): (String, Option<u16>)| {
            let host = self.full_name(&host)?;
            Some(RData::SRV(SRV::new(PRIORITY, WEIGHT, port_number?, host)))
        };
        hosts.into_iter().filter_map(record).collect()
    }

    /// The `PTR` records of an address: one record for each of its first [`PTR_RECORDS_MAX`] names.
    fn ptr_records(&self, address: IpAddr) -> Vec<RData> {
        let entries_from_address = self.reverse.range((address, String::new())..);
        let hosts = entries_from_address.take_while(|(found, _)| *found == address);
        hosts
            .take(PTR_RECORDS_MAX)
            .filter_map(|(_, host)| Some(RData::PTR(PTR(self.full_name(host)?))))
            .collect()
    }

    /// Appends the zone to a host name. `None` if the result is longer than DNS allows.
    fn full_name(&self, host: &str) -> Option<Name> {
        Name::from_str_relaxed(host)
            .ok()?
            .append_domain(&self.zone)
            .ok()
    }

    /// The zone's `SOA` record. Its last field says how long clients may cache a negative answer.
    fn start_of_authority(&self) -> RData {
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

/// Builds an empty reply to `query`. The caller adds the answer.
pub(super) fn reply_to(query: &Message) -> Message {
    let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
    reply.metadata = Metadata::response_from_request(&query.metadata);
    reply.metadata.recursion_available = true;
    // Copy only the first question. A query with several questions is refused anyway, and all its questions might not
    // fit into the reply.
    reply.add_queries(query.queries.iter().take(1).cloned());
    if query.edns.is_some() {
        reply.set_edns(Edns::new());
    }
    reply
}

fn service_host_name(ServiceName { namespace, service }: &ServiceName) -> String {
    format!("{service}.{namespace}.svc")
}

fn protocol_label(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "_tcp",
        Protocol::Udp => "_udp",
        Protocol::Sctp => "_sctp",
    }
}

/// The reverse records of a Service: each address with its name.
fn reverse_records(name: &ServiceName, service: &DnsService) -> Vec<(IpAddr, String)> {
    let service_host = service_host_name(name);
    match service {
        DnsService::ClusterIp { addresses, .. } => addresses
            .iter()
            .map(|address| (*address, service_host.clone()))
            .collect(),
        DnsService::ExternalName(_) => Vec::new(),
        DnsService::Headless(endpoints) => {
            let host = |endpoint: &DnsEndpoint| {
                (
                    endpoint.address,
                    format!("{}.{service_host}", endpoint.host()),
                )
            };
            endpoints.iter().map(host).collect()
        }
    }
}

fn address_record(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

/// Parses a name for a reverse lookup: `2.1.42.10.in-addr.arpa` stands for 10.42.1.2. In a name that ends with
/// `ip6.arpa`, each of the address's 32 hex digits is a label.
fn address_of_reverse_name(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => {
            Some(IpAddr::V4(format!("{a}.{b}.{c}.{d}").parse().ok()?))
        }
        [digits @ .., "ip6", "arpa"] if digits.len() == 32 => {
            let bits = digits.iter().try_rfold(0, |bits: u128, label| {
                let digit = label.parse::<char>().ok()?.to_digit(16)?;
                Some(bits << 4 | u128::from(digit))
            });
            Some(Ipv6Addr::from_bits(bits?).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
