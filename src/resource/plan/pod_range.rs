//! Allocates `spec.podCIDRs` for each Node that a Kagero process registers: one range of pod addresses per IP family of
//! the cluster.
//!
//! No two Nodes get the same range. One record in the store maps ranges to nodes, and each plan that allocates a range
//! compares that record's revision. So if two plans are made at the same time, one is made again. A deleted Node keeps
//! its range until no other is free. That way a node that returns gets the same range, and packets for dead pods do not
//! reach other pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use super::super::cache::nodes::{CONTACT, REGISTRAR};
use super::super::ip_range::Range;
use super::super::schema::json::{carry, filled_text};
use super::Context;
use crate::store::{Compare, Operation};

/// The key of the record. Not an API object.
const RECORD: &str = "kagero-pod-ranges/";
/// At most 2 to the power of this many node ranges are used. No cluster has more nodes.
const NODE_BITS_MAX: u32 = 16;
/// Workers get no new range from the last of so many parts, so that a stolen join token cannot keep members from
/// getting one. That leaves 8 of the 256 ranges of a /16.
const PARTS: u128 = 32;
/// The field with the first range, and the list of all.
const FIELDS: [&str; 2] = ["podCIDR", "podCIDRs"];

/// The part of a node's contact annotation that is needed here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contact {
    /// The cluster's pod ranges, separated by a comma. Earlier versions use no ranges and do not send this.
    pod_cidr: Option<String>,
    /// An address in the range that this node's pods already use. The record may lack that range after the loss of a
    /// majority or of the whole cluster.
    pod_gateway: Option<IpAddr>,
    /// Present if it is a worker.
    token: Option<String>,
}

/// Adds a range to a Node that has none. Returns the comparison and the write to add to its transaction.
pub(super) fn give(ctx: &Context<'_>, object: &mut Value) -> Option<(Compare, Operation)> {
    if ctx.kind.kind != "Node"
        || ctx.request.user != REGISTRAR
        || filled_text(&object["spec"][FIELDS[0]]).is_some()
    {
        return None;
    }
    let contact = object["metadata"]["annotations"][CONTACT].as_str()?;
    let contact: Contact = serde_json::from_str(contact).ok()?;
    let all = contact.pod_cidr.as_deref()?.split(',').map(Range::parse);
    let all: Vec<Range> = all.collect::<Option<_>>()?;
    let count = all.iter().map(node_capacity).min()?;
    let name = object["metadata"]["name"].as_str()?.to_owned();

    let record = ctx.view.get(RECORD);
    let owners = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    let mut owners: BTreeMap<IpAddr, String> = owners.unwrap_or_default();
    let is_deleted = |node: &String| ctx.view.get(&ctx.kind.key(None, node)).is_none();
    // A node has the range with the same number in each family.
    let ranges = |number| all.iter().map(move |all| of_node(all, number));
    let owners_of = |number| ranges(number).filter_map(|range| owners.get(&range.first));
    let is_left =
        |number: &u128| owners_of(*number).all(|owner| *owner == name || is_deleted(owner));
    let held = contact.pod_gateway.and_then(|gateway| {
        let number = |all: &Range| Some(all.distance(gateway)? >> node_bits(all));
        all.iter().find_map(number)
    });
    let is_worker = contact.token.is_some();
    let open = count - if is_worker { count / PARTS } else { 0 };
    let number = (0..count)
        .find(|number| owners_of(*number).any(|owner| *owner == name) && is_left(number))
        .or_else(|| held.filter(|held| *held < open && is_left(held)))
        .or_else(|| (0..open).find(|number| owners_of(*number).next().is_none()))
        .or_else(|| (0..open).find(is_left))?;
    let texts: Vec<_> = ranges(number).map(|range| range.to_string()).collect();
    object["spec"][FIELDS[0]] = json!(texts[0]);
    object["spec"][FIELDS[1]] = json!(texts);
    owners.extend(ranges(number).map(|range| (range.first, name.clone())));
    let compare = Compare {
        key: RECORD.to_owned(),
        mod_revision: record.map_or(0, |record| record.mod_revision),
    };
    let put = Operation::Put {
        key: RECORD.to_owned(),
        value: serde_json::to_vec(&owners)
            .expect("its keys are strings")
            .into(),
    };
    Some((compare, put))
}

/// The number of host bits in a node's range. A node gets a /24 with 253 addresses for pods, or a /64 as in Kubernetes.
fn node_bits(all: &Range) -> u32 {
    if all.first.is_ipv4() { 8 } else { 64 }
}

/// The number of node ranges that fit in a range.
fn node_capacity(all: &Range) -> u128 {
    let bits = all.host_bits.checked_sub(node_bits(all));
    bits.map_or(0, |bits| 1 << bits.min(NODE_BITS_MAX))
}

/// The node range with this index inside a larger range.
fn of_node(all: &Range, number: u128) -> Range {
    let host_bits = node_bits(all);
    Range {
        first: all.at(number << host_bits),
        host_bits,
    }
}

/// Keeps a Node's range, whatever a client sends. Returns a warning if the client sent a different one.
pub(super) fn keep(object: &mut Value, stored: Option<&Value>) -> Option<String> {
    let [field, _] = FIELDS;
    let sent = filled_text(&object["spec"][field]).map(str::to_owned);
    let before = stored.map_or(&Value::Null, |stored| &stored["spec"]);
    for field in FIELDS {
        // Do not add an empty spec to a Node that has none.
        if object["spec"].is_object() || !before[field].is_null() {
            carry(&mut object["spec"], before, field);
        }
    }
    let is_other = sent.is_some() && sent.as_deref() != before[field].as_str();
    is_other
        .then(|| format!("spec.{field}: only the control plane writes this; it stays as it was"))
}
