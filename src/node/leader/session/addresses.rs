//! [`AddressFilter`] checks the IP addresses that a *worker* (an untrusted node that only runs pods) reports for itself
//! and its pods. Other nodes send traffic to these addresses. Without the check, a worker could report the address of
//! the cloud's metadata service. Another node's Ingress proxy would then query that service and return the response.
//!
//! This module does no I/O. The check does not stop a worker from reporting the address of another machine, because the
//! leader cannot verify which machine owns an address.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use kagero_ingress::is_remote_address;
use kagero_pod_network::Range;
use serde::Deserialize;
use serde_json::{Map, Value};

/// A pod has at most one IPv4 and one IPv6 address. The limit matters because every node stores all pods' addresses for
/// NetworkPolicies.
const POD_ADDRESSES_MAX: usize = 2;

/// Decides which addresses one worker may report.
#[derive(Default)]
pub(super) struct AddressFilter {
    /// The address at which the leader reached the worker.
    dialled_ip: Option<IpAddr>,
    /// The address ranges of the worker's own pods.
    own_ranges: Vec<Range>,
    /// The ranges of all pods.
    all_ranges: Vec<Range>,
}

/// The fields of a pod's status that are checked.
#[derive(Deserialize)]
struct PodStatus {
    #[serde(rename = "podIP")]
    first: Option<String>,
    #[serde(rename = "podIPs")]
    all: Option<Vec<PodIp>>,
}

#[derive(Deserialize)]
struct PodIp {
    ip: String,
}

/// Returns the IP address in `host:port`. Returns `None` if the host is a DNS name other than `localhost`.
fn ip_of(address: &str) -> Option<IpAddr> {
    let address = address.replace("localhost:", "127.0.0.1:");
    address.parse::<SocketAddr>().ok().map(|socket| socket.ip())
}

impl AddressFilter {
    /// `address` is the worker's `host:port`. `own_cidrs` lists the address ranges of the worker's pods, and
    /// `all_cidrs` lists the ranges of all pods. Both lists are separated by commas.
    pub(super) fn new(address: &str, own_cidrs: Option<&str>, all_cidrs: Option<&str>) -> Self {
        let parse_ranges = |text: Option<&str>| -> Vec<Range> {
            let texts = text.unwrap_or_default().split(',');
            texts.filter_map(|text| text.parse().ok()).collect()
        };
        Self {
            dialled_ip: ip_of(address),
            own_ranges: parse_ranges(own_cidrs),
            all_ranges: parse_ranges(all_cidrs),
        }
    }

    /// Takes the leader's own address into account. If the worker was dialled on loopback, that address stays allowed
    /// only if the leader is on loopback too. In other clusters, the connection may have gone through a NodePort, which
    /// forwards from loopback to other machines.
    pub(super) fn with_leader_address(mut self, leader: &str) -> Self {
        let is_leader_local = ip_of(leader).is_some_and(|leader| !is_remote_address(leader));
        self.dialled_ip = self
            .dialled_ip
            .filter(|ip| is_leader_local || is_remote_address(*ip));
        self
    }

    /// Whether the worker or one of its pods can have this address. The address must be the dialled address, or be in
    /// the worker's pod ranges, or be a remote address (not loopback, link-local or similar) outside the ranges of all
    /// pods.
    pub(super) fn is_allowed(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_dialled = |ip: IpAddr| ip == address || (ip.is_loopback() && address.is_loopback());
        let is_in = |ranges: &[Range]| ranges.iter().any(|range| range.contains(address));
        self.dialled_ip.is_some_and(is_dialled)
            || is_in(&self.own_ranges)
            || (is_remote_address(address) && !is_in(&self.all_ranges))
    }

    /// Removes the node addresses that are not allowed. Moves the dialled address to the front, where an honest node
    /// puts it. The order matters, because nodes with the same first address are treated as running on one machine.
    pub(super) fn sanitize_node(&self, addresses: &mut Vec<IpAddr>) {
        addresses.retain(|address| self.is_allowed(*address));
        if let Some(dialled_ip) = self
            .dialled_ip
            .filter(|dialled_ip| is_remote_address(*dialled_ip))
            && addresses.first() != Some(&dialled_ip)
        {
            addresses.retain(|address| *address != dialled_ip);
            addresses.insert(0, dialled_ip);
        }
    }

    /// Removes all IP addresses from a pod's status if any of them is not allowed. The rest of the status is kept,
    /// because the worker may be honest: its pod range can change when the cluster is recovered, while an old pod keeps
    /// its address.
    pub(super) fn sanitize_pod_status(&self, status: &mut Bytes) {
        let is_allowed =
            |text: &String| text.is_empty() || text.parse().is_ok_and(|ip| self.is_allowed(ip));
        let is_valid = serde_json::from_slice::<PodStatus>(&status[..]).is_ok_and(|reported| {
            reported.first.iter().all(is_allowed)
                && reported.all.iter().flatten().count() <= POD_ADDRESSES_MAX
                && reported
                    .all
                    .iter()
                    .flatten()
                    .all(|entry| is_allowed(&entry.ip))
        });
        if is_valid {
            return;
        }
        let fields = serde_json::from_slice::<Map<String, Value>>(&status[..]);
        let sanitized = fields.map(|mut fields| {
            fields.retain(|name, _| !name.contains("podIP"));
            Bytes::from(Value::Object(fields).to_string())
        });
        *status = sanitized.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_address_is_removed_if_it_is_local_or_belongs_to_another_node() {
        let addresses =
            AddressFilter::new("10.0.0.9:7443", Some("10.42.9.0/24"), Some("10.42.0.0/16"));
        for (address, is_kept) in [
            ("10.42.9.5", true),
            ("10.0.0.9", true),
            ("172.17.0.2", true),
            ("10.42.1.5", false),
            ("127.0.0.1", false),
            ("169.254.169.254", false),
            ("::ffff:169.254.169.254", false),
            ("168.63.129.16", false), // Azure's second metadata service
            ("localhost", false),
        ] {
            for (field, value) in [
                ("podIP", json!(address)),
                ("podIPs", json!([{"ip": address}])),
            ] {
                let mut status = Bytes::from(json!({"phase": "Running", field: value}).to_string());
                addresses.sanitize_pod_status(&mut status);
                let status: Value = serde_json::from_slice(&status).unwrap();
                assert_eq!(status["phase"], "Running");
                assert_eq!(status.get(field).is_some(), is_kept, "{address}");
            }
        }
        let on_loopback = AddressFilter::new("127.0.0.1:7443", None, None);
        assert!(
            on_loopback.is_allowed(IpAddr::from([127_u8, 0, 0, 1])),
            "loopback should be allowed for a worker that was dialled on loopback"
        );
    }

    #[test]
    fn the_dialled_address_becomes_the_nodes_first_address() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut reported = vec![ip("169.254.169.254"), ip("10.0.0.1"), ip("10.0.0.9")];
        AddressFilter::new("10.0.0.9:7443", None, None).sanitize_node(&mut reported);
        assert_eq!(reported, [ip("10.0.0.9"), ip("10.0.0.1")]);
    }

    #[test]
    fn loopback_is_allowed_only_if_the_leader_is_on_loopback() {
        let allows_loopback = |leader: &str| {
            let addresses =
                AddressFilter::new("127.0.0.1:30080", None, None).with_leader_address(leader);
            addresses.is_allowed(IpAddr::from([127_u8, 0, 0, 1]))
        };
        assert!(allows_loopback("127.0.0.1:7443"));
        assert!(!allows_loopback("10.0.0.1:7443"));
    }

    #[test]
    fn too_many_pod_addresses_are_removed() {
        let many = vec![json!({"ip": "172.17.0.2"}); POD_ADDRESSES_MAX + 1];
        let mut status = Bytes::from(json!({ "podIPs": many }).to_string());
        AddressFilter::default().sanitize_pod_status(&mut status);
        assert_eq!(&status[..], b"{}");
    }
}
