//! [`Sources`]: the clients that may connect to a Service's address (`loadBalancerSourceRanges`).
//!
//! The set `sources` has the first and the last address of each range. The chain `admit` has a rule for each length of a
//! prefix, which looks up the range of that length around the client. So ranges may overlap, and they change in one
//! transaction with the endpoints. Only the first packet of a connection to a restricted port passes these rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::address::{IpFamily, Range, octets};
use crate::firewall::binding_key;
use crate::host_port::Binding;
use crate::netlink::expression::{
    Part, Register, Verdict, bitwise, lookup, masked, payload, port_key, verdict,
};
use crate::netlink::nftables::{Element, Field, Transaction, Value, ValueType};

const RESTRICTED: &str = "restricted";
const SOURCES: &str = "sources";
const ADMIT: &str = "admit";
const R0: Register = Register(0);

/// The clients that may connect. The packets of all others are dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sources {
    /// Ranges of both IP families. A family without a range has no clients.
    pub ranges: Arc<[Range]>,
    /// Whether the Service's address is a client too: a machine connects to its own address from that address.
    pub admits_itself: bool,
}

/// The bindings that not every client may use. Each must have an address.
pub type Restrictions = BTreeMap<Binding, Sources>;

impl Sources {
    /// The elements that restrict `binding`, with the sets that they belong to.
    pub(super) fn elements(&self, binding: Binding) -> Vec<(&'static str, Element)> {
        let address = binding.address.expect("node ports have no restrictions");
        let key = binding_key(binding);
        let itself = self.admits_itself.then(|| Range::single(address));
        let ranges = self.ranges.iter().copied().chain(itself);
        let ranges = ranges.filter(|range| range.family() == IpFamily::of(address));
        let element = |range: Range| {
            let fields = [
                key.clone(),
                octets(range.first()),
                octets(range.at(u128::MAX)),
            ];
            (SOURCES, (fields.concat(), Value::None))
        };
        ranges
            .map(element)
            .chain([(RESTRICTED, (key.clone(), Value::None))])
            .collect()
    }
}

/// Adds the empty sets, and a rule at the end of `chain` that drops the clients which are not admitted.
pub(super) fn add_check(table: Transaction, chain: &str) -> Transaction {
    use Field::{Address, Port, Protocol};
    let family = table.family();
    let mut table = table
        .add_set(RESTRICTED, &[Address, Protocol, Port], ValueType::None)
        .add_set(
            SOURCES,
            &[Address, Protocol, Port, Address, Address],
            ValueType::None,
        )
        .add_chain(ADMIT);
    let (key, first) = port_key(Some(family), R0);
    let (client, last) = (Part::Source(family), first.after_address(family));
    for range in (0..=u8::MAX).map_while(|prefix| Range::new(family.unspecified(), prefix)) {
        let mut rule = key.clone();
        rule.extend(masked(client, range.mask(), first));
        rule.extend([
            payload(client, last),
            bitwise(last, &octets(range.mask()), &octets(range.at(u128::MAX))),
            lookup(SOURCES, R0),
            verdict(&Verdict::Return),
        ]);
        table = table.add_rule(ADMIT, &rule);
    }
    let check = vec![
        lookup(RESTRICTED, R0),
        verdict(&Verdict::Jump(ADMIT.to_owned())),
    ];
    table
        .add_rule(ADMIT, &[verdict(&Verdict::Drop)])
        .add_rule(chain, &[key, check].concat())
}
