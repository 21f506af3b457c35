//! Allocates `spec.podCIDRs` when a Kagero process registers its Node. The Node gets one range of pod addresses for
//! each IP family of the cluster.
//!
//! No two Nodes get the same range. One record in the store maps ranges to nodes. A write that allocates a range
//! commits only if that record is unchanged. So if two Nodes register at the same time, the second write is retried.
//!
//! The range of a deleted Node is reused only when no other range is free. So a node that returns gets its old range,
//! and packets for the deleted Node's pods do not reach other pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kagero_store::{Compare, Operation};
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::cache::nodes::{CONTACT, NO_RUNTIME, REGISTRAR};
use super::super::ip_range::Range;
use super::super::schema::json::{copy_field, non_empty_str};
use super::Context;

/// The store key of the record that maps ranges to nodes. The record is not an API object.
const RECORD_KEY: &str = "kagero-pod-ranges/";
/// The maximum number of bits in the index of a node's range. So there are at most 2^16 ranges; no cluster needs more.
const RANGE_INDEX_BITS_MAX: u32 = 16;
/// The last 1/32 of the ranges is reserved for Raft members, for example 8 of the 256 ranges of a /16. Otherwise an
/// attacker with a stolen join token could register workers (nodes that only run pods) until no range is left for a
/// member.
const MEMBER_RESERVE_DIVISOR: u128 = 32;
/// The two fields of a Node's spec: `podCIDR` holds the first range, and `podCIDRs` holds all ranges.
const CIDR_FIELDS: [&str; 2] = ["podCIDR", "podCIDRs"];

/// The fields of the annotation [`CONTACT`] that are needed here. A node describes its process in that annotation.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contact {
    /// The cluster's pod ranges, separated by a comma. Earlier versions of Kagero do not send this field.
    pod_cidr: Option<String>,
    /// An address in the range that this node's pods already use. The record at [`RECORD_KEY`] may lack that range if
    /// the cluster was recovered after losing most or all of its Raft members.
    pod_gateway: Option<IpAddr>,
    /// The node's join token. Only workers have this field; Raft members do not.
    token: Option<String>,
}

/// Adds a range to a Node that has none. Returns the comparison and the write that update the record at [`RECORD_KEY`].
/// The caller adds both to the transaction that stores the Node.
pub(super) fn allocate(ctx: &Context<'_>, object: &mut Value) -> Option<(Compare, Operation)> {
    if ctx.kind.built_in_kind() != "Node"
        || ctx.request.user != REGISTRAR
        || !object["metadata"]["labels"][NO_RUNTIME].is_null()
        || non_empty_str(&object["spec"][CIDR_FIELDS[0]]).is_some()
    {
        return None;
    }
    let contact = object["metadata"]["annotations"][CONTACT].as_str()?;
    let contact: Contact = serde_json::from_str(contact).ok()?;
    let cluster_ranges = contact.pod_cidr.as_deref()?.split(',').map(Range::parse);
    let cluster_ranges: Vec<Range> = cluster_ranges.collect::<Option<_>>()?;
    let range_count = cluster_ranges.iter().map(node_range_count).min()?;
    let name = object["metadata"]["name"].as_str()?.to_owned();

    let record = ctx.view.get(RECORD_KEY);
    // A node gets the range with the same index in each IP family.
    let ranges_at = |index| {
        cluster_ranges
            .iter()
            .map(move |range| node_range(range, index))
    };
    let is_worker = contact.token.is_some();
    let usable_count = range_count
        - if is_worker {
            range_count / MEMBER_RESERVE_DIVISOR
        } else {
            0
        };
    let mut assign = |index: u128, value: Vec<u8>| {
        let cidrs: Vec<_> = ranges_at(index).map(|range| range.to_string()).collect();
        object["spec"][CIDR_FIELDS[0]] = json!(cidrs[0]);
        object["spec"][CIDR_FIELDS[1]] = json!(cidrs);
        let compare = Compare {
            key: RECORD_KEY.to_owned(),
            mod_revision: record.map_or(0, |record| record.mod_revision),
        };
        let put = Operation::Put {
            key: RECORD_KEY.to_owned(),
            value: value.into(),
        };
        (compare, put)
    };
    // A new node of a growing cluster gets the next range. To decode thousands of entries for that would take milliseconds.
    if let Some(entries) = record.and_then(|record| record.value.strip_suffix(b"}")) {
        let has = |text: &str| super::codec::mentions(entries, &format!("\"{text}\""));
        let is_taken = |index: u128| ranges_at(index).any(|range| has(&range.first.to_string()));
        let entry_count = memchr::memchr_iter(b',', entries).count() + 1;
        let next = entry_count.div_ceil(cluster_ranges.len()) as u128;
        let is_new = contact.pod_gateway.is_none() && !has(&name);
        if is_new && next < usable_count && is_taken(next - 1) && !is_taken(next) {
            let mut value = entries.to_vec();
            for range in ranges_at(next) {
                value.extend_from_slice(format!(",\"{}\":{}", range.first, json!(name)).as_bytes());
            }
            value.push(b'}');
            return Some(assign(next, value));
        }
    }
    // Maps the first address of each allocated range to the name of its node.
    let owners = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    let mut owners: BTreeMap<IpAddr, String> = owners.unwrap_or_default();
    let is_deleted = |node: &String| ctx.view.get(&ctx.kind.key(None, node)).is_none();
    let owners_of = |index| ranges_at(index).filter_map(|range| owners.get(&range.first));
    let is_available =
        |index: &u128| owners_of(*index).all(|owner| *owner == name || is_deleted(owner));
    let gateway_index = contact.pod_gateway.and_then(|gateway| {
        let index_of = |range: &Range| Some(range.distance(gateway)? >> node_host_bits(range));
        cluster_ranges.iter().find_map(index_of)
    });
    let is_recorded = owners.values().any(|owner| *owner == name);
    // In order of preference: the node's recorded range, the range that its pods use, an unused range, a deleted
    // Node's range.
    let index = (0..range_count)
        .take_while(|_| is_recorded)
        .find(|index| owners_of(*index).any(|owner| *owner == name) && is_available(index))
        .or_else(|| gateway_index.filter(|index| *index < usable_count && is_available(index)))
        .or_else(|| (0..usable_count).find(|index| owners_of(*index).next().is_none()))
        .or_else(|| (0..usable_count).find(is_available))?;
    owners.extend(ranges_at(index).map(|range| (range.first, name.clone())));
    let value = serde_json::to_vec(&owners).expect("IP addresses serialize as JSON strings");
    Some(assign(index, value))
}

/// The number of host bits in a node's range. In IPv4, a node gets a /24 with 253 addresses for pods. In IPv6, it gets
/// a /64, as in Kubernetes.
fn node_host_bits(cluster_range: &Range) -> u32 {
    if cluster_range.first.is_ipv4() { 8 } else { 64 }
}

/// The number of node ranges that fit in the cluster's range.
fn node_range_count(cluster_range: &Range) -> u128 {
    let bits = cluster_range
        .host_bits
        .checked_sub(node_host_bits(cluster_range));
    bits.map_or(0, |bits| 1 << bits.min(RANGE_INDEX_BITS_MAX))
}

/// The node range with this index inside the cluster's range.
fn node_range(cluster_range: &Range, index: u128) -> Range {
    let host_bits = node_host_bits(cluster_range);
    Range {
        first: cluster_range.at(index << host_bits),
        host_bits,
    }
}

/// Resets the range in `object` to the range of the stored Node. Returns a warning if the client sent a different
/// range.
pub(super) fn reset_to_stored(object: &mut Value, stored: Option<&Value>) -> Option<String> {
    let [field, _] = CIDR_FIELDS;
    let sent_range = non_empty_str(&object["spec"][field]).map(str::to_owned);
    let stored_spec = stored.map_or(&Value::Null, |stored| &stored["spec"]);
    for field in CIDR_FIELDS {
        // Do not add an empty spec to a Node that has none.
        if object["spec"].is_object() || !stored_spec[field].is_null() {
            copy_field(&mut object["spec"], stored_spec, field);
        }
    }
    let is_changed = sent_range.is_some() && sent_range.as_deref() != stored_spec[field].as_str();
    is_changed
        .then(|| format!("spec.{field}: only the control plane writes this; it stays as it was"))
}
