//! The fixed part of the nftables table for Services: the empty maps, and the chains that read these maps.
//!
//! A Service has numbered *slots*, and each slot holds an endpoint. A chain picks one slot for each connection. For a
//! *sticky* Service (session affinity), a client always gets the same slot.

use std::time::Duration;

use super::{
    ENDPOINTS, IN_USE, NODE_ENDPOINTS, NODE_PORTS, SERVICES, TABLE, WHOLE, WHOLE_ENDPOINTS, sources,
};
use crate::address::Range;
use crate::device_names::POD_DEVICE_PREFIX;
use crate::host_port::Protocol;
use crate::netlink::expression::{
    Expression, Meta, Part, Register, Verdict, bitwise, compare_range, destination_is_local,
    differs, dnat, dnat_address, equal, hash, is_translated, leaves_not_by, map, masquerade, meta,
    payload, port_key, random, reject, remember, reset, set_mark, verdict, verdict_map,
};
use crate::netlink::nftables::{Field, HookPoint, Transaction, ValueType};
use crate::slots::{ONE_SLOT_EACH_MAX, SLOTS_MAX, STICKY_SLOTS_MIN};

/// The chain that is written last. If this chain exists, the table counts as loaded.
pub const LAST_CHAIN: &str = "refuse_output";
/// The priority of the chains for Services' addresses. They come before node ports and host ports, which match at every
/// address of the machine.
pub const ADDRESSES_PRIORITY: i32 = -105;
/// Marks packets that arrived at a node port or an external address. They are masqueraded, so that the replies return
/// through this node. kube-proxy uses the same bit, so software that works with kube-proxy also works here.
const MASQUERADE_MARK: u32 = 0x4000;

/// The size of the set [`IN_USE`], and how long an address stays in it.
const IN_USE_MAX: u32 = 1_024;
const IN_USE_TIME: Duration = Duration::from_secs(10);

/// The kind of address at which a Service is reached. Each kind has its own chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressKind {
    /// A ClusterIP. Only nodes and pods connect to it.
    ClusterIp,
    /// An external IP or a load balancer's address. Answers to clients outside must come back through this node.
    External,
    /// A node port, at all addresses of the machine. Answers must come back through this node, too.
    NodePort,
    /// A ClusterIP with all its ports and protocols.
    Whole,
}

/// The name of the chain that picks one of a Service's slots, e.g. `node-pick-3` for a node port with 3 slots.
pub fn chain_name(slots: usize, sticky: bool, kind: AddressKind) -> String {
    let prefix = match kind {
        AddressKind::ClusterIp => "",
        AddressKind::External => "outside-",
        AddressKind::NodePort => "node-",
        AddressKind::Whole => "whole-",
    };
    let method = if sticky { "stick" } else { "pick" };
    format!("{prefix}{method}-{slots}")
}

const R0: Register = Register(0);

/// The whole table, without any Service. `range` is the range of the ClusterIPs.
pub fn base_table(range: Range) -> Transaction {
    use Field::{Address, Mark, Port, Protocol};
    let endpoint = ValueType::Fields(&[Address, Port]);
    let mut table = Transaction::new(range.family(), TABLE)
        .recreate_table()
        .add_set(SERVICES, &[Address, Protocol, Port], ValueType::Verdicts)
        .add_set(ENDPOINTS, &[Address, Protocol, Port, Mark], endpoint)
        .add_set(NODE_PORTS, &[Protocol, Port], ValueType::Verdicts)
        .add_set(NODE_ENDPOINTS, &[Protocol, Port, Mark], endpoint)
        .add_set(WHOLE, &[Address], ValueType::Verdicts)
        .add_set(
            WHOLE_ENDPOINTS,
            &[Address, Mark],
            ValueType::Fields(&[Address]),
        )
        .add_expiring_set(IN_USE, &[Address], IN_USE_MAX, IN_USE_TIME);
    // Each possible number of slots needs a chain. Above `ONE_SLOT_EACH_MAX`, only powers of two are possible.
    let large_slot_counts = || {
        std::iter::successors(Some(2 * ONE_SLOT_EACH_MAX), |slots| {
            Some(slots * 2).filter(|slots| *slots <= SLOTS_MAX)
        })
    };
    for kind in [
        AddressKind::ClusterIp,
        AddressKind::External,
        AddressKind::NodePort,
        AddressKind::Whole,
    ] {
        for slots in (1..=ONE_SLOT_EACH_MAX).chain(large_slot_counts()) {
            table = add_picking_chain(table, slots, false, kind);
        }
        for slots in large_slot_counts().filter(|slots| *slots >= STICKY_SLOTS_MIN) {
            table = add_picking_chain(table, slots, true, kind);
        }
    }
    add_hooks(table, range)
}

/// Adds the chain that picks one of `slots` slots: by the client's address if `sticky` is true, otherwise at random.
fn add_picking_chain(
    table: Transaction,
    slots: usize,
    sticky: bool,
    kind: AddressKind,
) -> Transaction {
    let name = chain_name(slots, sticky, kind);
    let mut table = table.add_chain(&name);
    if matches!(kind, AddressKind::External | AddressKind::NodePort) {
        table = table.add_rule(&name, &set_masquerade_bit(MASQUERADE_MARK));
    }
    if kind == AddressKind::External {
        let cluster_ip_chain = chain_name(slots, sticky, AddressKind::ClusterIp);
        return table.add_rule(&name, &[verdict(&Verdict::Goto(cluster_ip_chain))]);
    }
    let family = table.family();
    let ((mut key, slot_register), endpoints, translate) = match kind {
        AddressKind::Whole => {
            let address = vec![payload(Part::Destination(family), R0)];
            let key = (address, R0.after_address(family));
            (key, WHOLE_ENDPOINTS, dnat_address(family, R0))
        }
        AddressKind::NodePort => (port_key(None, R0), NODE_ENDPOINTS, dnat(family, R0)),
        _ => (port_key(Some(family), R0), ENDPOINTS, dnat(family, R0)),
    };
    if sticky {
        key.extend([
            payload(Part::Source(family), slot_register),
            hash(family, slot_register, slots as u32, slot_register),
        ]);
    } else {
        key.push(random(slots as u32, slot_register));
    }
    table.add_rule(
        &name,
        &[&key[..], &[map(endpoints, R0, R0), translate]].concat(),
    )
}

/// Sets the masquerade bit in a packet's mark if `bit` is [`MASQUERADE_MARK`], and clears it if `bit` is 0.
fn set_masquerade_bit(bit: u32) -> [Expression; 3] {
    let change_bit = bitwise(R0, &(!MASQUERADE_MARK).to_ne_bytes(), &bit.to_ne_bytes());
    [meta(Meta::Mark, R0), change_bit, set_mark(R0)]
}

/// Matches the first packet of a connection to a node port or an external address of a Service.
pub fn is_from_outside() -> [Expression; 3] {
    [
        meta(Meta::Mark, R0),
        bitwise(R0, &MASQUERADE_MARK.to_ne_bytes(), &[0; 4]),
        differs(R0, &[0; 4]),
    ]
}

/// Adds the chains that the kernel calls, and two helper chains: `serve` looks up a connection's Service, and `refuse`
/// refuses connections to ClusterIPs that have no endpoints.
fn add_hooks(table: Transaction, service_range: Range) -> Transaction {
    let family = service_range.family();
    let lookup_service =
        |set, address| [port_key(address, R0).0, vec![verdict_map(set, R0)]].concat();
    let service_rule = lookup_service(SERVICES, Some(family));
    let whole_rule = [
        payload(Part::Destination(family), R0),
        verdict_map(WHOLE, R0),
    ];
    let node_port_rule = [
        destination_is_local(family, R0),
        lookup_service(NODE_PORTS, None),
    ]
    .concat();
    let leaves_machine = leaves_not_by(POD_DEVICE_PREFIX, R0);
    let in_use_rule = [
        &is_translated(R0)[..],
        &leaves_machine,
        &[payload(Part::Destination(family), R0), remember(IN_USE, R0)],
    ]
    .concat();
    // Clear the mark. Otherwise the overlay's outer packet would inherit it and be masqueraded too.
    let masquerade_rule = [
        &is_from_outside()[..],
        &leaves_machine,
        &set_masquerade_bit(0),
        &[masquerade()],
    ]
    .concat();
    let is_to_service_range = compare_range(Part::Destination(family), equal, service_range, R0);
    let refuse_rule = [
        &is_to_service_range[..],
        &[verdict(&Verdict::Goto("refuse".to_owned()))],
    ]
    .concat();
    let is_tcp = equal(R0, &[Protocol::Tcp.number()]);
    let jump_to_serve: [Expression; 1] = [verdict(&Verdict::Jump("serve".to_owned()))];
    sources::add_check(table.add_chain("serve"), "serve")
        .add_rule("serve", &service_rule)
        .add_rule("serve", &whole_rule)
        .add_hook(
            "prerouting",
            "nat",
            HookPoint::PreRouting,
            ADDRESSES_PRIORITY,
        )
        .add_rule("prerouting", &jump_to_serve)
        .add_hook("output", "nat", HookPoint::Output, ADDRESSES_PRIORITY)
        .add_rule("output", &jump_to_serve)
        .add_hook("node_prerouting", "nat", HookPoint::PreRouting, -100)
        .add_rule("node_prerouting", &node_port_rule)
        .add_hook("node_output", "nat", HookPoint::Output, -100)
        .add_rule("node_output", &node_port_rule)
        .add_hook("postrouting", "nat", HookPoint::PostRouting, 100)
        .add_rule("postrouting", &masquerade_rule)
        // Before any chain that translates the source, which ends the hook.
        .add_hook("note_use", "nat", HookPoint::PostRouting, 98)
        .add_rule("note_use", &in_use_rule)
        .add_chain("refuse")
        .add_rule("refuse", &[meta(Meta::Protocol, R0), is_tcp, reset()])
        .add_rule("refuse", &[reject(family)])
        .add_hook("refuse_forward", "filter", HookPoint::Forward, 0)
        .add_rule("refuse_forward", &refuse_rule)
        .add_hook(LAST_CHAIN, "filter", HookPoint::Output, 0)
        .add_rule(LAST_CHAIN, &refuse_rule)
}
