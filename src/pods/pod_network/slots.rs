//! Assigns the endpoints of a Service to numbered slots. For each connection the kernel picks a slot and uses the
//! endpoint in that slot. The pick is random, except for *sticky* Services (session affinity): there the client's
//! address decides.
//!
//! This module does no I/O and does not check health: the caller passes only ready endpoints.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::address::to_bits;

/// A pod's address and port.
pub type Endpoint = (IpAddr, u16);

/// Up to this number of endpoints, each endpoint has exactly one slot. In a larger or sticky Service, each endpoint has
/// several slots.
pub const ONE_SLOT_EACH_MAX: usize = 8;
/// The maximum number of slots of a Service. Endpoints beyond this number get no connections.
pub const SLOTS_MAX: usize = 1024;
/// The minimum number of slots with session affinity. With 3 endpoints, each endpoint gets 21 ± 4 of the 64 slots.
pub const STICKY_SLOTS_MIN: usize = 64;
/// The number of slots per endpoint, unless [`SLOTS_MAX`] limits it.
const SLOTS_PER_ENDPOINT: usize = 4;

/// The number of slots for this number of endpoints.
pub fn slot_count_for(endpoints: usize, sticky: bool) -> usize {
    let rounded_slots = (endpoints * SLOTS_PER_ENDPOINT)
        .next_power_of_two()
        .min(SLOTS_MAX);
    match (endpoints, sticky) {
        (0, _) => 0,
        (_, true) => rounded_slots.max(STICKY_SLOTS_MIN),
        (..=ONE_SLOT_EACH_MAX, false) => endpoints,
        (_, false) => rounded_slots,
    }
}

/// Fills slots evenly: the slot counts of any two endpoints differ by at most one. `previous` holds the slots before
/// the change, and as few of them as possible get a new endpoint.
pub fn fill_evenly(previous: &[Endpoint], endpoints: &BTreeSet<Endpoint>) -> Vec<Endpoint> {
    let endpoints: Vec<_> = endpoints.iter().take(SLOTS_MAX).copied().collect();
    let slot_count = slot_count_for(endpoints.len(), false);
    if slot_count == 0 {
        return Vec::new();
    }
    // Each endpoint gets `min_slots` slots, and `extra_slots` of the endpoints get one more.
    let (min_slots, mut extra_slots) = (slot_count / endpoints.len(), slot_count % endpoints.len());
    let mut kept_counts = vec![0; endpoints.len()];
    let keep_previous_endpoint = |slot: usize| {
        let index = endpoints.binary_search(previous.get(slot)?).ok()?;
        let keeps_slot = if kept_counts[index] < min_slots {
            true
        } else {
            let is_extra = kept_counts[index] == min_slots && extra_slots > 0;
            extra_slots -= usize::from(is_extra);
            is_extra
        };
        kept_counts[index] += usize::from(keeps_slot);
        keeps_slot.then(|| endpoints[index])
    };
    let mut slots: Vec<_> = (0..slot_count).map(keep_previous_endpoint).collect();
    // The empty slots go first to endpoints with fewer than `min_slots`, then to endpoints without an extra slot.
    let below_minimum = (0..endpoints.len()).flat_map(|index| {
        let missing_count = min_slots.saturating_sub(kept_counts[index]);
        std::iter::repeat_n(endpoints[index], missing_count)
    });
    let without_extra_slot = (0..endpoints.len())
        .filter(|index| kept_counts[*index] <= min_slots)
        .map(|index| endpoints[index]);
    let mut fillers = below_minimum.chain(without_extra_slot);
    for slot in slots.iter_mut().filter(|slot| slot.is_none()) {
        *slot = fillers.next();
    }
    slots
        .into_iter()
        .map(|slot| slot.expect("there are enough endpoints to fill every slot"))
        .collect()
}

/// Fills slots by rendezvous hashing: each slot gets the endpoint with the highest [`weight`]. All nodes get the same
/// result, and removing an endpoint moves only that endpoint's clients.
pub fn fill_sticky(endpoints: &BTreeSet<Endpoint>) -> Vec<Endpoint> {
    let endpoints: Vec<_> = endpoints.iter().take(SLOTS_MAX).copied().collect();
    let heaviest_endpoint = |slot: usize| {
        endpoints
            .iter()
            .copied()
            .max_by_key(|endpoint| weight(slot, *endpoint))
    };
    (0..slot_count_for(endpoints.len(), true))
        .filter_map(heaviest_endpoint)
        .collect()
}

/// An endpoint's weight in a slot: a hash of address, port and slot number, mixed with the finalizer of SplitMix64.
fn weight(slot: usize, (address, port): Endpoint) -> u64 {
    let mix = |bits: u64| {
        let bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ bits >> 31
    };
    // For an IPv4 address `high` and `middle` are 0. `mix(0)` is 0 too, so only `low` affects the result.
    let [high, middle, low] = [96, 48, 0].map(|shift| (to_bits(address) >> shift) as u64);
    let endpoint = mix(mix(high) ^ middle) ^ (low << 16 | u64::from(port));
    mix(mix(endpoint.wrapping_add(0x9e37_79b9_7f4a_7c15)) ^ slot as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn endpoints(last_octets: impl IntoIterator<Item = u8>) -> BTreeSet<Endpoint> {
        last_octets
            .into_iter()
            .map(|last| (IpAddr::from([10, 42, 1, last]), 80))
            .collect()
    }

    /// The number of slots of each endpoint.
    fn slots_by_endpoint(slots: &[Endpoint]) -> BTreeMap<Endpoint, usize> {
        slots
            .iter()
            .fold(BTreeMap::new(), |mut slots_by_endpoint, slot| {
                *slots_by_endpoint.entry(*slot).or_default() += 1;
                slots_by_endpoint
            })
    }

    #[test]
    fn slots_are_distributed_evenly_from_any_previous_state() {
        let mut slots = Vec::new();
        for wanted in [
            1..2,
            1..4,
            1..9,
            1..10,
            1..101,
            50..101,
            50..60,
            55..56,
            1..251,
            1..1,
            3..7,
        ] {
            let wanted = endpoints(wanted);
            slots = fill_evenly(&slots, &wanted);
            assert_eq!(slots.len(), slot_count_for(wanted.len(), false));
            let slots_by_endpoint = slots_by_endpoint(&slots);
            assert_eq!(
                slots_by_endpoint.keys().copied().collect::<BTreeSet<_>>(),
                wanted
            );
            let (min_slots, max_slots) = (
                slots_by_endpoint.values().min(),
                slots_by_endpoint.values().max(),
            );
            assert!(
                max_slots
                    .zip(min_slots)
                    .is_none_or(|(max_slots, min_slots)| max_slots - min_slots <= 1),
                "{slots_by_endpoint:?}"
            );
        }
    }

    #[test]
    fn removing_an_endpoint_changes_only_its_own_slots() {
        let before = fill_evenly(&[], &endpoints(1..101));
        let after = fill_evenly(&before, &endpoints(2..101));
        let changed = before
            .iter()
            .zip(&after)
            .filter(|(before, after)| before != after)
            .count();
        let removed_endpoint_slots =
            slots_by_endpoint(&before)[&(IpAddr::from([10, 42, 1, 1]), 80)];
        assert_eq!(changed, removed_endpoint_slots);
    }

    #[test]
    fn sticky_clients_move_only_if_their_endpoint_is_removed() {
        let before = fill_sticky(&endpoints(1..5));
        let after = fill_sticky(&endpoints([1, 2, 4]));
        for (before, after) in before.iter().zip(&after) {
            assert!(
                before == after || before.0 == IpAddr::from([10, 42, 1, 3]),
                "{before:?} became {after:?}"
            );
        }
        assert!(
            slots_by_endpoint(&before)
                .values()
                .all(|count| (8..=24).contains(count)),
            "{:?}",
            slots_by_endpoint(&before)
        );
    }

    #[test]
    fn there_may_be_more_endpoints_than_slots() {
        let many_endpoints: BTreeSet<_> = (0..3000)
            .map(|port| (IpAddr::from([127, 0, 0, 1]), port))
            .collect();
        assert_eq!(
            slots_by_endpoint(&fill_evenly(&[], &many_endpoints)).len(),
            SLOTS_MAX
        );
        assert_eq!(fill_sticky(&many_endpoints).len(), SLOTS_MAX);
    }
}
