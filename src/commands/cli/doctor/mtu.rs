//! Checks that packets of the size that the pods' network assumes reach the other machines.

use std::io;
use std::net::IpAddr;

use futures::future::join_all;
use kagero_interfaces::volumes::run_blocking;
use kagero_pod_network::{IpFamily, OpenError, assumed_mtu};

use super::peers::{Peers, remote};
use super::ping::{Pinger, SMALL_BYTES};
use super::{Finding, Preview, is_root};

/// No command is offered for a smaller MTU, because it would switch IPv6 off on the device.
const OFFERED_BYTES_MIN: u32 = 1280;

pub(super) async fn check(node: &Preview, peers: &Peers) -> Vec<Finding> {
    let addresses: Vec<_> = remote(&peers.known).map(|peer| peer.address.ip()).collect();
    let is_over_ipv6 = node.network.ipv6.is_some() || addresses.iter().any(IpAddr::is_ipv6);
    let underlay = if is_over_ipv6 {
        IpFamily::V6
    } else {
        IpFamily::V4
    };
    let assumed = match assumed_mtu(node.network.pods, underlay) {
        Ok(assumed) => assumed,
        Err(error @ OpenError::Mtu { .. }) => return vec![Finding::fault(error)],
        Err(error) => return vec![Finding::unchecked(error)],
    };
    if addresses.is_empty() {
        return vec![Finding::unchecked("no other machine is known")];
    }
    let wanted = assumed.bytes;
    let measure = |&ip: &IpAddr| run_blocking(move || (ip, path_mtu(ip, wanted)));
    let results = join_all(addresses.iter().map(measure)).await;
    let smallest = results
        .iter()
        .filter_map(|(_, result)| *result.as_ref().ok()?)
        .min();
    let finding = |(ip, result): (IpAddr, io::Result<Option<u32>>)| match result {
        Ok(Some(bytes)) if bytes == wanted => Finding::fine(format!("{bytes} bytes reach {ip}")),
        Ok(Some(bytes)) => {
            let detail = format!("only packets of up to {bytes} bytes reach {ip}, not {wanted}");
            match (&assumed.device, smallest) {
                (Some(device), Some(smallest @ OFFERED_BYTES_MIN..)) => Finding::fault(format!(
                    "{detail}: lower the MTU, then restart the node and its pods"
                ))
                .run(format!("ip link set dev {device} mtu {smallest}")),
                _ => Finding::fault(format!(
                    "{detail}: raise the network's MTU, or give the default route a device with that MTU"
                )),
            }
        }
        Ok(None) => Finding::unchecked(format!("{ip} answers no ping")),
        Err(_) if !is_root() => Finding::needs_root("send pings"),
        Err(error) => Finding::unchecked(format!("cannot ping {ip}: {error}")),
    };
    results
        .into_iter()
        .map(finding)
        .chain(peers.gap())
        .collect()
}

/// The size of the largest packet that is answered, up to `wanted`; `None` if none is.
fn path_mtu(ip: IpAddr, wanted: u32) -> io::Result<Option<u32>> {
    let Some(pinger) = Pinger::reach(ip)? else {
        return Ok(None);
    };
    let (mut passing, mut failing, mut next) = (SMALL_BYTES, wanted + 1, wanted);
    while next > passing {
        if pinger.passes(next)? {
            passing = next;
        } else {
            failing = next;
        }
        next = passing.midpoint(failing);
    }
    Ok(Some(passing))
}
