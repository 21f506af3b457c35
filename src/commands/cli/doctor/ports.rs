//! Checks that the node's own ports are free, and that those of the other nodes can be reached.

use std::io::ErrorKind;

use futures::future::join_all;
use kagero_assembly::StartError;
use kagero_client::knock::{self, Answer};
use kagero_interfaces::data_plane::{OVERLAY_PORT, WIREGUARD_PORT};
use kagero_interfaces::volumes::run_blocking;
use kagero_linux::node_network::{had_range, is_local_address};
use kagero_pod_network::{Binding, IpFamily, Protocol, Transport, is_port_taken};

use super::peers::{Peer, Peers, port, transports};
use super::ping::Pinger;
use super::{Finding, Preview, is_root};
use crate::cli::real_env;

pub(super) async fn check(node: &Preview, peers: &Peers) -> Vec<Finding> {
    let mut findings = vec![check_own(node).await];
    // The tunnels outlive the node's process.
    if node.has_containers() && is_root() && !had_range(&node.runtime.run_dir) {
        let ports = transports(node, &peers.known)
            .into_iter()
            .filter_map(tunnel_port);
        findings.extend(ports.filter_map(check_tunnel_port));
    }
    findings.extend(join_all(peers.known.iter().copied().map(check_peer)).await);
    findings.extend(peers.missing.iter().cloned());
    findings
}

pub(super) fn tunnel_port(transport: Transport) -> Option<u16> {
    match transport {
        Transport::Direct => None,
        Transport::Overlay => Some(OVERLAY_PORT),
        Transport::WireGuard(_) => Some(WIREGUARD_PORT),
    }
}

async fn check_own(node: &Preview) -> Finding {
    if node.is_running() {
        return Finding::fine("the node runs");
    }
    let (listen, api) = (&node.options.listen, &node.options.api);
    let Err(failure) = real_env::check_ports([("--listen", listen), ("--api", api)]).await else {
        return Finding::fine(format!("{listen} and {api} are free"));
    };
    match &failure {
        StartError::Listen { address, error, .. } if error.kind() == ErrorKind::AddrInUse => {
            if node.runtime.run_dir.try_exists().is_err() {
                return Finding::needs_root(format!(
                    "tell whether it is the node that uses {address}"
                ));
            }
            Finding::fault(format!(
                "{failure}. Choose another port, or stop the program that `ss -ltnp sport = :{}` shows",
                port(address)
            ))
        }
        _ => Finding::fault(format!(
            "{failure}. Choose an address that `ip address` shows; behind NAT, also set --advertise"
        )),
    }
}

fn check_tunnel_port(port: u16) -> Option<Finding> {
    let binding = Binding {
        address: None,
        protocol: Protocol::Udp,
        port,
    };
    let is_taken = [IpFamily::V4, IpFamily::V6]
        .into_iter()
        .any(|family| is_port_taken(binding, family));
    is_taken.then(|| {
        Finding::fault(format!(
            "UDP port {port} is in use. Stop the program that `ss -lunp sport = :{port}` shows"
        ))
    })
}

async fn check_peer(peer: Peer) -> Finding {
    let ip = peer.address.ip();
    // Another node on this machine has an API port that is not known.
    let addresses = if is_local_address(ip) {
        vec![peer.address]
    } else {
        vec![peer.address, peer.api]
    };
    let ping = run_blocking(move || Pinger::reach(ip).is_ok_and(|pinger| pinger.is_some()));
    let texts: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    let (answers, answers_ping) = tokio::join!(knock::all(&texts), ping);
    let ports_with = |wanted| {
        let matching = addresses
            .iter()
            .zip(&answers)
            .filter(|(_, answer)| **answer == wanted);
        matching
            .map(|(address, _)| address.port().to_string())
            .collect::<Vec<_>>()
            .join(" and ")
    };
    let [accepted, refused, silent] =
        [Answer::Accepted, Answer::Refused, Answer::Silence].map(ports_with);
    if !answers_ping && accepted.is_empty() && refused.is_empty() {
        Finding::unchecked(format!(
            "{ip} is silent: it is off, or a firewall drops everything"
        ))
    } else if !silent.is_empty() {
        Finding::fault(format!(
            "{ip} is up, but a firewall drops TCP {silent}. Open that in the network's firewall, or run `kagero doctor` there"
        ))
    } else if refused.is_empty() {
        Finding::fine(format!("{ip} answers at TCP {accepted}"))
    } else {
        Finding::unchecked(format!(
            "{ip} refuses TCP {refused}, as usual until its node runs"
        ))
    }
}
