//! [`Range`]: a range of IPv4 or IPv6 addresses, from which Services and nodes get their addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A range of addresses. Invariant: the last `host_bits` bits of `first` are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// The lowest address.
    pub(crate) first: IpAddr,
    /// The number of bits after the prefix.
    pub(crate) host_bits: u32,
}

impl Range {
    /// Parses `10.43.0.0/16` or `fd00:43::/112`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, prefix_bits) = text.split_once('/')?;
        let (address, prefix_bits): (IpAddr, u32) =
            (address.parse().ok()?, prefix_bits.parse().ok()?);
        let host_bits = address_bits(address).checked_sub(prefix_bits)?;
        let mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
        Some(Self {
            first: address_from_number(address, to_number(address) & mask),
            host_bits,
        })
    }

    /// The address `first + distance`.
    pub(crate) fn at(&self, distance: u128) -> IpAddr {
        address_from_number(self.first, to_number(self.first).wrapping_add(distance))
    }

    /// Computes `address - first`. Returns `None` if `address` is below `first`, or belongs to the other IP family.
    pub(crate) fn distance(&self, address: IpAddr) -> Option<u128> {
        let distance = to_number(address).checked_sub(to_number(self.first));
        distance.filter(|_| address.is_ipv4() == self.first.is_ipv4())
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}/{}",
            self.first,
            address_bits(self.first) - self.host_bits
        )
    }
}

fn address_bits(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

pub(crate) fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// The address with this number, in the same IP family as `family_example`.
pub(crate) fn address_from_number(family_example: IpAddr, number: u128) -> IpAddr {
    match family_example {
        IpAddr::V4(_) => Ipv4Addr::from(number as u32).into(),
        IpAddr::V6(_) => Ipv6Addr::from(number).into(),
    }
}
