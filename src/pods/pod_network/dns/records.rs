//! The data from which DNS records are generated. Its only I/O is to read [`Askers`].
//!
//! Readiness is not checked here: the caller passes only ready endpoints.

mod answer;
mod as_in_docker;
mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::Name;

pub(super) use self::answer::{Answer, Referral, reply_to};
use super::askers::Askers;
use super::own_names::OwnNames;
use crate::host_port::Protocol;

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
        /// Its ports.
        ports: Vec<DnsPort>,
    },
    /// `clusterIP: None`, with the Service's ready endpoints. If no endpoint is ready, the specification requires that the
    /// Service's name does not exist.
    Headless(Vec<DnsEndpoint>),
    /// `type: ExternalName`: the Service is an alias (`CNAME`) for this name.
    ExternalName(String),
}

/// A port of a Service or of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsPort {
    /// E.g. `http`; empty if the port has no name.
    pub name: String,
    /// TCP, UDP or SCTP.
    pub protocol: Protocol,
    /// 1 to 65535.
    pub port: u16,
}

/// A pod behind a Service. A pod with two addresses is two endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsEndpoint {
    /// The pod's address.
    pub address: IpAddr,
    /// The endpoint's `hostname`, e.g. `db-0` in a StatefulSet. If `None`, the address is used: `10-42-1-2`, `fd00-42--2`.
    pub hostname: Option<String>,
    /// The ports on which the pod serves this Service. Endpoints share these lists to save memory, because a
    /// thousand endpoints may have a hundred ports each.
    pub ports: Vec<Arc<[DnsPort]>>,
}

impl DnsEndpoint {
    /// The first label of this endpoint's DNS name, e.g. `db-0` in `db-0.db.default.svc`.
    fn host(&self) -> String {
        self.hostname.clone().unwrap_or_else(|| {
            let dashed = self.address.to_string().replace(['.', ':'], "-");
            // A label may not end with a dash.
            if dashed.ends_with('-') {
                dashed + "0"
            } else {
                dashed
            }
        })
    }
}

/// A change of names other than the Services' own. An empty list removes the names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NameUpdate {
    /// The ready endpoints of a Service that has a cluster IP.
    Endpoints(ServiceName, Vec<DnsEndpoint>),
    /// A node's name and addresses.
    Node(String, Vec<IpAddr>),
    /// All of the operator's own names.
    Own(Option<Arc<dyn OwnNames>>),
    /// Like [`Self::RankedAliases`], with the time of the Service's creation as the rank of all.
    #[doc(hidden)]
    Aliases(ServiceName, i64, Vec<String>),
    /// A Service's further names, in lower case and without the zone.
    #[doc(hidden)]
    RankedAliases(ServiceName, Vec<(String, AliasRank)>),
    /// The other Service of its namespace whose cluster IPs a Service's names give.
    #[doc(hidden)]
    ResolvesTo(ServiceName, Option<String>),
}

/// Of several Services with one alias, the one with the lowest rank has it.
pub type AliasRank = [i64; 3];

/// Pairs of an address and a host name (without the zone), for reverse lookups.
type ReverseIndex = BTreeSet<(IpAddr, String)>;

/// All DNS records of a cluster.
///
/// Invariant: each reverse index contains exactly the addresses that occur in the field before it.
#[derive(Clone, Debug)]
pub struct DnsRecords {
    zone: Name,
    services: BTreeMap<ServiceName, DnsService>,
    reverse: ReverseIndex,
    endpoints: BTreeMap<ServiceName, Vec<DnsEndpoint>>,
    reverse_endpoints: ReverseIndex,
    nodes: BTreeMap<String, Vec<IpAddr>>,
    reverse_nodes: ReverseIndex,
    own_names: Option<Arc<dyn OwnNames>>,
    aliases: BTreeMap<ServiceName, Vec<(String, AliasRank)>>,
    /// Each of `aliases` with the Service's name.
    reverse_aliases: BTreeSet<(String, AliasRank, ServiceName)>,
    resolves_to: BTreeMap<ServiceName, ServiceName>,
    askers: Option<Askers>,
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
            endpoints: BTreeMap::new(),
            reverse_endpoints: BTreeSet::new(),
            nodes: BTreeMap::new(),
            reverse_nodes: BTreeSet::new(),
            own_names: None,
            aliases: BTreeMap::new(),
            reverse_aliases: BTreeSet::new(),
            resolves_to: BTreeMap::new(),
            askers: None,
        })
    }

    /// Answers these pods as Docker would.
    #[doc(hidden)]
    #[must_use]
    pub fn with_askers(mut self, askers: Askers) -> Self {
        self.askers = Some(askers);
        self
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

    /// Changes names other than the Services' own.
    pub fn update(&mut self, update: NameUpdate) {
        match update {
            NameUpdate::Endpoints(name, endpoints) => self.set_endpoints(name, endpoints),
            NameUpdate::Node(name, addresses) => {
                for address in self.nodes.remove(&name).unwrap_or_default() {
                    self.reverse_nodes.remove(&(address, name.clone()));
                }
                if !addresses.is_empty() {
                    let pairs = addresses.iter().map(|address| (*address, name.clone()));
                    self.reverse_nodes.extend(pairs);
                    self.nodes.insert(name, addresses);
                }
            }
            NameUpdate::Own(own_names) => self.own_names = own_names,
            NameUpdate::Aliases(name, created, hosts) => {
                let ranked = hosts.into_iter().map(|host| (host, [0, 0, created]));
                self.update(NameUpdate::RankedAliases(name, ranked.collect()));
            }
            NameUpdate::RankedAliases(name, hosts) => {
                for (host, rank) in self.aliases.remove(&name).unwrap_or_default() {
                    self.reverse_aliases.remove(&(host, rank, name.clone()));
                }
                if !hosts.is_empty() {
                    let entry = |(host, rank)| (host, rank, name.clone());
                    self.reverse_aliases
                        .extend(hosts.iter().cloned().map(entry));
                    self.aliases.insert(name, hosts);
                }
            }
            NameUpdate::ResolvesTo(name, Some(other)) => {
                let other = ServiceName::new(&name.namespace, &other);
                self.resolves_to.insert(name, other);
            }
            NameUpdate::ResolvesTo(name, None) => drop(self.resolves_to.remove(&name)),
        }
    }

    /// Builds names only for the endpoints that differ: usually one of a Service's thousands.
    fn set_endpoints(&mut self, name: ServiceName, endpoints: Vec<DnsEndpoint>) {
        let previous = self.endpoints.remove(&name).unwrap_or_default();
        let [old, new] = [&previous, &endpoints].map(|list| {
            let entries = list
                .iter()
                .map(|endpoint| ((endpoint.address, &endpoint.hostname), endpoint));
            entries.collect::<BTreeMap<_, _>>()
        });
        for (_, endpoint) in old.iter().filter(|(key, _)| !new.contains_key(key)) {
            self.reverse_endpoints
                .remove(&reverse_record(&name, endpoint));
        }
        for (_, endpoint) in new.iter().filter(|(key, _)| !old.contains_key(key)) {
            self.reverse_endpoints
                .insert(reverse_record(&name, endpoint));
        }
        if !endpoints.is_empty() {
            self.endpoints.insert(name, endpoints);
        }
    }
}

/// The name of a Service or of one of its endpoints, without the zone.
fn host_name(
    ServiceName { namespace, service }: &ServiceName,
    endpoint: Option<&DnsEndpoint>,
) -> String {
    match endpoint {
        Some(endpoint) => format!("{}.{service}.{namespace}.svc", endpoint.host()),
        None => format!("{service}.{namespace}.svc"),
    }
}

fn reverse_record(name: &ServiceName, endpoint: &DnsEndpoint) -> (IpAddr, String) {
    (endpoint.address, host_name(name, Some(endpoint)))
}

/// The reverse records of a Service: each address with its name.
fn reverse_records(name: &ServiceName, service: &DnsService) -> Vec<(IpAddr, String)> {
    match service {
        DnsService::ClusterIp { addresses, .. } => addresses
            .iter()
            .map(|address| (*address, host_name(name, None)))
            .collect(),
        DnsService::ExternalName(_) => Vec::new(),
        DnsService::Headless(endpoints) => endpoints
            .iter()
            .map(|endpoint| reverse_record(name, endpoint))
            .collect(),
    }
}

#[cfg(test)]
mod tests;
