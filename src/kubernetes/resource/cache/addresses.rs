//! What the state says about addresses that move between machines.
//!
//! | record | where | written by |
//! |---|---|---|
//! | [`Offer`] | an annotation of each Node that has the settings | that node |
//! | the [`Settings`] in force | the Lease [`settings_key`] | `kubernetes/control/addresses` |
//! | [`Assignment`] | a Lease for each address | `kubernetes/control/addresses` |
//!
//! The candidates of an address elect its holder on their own network (`node/local_pods/addresses`), so that needs no leader.

mod span;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_store::View;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use span::Span;

use super::nodes::INCARNATION;
use super::storage::annotation;
use super::{Cache, Cached, Change, ObjectKey};

/// Annotation of an Ingress that asks for an address of its own: `auto`, or addresses of the range.
pub const ADDRESS: &str = "kagero.dev/address";
/// Annotation of a Service or an Ingress that was restored from a backup: the addresses that it had, with commas.
pub const FORMER_ADDRESS: &str = "kagero.dev/former-address";
/// Annotation of a Node: its [`Offer`] as JSON.
pub const OFFER: &str = "kagero.dev/holds-addresses";
/// Annotation of a Lease: its record as JSON.
pub const RECORD: &str = "kagero.dev/record";
/// The namespace of the Leases.
pub const NAMESPACE: &str = "kube-system";
/// The start of the name of each address' Lease.
pub const LEASE_NAME_PREFIX: &str = "kagero-address-";
/// The start of the store key of each address' Lease.
pub const LEASE_KEY_PREFIX: &str = "leases.coordination.k8s.io/kube-system/kagero-address-";
/// The most addresses in use. A holder renews each of its addresses about twice a second.
pub const ADDRESSES_MAX: usize = 512;
/// The longest [`OFFER`]. It has room for every address.
pub const OFFER_BYTES_MAX: usize = 128 * ADDRESSES_MAX;

/// The settings `load-balancer-range` and `api-address`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The addresses for Services and Ingresses.
    pub ranges: BTreeSet<Span>,
    /// The addresses of the API.
    pub api: BTreeSet<IpAddr>,
}

impl Settings {
    /// Whether neither is set.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.api.is_empty()
    }

    /// Whether one of the ranges contains `address`.
    pub fn has_in_range(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }

    /// Adds the addresses of `other`.
    pub fn include(&mut self, other: &Self) {
        self.ranges.extend(&other.ranges);
        self.api.extend(&other.api);
    }
}

/// What a node can hold, and what it has to report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    /// The process that makes the offer.
    pub incarnation: String,
    /// Its settings.
    pub settings: Settings,
    /// The addresses that it holds although their Leases do not say so, each with the [`Assignment::version`] it saw.
    pub taken: BTreeMap<IpAddr, u32>,
    /// The addresses that a machine outside the cluster answers, each with that machine's Ethernet address.
    pub strangers: BTreeMap<IpAddr, [u8; 6]>,
}

impl Offer {
    /// The offer of a Node's current process.
    pub fn of(node: &ObjectMeta) -> Option<Self> {
        let text = annotation(node, OFFER).filter(|text| text.len() <= OFFER_BYTES_MAX)?;
        let offer: Self = serde_json::from_str(text).ok()?;
        (annotation(node, INCARNATION) == Some(&offer.incarnation)).then_some(offer)
    }
}

/// What an address is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Purpose {
    /// The Kubernetes API.
    Api,
    /// One Service.
    Service,
    /// Ingresses of one namespace.
    Ingress,
}

/// Who uses an address, and which nodes may hold it. The Lease's `holderIdentity` names the one that does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// The address.
    pub address: IpAddr,
    /// The kind of its user.
    pub purpose: Purpose,
    /// The namespace of its user.
    pub namespace: String,
    /// The name of its user; of the first one, if Ingresses share it.
    pub name: String,
    /// The nodes that may hold it, in the order in which they step in.
    pub candidates: Vec<String>,
    /// Since when there is no candidate.
    pub vacant_since: Option<jiff::Timestamp>,
    /// Whether a node has ever held it. Until then, it may belong to a stranger, and is in no status.
    pub was_held: bool,
    /// Counts the Lease's changes, so that two nodes can tell which of them knows more.
    pub version: u32,
}

/// The record in a Lease.
pub fn record_of<T: DeserializeOwned>(lease: &Lease) -> Option<T> {
    serde_json::from_str(annotation(&lease.metadata, RECORD)?).ok()
}

/// The node that a Lease names.
pub fn holder_of(lease: &Lease) -> Option<&str> {
    lease.spec.as_ref()?.holder_identity.as_deref()
}

/// The Lease of an address.
pub fn lease_key(address: IpAddr) -> ObjectKey {
    let text = address.to_string().replace(':', "-");
    let end = if text.ends_with('-') { "0" } else { "" };
    ObjectKey::new(NAMESPACE, format!("{LEASE_NAME_PREFIX}{text}{end}"))
}

/// The Lease with the settings in force. It exists only in a cluster that has any.
pub fn settings_key() -> ObjectKey {
    ObjectKey::new(NAMESPACE, "kagero-addresses")
}

/// Whether LoadBalancers get addresses of their own, in place of the nodes' addresses.
pub fn has_range(cache: &Cache) -> bool {
    let lease = cache.get::<Lease>(&settings_key());
    lease.is_some_and(|lease| names_range(lease))
}

/// [`has_range`] for a stored state.
pub fn has_range_in(view: &View) -> bool {
    let record = view.get(&format!("{}/{}", Lease::KIND_PREFIX, settings_key()));
    let lease = record.and_then(|record| serde_json::from_slice(&record.value).ok());
    lease.is_some_and(|lease| names_range(&lease))
}

fn names_range(lease: &Lease) -> bool {
    let settings = record_of::<Settings>(lease);
    settings.is_some_and(|settings| !settings.ranges.is_empty())
}

/// Whether a change may alter the answer of [`has_range`].
pub fn may_change_range(change: &Change) -> bool {
    change.kind_prefix == Lease::KIND_PREFIX && change.key == settings_key()
}

/// Whether an Ingress asks for an address of its own. It is never served at the nodes' addresses, even if it gets none.
pub fn asks_for_address(ingress: &ObjectMeta) -> bool {
    annotation(ingress, ADDRESS).is_some()
}

/// A hash that is the same in every release: FNV-1a, with a last round that spreads the final byte.
pub fn fingerprint(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
