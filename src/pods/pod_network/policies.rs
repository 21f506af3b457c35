//! Enforces NetworkPolicies, which limit the connections to and from pods.
//!
//! ```nft
//! table ip kagero_policies {
//!   map from     { type ipv4_addr : verdict }    # 10.42.1.2 : jump from-1, for pods whose outgoing connections are limited
//!   map to       { type ipv4_addr : verdict }    # 10.42.1.2 : jump to-1, for pods whose incoming connections are limited
//!   set known    { type ipv4_addr }              # pods of this machine whose rules are loaded
//!   set itself   { type ipv4_addr . ipv4_addr }  # a pod always reaches itself, through a Service too
//!   set peers-1  { type ipv4_addr }
//!   chain to-1 { ip saddr @peers-1 meta l4proto tcp th dport 5432 return; …; drop }
//!   chain forward { type filter hook forward priority -10
//!                   ct state established,related accept
//!                   ip saddr . ip daddr @itself accept
//!                   iifname "kgp*" ip saddr != @known drop; oifname "kgp*" ip daddr != @known drop
//!                   ip saddr vmap @from; ip daddr vmap @to }
//! }
//! ```
//!
//! Connections are filtered after Service addresses are translated, so rules see pod addresses. A new pod has no
//! connectivity until its rules are loaded, so the pod is never unprotected. If no NetworkPolicy exists, the table is
//! not created. Traffic between a node and its own pods, including DNS, does not pass the forward hook and is always
//! allowed.
//!
//! IPv6 has the same table in the family `ip6`. Link-local addresses need no rule: no two pods share a link.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::address::{IpFamily, Range, octets, to_bits};
use crate::device_names::POD_DEVICE_PREFIX;
use crate::error::{KernelError, Step};
use crate::firewall::{address_element, elements, hairpin_element};
use crate::host_port::Protocol;
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, at_least, at_most, both_addresses, equal,
    is_new_connection, lookup, lookup_absent, meta, payload, verdict, verdict_map,
};
use crate::netlink::nftables::{
    Element, Field, HookPoint, Nftables, Transaction, Value, ValueType,
};

pub const TABLE: &str = "kagero_policies";
const EGRESS_MAP: &str = "from";
const INGRESS_MAP: &str = "to";
const KNOWN_PODS_SET: &str = "known";
/// The set of address pairs that matches a pod's connections to itself ("hairpin" connections).
const HAIRPIN_SET: &str = "itself";
/// The chain that is written last. If this chain exists, the table counts as loaded.
const LAST_CHAIN: &str = "forward";

const R0: Register = Register(0);

/// The connections that one pod may accept and open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodPolicy {
    /// The allowed incoming connections. `None` allows all, and an empty set allows none.
    pub ingress: Option<BTreeSet<AllowRule>>,
    /// The allowed outgoing connections. `None` allows all, and an empty set allows none.
    pub egress: Option<BTreeSet<AllowRule>>,
}

impl PodPolicy {
    /// Whether `client`, which is on another machine or another pod, may connect to this port of the pod.
    pub fn admits(&self, client: IpAddr, protocol: Protocol, port: u16) -> bool {
        let has_port =
            |it: &PortRange| it.protocol == protocol && (it.first..=it.last).contains(&port);
        let admits = |rule: &AllowRule| {
            rule.peers.contains(client)
                && (rule.ports.is_empty() || rule.ports.iter().any(has_port))
        };
        self.ingress
            .as_ref()
            .is_none_or(|rules| rules.iter().any(admits))
    }
}

/// One rule of a policy: the peers and ports with which connections are allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AllowRule {
    /// The other end of the connection.
    pub peers: Peers,
    /// The ports of the pod that receives the connection; empty for all.
    pub ports: BTreeSet<PortRange>,
}

/// The peers of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peers {
    /// Any address.
    All,
    /// These pods.
    Pods(Arc<BTreeSet<IpAddr>>),
    /// An `ipBlock`: a range of addresses, except for some parts of it.
    Block {
        /// The range.
        range: Range,
        /// The parts of the range that are excluded.
        except: BTreeSet<Range>,
    },
}

impl Peers {
    /// Whether `address` is one of them.
    pub fn contains(&self, address: IpAddr) -> bool {
        match self {
            Self::All => true,
            Self::Pods(pods) => pods.contains(&address),
            Self::Block { range, except } => {
                range.contains(address) && !except.iter().any(|part| part.contains(address))
            }
        }
    }
}

/// An inclusive range of ports of one protocol. 0 to 65535 means all ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRange {
    /// TCP, UDP or SCTP.
    pub protocol: Protocol,
    /// The lowest port.
    pub first: u16,
    /// The highest port.
    pub last: u16,
}

/// The policies of one machine's pods in one IP family. If several nodes share the machine, one node manages the
/// policies for the pods of all these nodes.
#[derive(Debug)]
pub struct Policies {
    family: IpFamily,
    nftables: Nftables,
    /// Each pod's policy, as this process last wrote it; `None` if this process has written no table.
    pods: Option<BTreeMap<IpAddr, PodPolicy>>,
    /// The nftables generation at the last check. The kernel increases this number at every change of any rule.
    generation: u32,
}

impl Policies {
    /// Opens nftables in the calling thread's network namespace. The rules of an earlier process stay until the first
    /// [`replace`](Self::replace).
    pub fn open(family: IpFamily) -> Result<Self, KernelError> {
        Ok(Self {
            family,
            nftables: Nftables::open().step("open nftables")?,
            pods: None,
            generation: 0,
        })
    }

    /// Atomically replaces the rules of this machine's pods. Every pod must be listed, even an unrestricted one, because
    /// unlisted pods have no connectivity. Addresses of the other family are ignored.
    pub fn replace(&mut self, pods: BTreeMap<IpAddr, PodPolicy>) -> Result<(), KernelError> {
        if self.pods.as_ref() == Some(&pods) {
            return Ok(());
        }
        self.load(&pods)?;
        self.pods = Some(pods);
        Ok(())
    }

    /// Removes all rules, so that every pod may do everything.
    pub fn clear(&mut self) -> Result<(), KernelError> {
        self.pods = None;
        let deletion = Transaction::new(self.family, TABLE).delete_table();
        let written = self.nftables.commit(deletion);
        written.step("remove NetworkPolicies from nftables")
    }

    /// Loads the rules again if another program has flushed them. Returns true if the rules were loaded again.
    pub fn repair(&mut self) -> Result<bool, KernelError> {
        let Some(pods) = self.pods.take() else {
            return Ok(false);
        };
        let result = self.load_if_missing(&pods);
        self.pods = Some(pods);
        result
    }

    fn load_if_missing(&mut self, pods: &BTreeMap<IpAddr, PodPolicy>) -> Result<bool, KernelError> {
        let generation = self.nftables.generation().step("read nftables")?;
        if generation == self.generation {
            return Ok(false);
        }
        self.generation = generation;
        let is_loaded = self.nftables.has_chain(self.family, TABLE, LAST_CHAIN);
        if is_loaded.step("read nftables")? {
            return Ok(false);
        }
        self.load(pods)?;
        Ok(true)
    }

    fn load(&mut self, pods: &BTreeMap<IpAddr, PodPolicy>) -> Result<(), KernelError> {
        let written = self.nftables.commit(table(self.family, pods));
        written.step("write NetworkPolicies to nftables")?;
        self.generation = self.nftables.generation().step("read nftables")?;
        Ok(())
    }
}

/// Gives equal values the same name, so that pods with the same rules share a chain, and equal peers share a set.
struct NameRegistry<'a, T> {
    prefix: &'static str,
    names: BTreeMap<&'a T, String>,
}

impl<'a, T: Ord> NameRegistry<'a, T> {
    fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            names: BTreeMap::new(),
        }
    }

    /// Returns the value's name, such as `peers-1`. A new value gets the next number.
    fn name(&mut self, value: &'a T) -> String {
        let next = format!("{}-{}", self.prefix, self.names.len() + 1);
        self.names.entry(value).or_insert(next).clone()
    }
}

/// Builds the transaction that writes the whole table.
fn table(family: IpFamily, pods: &BTreeMap<IpAddr, PodPolicy>) -> Transaction {
    let (mut sets, mut egress_chains, mut ingress_chains) = (
        NameRegistry::new("peers"),
        NameRegistry::new("from"),
        NameRegistry::new("to"),
    );
    let (mut egress_jumps, mut ingress_jumps) = (Vec::new(), Vec::new());
    let jump = |address: IpAddr, chain: String| -> Element {
        (octets(address), Value::Verdict(Verdict::Jump(chain)))
    };
    for (address, policy) in pods.iter().filter(|(pod, _)| family.has(**pod)) {
        let egress = policy.egress.as_ref();
        egress_jumps.extend(egress.map(|rules| jump(*address, egress_chains.name(rules))));
        let ingress = policy.ingress.as_ref();
        ingress_jumps.extend(ingress.map(|rules| jump(*address, ingress_chains.name(rules))));
    }

    let mut table = Transaction::new(family, TABLE)
        .recreate_table()
        .add_set(KNOWN_PODS_SET, &[Field::Address], ValueType::None)
        .add_elements(
            KNOWN_PODS_SET,
            &elements(family, pods.keys(), address_element),
        )
        .add_set(
            HAIRPIN_SET,
            &[Field::Address, Field::Address],
            ValueType::None,
        )
        .add_elements(HAIRPIN_SET, &elements(family, pods.keys(), hairpin_element));
    for (chains, peer_address) in [
        (&egress_chains, Part::Destination(family)),
        (&ingress_chains, Part::Source(family)),
    ] {
        for (rules, chain) in &chains.names {
            for allow_rule in *rules {
                if let Peers::Pods(pods) = &allow_rule.peers
                    && !sets.names.contains_key(&**pods)
                {
                    let set = sets.name(pods);
                    table = table
                        .add_set(&set, &[Field::Address], ValueType::None)
                        .add_elements(&set, &elements(family, pods.iter(), address_element));
                }
            }
            table = table.add_chain(chain);
            for allow_rule in *rules {
                for rule in nftables_rules_for(allow_rule, family, peer_address, &sets.names) {
                    table = table.add_rule(chain, &rule);
                }
            }
            table = table.add_rule(chain, &[verdict(&Verdict::Drop)]);
        }
    }
    table = table
        .add_set(EGRESS_MAP, &[Field::Address], ValueType::Verdicts)
        .add_elements(EGRESS_MAP, &egress_jumps)
        .add_set(INGRESS_MAP, &[Field::Address], ValueType::Verdicts)
        .add_elements(INGRESS_MAP, &ingress_jumps);
    add_forward_chains(table)
}

/// Adds the chain `forward`, which passes new connections to the chain `new`, where they are checked.
fn add_forward_chains(table: Transaction) -> Transaction {
    let family = table.family();
    let drop_unknown_pod = |device, part| {
        [
            meta(device, R0),
            equal(R0, POD_DEVICE_PREFIX.as_bytes()),
            payload(part, R0),
            lookup_absent(KNOWN_PODS_SET, R0),
            verdict(&Verdict::Drop),
        ]
    };
    let jump_to_policy = |part, map| [payload(part, R0), verdict_map(map, R0)];
    let accept = [lookup(HAIRPIN_SET, R0), verdict(&Verdict::Accept)];
    let to_itself = [both_addresses(family, R0), accept].concat();
    let jump_if_new = [
        &is_new_connection(R0)[..],
        &[verdict(&Verdict::Jump("new".to_owned()))],
    ]
    .concat();
    table
        .add_chain("new")
        .add_rule("new", &to_itself)
        .add_rule(
            "new",
            &drop_unknown_pod(Meta::InputDevice, Part::Source(family)),
        )
        .add_rule(
            "new",
            &drop_unknown_pod(Meta::OutputDevice, Part::Destination(family)),
        )
        .add_rule("new", &jump_to_policy(Part::Source(family), EGRESS_MAP))
        .add_rule(
            "new",
            &jump_to_policy(Part::Destination(family), INGRESS_MAP),
        )
        .add_hook(LAST_CHAIN, "filter", HookPoint::Forward, -10)
        .add_rule(LAST_CHAIN, &jump_if_new)
}

/// The nftables rules for `allow_rule`: one for each pair of an address range and a port range. `peer_address` says
/// whether the peer is the packet's source or its destination.
fn nftables_rules_for(
    allow_rule: &AllowRule,
    family: IpFamily,
    peer_address: Part,
    sets: &BTreeMap<&BTreeSet<IpAddr>, String>,
) -> Vec<Vec<Expression>> {
    let match_addresses = |(first, last): (u128, u128)| {
        vec![
            payload(peer_address, R0),
            at_least(R0, &octets(family.address_from_bits(first))),
            at_most(R0, &octets(family.address_from_bits(last))),
        ]
    };
    let peers: Vec<Vec<Expression>> = match &allow_rule.peers {
        Peers::All => vec![Vec::new()],
        Peers::Pods(pods) => vec![vec![payload(peer_address, R0), lookup(&sets[&**pods], R0)]],
        Peers::Block { range, .. } if range.family() != family => Vec::new(),
        // Write one rule for each remaining part of the range. A single rule with all exceptions could have over 128
        // expressions, and the kernel would then refuse the whole table.
        Peers::Block { range, except } => subtract_ranges(*range, except)
            .into_iter()
            .map(match_addresses)
            .collect(),
    };
    let match_ports = |ports: &PortRange| {
        vec![
            meta(Meta::Protocol, R0),
            equal(R0, &[ports.protocol.number()]),
            payload(Part::DestinationPort, R0),
            at_least(R0, &ports.first.to_be_bytes()),
            at_most(R0, &ports.last.to_be_bytes()),
        ]
    };
    let mut ports: Vec<Vec<Expression>> = allow_rule.ports.iter().map(match_ports).collect();
    if allow_rule.ports.is_empty() {
        ports.push(Vec::new()); // no expressions, so every port matches
    }
    let allow = [verdict(&Verdict::Return)];
    let mut rules = Vec::new();
    for peer_match in &peers {
        for port in &ports {
            rules.push([&peer_match[..], &port[..], &allow[..]].concat());
        }
    }
    rules
}

/// Subtracts the exceptions from a range. Returns the first and last address of each remaining part, as numbers.
fn subtract_ranges(range: Range, except: &BTreeSet<Range>) -> Vec<(u128, u128)> {
    let bounds = |range: &Range| {
        let host_mask = to_bits(Range::single(range.first()).mask()) ^ to_bits(range.mask());
        (to_bits(range.first()), to_bits(range.first()) | host_mask)
    };
    let holes = except.iter().filter(|part| part.family() == range.family());
    let holes: BTreeSet<(u128, u128)> = holes.map(bounds).collect();
    let (mut part_start, last) = bounds(&range);
    let mut parts = Vec::new();
    for (begin, end) in holes {
        if begin > part_start {
            parts.push((part_start, last.min(begin - 1)));
        }
        if end >= last {
            return parts;
        }
        part_start = part_start.max(end + 1);
    }
    parts.push((part_start, last));
    parts
}
