//! Helpers for reading a Node: its readiness, its addresses, and its termination notice (the cloud's warning that the
//! machine will soon be shut down).
//!
//! The scheduler, the controllers and the dispatcher (which sends pods to their nodes) use these helpers. Taints are in
//! `taints.rs`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, PodSpec};
use serde::{Deserialize, Serialize};

use super::storage::selects;
use super::{Cache, ObjectKey};
use crate::ip_range::Range;

/// Annotation: the node's incarnation, 16 hex digits. An incarnation identifies one run of the node's process.
pub const INCARNATION: &str = "kagero.dev/incarnation";
/// Annotation: how to reach the node's process, as JSON.
pub const CONTACT: &str = "kagero.dev/contact";
/// The user that registers nodes. Only this user may write [`INCARNATION`] and [`CONTACT`]. A node stops when it sees
/// that another incarnation has replaced it, so a client that could write these annotations could stop all nodes.
pub const REGISTRAR: &str = "system:kagero:node-link";
/// The label of a member that runs no pods, with the value `none`. Its Node is only its registration: it has no
/// address and no pod range, and lists leave it out. Only [`REGISTRAR`] may write the label.
pub const NO_RUNTIME: &str = "kagero.dev/runtime";
/// Lists all registrations. A selector that names [`NO_RUNTIME`] hides none, and this one is always met.
pub const ALL_NODES_PATH: &str = "/api/v1/nodes?labelSelector=kagero.dev/runtime!%3Dany";
/// Annotation: the termination notice of the node's machine, a [`TerminationNotice`] as JSON. Absent if there is none.
pub const TERMINATION_NOTICE: &str = "kagero.dev/eviction";

/// The condition of a member whose disk takes no changes.
pub const STATE_UNSAVED: &str = "kagero.dev/StateUnsaved";
/// The reason of `DiskPressure` on a node that evicts only pods whose eviction frees space.
#[doc(hidden)]
pub const DISK_NEARLY_FULL: &str = "DiskNearlyFull";
/// A node is drained at most this long before its machine stops; until then it works as usual. The time is enough to
/// pull an image elsewhere, and to move a volume of some GB.
pub const DRAIN_PERIOD_MAX: Duration = Duration::from_secs(600);

/// The maximum length of a [`TERMINATION_NOTICE`] value, in bytes; longer values are ignored. A real notice has about
/// 130 bytes. The limit is small because the value is parsed again for each pod of the node.
const TERMINATION_NOTICE_BYTES_MAX: usize = 512;
/// The times that a notice may contain, in seconds since 1970. The range ends in the year 3000.
const PLAUSIBLE_SECONDS: std::ops::Range<i64> = 0..32_503_680_000;

/// The termination notice of a node's machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TerminationNotice {
    /// The incarnation that received the notice. The notice does not apply to later incarnations.
    pub incarnation: String,
    /// When the notice was given, or when it came into force, if that was later.
    pub since: Timestamp,
    /// When the cloud may shut down the machine.
    pub deadline: Timestamp,
}

impl TerminationNotice {
    /// Encodes the notice as the value of the annotation [`TERMINATION_NOTICE`].
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("strings and timestamps always serialize")
    }

    /// Decodes a value of [`TERMINATION_NOTICE`]; `None` if it is unreadable or has implausible times.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let text = Some(text).filter(|text| text.len() <= TERMINATION_NOTICE_BYTES_MAX)?;
        let notice: Self = serde_json::from_str(text).ok()?;
        let is_plausible = |time: Timestamp| PLAUSIBLE_SECONDS.contains(&time.as_second());
        (is_plausible(notice.since) && is_plausible(notice.deadline)).then_some(notice)
    }

    /// Whether the node is to be drained. A notice that was given more than [`DRAIN_PERIOD_MAX`] ahead is not in force
    /// until the node controller has moved its `since` forward. So readers need no clock, and all of them agree.
    pub fn is_in_force(&self) -> bool {
        self.time_until_drain(self.since).is_zero()
    }

    /// The time from `now` until the node must begin to drain; zero if that moment has come.
    pub fn time_until_drain(&self, now: Timestamp) -> Duration {
        let time_left = Duration::try_from(self.deadline.duration_since(now)).unwrap_or_default();
        time_left.saturating_sub(DRAIN_PERIOD_MAX)
    }
}

/// The node's termination notice, if it [is in force](TerminationNotice::is_in_force).
pub fn termination_notice_of(node: &Node) -> Option<TerminationNotice> {
    announced_termination_of(node).filter(TerminationNotice::is_in_force)
}

/// The termination notice of the node's current incarnation, even if its deadline is far away. A notice is ignored if
/// it is unreadable or has implausible times. Any client that may write Nodes can forge a notice, and extreme times
/// could overflow the leader's calculations.
pub fn announced_termination_of(node: &Node) -> Option<TerminationNotice> {
    let annotations = node.metadata.annotations.as_ref()?;
    let notice = TerminationNotice::decode(annotations.get(TERMINATION_NOTICE)?)?;
    (annotations.get(INCARNATION) == Some(&notice.incarnation)).then_some(notice)
}

/// Whether the node can run pods. See [`NO_RUNTIME`].
pub fn has_runtime(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    labels.is_none_or(|labels| !labels.contains_key(NO_RUNTIME))
}

/// Like [`has_runtime`], for a stored Node. Decodes it only if it mentions the label.
pub fn has_runtime_in(json: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Stored {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        labels: BTreeMap<String, String>,
    }
    let has_label = |node: Stored| node.metadata.labels.contains_key(NO_RUNTIME);
    memchr::memmem::find(json, NO_RUNTIME.as_bytes()).is_none()
        || !serde_json::from_slice(json).is_ok_and(has_label)
}

/// The nodes that can run pods.
pub fn with_runtime(cache: &Cache) -> impl Iterator<Item = (&ObjectKey, &Arc<Node>)> {
    cache.list::<Node>().filter(|(_, node)| has_runtime(node))
}

/// The condition of this type.
pub fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// Whether the node's condition `Ready` is true. A node without this condition is not ready.
pub fn is_ready(node: &Node) -> bool {
    condition(node, "Ready").is_some_and(|condition| condition.status == "True")
}

/// Whether a cloud has given this machine id. A cloud's id is a URL.
#[doc(hidden)]
pub fn is_cloud_id(machine_id: &str) -> bool {
    machine_id.contains("://")
}

/// Whether new clients should be sent to the node: it is ready, and no termination notice is in force.
pub fn takes_visitors(node: &Node) -> bool {
    is_ready(node) && termination_notice_of(node).is_none()
}

/// Whether the node has the labels that the pod asks for. The scheduler has the same rule.
pub fn selects_node(spec: &PodSpec, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let mut node_selector = spec.node_selector.iter().flatten();
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|a| a.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| {
        let required = &affinity.required_during_scheduling_ignored_during_execution;
        required.as_ref()
    });
    node_selector.all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
        && required.is_none_or(|selector| selects(selector, node))
}

/// The node's first address of this type, e.g. `InternalIP`.
pub fn address_of<'a>(node: &'a Node, kind: &str) -> Option<&'a str> {
    addresses_of(node, kind).next()
}

/// All addresses of this type. A node may have both an IPv4 and an IPv6 address.
pub fn addresses_of<'a>(node: &'a Node, kind: &str) -> impl Iterator<Item = &'a str> {
    let all = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten());
    all.filter(move |address| address.type_ == kind)
        .map(|address| &*address.address)
}

/// The node's addresses for clients outside of the cluster. In each IP family, these are its external IPs if it has
/// any, else its internal IPs.
pub fn outside_addresses(node: &Node) -> impl Iterator<Item = &str> {
    let external = || addresses_of(node, "ExternalIP");
    let family = |address: &str| usize::from(address.contains(':'));
    let has_external = [0, 1].map(|wanted| external().any(|address| family(address) == wanted));
    let internal = addresses_of(node, "InternalIP");
    external().chain(internal.filter(move |address| !has_external[family(address)]))
}

/// The fields of the annotation [`CONTACT`] that say where a node serves the API, and how the node joined the cluster.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contact {
    /// The `host:port` of the peer protocol.
    #[serde(default)]
    address: String,
    /// The `host:port` on which the node's API listens.
    api: String,
    /// Whether pods reach the API at the gateway address of the node's pod network, with the port of `api`.
    #[serde(default)]
    api_at_gateway: bool,
    /// The name of the token with which the node joined.
    #[serde(default)]
    token: Option<String>,
}

fn contact(node: &Node) -> Option<Contact> {
    let contact = node.metadata.annotations.as_ref()?.get(CONTACT)?;
    serde_json::from_str(contact).ok()
}

/// The port numbers that no Service may use at a node's addresses: those of SSH, of the two tunnels of the pods' network,
/// of the peer protocol and of the API.
pub fn own_ports(node: &Node) -> impl Iterator<Item = u16> {
    let listeners = contact(node).map(|contact| [contact.address, contact.api]);
    let listeners = listeners.into_iter().flatten();
    let ports = listeners.filter_map(|address| address.rsplit_once(':')?.1.parse().ok());
    ports.chain([22, 7443, 7444])
}

/// The name of the token with which a node joined; `None` if the node joined with the cluster's secret. A node without
/// the secret does not write to the cluster's state, so it cannot provision volumes.
pub fn join_token(node: &Node) -> Option<String> {
    contact(node)?.token
}

/// The address of the node's API; `None` if the API is reachable only on loopback. The address may be the gateway of
/// the node's pod network. Clients other than pods may be unable to reach such an address.
pub fn api_address(node: &Node) -> Option<SocketAddr> {
    let contact = contact(node)?;
    let (host, port) = contact.api.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let host = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    if contact.api_at_gateway {
        let range = Range::parse(node.spec.as_ref()?.pod_cidr.as_deref()?)?;
        let gateway = range.at(1); // the first address after the network address
        return Some(SocketAddr::new(gateway, port));
    }
    if host.is_some_and(|host| host.is_loopback()) {
        return None;
    }
    // If the API listens on all addresses, or its host is a DNS name, use the node's internal IP.
    let host = host
        .filter(|host| !host.is_unspecified())
        .or_else(|| address_of(node, "InternalIP")?.parse().ok());
    Some(SocketAddr::new(host?, port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_loopback_api_has_the_gateway_address_if_api_at_gateway_is_set() {
        let address = |contact: serde_json::Value| {
            let annotations = json!({ CONTACT: contact.to_string() });
            let node = json!({"metadata": {"annotations": annotations}, "spec": {"podCIDR": "10.42.3.0/24"}});
            api_address(&serde_json::from_value(node).unwrap()).map(|address| address.to_string())
        };
        let api = "127.0.0.1:6443";
        assert_eq!(address(json!({ "api": api })), None);
        let at_gateway = address(json!({"api": api, "apiAtGateway": true}));
        assert_eq!(at_gateway.as_deref(), Some("10.42.3.1:6443"));
    }

    #[test]
    fn a_termination_notice_applies_to_one_incarnation() {
        let notice = TerminationNotice {
            incarnation: "0a".into(),
            since: "2026-01-01T00:00:00.5Z".parse().unwrap(),
            deadline: "2026-01-01T00:00:30.5Z".parse().unwrap(),
        };
        let notice_on_node = |incarnation: &str, text: &str| {
            let annotations = json!({INCARNATION: incarnation, TERMINATION_NOTICE: text});
            let node = json!({"metadata": {"annotations": annotations}});
            termination_notice_of(&serde_json::from_value(node).unwrap())
        };
        assert_eq!(notice_on_node("0a", &notice.encode()), Some(notice.clone()));
        assert_eq!(
            notice_on_node("0b", &notice.encode()),
            None,
            "the notice of another incarnation should be ignored"
        );
        assert_eq!(notice_on_node("0a", "soon"), None);
        for time in [Timestamp::MIN, Timestamp::MAX] {
            let (mut bad_since, mut bad_deadline) = (notice.clone(), notice.clone());
            bad_since.since = time;
            bad_deadline.deadline = time;
            assert_eq!(notice_on_node("0a", &bad_since.encode()), None, "{time}");
            assert_eq!(notice_on_node("0a", &bad_deadline.encode()), None, "{time}");
        }
    }
}
