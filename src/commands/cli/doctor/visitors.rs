//! Checks that the machine's own firewall lets in those who are no nodes: the sites' visitors, the API's clients, and
//! `docker push`. A node works without them, so `kagero up` only warns of these faults.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::future::join_all;
use kagero_client::knock::{self, Answer};
use kagero_interfaces::volumes::run_blocking;
use kagero_linux::node_network::default_address;
use kagero_pod_network::trial::{Filter, Sender};
use kagero_pod_network::{Binding, IpFamily, Opening, Protocol, is_port_taken};

use super::firewall::{device_from, neighbour_of};
use super::report::Status;
use super::{Finding, Preview, is_root};

/// Addresses from the ranges for documentation, which no rule is likely to name. No packet is sent to them.
const STRANGERS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 213)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0x213)),
];

/// What a port is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The node listens, because a site exists.
    Sites,
    FutureSites,
    Api,
}

pub(super) async fn check(node: &Preview) -> Vec<Finding> {
    if !is_root() {
        return vec![Finding::needs_root("read the firewall")];
    }
    let is_running = node.is_running();
    let sites = node.ingress_listeners().into_iter().map(|address| {
        let binding = Binding {
            address: None,
            protocol: Protocol::Tcp,
            port: address.port(),
        };
        if is_running && is_port_taken(binding, IpFamily::V4) {
            (address, Purpose::Sites)
        } else {
            (address, Purpose::FutureSites)
        }
    });
    let api = node.options.api.parse().ok();
    let mut listeners: Vec<(SocketAddr, Purpose)> =
        sites.chain(api.map(|it| (it, Purpose::Api))).collect();
    // Port 0 stands for one that is chosen at the start.
    listeners.retain(|(address, _)| address.port() != 0 && !address.ip().is_loopback());
    let trials = STRANGERS.map(|stranger| {
        let listeners = listeners.clone();
        run_blocking(move || try_listeners(stranger, &listeners).unwrap_or_else(unchecked))
    });
    let mut findings = join_all(trials).await.concat();
    if let Some(port) = node.options.registry_port {
        findings.extend(try_registry(port).await.unwrap_or_else(unchecked));
    }
    if findings.is_empty() {
        findings.push(Finding::unused("the node has no port for other networks"));
    }
    findings
}

fn unchecked(error: io::Error) -> Vec<Finding> {
    vec![Finding::unchecked(format!(
        "cannot try a copy of the firewall: {error}"
    ))]
}

/// Finds nothing if the machine has no default route in the stranger's family.
fn try_listeners(stranger: IpAddr, all: &[(SocketAddr, Purpose)]) -> io::Result<Vec<Finding>> {
    let family = IpFamily::of(stranger);
    let Ok(own_ip) = default_address(family) else {
        return Ok(Vec::new());
    };
    let (filters, device) = (Filter::all(family)?, device_from(stranger)?);
    let mut findings = Vec::new();
    for &(address, purpose) in all {
        let to = match address.ip() {
            IpAddr::V6(ip) if ip.is_unspecified() => own_ip,
            ip if IpFamily::of(ip) != family => continue,
            ip if ip.is_unspecified() => own_ip,
            ip => ip,
        };
        let (port, opening) = (address.port(), Opening::Tcp(address.port()));
        let drops = |filter: &Filter, from| {
            let sender = Sender {
                from,
                to,
                device: device.clone(),
                openings: vec![opening],
            };
            io::Result::Ok(!sender.missing_openings(filter)?.is_empty())
        };
        let mut is_open = true;
        for filter in &filters {
            if !drops(filter, stranger)? {
                continue;
            }
            is_open = false;
            let (status, consequence) = match purpose {
                Purpose::Api => (
                    Status::Fine,
                    "from other networks, so commands need ssh there",
                ),
                // That may be just what the owner wants.
                _ if !drops(filter, neighbour_of(to))? => {
                    (Status::Unchecked, "from other networks")
                }
                Purpose::FutureSites => (Status::Unchecked, "before any site needs it"),
                Purpose::Sites => (Status::Fault, "of the sites' visitors"),
            };
            let finding = Finding::new(
                status,
                format!("the firewall drops TCP {port} {consequence}"),
            );
            findings.push(match purpose {
                Purpose::Api => finding,
                _ => finding.run(filter.command(opening)),
            });
        }
        if is_open {
            findings.push(Finding::fine(format!("TCP {port} is open to {family}")));
        }
    }
    Ok(findings)
}

/// The registry listens on loopback, where the real firewall can be tried. A refusal shows that the way is open.
async fn try_registry(port: u16) -> io::Result<Vec<Finding>> {
    if knock::at(&format!("127.0.0.1:{port}")).await != Answer::Silence {
        return Ok(vec![Finding::fine(format!(
            "TCP {port} is open on loopback"
        ))]);
    }
    let fault = Finding::fault(format!("the firewall drops TCP {port} of the registry"));
    let filters = run_blocking(|| Filter::all(IpFamily::V4)).await?;
    let remedies = filters
        .iter()
        .map(|filter| filter.command(Opening::Tcp(port)));
    let remedies = remedies.map(|command| fault.clone().run(command));
    Ok(remedies.chain([fault.clone()]).collect())
}
