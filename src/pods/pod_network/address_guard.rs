//! [`AddressGuard`] closes the machine's other ports at an address that it holds for a Service, an Ingress or the API.
//!
//! ```nft
//! table ip kagero_guard-NODE {
//!   set held   { type ipv4_addr }
//!   map own    { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service }   # each port to itself
//!   chain guard      { dnat to ip daddr . meta l4proto . th dport map @own; meta l4proto != icmp drop }
//!   chain prerouting { type nat hook prerouting priority -103; ip daddr @held fib daddr type local jump guard }
//!   chain output     { … the same }
//! }
//! ```
//!
//! The kernel calls the chains of type `nat` until one translates the connection. This table comes after the Services'
//! addresses, and before node ports and host ports. So it sees exactly what no Service has taken.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::address::IpFamily;
use crate::error::{KernelError, Step};
use crate::firewall::{address_element, binding_key, destination_value, elements};
use crate::host_port::{Binding, Protocol};
use crate::netlink::expression::{
    Meta, Part, Register, Verdict, destination_is_local, differs, dnat, lookup, map, meta, payload,
    port_key, verdict,
};
use crate::netlink::nftables::{Field, HookPoint, Nftables, Transaction, ValueType};
use crate::services::chains::ADDRESSES_PRIORITY;

const HELD: &str = "held";
const OWN: &str = "own";
const GUARD: &str = "guard";
const PRIORITY: i32 = ADDRESSES_PRIORITY + 2;
const R0: Register = Register(0);

/// For each address, the TCP ports at which the node's own process serves it.
type Held = BTreeMap<IpAddr, BTreeSet<u16>>;

/// The rules for the addresses that one node holds.
#[derive(Debug)]
pub struct AddressGuard {
    nftables: Nftables,
    table: String,
    written: Option<Held>,
}

impl AddressGuard {
    /// Opens nftables in the calling thread's network namespace. Changes nothing yet.
    pub fn open(node: &str) -> Result<Self, KernelError> {
        Ok(Self {
            nftables: Nftables::open().step("open nftables")?,
            table: table_name(node),
            written: None,
        })
    }

    /// Drops all that arrives at these addresses, except ICMP, connections to Services, and the given TCP ports.
    /// Writes only if `held` has changed, or another program has removed the rules.
    pub fn set(&mut self, held: &Held) -> Result<(), KernelError> {
        let families: BTreeSet<_> = held.keys().copied().map(IpFamily::of).collect();
        let mut is_current = self.written.as_ref() == Some(held);
        for family in &families {
            let exists = self.nftables.has_chain(*family, &self.table, GUARD);
            is_current &= exists.step("read nftables")?;
        }
        if is_current {
            return Ok(());
        }
        let tables = [IpFamily::V4, IpFamily::V6].map(|family| {
            let table = Transaction::new(family, &self.table);
            if families.contains(&family) {
                fill(table.recreate_table(), held)
            } else {
                table.delete_table()
            }
        });
        self.nftables.commit_all(tables).step("write nftables")?;
        self.written = Some(held.clone());
        Ok(())
    }
}

/// The name of a node's tables.
pub fn table_name(node: &str) -> String {
    format!("kagero_guard-{node}")
}

fn fill(table: Transaction, held: &Held) -> Transaction {
    let family = table.family();
    let mut own_ports = Vec::new();
    for (&address, ports) in held.iter().filter(|(address, _)| family.has(**address)) {
        own_ports.extend(ports.iter().map(|&port| {
            let binding = Binding {
                address: Some(address),
                protocol: Protocol::Tcp,
                port,
            };
            (binding_key(binding), destination_value(address, port))
        }));
    }
    let icmp = match family {
        IpFamily::V4 => 1,
        IpFamily::V6 => 58,
    };
    let keep_own = [
        port_key(Some(family), R0).0,
        vec![map(OWN, R0, R0), dnat(family, R0)],
    ]
    .concat();
    let drop_others = [
        meta(Meta::Protocol, R0),
        differs(R0, &[icmp]),
        verdict(&Verdict::Drop),
    ];
    // The table outlives a killed process, and must not block the way to the address' next holder.
    let to_guard = [
        vec![payload(Part::Destination(family), R0), lookup(HELD, R0)],
        destination_is_local(family, R0),
        vec![verdict(&Verdict::Jump(GUARD.to_owned()))],
    ]
    .concat();
    let destination = ValueType::Fields(&[Field::Address, Field::Port]);
    table
        .add_set(HELD, &[Field::Address], ValueType::None)
        .add_elements(HELD, &elements(family, held.keys(), address_element))
        .add_set(
            OWN,
            &[Field::Address, Field::Protocol, Field::Port],
            destination,
        )
        .add_elements(OWN, &own_ports)
        .add_chain(GUARD)
        .add_rule(GUARD, &keep_own)
        .add_rule(GUARD, &drop_others)
        .add_hook("prerouting", "nat", HookPoint::PreRouting, PRIORITY)
        .add_rule("prerouting", &to_guard)
        .add_hook("output", "nat", HookPoint::Output, PRIORITY)
        .add_rule("output", &to_guard)
}
