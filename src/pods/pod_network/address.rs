//! IPv4 and IPv6 address ranges, and the allocation of pod addresses from a node's range. Does no I/O.

use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IpFamily {
    /// Addresses of 32 bits.
    V4,
    /// Addresses of 128 bits.
    V6,
}

impl IpFamily {
    /// The family of an address.
    pub const fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// Whether an address is of this family.
    pub fn has(self, address: IpAddr) -> bool {
        Self::of(address) == self
    }

    /// Returns the first address in `addresses` that belongs to this family.
    pub(crate) fn first_in(self, addresses: &[IpAddr]) -> Option<IpAddr> {
        addresses.iter().copied().find(|address| self.has(*address))
    }

    /// The length of an address in bytes.
    pub(crate) const fn address_bytes(self) -> u8 {
        match self {
            Self::V4 => 4,
            Self::V6 => 16,
        }
    }

    /// The kernel's number for this family: `AF_INET` (= `NFPROTO_IPV4`) or `AF_INET6` (= `NFPROTO_IPV6`).
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::V4 => 2,
            Self::V6 => 10,
        }
    }

    /// The loopback range.
    pub(crate) fn loopback(self) -> Range {
        match self {
            Self::V4 => Range {
                first: Ipv4Addr::new(127, 0, 0, 0).into(),
                prefix: 8,
            },
            Self::V6 => Range::single(Ipv6Addr::LOCALHOST.into()),
        }
    }

    /// The address `0.0.0.0` or `::`.
    pub(crate) fn unspecified(self) -> IpAddr {
        self.address_from_bits(0)
    }

    /// Converts a number to an address. IPv4 uses the lowest 32 bits.
    pub(crate) fn address_from_bits(self, bits: u128) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::from_bits(bits as u32).into(),
            Self::V6 => Ipv6Addr::from_bits(bits).into(),
        }
    }
}

impl fmt::Display for IpFamily {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

/// An address as a number.
pub fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// An address in network byte order.
pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Parses an address of 4 or 16 bytes.
pub fn read_address(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    let address = ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from));
    address.ok()
}

/// An address range in CIDR notation, e.g. `10.42.1.0/24`. Invariant: all host bits of its first address are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    first: IpAddr,
    prefix: u8,
}

/// Why a string cannot be parsed as a range, or as one range per family.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// The text is not in CIDR notation.
    #[error(
        "{0:?} is not a range of addresses; a valid range looks like 10.42.1.0/24 or fd00:42:0:1::/64"
    )]
    Malformed(String),
    /// The text has two ranges of the same family.
    #[error(
        "{0:?} has two ranges of one family: expected one range, or one of IPv4 and one of IPv6"
    )]
    SameFamily(String),
}

impl Range {
    /// The range that contains all addresses of a family.
    pub fn whole_family(family: IpFamily) -> Self {
        Self {
            first: family.unspecified(),
            prefix: 0,
        }
    }

    /// The range that contains only `address`.
    pub const fn single(address: IpAddr) -> Self {
        Self {
            first: address,
            prefix: 8 * IpFamily::of(address).address_bytes(),
        }
    }

    /// The range that begins at `first`. `None` if `first` has host bits set, or the prefix is longer than the address.
    pub fn new(first: IpAddr, prefix: u8) -> Option<Self> {
        let range = Self {
            first,
            prefix: Some(prefix).filter(|length| *length <= Self::single(first).prefix)?,
        };
        range.contains(first).then_some(range)
    }

    /// The range with this prefix that contains `address`. `None` if the prefix is longer than the address.
    pub fn around(address: IpAddr, prefix: u8) -> Option<Self> {
        let family = IpFamily::of(address);
        let mask = Self::new(family.unspecified(), prefix)?.mask();
        Self::new(
            family.address_from_bits(to_bits(address) & to_bits(mask)),
            prefix,
        )
    }

    /// The family of its addresses.
    pub const fn family(self) -> IpFamily {
        IpFamily::of(self.first)
    }

    /// The lowest address, also called the network address.
    pub const fn first(self) -> IpAddr {
        self.first
    }

    /// How many leading bits all addresses share.
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// The number of bits after the prefix.
    pub const fn host_bits(self) -> u8 {
        Self::single(self.first).prefix - self.prefix
    }

    /// The address at this offset in the range, counted from 0. Bits of the offset that do not fit are ignored.
    pub fn at(self, offset: u128) -> IpAddr {
        let offset = offset & self.last_offset();
        self.family()
            .address_from_bits(to_bits(self.first) | offset)
    }

    /// Whether the range contains `address`.
    pub fn contains(self, address: IpAddr) -> bool {
        self.family().has(address) && to_bits(address) & !self.last_offset() == to_bits(self.first)
    }

    /// Whether the two ranges have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.first) || other.contains(self.first)
    }

    /// The network mask.
    pub(crate) fn mask(self) -> IpAddr {
        self.family().address_from_bits(!self.last_offset())
    }

    /// The offset of the highest address.
    fn last_offset(self) -> u128 {
        !u128::MAX.checked_shl(self.host_bits().into()).unwrap_or(0)
    }
}

impl FromStr for Range {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let parse = || {
            let (first, prefix) = text.split_once('/')?;
            Self::new(first.parse().ok()?, prefix.parse().ok()?)
        };
        parse().ok_or_else(|| RangeError::Malformed(text.to_owned()))
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.prefix)
    }
}

/// One range, or one of each family, e.g. `10.42.1.0/24,fd00:42:0:1::/64`.
///
/// A pod has the same offset in both ranges of its node, e.g. `10.42.1.17` and `fd00:42:0:1::11`. So the pod's address in
/// the first range determines its address in the second range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ranges {
    first: Range,
    second: Option<Range>,
}

/// Pods get only the first 2^12 = 4,096 addresses of a node's IPv6 range, because all free addresses are kept in a
/// list.
const IPV6_POD_BITS: u8 = 12;

impl Ranges {
    /// The range that was written first. Its family is the primary one.
    pub const fn first(self) -> Range {
        self.first
    }

    /// Iterates over the first range and, if there is one, the second range.
    pub fn all(self) -> impl Iterator<Item = Range> {
        std::iter::once(self.first).chain(self.second)
    }

    /// The families of the ranges, in order.
    pub fn families(self) -> impl Iterator<Item = IpFamily> {
        self.all().map(Range::family)
    }

    /// The range of a family, if there is one.
    pub fn of(self, family: IpFamily) -> Option<Range> {
        self.all().find(|range| range.family() == family)
    }

    /// Given one address of a pod, returns all addresses of that pod, in the order of the ranges.
    pub fn addresses(self, pod: IpAddr) -> impl Iterator<Item = IpAddr> {
        let offset = to_bits(pod) & self.pod_range().last_offset();
        self.all().map(move |range| range.at(offset))
    }

    /// The part of the first range from which pods get addresses. This part is no larger than the smaller of the two
    /// ranges, so that each offset exists in both ranges.
    pub(crate) fn pod_range(self) -> Range {
        let usable_bits = |range: Range| match range.family() {
            IpFamily::V4 => range.host_bits(),
            IpFamily::V6 => range.host_bits().min(IPV6_POD_BITS),
        };
        let host_bits = self.all().map(usable_bits).fold(u8::MAX, u8::min);
        Range {
            first: self.first.first,
            prefix: self.first.prefix + (self.first.host_bits() - host_bits),
        }
    }
}

impl FromStr for Ranges {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let ranges: Result<Vec<Range>, _> = text.split(',').map(str::parse).collect();
        let (first, second) = match ranges?[..] {
            [first] => (first, None),
            [first, second] if first.family() != second.family() => (first, Some(second)),
            _ => return Err(RangeError::SameFamily(text.to_owned())),
        };
        Ok(Self { first, second })
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.second {
            Some(second) => write!(f, "{},{second}", self.first),
            None => self.first.fmt(f),
        }
    }
}

/// The free addresses of a node's range. The least recently used address is allocated first, so that a late packet for a
/// deleted pod does not reach a new pod.
///
/// The range's lowest and highest address are never allocated. The second lowest address belongs to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreeAddresses(VecDeque<IpAddr>);

/// The shortest and longest prefix that a node's range may have. The longest prefix leaves room for exactly one pod.
/// The shortest IPv4 prefix leaves 65,533 addresses; more would make the list of free addresses too long.
pub const fn node_prefix_limits(family: IpFamily) -> (u8, u8) {
    match family {
        IpFamily::V4 => (16, 30),
        IpFamily::V6 => (64, 126),
    }
}

impl FreeAddresses {
    /// Lists the addresses of `range` that pods may get, except those in `used`. Allocation continues after the highest
    /// used address, because that address was probably allocated last.
    pub fn new(range: Range, used: &[IpAddr]) -> Self {
        let mut free: VecDeque<_> = (GATEWAY_OFFSET + 1..range.last_offset())
            .map(|offset| range.at(offset))
            .filter(|address| !used.contains(address))
            .collect();
        let rotation = used.iter().max().map_or(0, |highest| {
            free.partition_point(|address| address < highest)
        });
        free.rotate_left(rotation);
        Self(free)
    }

    /// Allocates the least recently used address; `None` if all are in use.
    pub fn take(&mut self) -> Option<IpAddr> {
        self.0.pop_front()
    }

    /// Allocates a specific address. Returns false if it is in use or not available to pods.
    pub fn take_specific(&mut self, address: IpAddr) -> bool {
        let index = self.0.iter().position(|free| *free == address);
        index.and_then(|index| self.0.remove(index)).is_some()
    }

    /// Counts those of these addresses that are free as the most recently used.
    pub fn postpone(&mut self, addresses: &[IpAddr]) {
        for &address in addresses {
            if self.take_specific(address) {
                self.release(address);
            }
        }
    }

    /// Frees an address.
    pub fn release(&mut self, address: IpAddr) {
        debug_assert!(!self.0.contains(&address), "{address} was not in use");
        self.0.push_back(address);
    }
}

/// The offset of the node's own address in its pods' range.
const GATEWAY_OFFSET: u128 = 1;

/// The node's own address in its pods' range. Pods use this address as their gateway and as their DNS server.
pub fn gateway(range: Range) -> IpAddr {
    range.at(GATEWAY_OFFSET)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> Range {
        text.parse().unwrap()
    }

    #[test]
    fn ranges_are_parsed_and_displayed() {
        for text in [
            "10.42.1.0/24",
            "0.0.0.0/0",
            "10.0.0.1/32",
            "fd00::/64",
            "::/0",
            "::1/128",
        ] {
            assert_eq!(range(text).to_string(), text);
        }
        for text in [
            "10.42.1.0",
            "10.42.1.1/24",
            "10.42.1.0/33",
            "fd00::1/64",
            "fd00::/129",
            "",
            "10.42.1.0/-1",
        ] {
            assert!(text.parse::<Range>().is_err(), "{text:?}");
        }
        assert!(range("10.42.1.0/24").contains("10.42.1.255".parse().unwrap()));
        assert!(!range("10.42.1.0/24").contains("10.42.2.0".parse().unwrap()));
        assert!(Range::whole_family(IpFamily::V4).contains(Ipv4Addr::BROADCAST.into()));
        assert!(!range("::/0").overlaps(range("0.0.0.0/0")));
        assert!(range("fd00::/56").overlaps(range("fd00:0:0:ff::/64")));
    }

    #[test]
    fn a_pod_has_the_same_offset_in_each_range() {
        let text = "fd00:1::/64,10.42.1.0/24";
        let ranges: Ranges = text.parse().unwrap();
        assert_eq!(ranges.to_string(), text);
        assert_eq!(ranges.pod_range(), range("fd00:1::/120"));
        let both = ["fd00:1::11", "10.42.1.17"].map(|text| text.parse::<IpAddr>().unwrap());
        for address in both {
            assert!(ranges.addresses(address).eq(both));
        }
        for invalid in [
            "",
            "10.0.0.0/8,",
            "10.0.0.0/8,11.0.0.0/8",
            "::/0,0.0.0.0/0,::/0",
        ] {
            assert!(invalid.parse::<Ranges>().is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn the_least_recently_used_address_is_allocated() {
        let mut free = FreeAddresses::new(range("10.0.0.0/29"), &[]);
        let allocated: Vec<_> = std::iter::from_fn(|| free.take())
            .map(|address| octets(address)[3])
            .collect();
        assert_eq!(allocated, [2, 3, 4, 5, 6]);
        for octet in [4, 2] {
            free.release(IpAddr::from([10, 0, 0, octet]));
        }
        assert_eq!(free.take(), Some(IpAddr::from([10, 0, 0, 4])));
    }

    #[test]
    fn after_a_restart_allocation_continues_after_the_used_addresses() {
        let used = [IpAddr::from([10, 0, 0, 3]), IpAddr::from([10, 0, 0, 4])];
        let mut free = FreeAddresses::new(range("10.0.0.0/29"), &used);
        let allocated: Vec<_> = std::iter::from_fn(|| free.take())
            .map(|address| octets(address)[3])
            .collect();
        assert_eq!(allocated, [5, 6, 2]);
    }

    #[test]
    fn postponed_addresses_are_allocated_last() {
        let address = |octet| IpAddr::from([10, 0, 0, octet]);
        let mut free = FreeAddresses::new(range("10.0.0.0/29"), &[address(6)]);
        free.postpone(&[2, 4, 6, 9].map(address));
        let allocated: Vec<_> = std::iter::from_fn(|| free.take()).collect();
        assert_eq!(allocated, [3, 5, 2, 4].map(address));
    }

    #[test]
    fn a_specific_address_is_allocated_only_once() {
        let mut free = FreeAddresses::new(range("10.0.0.0/29"), &[]);
        assert!(free.take_specific(IpAddr::from([10, 0, 0, 4])));
        assert!(!free.take_specific(IpAddr::from([10, 0, 0, 4])));
        // These are the lowest address, the gateway, the highest address, and an address outside the range.
        for last_octet in [0, 1, 7, 8] {
            assert!(
                !free.take_specific(IpAddr::from([10, 0, 0, last_octet])),
                "{last_octet}"
            );
        }
    }
}
