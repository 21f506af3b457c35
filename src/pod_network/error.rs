//! The errors of this crate. Each message says what to do.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::address::{Range, node_prefixes};
use crate::host_port::Binding;
use crate::netlink::Refusal;

/// A device's alias has 255 bytes: `kagero NODE POD`.
pub const NODE_NAME_BYTES_MAX: usize = 160;
/// See [`NODE_NAME_BYTES_MAX`].
pub const POD_ID_BYTES_MAX: usize = 80;

/// Why a node's network did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The node's name cannot be written on devices.
    #[error(
        "a node's name has 1 to {NODE_NAME_BYTES_MAX} letters, digits, dots and dashes; {0:?} is none"
    )]
    Name(String),
    /// The range has no address for a pod, or more than a node can have.
    #[error("a node's pods need a range between /{shortest} and /{longest}, not {0}",
        shortest = node_prefixes(.0.family()).0, longest = node_prefixes(.0.family()).1)]
    Range(Range),
    /// The pods shall have IPv6 addresses, and the machine can have none.
    #[error(
        "--pod-cidr has an IPv6 range, but IPv6 is switched off on this machine: see net.ipv6.conf.default.disable_ipv6, the same for lo, and the kernel's option ipv6.disable"
    )]
    NoIpv6,
    /// The machine's network does not carry the packets that every IPv6 network must carry.
    #[error(
        "--pod-cidr has an IPv6 range, which needs an MTU of {needed} between machines, but the default route has only {found}"
    )]
    Mtu {
        /// The longest packet of the machine's network, in bytes.
        found: u32,
        /// The least that IPv6 and the overlay's headers need, in bytes.
        needed: u32,
    },
    /// The machine reaches a part of the range elsewhere, which pods or Services would take from it.
    #[error(
        "range {range} overlaps {route}, which this machine reaches by {device}: choose another one"
    )]
    Overlaps {
        /// The range for pods or Services.
        range: Range,
        /// The machine's own route.
        route: Range,
        /// Where that leads.
        device: String,
    },
    /// The kernel refuses.
    #[error("cannot prepare the pods' network: {0}")]
    Kernel(#[from] KernelError),
}

/// Why a pod has no network.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// The pod's id cannot be written on a device.
    #[error(
        "a pod's id has 1 to {POD_ID_BYTES_MAX} letters, digits, dots and dashes; {0:?} is none"
    )]
    Id(String),
    /// The path leads to no network namespace.
    #[error("{path}: no network namespace: {source}", path = path.display())]
    Namespace {
        /// What was given.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The path leads to the host's own network namespace, which would have lost its routes.
    #[error("{path}: that is the host's own network namespace", path = .0.display())]
    HostNamespace(PathBuf),
    /// The address is another pod's, or is outside the node's range.
    #[error("address {address} is not free in {range}")]
    NotFree {
        /// The fixed address that was asked for.
        address: IpAddr,
        /// The node's range.
        range: Range,
    },
    /// The range is full.
    #[error("all addresses of {0} are in use: this node has room for no more pods")]
    Full(Range),
    /// The kernel refuses.
    #[error("cannot connect the pod: {0}")]
    Kernel(#[from] KernelError),
}

/// Why a host port does not lead to its pod.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The pod has no network.
    #[error("pod {0} is not attached")]
    NotAttached(String),
    /// Another pod or a program of the host has it.
    #[error("{0} is in use on the host")]
    PortInUse(Binding),
    /// The host does not have that address.
    #[error("{0}: the host has no such address")]
    NoSuchAddress(Binding),
    /// The pod has no address in the family of the host's address.
    #[error("{0}: pods have no addresses of this family, see --pod-cidr")]
    OtherFamily(Binding),
    /// The address is `::1`.
    #[error(
        "{0}: Linux cannot pass on connections to this address; use 127.0.0.1 or another address of the host"
    )]
    Ipv6Loopback(Binding),
    /// The kernel refuses.
    #[error("cannot publish the pod's ports: {0}")]
    Kernel(#[from] KernelError),
}

/// The kernel refuses something that it usually does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{step}: {reason}{hint}", hint = hint(*reason))]
pub struct KernelError {
    /// What was to be done.
    pub step: &'static str,
    /// What the kernel said.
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

/// Names the step in which the kernel refused.
pub trait Step<T> {
    /// While this was to be done.
    fn step(self, step: &'static str) -> Result<T, KernelError>;
}

impl<T, E: Into<Refusal>> Step<T> for Result<T, E> {
    fn step(self, step: &'static str) -> Result<T, KernelError> {
        self.map_err(|error| KernelError {
            step,
            reason: error.into().errno,
        })
    }
}
