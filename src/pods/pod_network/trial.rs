//! Tries the kernel and the machine's firewall in temporary network namespaces, so that the machine's own network stays
//! as it is. Needs root.

mod filter;
mod packets;

use std::io;
use std::os::fd::AsRawFd;

pub use filter::Filter;
pub use packets::Sender;

use crate::links::{LOOPBACK_INDEX, Links};
use crate::namespace::Namespace;
use crate::{IpFamily, Overlay, PodNetwork, Services, Transport, WireGuardKey};

/// The ranges of pods and of Services, and the overlay's port. In an empty namespace, any will do.
const PODS: &str = "192.0.2.0/24";
const SERVICES: &str = "198.51.100.0/24";
const PORT: u16 = 4790;

/// Sets up a pod, Services and the tunnels for `transports`, as a node does. The outer error means that no trial could
/// be made. The inner one tells what the kernel lacks.
pub fn try_kernel(transports: &[Transport]) -> io::Result<Result<(), String>> {
    let (node, pod) = (Namespace::create()?, Namespace::create()?);
    node.run_inside(|| set_up_node(&pod, transports).map_err(|error| error.to_string()))
}

fn set_up_node(
    pod: &Namespace,
    transports: &[Transport],
) -> Result<(), Box<dyn std::error::Error>> {
    let loopback = Links::open()?.bring_up(LOOPBACK_INDEX, None, &[]);
    loopback.map_err(|error| error.errno)?;
    let network = PodNetwork::open_prepared(PODS.parse()?, "trial", IpFamily::V4)?;
    let path = format!("/proc/self/fd/{}", pod.file().as_raw_fd());
    network.attach(path.as_ref(), "trial", None)?;
    Services::open(SERVICES.parse()?, network.gateway())?.replace(&[].into())?;
    for transport in transports {
        match transport {
            Transport::Direct => {}
            Transport::Overlay => {
                Overlay::open(&[network.gateway()], network.mtu(), PORT, None)?;
            }
            Transport::WireGuard(_) => {
                WireGuardKey::of_machine()?.ok_or("this kernel has no WireGuard")?;
            }
        }
    }
    Ok(())
}
