//! [`Addresses`] checks the IP addresses that a worker reports for itself and its pods. Other nodes send traffic to
//! these addresses. Without the check, a worker could make a member's Ingress proxy query the member's own cloud
//! metadata service and return the response.
//!
//! This module does no I/O. Addresses of other machines are allowed, because their owner cannot be verified.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use kagero_ingress::is_remote_address;
use kagero_pod_network::Range;
use serde::Deserialize;
use serde_json::{Map, Value};

/// A pod has one address of each family. Every node keeps all of them for NetworkPolicies.
const POD_ADDRESSES_MAX: usize = 2;

/// The addresses of one worker.
#[derive(Default)]
pub(super) struct Addresses {
    /// The address at which the leader reached the worker.
    reached: Option<IpAddr>,
    /// The ranges of its own pods.
    own: Vec<Range>,
    /// The ranges of all pods.
    all: Vec<Range>,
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

/// The host of `host:port`, unless it is a name.
fn host(address: &str) -> Option<IpAddr> {
    let address = address.replace("localhost:", "127.0.0.1:");
    address.parse::<SocketAddr>().ok().map(|at| at.ip())
}

impl Addresses {
    /// `address` is `host:port`. `own` and `all` are address ranges, separated by commas.
    pub(super) fn new(address: &str, own: Option<&str>, all: Option<&str>) -> Self {
        let ranges = |text: Option<&str>| -> Vec<Range> {
            let texts = text.unwrap_or_default().split(',');
            texts.filter_map(|text| text.parse().ok()).collect()
        };
        Self {
            reached: host(address),
            own: ranges(own),
            all: ranges(all),
        }
    }

    /// Accepts a worker on a loopback address only if the leader is on loopback too. Otherwise the address proves
    /// nothing, because a NodePort forwards from loopback to other machines.
    pub(super) fn seen_from(mut self, leader: &str) -> Self {
        let is_near = host(leader).is_some_and(|leader| !is_remote_address(leader));
        self.reached = self.reached.filter(|at| is_near || is_remote_address(*at));
        self
    }

    /// Whether the worker or one of its pods can have this address.
    pub(super) fn allow(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_reached = |at: IpAddr| at == address || (at.is_loopback() && address.is_loopback());
        let is_in = |ranges: &[Range]| ranges.iter().any(|range| range.contains(address));
        self.reached.is_some_and(is_reached)
            || is_in(&self.own)
            || (is_remote_address(address) && !is_in(&self.all))
    }

    /// Removes the node addresses that are not allowed. Puts the address at which the node was reached first, as an
    /// honest node does: nodes with the same first address count as one machine, and share local connections.
    pub(super) fn correct_node(&self, addresses: &mut Vec<IpAddr>) {
        addresses.retain(|address| self.allow(*address));
        if let Some(reached) = self.reached.filter(|reached| is_remote_address(*reached))
            && addresses.first() != Some(&reached)
        {
            addresses.retain(|address| *address != reached);
            addresses.insert(0, reached);
        }
    }

    /// Removes the pod's addresses from a status, unless all of them are allowed. The rest of the status stays, because
    /// an honest worker may report a pod from the range that it had before a recovery.
    pub(super) fn correct(&self, status: &mut Bytes) {
        let is_allowed =
            |text: &String| text.is_empty() || text.parse().is_ok_and(|ip| self.allow(ip));
        let is_right = serde_json::from_slice::<PodStatus>(&status[..]).is_ok_and(|reported| {
            reported.first.iter().all(is_allowed)
                && reported.all.iter().flatten().count() <= POD_ADDRESSES_MAX
                && reported.all.iter().flatten().all(|one| is_allowed(&one.ip))
        });
        if is_right {
            return;
        }
        let fields = serde_json::from_slice::<Map<String, Value>>(&status[..]);
        let rest = fields.map(|mut fields| {
            fields.retain(|name, _| !name.contains("podIP"));
            Bytes::from(Value::Object(fields).to_string())
        });
        *status = rest.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_workers_pod_is_not_in_a_member_or_in_another_nodes_range() {
        let addresses = Addresses::new("10.0.0.9:7443", Some("10.42.9.0/24"), Some("10.42.0.0/16"));
        for (address, stays) in [
            ("10.42.9.5", true),
            ("10.0.0.9", true),
            ("172.17.0.2", true),
            ("10.42.1.5", false),
            ("127.0.0.1", false),
            ("169.254.169.254", false),
            ("::ffff:169.254.169.254", false),
            ("168.63.129.16", false),
            ("localhost", false),
        ] {
            for (field, value) in [
                ("podIP", json!(address)),
                ("podIPs", json!([{"ip": address}])),
            ] {
                let mut status = Bytes::from(json!({"phase": "Running", field: value}).to_string());
                addresses.correct(&mut status);
                let status: Value = serde_json::from_slice(&status).unwrap();
                assert_eq!(status["phase"], "Running");
                assert_eq!(status.get(field).is_some(), stays, "{address}");
            }
        }
        let beside = Addresses::new("127.0.0.1:7443", None, None);
        assert!(
            beside.allow(IpAddr::from([127_u8, 0, 0, 1])),
            "on one machine"
        );
    }

    #[test]
    fn a_worker_is_on_the_machine_where_it_was_reached() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut reported = vec![ip("169.254.169.254"), ip("10.0.0.1"), ip("10.0.0.9")];
        Addresses::new("10.0.0.9:7443", None, None).correct_node(&mut reported);
        assert_eq!(reported, [ip("10.0.0.9"), ip("10.0.0.1")]);
    }

    #[test]
    fn a_node_port_at_loopback_proves_nothing() {
        let allows_loopback = |leader: &str| {
            let addresses = Addresses::new("127.0.0.1:30080", None, None).seen_from(leader);
            addresses.allow(IpAddr::from([127_u8, 0, 0, 1]))
        };
        assert!(allows_loopback("127.0.0.1:7443"));
        assert!(!allows_loopback("10.0.0.1:7443"));
    }

    #[test]
    fn a_pod_has_few_addresses() {
        let many = vec![json!({"ip": "172.17.0.2"}); POD_ADDRESSES_MAX + 1];
        let mut status = Bytes::from(json!({ "podIPs": many }).to_string());
        Addresses::default().correct(&mut status);
        assert_eq!(&status[..], b"{}");
    }
}
