//! Checks that the machine's own firewall lets in the other nodes and the pods.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::future::join_all;
use kagero_interfaces::volumes::run_blocking;
use kagero_linux::node_network::{default_address, is_local_address};
use kagero_pod_network::trial::{Filter, Sender};
use kagero_pod_network::{IpFamily, Opening, device_towards};

use super::peers::{Peer, port, remote, transport_to};
use super::ports::tunnel_port;
use super::report::Status;
use super::{Finding, Preview, is_root};

pub(super) async fn check(node: &Preview, peers: &[Peer]) -> Vec<Finding> {
    if !is_root() {
        return vec![Finding::needs_root("read the firewall")];
    }
    let from_peer = |peer: Peer| {
        (
            node_sender(node, peer.address.ip(), peer.own_ip),
            Status::Fault,
        )
    };
    let mut senders: Vec<_> = remote(peers).map(from_peer).collect();
    if senders.is_empty()
        && let Ok(own_ip) = default_address(IpFamily::V4).or_else(|_| default_address(IpFamily::V6))
    {
        // The firewall may be right to keep this stranger out.
        senders.push((
            node_sender(node, neighbour_of(own_ip), own_ip),
            Status::Unchecked,
        ));
    }
    if node.has_containers() {
        senders.extend(
            node.network
                .pods
                .all()
                .map(|range| (Ok(Sender::pod(range)), Status::Fault)),
        );
    }
    if senders.is_empty() {
        return vec![Finding::unused(
            "there is no other machine, and pods are plain processes",
        )];
    }
    let trials = senders.into_iter().map(|(sender, status)| {
        run_blocking(move || {
            let findings = sender.and_then(|sender| try_sender(&sender, status));
            findings.unwrap_or_else(|error| {
                vec![Finding::unchecked(format!(
                    "cannot try a copy of the firewall: {error}"
                ))]
            })
        })
    });
    join_all(trials).await.concat()
}

pub(super) fn neighbour_of(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => Ipv4Addr::from(ip.to_bits() ^ 1).into(),
        IpAddr::V6(ip) => Ipv6Addr::from(ip.to_bits() ^ 1).into(),
    }
}

/// The device at which packets from this address arrive.
pub(super) fn device_from(from: IpAddr) -> io::Result<String> {
    let device = device_towards(from).map_err(io::Error::other)?;
    device.ok_or_else(|| io::Error::other(format!("the main routing table has no route to {from}")))
}

fn node_sender(node: &Preview, from: IpAddr, own_ip: IpAddr) -> io::Result<Sender> {
    let mut ports = vec![port(&node.options.listen), port(&node.options.api)];
    // Port 0 stands for one that is chosen at the start.
    ports.retain(|port| *port != 0);
    let tunnel = tunnel_port(transport_to(node, from)).filter(|_| node.has_containers());
    let is_target = |ip: &IpAddr| {
        ip.is_ipv4() == from.is_ipv4()
            && *ip != from
            && !ip.is_loopback()
            && !ip.is_unspecified()
            && is_local_address(*ip)
    };
    Ok(Sender {
        from,
        to: node.advertised_ip.filter(is_target).unwrap_or(own_ip),
        device: device_from(from)?,
        openings: ports
            .into_iter()
            .map(Opening::Tcp)
            .chain(tunnel.map(Opening::Udp))
            .collect(),
    })
}

/// `status` is that of a dropped packet.
fn try_sender(sender: &Sender, status: Status) -> io::Result<Vec<Finding>> {
    let filters = Filter::all(IpFamily::of(sender.from))?;
    let source = if status == Status::Fault {
        "other nodes"
    } else {
        "a neighbour, which may be no node (see --seeds)"
    };
    let describe = |openings: &[Opening]| {
        let names: Vec<_> = openings.iter().copied().map(name).collect();
        match openings {
            [Opening::Pods(_)] => names.concat(),
            _ => format!("{} from {source}", names.join(", ")),
        }
    };
    let mut findings = Vec::new();
    for filter in &filters {
        let missing = sender.missing_openings(filter)?;
        let finding = Finding::new(status, format!("it drops {}", describe(&missing)));
        findings.extend(
            missing
                .iter()
                .map(|opening| finding.clone().run(filter.command(*opening))),
        );
    }
    if filters.is_empty() {
        findings.push(Finding::fine(format!(
            "no rules filter incoming {}",
            IpFamily::of(sender.from)
        )));
    } else if findings.is_empty() {
        findings.push(Finding::fine(format!(
            "it lets in {}",
            describe(&sender.openings)
        )));
    }
    Ok(findings)
}

fn name(opening: Opening) -> String {
    match opening {
        Opening::Tcp(port) => format!("TCP {port}"),
        Opening::Udp(port) => format!("UDP {port}"),
        Opening::Pods(range) => format!("DNS queries from the pods in {range}"),
    }
}
