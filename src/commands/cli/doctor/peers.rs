//! Finds the other nodes: the seeds, and the members that this node remembers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use kagero_interfaces::data_plane::mode::transport;
use kagero_linux::node_network::{is_local_address, source_address};
use kagero_pod_network::Transport;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::{Finding, Preview};
use crate::cli::run::local_snapshots::peek_addresses;

/// How long another machine or a name server may take. TCP repeats a lost first packet after a second.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub address: SocketAddr,
    /// Its API, if that has the same port as this node's.
    pub api: SocketAddr,
    /// This machine's address on the way there.
    pub own_ip: IpAddr,
}

#[derive(Default)]
pub(super) struct Peers {
    pub known: Vec<Peer>,
    /// Why others are missing.
    pub missing: Vec<Finding>,
}

impl Peers {
    /// Keeps a check of the known nodes from passing for a check of all.
    pub fn gap(&self) -> Option<Finding> {
        (!self.missing.is_empty()).then(|| Finding::unchecked("not all nodes were found"))
    }
}

/// The nodes on other machines.
pub(super) fn remote(peers: &[Peer]) -> impl Iterator<Item = Peer> {
    peers
        .iter()
        .copied()
        .filter(|peer| !is_local_address(peer.address.ip()))
}

pub(super) async fn find(node: &Preview) -> Peers {
    let (options, mut peers) = (&node.options, Peers::default());
    let mut names: BTreeSet<_> = options.seeds.iter().cloned().collect();
    match peek_addresses(&node.runtime.data_dir).await {
        Ok(members) => names.extend(members),
        Err(error) => peers.missing.push(Finding::unchecked(format!(
            "cannot read the remembered members: {error:#}"
        ))),
    }
    names.retain(|name| *name != options.listen && Some(name) != options.advertise.as_ref());
    let is_own = |address: SocketAddr| {
        address.port() == port(&options.listen) && is_local_address(address.ip())
    };
    for found in join_all(names.iter().map(|name| resolve(name, port(&options.api)))).await {
        match found {
            Ok(peer) if is_own(peer.address) || peers.known.contains(&peer) => {}
            Ok(peer) => peers.known.push(peer),
            Err(finding) => peers.missing.push(finding),
        }
    }
    peers
}

async fn resolve(name: &str, api_port: u16) -> Result<Peer, Finding> {
    let Ok(Ok(mut addresses)) = timeout(PEER_TIMEOUT, lookup_host(name)).await else {
        return Err(Finding::unchecked(format!(
            "the name in {name} has no address yet"
        )));
    };
    let routed = addresses.find_map(|address| {
        let own_ip = source_address(address.ip()).ok()?;
        let api = SocketAddr::new(address.ip(), api_port);
        Some(Peer {
            address,
            api,
            own_ip,
        })
    });
    routed.ok_or_else(|| {
        Finding::fault(format!(
            "this machine has no route to {name}: correct --seeds, or add a route"
        ))
    })
}

/// The port of an address that a flag's parser has accepted.
pub(super) fn port(address: &str) -> u16 {
    let port = address
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    port.expect("the address is HOST:PORT")
}

/// How pods' packets travel to a peer with the same `--pod-network`.
pub(super) fn transport_to(node: &Preview, peer: IpAddr) -> Transport {
    let mode = node.options.pod_network;
    transport(
        [(mode, node.advertised_ip.unwrap_or(peer)), (mode, peer)],
        None,
    )
}

/// All transports that the node needs, also for a peer with a private address that joins later.
pub(super) fn transports(node: &Preview, peers: &[Peer]) -> Vec<Transport> {
    let addresses = remote(peers).map(|peer| peer.address.ip());
    let addresses = addresses.chain([Ipv4Addr::new(10, 0, 0, 1).into()]);
    let mut transports: Vec<_> = addresses.map(|peer| transport_to(node, peer)).collect();
    transports.dedup();
    transports
}
