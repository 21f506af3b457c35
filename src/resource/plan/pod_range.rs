//! Gives each Node that a Kagero process registers a range of addresses for its pods in each of the cluster's families:
//! `spec.podCIDRs`.
//!
//! No two Nodes get the same one. One record of the store says who has which range, and each plan that gives one
//! compares that record's revision; so if two plans are made at the same time, one is made again. A deleted Node keeps
//! its range until no other is free: a node that returns gets the same one again, and packets for dead pods do not
//! reach other pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use super::super::cache::nodes::{CONTACT, REGISTRAR};
use super::super::ip_range::Range;
use super::super::schema::json::{carry, filled_text};
use super::Job;
use crate::store::{Compare, Operation};

/// The key of the record. Not an API object.
const RECORD: &str = "kagero-pod-ranges/";
/// Of a range for more nodes, the rest is not used. No cluster has so many.
const NODE_BITS_MAX: u32 = 16;
/// Workers get no new range from the last of so many parts, so that a stolen join token cannot keep members from
/// getting one. That leaves 8 of the 256 ranges of a /16.
const PARTS: u128 = 32;
/// The field with the first range, and the list of all.
const FIELDS: [&str; 2] = ["podCIDR", "podCIDRs"];

/// What a node says of itself.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contact {
    /// Where its ranges come from, with a comma between two; absent from earlier versions, which use none.
    pod_cidr: Option<String>,
    /// An address of the range that this node's pods already have. The record does not know it after the loss of a
    /// majority or of the whole cluster.
    pod_gateway: Option<IpAddr>,
    /// Present if it is a worker.
    token: Option<String>,
}

/// Adds a range to a Node that has none. Returns what its transaction must compare and write besides.
pub(super) fn give(job: &Job<'_>, object: &mut Value) -> Option<(Compare, Operation)> {
    if job.kind.kind != "Node"
        || job.request.user != REGISTRAR
        || filled_text(&object["spec"][FIELDS[0]]).is_some()
    {
        return None;
    }
    let contact = object["metadata"]["annotations"][CONTACT].as_str()?;
    let contact: Contact = serde_json::from_str(contact).ok()?;
    let all = contact.pod_cidr.as_deref()?.split(',').map(Range::parse);
    let all: Vec<Range> = all.collect::<Option<_>>()?;
    let count = all.iter().map(room).min()?;
    let name = object["metadata"]["name"].as_str()?.to_owned();

    let record = job.view.get(RECORD);
    let owners = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    let mut owners: BTreeMap<IpAddr, String> = owners.unwrap_or_default();
    let is_deleted = |node: &String| job.view.get(&job.kind.key(None, node)).is_none();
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

/// The bits behind a node's prefix. It has a /24 with 253 addresses for pods, or a /64 as in Kubernetes.
fn node_bits(all: &Range) -> u32 {
    if all.first.is_ipv4() { 8 } else { 64 }
}

/// For how many nodes a range has room.
fn room(all: &Range) -> u128 {
    let bits = all.host_bits.checked_sub(node_bits(all));
    bits.map_or(0, |bits| 1 << bits.min(NODE_BITS_MAX))
}

/// The node's range that has this number in a larger one.
fn of_node(all: &Range, number: u128) -> Range {
    let host_bits = node_bits(all);
    Range {
        first: all.at(number << host_bits),
        host_bits,
    }
}

/// Keeps a Node's range, whatever a client sends. Returns a warning if that was another one.
pub(super) fn keep(object: &mut Value, stored: Option<&Value>) -> Option<String> {
    let [field, _] = FIELDS;
    let sent = filled_text(&object["spec"][field]).map(str::to_owned);
    let before = stored.map_or(&Value::Null, |stored| &stored["spec"]);
    for field in FIELDS {
        // A Node without a spec stays one.
        if object["spec"].is_object() || !before[field].is_null() {
            carry(&mut object["spec"], before, field);
        }
    }
    let is_other = sent.is_some() && sent.as_deref() != before[field].as_str();
    is_other
        .then(|| format!("spec.{field}: only the control plane writes this; it stays as it was"))
}
