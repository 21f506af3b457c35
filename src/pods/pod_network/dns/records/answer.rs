//! Answers a query: from the operator's own names, then from the cluster's, and otherwise says whom to ask.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Edns, Message, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, PTR};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::{DnsRecords, ReverseIndex};
use crate::dns::own_names::NameSource;

/// How many seconds clients may cache an answer. It is short because pods move.
pub(super) const TTL: u32 = 5;
/// The maximum length of a chain of `ExternalName` Services. Longer chains are most likely loops.
const ALIASES_MAX: usize = 8;
/// The maximum number of names in the answer to a reverse lookup. An address usually has one name for each of its
/// Services, but EndpointSlices can give it millions.
pub(super) const PTR_RECORDS_MAX: usize = 256;

/// The result of looking up a query in the cluster's records.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The complete answer.
    Complete(Box<Message>),
    /// The query is for a name outside the cluster, or leads to such a name.
    Outside(Box<Referral>),
}

/// What to ask another name server.
#[derive(Clone, Debug)]
pub struct Referral {
    /// The `CNAME` records that lead to `shown_name`, in order.
    pub aliases: Vec<Record>,
    /// The name to resolve upstream.
    pub name: Name,
    /// The name under which the client expects the records. It differs from `name` after a rewrite.
    pub shown_name: Name,
    /// The servers of a stub domain; if empty, the host's.
    pub servers: Vec<SocketAddr>,
}

/// The records of a name that exists.
pub(super) struct Found {
    pub(super) data: Vec<RData>,
    pub(super) additional: Vec<Record>,
    pub(super) ttl: u32,
    /// Whether the order of `data` means something.
    pub(super) is_ordered: bool,
}

impl Found {
    pub(super) fn of(data: impl IntoIterator<Item = RData>) -> Self {
        Self {
            data: data.into_iter().collect(),
            additional: Vec::new(),
            ttl: TTL,
            is_ordered: false,
        }
    }

    pub(super) fn addresses<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> Self {
        Self::of(addresses.into_iter().copied().map(address_record))
    }
}

/// The result of looking up one name, without following aliases.
enum Lookup {
    /// These servers are to be asked for this name.
    Outside(Name, Vec<SocketAddr>),
    /// `None` if there is no such name.
    Known(Option<Found>),
}

impl DnsRecords {
    /// Answers a query, or returns the name that must be resolved upstream.
    pub(in crate::dns) fn answer(&self, query: &Message, client: IpAddr) -> Answer {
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
        let (mut shown_name, kind) = (question.name().clone(), question.query_type());
        if matches!(kind, RecordType::AXFR | RecordType::IXFR) && self.zone.zone_of(&shown_name) {
            return error_answer(ResponseCode::Refused);
        }
        let mut aliases = Vec::new();
        for _ in 0..ALIASES_MAX {
            let found = match self.find(&shown_name, kind, client) {
                Lookup::Outside(name, servers) => {
                    return Answer::Outside(Box::new(Referral {
                        aliases,
                        name,
                        shown_name,
                        servers,
                    }));
                }
                Lookup::Known(found) => found,
            };
            match found.as_ref().map(|found| &found.data[..]) {
                Some([alias @ RData::CNAME(CNAME(target))]) if kind != RecordType::CNAME => {
                    aliases.push(Record::from_rdata(shown_name, TTL, alias.clone()));
                    shown_name = target.clone();
                }
                _ => {
                    let mut reply = reply_to(query);
                    reply.add_answers(aliases);
                    self.complete(&mut reply, &shown_name, kind, found);
                    return Answer::Complete(Box::new(reply));
                }
            }
        }
        error_answer(ResponseCode::ServFail)
    }

    /// Adds the records of `name` to a reply. `found` is `None` if the name does not exist.
    fn complete(&self, reply: &mut Message, name: &Name, kind: RecordType, found: Option<Found>) {
        reply.metadata.authoritative = true;
        if found.is_none() {
            reply.metadata.response_code = ResponseCode::NXDomain;
        }
        let Found {
            mut data,
            additional,
            ttl,
            is_ordered,
        } = found.unwrap_or_else(|| Found::of([]));
        data.retain(|data| [data.record_type(), RecordType::ANY].contains(&kind));
        if data.is_empty() && self.zone.zone_of(name) {
            let authority = self.start_of_authority();
            reply.add_authority(Record::from_rdata(self.zone.clone(), TTL, authority));
        }
        // Many clients use the first record. So rotate by the query's random id to spread the load, but let an address
        // always have the same name.
        if !data.is_empty() && !is_ordered && kind != RecordType::PTR {
            let first = usize::from(reply.metadata.id) % data.len();
            data.rotate_left(first);
        }
        let record = |data| Record::from_rdata(name.clone(), ttl, data);
        reply.add_answers(data.into_iter().map(record));
        reply.additionals = additional;
    }

    fn find(&self, name: &Name, kind: RecordType, client: IpAddr) -> Lookup {
        let (rewritten, source) = match &self.own_names {
            Some(own_names) => own_names.find(&name.to_ascii().to_ascii_lowercase()),
            None => (None, NameSource::Servers(Vec::new())),
        };
        let Some(name) = rewritten.map_or_else(|| Some(name.clone()), |text| absolute_name(&text))
        else {
            return Lookup::Known(None);
        };
        if let NameSource::Addresses(addresses, ttl) = &source {
            return Lookup::Known(Some(Found {
                ttl: ttl.unwrap_or(TTL),
                ..Found::addresses(addresses)
            }));
        }
        let labels = name
            .iter()
            .map(|label| String::from_utf8_lossy(label).to_lowercase());
        let labels: Vec<_> = labels.collect();
        let labels: Vec<_> = labels.iter().map(String::as_str).collect();
        if self.zone.zone_of(&name) {
            let relative_labels = &labels[..labels.len() - usize::from(self.zone.num_labels())];
            return Lookup::Known(self.find_in_cluster(relative_labels, kind, client));
        }
        let bare = self.find_bare(&labels, kind, client);
        let found = bare.or_else(|| match labels[..] {
            // Only a single label: a worker chooses its own name, and must not capture that of a site.
            [node] => self.nodes.get(node).map(Found::addresses),
            _ => address_of_reverse_name(&labels).and_then(|address| self.ptr_records(address)),
        });
        match (found, source) {
            (None, NameSource::Servers(mut servers)) => {
                // A query that is forwarded to this server's own Service would come back for ever.
                servers.retain(|server| !self.own_addresses().contains(&server.ip()));
                Lookup::Outside(name, servers)
            }
            (found, _) => Lookup::Known(found),
        }
    }

    /// The names of an address: the operator's and the nodes', or else those under Services.
    fn ptr_records(&self, address: IpAddr) -> Option<Found> {
        let own = self.own_names.iter().flat_map(|own| own.names_of(address));
        let hosts = own.chain(hosts_at(&self.reverse_nodes, address).cloned());
        let hosts = hosts.take(PTR_RECORDS_MAX);
        let mut names: Vec<_> = hosts.filter_map(|host| absolute_name(&host)).collect();
        if names.is_empty() {
            // The name under a headless Service is first: the members of a StatefulSet know each other by it.
            let hosts =
                hosts_at(&self.reverse, address).chain(hosts_at(&self.reverse_endpoints, address));
            names.extend(
                hosts
                    .take(PTR_RECORDS_MAX)
                    .filter_map(|host| self.full_name(host)),
            );
        }
        (!names.is_empty()).then(|| Found::of(names.into_iter().map(PTR).map(RData::PTR)))
    }
}

fn hosts_at(index: &ReverseIndex, address: IpAddr) -> impl Iterator<Item = &String> {
    let later = index.range((address, String::new())..);
    later.map_while(move |(found, host)| (*found == address).then_some(host))
}

/// `None` if DNS does not allow the name.
pub(super) fn absolute_name(text: &str) -> Option<Name> {
    let mut name = Name::from_str_relaxed(text).ok()?;
    name.set_fqdn(true);
    Some(name)
}

/// Builds an empty reply to `query`. The caller adds the answer.
pub fn reply_to(query: &Message) -> Message {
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

pub(super) fn address_record(address: IpAddr) -> RData {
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
