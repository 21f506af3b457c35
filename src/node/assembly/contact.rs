//! Builds the information that a node publishes about itself, including its addresses.
//!
//! Part of `node.rs`.

use std::net::SocketAddr;

use kagero_agent::NodeInfo;
use kagero_interfaces::Env;
use kagero_pod_network::{IpFamily, Ranges};
use kagero_protocol::wire::Contact;
use kagero_resource::cache::nodes::NO_RUNTIME;

use super::{Options, StartError};

/// Builds the information that the agent (Kagero's kubelet) needs about its node.
pub(super) fn node_info(env: &Env, options: &Options, contact: &Contact) -> NodeInfo {
    let host = contact
        .address
        .rsplit_once(':')
        .map_or("", |(host, _)| host);
    let address = host.trim_start_matches('[').trim_end_matches(']').parse();
    // Without an address, a node gets no routes, and is in no LoadBalancer's status or DNS name.
    let runs_pods = env.runtime.runs_pods();
    NodeInfo {
        name: options.name.clone(),
        // Only IP addresses are passed on to pods. If `contact.address` has a host name, that name is left out.
        addresses: address
            .into_iter()
            .chain(options.node_ips.iter().copied())
            .filter(|_| runs_pods)
            .collect(),
        cpu_millis: options.cpu_millis,
        memory_bytes: options.memory_bytes,
        pods_max: if runs_pods { options.pods_max } else { 0 },
        runtime: env.runtime.name(),
        services: kagero_agent::ServiceLinks::default(),
    }
}

/// Returns a function for `map_err` that turns an I/O error into [`StartError::Listen`].
pub(super) fn listen_error_mapper(
    flag: &'static str,
    address: &str,
) -> impl FnOnce(std::io::Error) -> StartError {
    move |error| StartError::Listen {
        flag,
        address: address.to_owned(),
        error,
    }
}

/// Builds what this node tells other nodes about itself. The addresses consist of the configured hosts and the ports
/// that were actually bound.
pub(super) fn build_contact(
    env: &Env,
    options: &Options,
    peer: SocketAddr,
    api: SocketAddr,
    advertised_api: Option<SocketAddr>,
) -> Contact {
    let address = options
        .advertise
        .clone()
        .unwrap_or_else(|| with_port(&options.listen, peer.port()));
    let api_host = if is_unspecified(&options.api) {
        &address
    } else {
        &options.api
    };
    let mut contact = Contact {
        name: options.name.clone(),
        api: with_port(api_host, api.port()),
        address,
        machine_id: options.machine_id.clone(),
        boot_id: options.boot_id.clone(),
        may_vote: options.may_vote,
        labels: options.labels.clone(),
        supports_commit: true,
        supports_idle: true,
        keeps_copy: false,
        state_quota: options.state_quota,
        pod_cidr: Some(options.pod_cidr.clone()),
        pod_gateway: None,
        token: None,
        process: None,
        api_at_gateway: false,
        pod_network: env.data_plane.info(),
    };
    match advertised_api {
        Some(address) => contact.api = address.to_string(),
        None => contact.api_at_gateway = pod_access(env, api, &contact) != PodAccess::Advertised,
    }
    if !env.runtime.runs_pods() {
        contact
            .labels
            .insert(NO_RUNTIME.into(), env.runtime.name().into());
    }
    contact
}

/// How pods reach the API.
#[derive(PartialEq, Eq)]
pub(super) enum PodAccess {
    /// At its advertised address, if at all.
    Advertised,
    /// At their gateway, which the API's address covers.
    SameListener,
    /// At their gateway, where the API must listen too.
    SecondListener,
}

/// Pods use their gateway if the API listens on loopback, or if its IP family differs from that of the Service
/// `kubernetes`. They never do if the cluster has no secret, so that the API does not authenticate its clients.
pub(super) fn pod_access(env: &Env, address: SocketAddr, contact: &Contact) -> PodAccess {
    let gateway = env.runtime.gateway();
    // `gateway` is a watch channel. A runtime that never has a gateway drops the sender, so `has_changed` fails.
    let never_has_gateway = gateway.has_changed().is_err();
    let pod_ranges = contact
        .pod_cidr
        .as_ref()
        .and_then(|text| text.parse::<Ranges>().ok());
    let advertised_address = contact.api.parse::<SocketAddr>().ok();
    let is_other_family =
        pod_ranges
            .zip(advertised_address)
            .is_some_and(|(pod_ranges, advertised_address)| {
                !pod_ranges.first().family().has(advertised_address.ip())
            });
    let is_needed = address.ip().is_loopback() || is_other_family;
    if !is_needed || env.network.secret().is_none() || never_has_gateway {
        return PodAccess::Advertised;
    }
    // The API may already listen at the gateway: `::` covers both families, and `0.0.0.0` covers all IPv4 addresses.
    let has_ipv4_gateway =
        pod_ranges.is_some_and(|pod_ranges| pod_ranges.first().family() == IpFamily::V4);
    if address.ip().is_unspecified() && (address.is_ipv6() || has_ipv4_gateway) {
        return PodAccess::SameListener;
    }
    PodAccess::SecondListener
}

/// Replaces the port of `address`.
fn with_port(address: &str, port: u16) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host}:{port}")
}

/// Whether an address means all interfaces, like `0.0.0.0:80`. Other nodes cannot connect to such an address.
fn is_unspecified(address: &str) -> bool {
    address
        .parse::<SocketAddr>()
        .is_ok_and(|address| address.ip().is_unspecified())
}
