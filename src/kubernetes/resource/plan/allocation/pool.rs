//! The ranges of addresses and node ports for Services, and the search for a free address or port.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops;

use kagero_store::View;
use rand::RngCore;
use serde_json::Value;

use super::super::super::ip_range::Range;
use super::super::super::validate::service::family_of;
use super::{address_key, port_key};

/// The range of Service addresses in a cluster that has no ServiceCIDR yet. k3s uses the same range.
pub const SERVICE_RANGE: &str = "10.43.0.0/16";
/// The key prefix of ServiceCIDRs.
const CIDR_PREFIX: &str = "servicecidrs.networking.k8s.io//";
/// The ServiceCIDR that every cluster has. Its first range decides which family Services get by default.
const DEFAULT_CIDR_KEY: &str = "servicecidrs.networking.k8s.io//kubernetes";
/// The range of node ports. Kubernetes uses the same range.
const NODE_PORT_RANGE: ops::Range<u64> = 30_000..32_768;
/// This many ports at the start of [`NODE_PORT_RANGE`] are reserved for Services that request a specific port. Other
/// Services get a reserved port only if no other port is free.
const RESERVED_PORT_COUNT: u64 = 86;

/// The number of random attempts to find a free address or port. If a range is half full, the chance that all attempts
/// fail is one in four billion.
const RANDOM_TRIES_MAX: usize = 32;
/// The number of consecutive addresses or ports to try after the random attempts. Trying them takes a few milliseconds.
/// If all of them are taken, the range counts as full.
const SEQUENTIAL_TRIES_MAX: u64 = 1 << 15;
/// In a very large range, only the first 2^32 addresses are used. No cluster can hold more Services.
const HOST_BITS_MAX: u32 = 32;

/// Methods for allocating Service addresses from a range.
impl Range {
    pub(super) fn family(&self) -> &'static str {
        family_of(self.first)
    }

    /// The addresses that a Service may have, as offsets from the network's own address. The last address of an IPv4
    /// network is excluded, because it is the broadcast address.
    fn usable_offsets(&self) -> ops::Range<u64> {
        let size = 1_u64 << self.host_bits.min(HOST_BITS_MAX);
        let end = if self.first.is_ipv4() { size - 1 } else { size };
        1..end.max(1)
    }

    fn is_usable(&self, address: IpAddr) -> bool {
        let offset = self
            .distance(address)
            .and_then(|offset| u64::try_from(offset).ok());
        offset.is_some_and(|offset| self.usable_offsets().contains(&offset))
    }
}

/// The first usable address of a range (by default [`SERVICE_RANGE`]). The Service `kubernetes` has this address.
pub fn first_service_address(range: Option<&str>) -> Option<IpAddr> {
    Some(Range::parse(range.unwrap_or(SERVICE_RANGE))?.at(1))
}

/// The ranges of all ServiceCIDRs. The ranges of the ServiceCIDR named `kubernetes` come first.
pub(super) fn ranges(view: &View) -> Vec<Range> {
    let default_cidr = view.get(DEFAULT_CIDR_KEY).into_iter();
    let other_cidrs = view
        .range(CIDR_PREFIX)
        .filter(|(key, _)| *key != DEFAULT_CIDR_KEY);
    let mut ranges = Vec::new();
    for record in default_cidr.chain(other_cidrs.map(|(_, record)| record)) {
        let object: Value = serde_json::from_slice(&record.value).unwrap_or_default();
        if object["metadata"]["deletionTimestamp"].is_null() {
            let texts = object["spec"]["cidrs"].as_array().into_iter().flatten();
            ranges.extend(texts.filter_map(|text| Range::parse(text.as_str()?)));
        }
    }
    // ServiceCIDRs may repeat a range. Searching a full range takes milliseconds, so each range is listed once.
    let mut seen = BTreeSet::new();
    ranges.retain(|range: &Range| seen.insert((range.first, range.host_bits)));
    if ranges.is_empty() {
        ranges.extend(Range::parse(SERVICE_RANGE));
    }
    ranges
}

/// The IP families of these ranges, without duplicates. The cluster's default family is first.
pub(super) fn families(ranges: &[Range]) -> Vec<&'static str> {
    let mut families: Vec<&str> = ranges.iter().map(Range::family).collect();
    let first = families.first().copied();
    families.retain(|family| Some(*family) != first);
    families.truncate(1);
    first.into_iter().chain(families).collect()
}

/// The free addresses and ports, as one request sees them.
pub(super) struct Pool<'a> {
    view: &'a View,
    /// The store keys of the addresses and ports that the Service already has.
    already_allocated: &'a BTreeSet<String>,
    /// The store keys of the addresses and ports that this request has claimed (taken for the Service) so far.
    claimed: BTreeSet<String>,
    /// The ports of deleted tenants, once a port is needed.
    kept_ports: Option<BTreeSet<i64>>,
    entropy: &'a mut dyn RngCore,
}

impl<'a> Pool<'a> {
    pub(super) fn new(
        view: &'a View,
        already_allocated: &'a BTreeSet<String>,
        entropy: &'a mut dyn RngCore,
    ) -> Self {
        Self {
            view,
            already_allocated,
            claimed: BTreeSet::new(),
            kept_ports: None,
            entropy,
        }
    }

    /// Claims an address that the client requested. Returns the error message if that is not possible.
    pub(super) fn claim_address(&mut self, address: IpAddr, ranges: &[Range]) -> Option<String> {
        let key = address_key(address);
        // A Service keeps its address even if the range was removed from the cluster.
        if !self.already_allocated.contains(&key)
            && !ranges.iter().any(|range| range.is_usable(address))
        {
            return Some("the provided IP is not in a range of the cluster's Services".to_owned());
        }
        self.claim(key, "provided IP is already allocated")
    }

    /// Claims a node port that the client requested. Returns the error message if that is not possible.
    pub(super) fn claim_port(&mut self, port: i64) -> Option<String> {
        if !u64::try_from(port).is_ok_and(|port| NODE_PORT_RANGE.contains(&port)) {
            return Some(format!(
                "provided port is not in the valid range. The range of valid ports is {}-{}",
                NODE_PORT_RANGE.start,
                NODE_PORT_RANGE.end - 1
            ));
        }
        self.claim(port_key(port), "provided port is already allocated")
    }

    fn claim(&mut self, key: String, conflict_message: &str) -> Option<String> {
        // A request may claim the same key twice, because a Service may use one node port for two protocols.
        let belongs_to_this_service =
            self.already_allocated.contains(&key) || self.claimed.contains(&key);
        if !belongs_to_this_service && self.view.get(&key).is_some() {
            return Some(conflict_message.to_owned());
        }
        self.claimed.insert(key);
        None
    }

    /// Claims a free address. The lowest addresses of the range are used last, because users often request those
    /// addresses for their Services.
    pub(super) fn allocate_address(&mut self, range: &Range) -> Option<IpAddr> {
        let usable_offsets = range.usable_offsets();
        // As in Kubernetes, the first 1/16 of the range is reserved for users: at least 16 and at most 256 addresses.
        let reserved_count = match usable_offsets.end {
            ..=16 => 0,
            end => (end / 16).clamp(16, 256),
        };
        let offset = self.allocate_number(usable_offsets, reserved_count, |offset| {
            Some(address_key(range.at(offset.into())))
        });
        offset.map(|offset| range.at(offset.into()))
    }

    /// Claims a free node port. Those of deleted tenants are used last, because the tenants may return.
    pub(super) fn allocate_port(&mut self) -> Option<i64> {
        let view = self.view;
        let kept = self.kept_ports.take();
        let kept = kept.unwrap_or_else(|| crate::kept_tenants::ports(view));
        let key_of = |port: u64| port_key(port as i64);
        let mut port = self.allocate_number(NODE_PORT_RANGE, RESERVED_PORT_COUNT, |port| {
            (!kept.contains(&(port as i64))).then(|| key_of(port))
        });
        if port.is_none() && !kept.is_empty() {
            port = self.allocate_number(NODE_PORT_RANGE, 0, |port| Some(key_of(port)));
        }
        self.kept_ports = Some(kept);
        port.map(|it| it as i64)
    }

    /// Claims a free number from `range_to_search`. The first `reserved_count` numbers are used only if no other number
    /// is free. A number without a key is passed over.
    fn allocate_number(
        &mut self,
        range_to_search: ops::Range<u64>,
        reserved_count: u64,
        key_of: impl Fn(u64) -> Option<String>,
    ) -> Option<u64> {
        let reserved_end = (range_to_search.start + reserved_count).min(range_to_search.end);
        for part in [
            reserved_end..range_to_search.end,
            range_to_search.start..reserved_end,
        ] {
            let count = part.end - part.start;
            if count == 0 {
                continue;
            }
            let mut random_offset = || self.entropy.next_u64() % count;
            let random_offsets: Vec<u64> = (0..RANDOM_TRIES_MAX).map(|_| random_offset()).collect();
            let start_offset = random_offset();
            let sequential =
                (0..count.min(SEQUENTIAL_TRIES_MAX)).map(|step| (start_offset + step) % count);
            let candidates = random_offsets.into_iter().chain(sequential);
            for number in candidates.map(|offset| part.start + offset) {
                let Some(key) = key_of(number) else { continue };
                if !self.claimed.contains(&key) && self.view.get(&key).is_none() {
                    self.claimed.insert(key);
                    return Some(number);
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn a_range_excludes_the_network_and_broadcast_addresses() {
        let range = Range::parse("10.43.7.9/29").unwrap();
        assert_eq!(range.at(1).to_string(), "10.43.7.9");
        assert_eq!(range.usable_offsets(), 1..7);
        let is_usable = |text: &str| range.is_usable(text.parse().unwrap());
        assert!(is_usable("10.43.7.9") && is_usable("10.43.7.14"));
        for unusable_address in ["10.43.7.8", "10.43.7.15", "10.43.7.7", "::10.43.7.9"] {
            assert!(!is_usable(unusable_address), "{unusable_address}");
        }
        let range = Range::parse("fd00::/112").unwrap();
        assert_eq!(range.usable_offsets(), 1..65_536);
        assert!(range.is_usable("fd00::ffff".parse().unwrap()));
        assert_eq!(Range::parse("::/0").unwrap().usable_offsets().end, 1 << 32);
        for invalid in ["10.43.0.0", "10.43.0.0/33", "a/8"] {
            assert_eq!(Range::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn every_usable_address_of_a_range_can_be_allocated() {
        let mut entropy = StdRng::seed_from_u64(1);
        let (view, already_allocated) = (View::default(), BTreeSet::new());
        let mut pool = Pool::new(&view, &already_allocated, &mut entropy);
        let range = Range::parse("10.43.0.0/24").unwrap();
        let allocated: Vec<IpAddr> = std::iter::from_fn(|| pool.allocate_address(&range)).collect();
        assert_eq!(allocated.len(), 254);
        assert_eq!(allocated.iter().collect::<BTreeSet<_>>().len(), 254);
        // The lowest 16 of the 254 addresses are reserved.
        let first_reserved_index = allocated
            .iter()
            .position(|address| range.at(16) >= *address);
        assert!(
            first_reserved_index.unwrap() >= 254 - 16,
            "the lowest addresses must be allocated last"
        );
    }
}
