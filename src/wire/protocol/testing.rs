//! The address and contact of a numbered test machine.

use std::collections::BTreeMap;

use crate::wire::Contact;

/// The address at which other nodes reach the machine with this number.
pub fn peer_address(number: u16) -> String {
    format!("[fd00::{number:x}]:7443")
}

/// The data (name, addresses and settings) with which the machine with this number joins a cluster.
pub fn contact(number: u16) -> Contact {
    Contact {
        name: format!("n{number}"),
        address: peer_address(number),
        api: format!("[fd00::{number:x}]:6443"),
        machine_id: format!("machine-{number}"),
        boot_id: String::new(),
        may_vote: true,
        labels: BTreeMap::default(),
        supports_commit: true,
        supports_idle: true,
        keeps_copy: false,
        state_quota: 1 << 30,
        pod_cidr: Some("10.42.0.0/16".into()),
        pod_gateway: None,
        token: None,
        process: None,
        api_at_gateway: false,
        pod_network: kagero_records::pod_network::PodNetworkInfo::default(),
    }
}
