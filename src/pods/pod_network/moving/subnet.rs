//! [`Subnet`]: the network of this machine in which some moving addresses lie.

use std::net::IpAddr;

use crate::address::{IpFamily, Range};
use crate::error::{KernelError, Step};
use crate::links::{LinkAddress, Links};
use crate::local_addresses::{AddressUse, local_addresses};

/// A range that an Ethernet device reaches without a router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    /// Its addresses.
    pub range: Range,
    pub(super) device: u32,
    pub(super) ethernet: LinkAddress,
    /// Those of all devices. A second device in the same network answers ARP too, and is no stranger.
    pub(super) all_own: Vec<LinkAddress>,
    /// This machine's lasting address in it.
    pub(super) own: IpAddr,
}

/// Why this machine cannot hold some addresses.
#[derive(Debug, thiserror::Error)]
pub enum SubnetError {
    /// Nobody would ask for them by ARP or NDP.
    #[error(
        "it is off the link: no Ethernet network of this machine contains it. Choose free addresses next to the machine's own (see `ip address`)"
    )]
    OffLink,
    /// One of them is this machine's, or its router's.
    #[error("it overlaps {0}, the address of {1}: choose free addresses")]
    Overlaps(IpAddr, &'static str),
    /// The kernel returned an error.
    #[error(transparent)]
    Kernel(#[from] KernelError),
}

impl Subnet {
    /// Finds the subnet that contains the addresses from `first` to `last`.
    pub fn of(first: IpAddr, last: IpAddr) -> Result<Self, SubnetError> {
        let mut links = Links::open().step("open netlink")?;
        let mut routes = links.routes(IpFamily::of(first)).step("list routes")?;
        let devices = links.list().step("list devices")?;
        let mut addresses = local_addresses()?;
        addresses.retain(|(_, purpose)| *purpose == AddressUse::Machine);
        let own = addresses
            .iter()
            .map(|(address, _)| (*address, "this machine"));
        let routers = routes
            .iter()
            .filter_map(|it| Some((it.gateway?, "a router")));
        if let Some((address, owner)) = own.chain(routers).find(|it| (first..=last).contains(&it.0))
        {
            return Err(SubnetError::Overlaps(address, owner));
        }
        routes.retain(|it| {
            it.gateway.is_none() && it.destination.contains(first) && it.destination.contains(last)
        });
        routes.sort_by_key(|route| route.destination.host_bits());
        let subnet = routes.iter().find_map(|route| {
            let (range, device) = (route.destination, route.device);
            Some(Self {
                range,
                device,
                ethernet: devices.iter().find(|it| it.index == device)?.ethernet?,
                all_own: devices.iter().filter_map(|it| it.ethernet).collect(),
                own: addresses.iter().find(|it| range.contains(it.0))?.0,
            })
        });
        subnet.ok_or(SubnetError::OffLink)
    }

    /// The lowest and the highest address that a machine may have: not the network's own, nor that for broadcasts.
    pub fn usable(&self) -> (IpAddr, IpAddr) {
        let size = 1_u128.checked_shl(self.range.host_bits().into());
        let reserved = if self.own.is_ipv4() { 2 } else { 1 };
        let last = size.unwrap_or(u128::MAX).saturating_sub(reserved);
        (self.range.at(1), self.range.at(last))
    }
}
