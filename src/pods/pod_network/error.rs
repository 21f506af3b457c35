//! The errors of this crate. Each message says what to do.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::address::{Range, node_prefix_limits};
use crate::host_port::Binding;
use crate::netlink::NetlinkError;

/// The maximum length of a node's name. The name is part of the alias of each pod's network device, `kagero NODE POD`,
/// and the kernel limits an alias to 255 bytes.
pub const NODE_NAME_BYTES_MAX: usize = 160;
/// The maximum length of a pod's id, which is also part of a device's alias. See [`NODE_NAME_BYTES_MAX`].
pub const POD_ID_BYTES_MAX: usize = 80;

/// Why a node's pod network could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The node's name is not valid in a device's alias.
    #[error(
        "a node's name has 1 to {NODE_NAME_BYTES_MAX} letters, digits, dots and dashes; {0:?} is not valid"
    )]
    Name(String),
    /// The range is too small for even one pod, or larger than a node's range may be.
    #[error("a node's pods need a range between /{shortest} and /{longest}, not {0}",
        shortest = node_prefix_limits(.0.family()).0, longest = node_prefix_limits(.0.family()).1)]
    Range(Range),
    /// Pods need IPv6 addresses, but IPv6 is disabled on this machine.
    #[error(
        "--pod-cidr has an IPv6 range, but IPv6 is switched off on this machine: see net.ipv6.conf.default.disable_ipv6, the same for lo, and the kernel's option ipv6.disable"
    )]
    NoIpv6,
    /// The MTU of the machine's network is too small to carry IPv6 through the overlay (the tunnel between machines).
    #[error(
        "--pod-cidr has an IPv6 range, which needs an MTU of {needed} between machines, but the default route has only {found}"
    )]
    Mtu {
        /// The MTU of the machine's network, in bytes.
        found: u32,
        /// The minimum MTU for IPv6 plus the overlay's headers, in bytes.
        needed: u32,
    },
    /// The range overlaps an existing route. The machine would no longer reach the addresses of that route.
    #[error(
        "range {range} overlaps {route}, which this machine reaches by {device}: choose another one"
    )]
    Overlaps {
        /// The range for pods or Services.
        range: Range,
        /// The machine's own route.
        route: Range,
        /// The device of that route.
        device: String,
    },
    /// The kernel returned an error.
    #[error("cannot prepare the pods' network: {0}")]
    Kernel(#[from] KernelError),
}

/// Why a pod could not be attached to the network.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// The pod's id is not valid in a device's alias.
    #[error(
        "a pod's id has 1 to {POD_ID_BYTES_MAX} letters, digits, dots and dashes; {0:?} is not valid"
    )]
    Id(String),
    /// The path is not a network namespace.
    #[error("{path}: no network namespace: {source}", path = path.display())]
    Namespace {
        /// The given path.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The path is the host's own network namespace. Attaching it like a pod would replace the host's routes.
    #[error("{path}: that is the host's own network namespace", path = .0.display())]
    HostNamespace(PathBuf),
    /// The address is another pod's, or is outside the node's range.
    #[error("address {address} is not free in {range}")]
    NotFree {
        /// The address that the caller asked for.
        address: IpAddr,
        /// The node's range.
        range: Range,
    },
    /// All addresses of the node's range are in use.
    #[error("all addresses of {0} are in use: this node has room for no more pods")]
    Full(Range),
    /// The kernel returned an error.
    #[error("cannot connect the pod: {0}")]
    Kernel(#[from] KernelError),
}

/// Why a host port could not be forwarded to its pod.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The pod is not attached to the network.
    #[error("pod {0} is not attached")]
    NotAttached(String),
    /// Another pod or a program on the host is using the port.
    #[error("{0} is in use on the host")]
    PortInUse(Binding),
    /// The host does not have the requested address (`hostIP`).
    #[error("{0}: the host has no such address")]
    NoSuchAddress(Binding),
    /// The pod has no address in the IP family of the requested host address.
    #[error("{0}: pods have no addresses of this family, see --pod-cidr")]
    OtherFamily(Binding),
    /// The host's address is `::1`, from which Linux cannot forward connections.
    #[error(
        "{0}: Linux cannot pass on connections to this address; use 127.0.0.1 or another address of the host"
    )]
    Ipv6Loopback(Binding),
    /// The kernel returned an error.
    #[error("cannot publish the pod's ports: {0}")]
    Kernel(#[from] KernelError),
}

/// An unexpected error from the kernel.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{step}: {reason}{hint}", hint = hint(*reason))]
pub struct KernelError {
    /// The step that failed, e.g. `open nftables`.
    pub step: &'static str,
    /// The kernel's error number.
    pub reason: Errno,
}

fn hint(reason: Errno) -> &'static str {
    match reason {
        Errno::PERM | Errno::ACCESS => " (this needs root, or the capability CAP_NET_ADMIN)",
        Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::OPNOTSUPP => {
            " (the kernel was built without it)"
        }
        _ => "",
    }
}

/// Turns an error into a [`KernelError`] that names the failed step. It works like `anyhow::Context`.
pub trait Step<T> {
    /// Adds the name of the step that failed.
    fn step(self, step: &'static str) -> Result<T, KernelError>;
}

impl<T, E: Into<NetlinkError>> Step<T> for Result<T, E> {
    fn step(self, step: &'static str) -> Result<T, KernelError> {
        self.map_err(|error| KernelError {
            step,
            reason: error.into().errno,
        })
    }
}
