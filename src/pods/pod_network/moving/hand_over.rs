//! The nftables rules that let TCP connections outlast the move of an address. The new holder passes on the packets of
//! connections that it does not know, and the former one answers the client directly.
//!
//! ```text
//! table ip kagero_hand_over {    # at the new holder; the same for IPv6
//!   chain relay { ip daddr ADDRESS  ct state != established,related  tcp flags ! syn  dup to FORMER-HOLDER  drop }
//! }
//! table arp kagero_hand_over {   # at the former holder
//!   chain silence { arp saddr ip ADDRESS  drop }
//! }
//! ```
//!
//! The former holder keeps the address on loopback, where NDP ignores it without a rule.

use std::net::IpAddr;

use super::Holdings;
use crate::address::{IpFamily, octets};
use crate::host_port::Protocol;
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, bitwise, destination_is_local, duplicate_to, equal,
    is_new_connection, meta, payload, verdict,
};
use crate::netlink::nftables::{HookPoint, Transaction};

const TABLE: &str = "kagero_hand_over";
const SCRATCH: Register = Register(0);
/// Between connection tracking (-200) and the translation of destinations (about -100).
const PRIORITY: i32 = -140;
/// ARP's hook for outgoing packets has the number of IP's hook for incoming ones.
const ARP_OUTPUT: HookPoint = HookPoint::Input;
const SYN: u8 = 2;

/// Replaces the three tables.
pub(super) fn tables(holdings: &Holdings) -> [Transaction; 3] {
    let [ipv4, ipv6] = [IpFamily::V4, IpFamily::V6].map(|family| {
        let held = holdings.iter().filter(|it| family.has(*it.0));
        let rules = held.filter_map(|(address, held)| Some(relay(*address, held.former_holder?)));
        let table = Transaction::new(family, TABLE);
        fill(table, "relay", HookPoint::PreRouting, rules.collect())
    });
    let finishing = holdings
        .iter()
        .filter(|(address, held)| address.is_ipv4() && held.is_finishing);
    let rules = finishing.map(|(address, _)| silence(*address)).collect();
    let arp = fill(Transaction::for_arp(TABLE), "silence", ARP_OUTPUT, rules);
    [ipv4, ipv6, arp]
}

fn fill(
    table: Transaction,
    chain: &str,
    point: HookPoint,
    rules: Vec<Vec<Expression>>,
) -> Transaction {
    if rules.is_empty() {
        return table.delete_table();
    }
    let table = table
        .recreate_table()
        .add_hook(chain, "filter", point, PRIORITY);
    rules
        .into_iter()
        .fold(table, |table, rule| table.add_rule(chain, &rule))
}

fn relay(address: IpAddr, former_holder: IpAddr) -> Vec<Expression> {
    let family = IpFamily::of(address);
    let mut rule = vec![
        payload(Part::Destination(family), SCRATCH),
        equal(SCRATCH, &octets(address)),
        meta(Meta::Protocol, SCRATCH),
        equal(SCRATCH, &[Protocol::Tcp.number()]),
        payload(Part::TcpFlags, SCRATCH),
        bitwise(SCRATCH, &[SYN], &[0]),
        equal(SCRATCH, &[0]),
    ];
    rule.extend(is_new_connection(SCRATCH));
    rule.extend(destination_is_local(family, SCRATCH)); // the rule outlives a killed process
    rule.extend(duplicate_to(former_holder, SCRATCH));
    rule.push(verdict(&Verdict::Drop));
    rule
}

fn silence(address: IpAddr) -> Vec<Expression> {
    vec![
        payload(Part::ArpSender, SCRATCH),
        equal(SCRATCH, &octets(address)),
        verdict(&Verdict::Drop),
    ]
}
