//! [`HostFirewall`]: finds out whether the machine's own firewall (ufw, firewalld, or any other) drops packets that pods need.
//!
//! Kagero does not read that firewall's rules. It counts the same packets twice: before the firewall's filters, and
//! after them. If only the first count grows, the firewall drops the packets.
//!
//! ```nft
//! table ip kagero_counters {
//!   set nodes             { type ipv4_addr }
//!   # The next two chains count DNS queries.
//!   chain before_names    { type filter hook input priority -5;   iifname "kgp*" udp dport 10253 counter }
//!   chain after_names     { type filter hook input priority 1000; iifname "kgp*" udp dport 10253 counter }
//!   chain before_port_7443 { …; ip saddr @nodes udp dport 7443 counter }   # and so on
//! }
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::address::{IpFamily, Range, Ranges};
use crate::device_names::{DEVICE_PREFIX, POD_DEVICE_PREFIX};
use crate::error::{KernelError, Step};
use crate::firewall::{DNS_SERVER_PORT, address_element, elements};
use crate::kernel;
use crate::netlink::expression::{
    Expression, Part, Register, arrives_by, counter, leaves_not_by, lookup, payload,
};
use crate::netlink::nftables::{Field, HookPoint, Nftables, Transaction, ValueType};
use crate::overlay::to_udp_port;
use crate::services::chains::is_from_outside;

/// All nodes on a machine share this table.
pub const TABLE: &str = "kagero_counters";
const NODES: &str = "nodes";
/// The two positions where packets are counted, each with its hook priority. Firewalls filter between these positions, at
/// priority 0 (iptables) or 10 (firewalld).
const POSITIONS: [(&str, i32); 2] = [("before", -5), ("after", 1_000)];
/// The firewall is blamed only if at least this many packets are missing. A single packet may just be on its way from the
/// first counter to the second.
const MISSING_PACKETS_MIN: u64 = 2;
const R0: Register = Register(0);

/// What a rule of a firewall lets in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opening {
    /// Connections to a port.
    Tcp(u16),
    /// Packets to a port.
    Udp(u16),
    /// Everything from the pods in this range.
    Pods(Range),
}

impl Opening {
    pub(crate) fn ufw_command(self) -> String {
        match self {
            Self::Tcp(port) => format!("ufw allow {port}/tcp"),
            Self::Udp(port) => format!("ufw allow {port}/udp"),
            Self::Pods(range) => format!("ufw allow from {range}"),
        }
    }

    pub(crate) fn firewalld_command(self) -> String {
        let options = match self {
            Self::Tcp(port) => format!("--add-port={port}/tcp"),
            Self::Udp(port) => format!("--add-port={port}/udp"),
            Self::Pods(range) => format!("--zone=trusted --add-source={range}"),
        };
        format!("firewall-cmd --permanent {options} && firewall-cmd --reload")
    }
}

/// Packets that a firewall must let pass.
#[derive(Clone, Copy, Debug)]
enum Traffic {
    /// From pods to the node's DNS server.
    Dns,
    /// From other nodes to this UDP port.
    Tunnel(u16),
    /// From a node port to a pod of another machine, on a route without a tunnel.
    Forwarded,
}

impl Traffic {
    /// The name of the chain that counts these packets at one of the [`POSITIONS`].
    fn chain_name(self, position: &str) -> String {
        match self {
            Self::Dns => format!("{position}_names"),
            Self::Tunnel(port) => format!("{position}_port_{port}"),
            Self::Forwarded => format!("{position}_forwarded"),
        }
    }

    /// The hook point that these packets pass, and the expressions that match them.
    fn matcher(self, family: IpFamily) -> (HookPoint, Vec<Expression>) {
        match self {
            Self::Dns => {
                let from_pod = arrives_by(POD_DEVICE_PREFIX, R0);
                (
                    HookPoint::Input,
                    [&to_udp_port(DNS_SERVER_PORT)[..], &from_pod].concat(),
                )
            }
            Self::Tunnel(port) => {
                let from_node = [payload(Part::Source(family), R0), lookup(NODES, R0)];
                (
                    HookPoint::Input,
                    [&to_udp_port(port)[..], &from_node].concat(),
                )
            }
            Self::Forwarded => {
                let without_tunnel = leaves_not_by(DEVICE_PREFIX, R0);
                (
                    HookPoint::Forward,
                    [&is_from_outside()[..], &without_tunnel].concat(),
                )
            }
        }
    }

    /// A message for the operator: which packets are dropped, and how to allow them.
    fn problem(self, pod_ranges: Ranges) -> String {
        let remedy = |opening: Opening| {
            let (ufw, firewalld) = (opening.ufw_command(), opening.firewalld_command());
            format!("with ufw run `{ufw}`, with firewalld `{firewalld}`")
        };
        match self {
            Self::Dns => {
                let remedy = remedy(Opening::Pods(pod_ranges.first()));
                format!("this machine's firewall drops pods' DNS queries: {remedy}")
            }
            Self::Tunnel(port) => {
                let remedy = remedy(Opening::Udp(port));
                format!(
                    "this machine's firewall drops the packets of other nodes' pods, at UDP port {port}: {remedy}"
                )
            }
            Self::Forwarded => "this machine's firewall drops connections from node ports to the pods of other machines: \
                run `iptables -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT`, and for IPv6 the same with ip6tables"
                .to_owned(),
        }
    }
}

/// The counters for one kind of traffic in one family.
#[derive(Debug)]
struct TrafficCounters {
    family: IpFamily,
    traffic: Traffic,
    /// The values of the counters `[before, after]` when a packet last passed the firewall.
    counts_at_last_pass: [u64; 2],
    is_being_dropped: bool,
}

/// Detects whether the machine's firewall drops pods' packets. It only counts packets and does not affect them.
#[derive(Debug)]
pub struct HostFirewall {
    nftables: Nftables,
    pod_ranges: Ranges,
    nodes: BTreeSet<IpAddr>,
    counters: Vec<TrafficCounters>,
}

impl HostFirewall {
    /// Begins to count packets in the calling thread's network namespace. `pod_ranges` is the value of `--pod-cidr`. `tunnel_ports` are
    /// the UDP ports of the overlay and of WireGuard.
    pub fn open(pod_ranges: Ranges, tunnel_ports: [u16; 2]) -> Result<Self, KernelError> {
        let [overlay, wireguard] = tunnel_ports.map(Traffic::Tunnel);
        let counters_for = |family| {
            [Traffic::Dns, overlay, wireguard, Traffic::Forwarded].map(|traffic| TrafficCounters {
                family,
                traffic,
                counts_at_last_pass: [0; 2],
                is_being_dropped: false,
            })
        };
        let mut firewall = Self {
            nftables: Nftables::open().step("open nftables")?,
            pod_ranges,
            nodes: BTreeSet::new(),
            counters: kernel::supported_families()
                .into_iter()
                .flat_map(counters_for)
                .collect(),
        };
        firewall.load()?;
        Ok(firewall)
    }

    /// Returns a message that names the dropped traffic and the fix, or `None` if nothing is dropped. Once packets go
    /// missing, the traffic counts as dropped until a packet passes again. `nodes` are the addresses of the other
    /// machines. Call this method every two seconds.
    pub fn problem(&mut self, nodes: &BTreeSet<IpAddr>) -> Result<Option<String>, KernelError> {
        let is_loaded = self.read_counters()?;
        if !is_loaded || self.nodes != *nodes {
            self.nodes.clone_from(nodes);
            self.load()?;
        }
        let dropped = self.counters.iter().filter(|entry| entry.is_being_dropped);
        let problems: BTreeSet<_> = dropped
            .map(|entry| entry.traffic.problem(self.pod_ranges))
            .collect();
        Ok((!problems.is_empty()).then(|| Vec::from_iter(problems).join("; ")))
    }

    /// Reads the counters and updates `is_being_dropped`. Returns false if another program has removed the counters.
    fn read_counters(&mut self) -> Result<bool, KernelError> {
        for entry in &mut self.counters {
            // Read the counter before the firewall, then the counter after it, then the first counter again. A packet
            // may pass between the first two readings. The third reading includes that packet, so that a later call
            // does not count the packet as missing.
            let [chain_before, chain_after] =
                POSITIONS.map(|(position, _)| entry.traffic.chain_name(position));
            let [previously_arrived, previously_passed] = entry.counts_at_last_pass;
            let mut read = |chain: &str| {
                let counted = self.nftables.counted_packets(entry.family, TABLE, chain);
                counted.step("read nftables")
            };
            let arrived = read(&chain_before)?;
            if arrived == [previously_arrived] && !entry.is_being_dropped {
                continue;
            }
            let counts = [arrived, read(&chain_after)?, read(&chain_before)?].concat();
            let [arrived, passed, arrived_at_end] = counts[..] else {
                return Ok(false);
            };
            if passed != previously_passed {
                (entry.counts_at_last_pass, entry.is_being_dropped) =
                    ([arrived_at_end, passed], false);
            } else if arrived >= previously_arrived + MISSING_PACKETS_MIN {
                entry.is_being_dropped = true;
            }
        }
        Ok(true)
    }

    /// Writes the tables, with all counters at zero.
    fn load(&mut self) -> Result<(), KernelError> {
        let table = |family| {
            let mut table = Transaction::new(family, TABLE)
                .recreate_table()
                .add_set(NODES, &[Field::Address], ValueType::None)
                .add_elements(NODES, &elements(family, &self.nodes, address_element));
            for entry in self.counters.iter().filter(|entry| entry.family == family) {
                let (point, mut rule) = entry.traffic.matcher(family);
                rule.push(counter());
                for (position, priority) in POSITIONS {
                    let chain = entry.traffic.chain_name(position);
                    table = table
                        .add_hook(&chain, "filter", point, priority)
                        .add_rule(&chain, &rule);
                }
            }
            table
        };
        let tables: Vec<_> = kernel::supported_families()
            .into_iter()
            .map(table)
            .collect();
        self.nftables.commit_all(tables).step("write nftables")?;
        for entry in &mut self.counters {
            entry.counts_at_last_pass = [0; 2];
        }
        Ok(())
    }
}
