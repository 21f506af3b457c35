//! [`Allowances`]: while the leader is short of memory, each namespace may still write a little. So the namespace that
//! has filled the memory stops only itself.

use std::collections::BTreeMap;

use kagero_interfaces::memory::MemoryUsage;
use kagero_interfaces::worker_threads::LONG_BYTES_MIN;
use kagero_store::{Event as StoreChange, Operation};

use super::EVENTS_PREFIX;

/// Above this share of the memory limit, nobody has an allowance.
const MEMORY_PERCENT_MAX: u64 = 70;
/// Each namespace gets this share of the limit. For each GB, that is about 250 writes of a Deployment or a pod.
const NAMESPACE_PERCENT: u64 = 2;
/// About what a decoded object takes for each of its structures, and for each byte.
const BYTES_PER_BRACE: u64 = 1 << 10;
const BYTES_PER_BYTE: u64 = 8;

/// What each namespace has spent since the shortage began. Objects without a namespace share one allowance.
#[derive(Default)]
pub(super) struct Allowances(BTreeMap<String, u64>);

impl Allowances {
    /// Pays for a write of small objects, if its namespace can.
    pub(super) fn spend(&mut self, operations: &[Operation], usage: MemoryUsage) -> bool {
        let mut sums = BTreeMap::new();
        for operation in operations {
            let Operation::Put { key, value } = operation else {
                continue;
            };
            if value.len() >= LONG_BYTES_MIN || key.starts_with(EVENTS_PREFIX) {
                return false;
            }
            let namespace = namespace_of(key);
            let spent = self.0.get(namespace).copied().unwrap_or(0);
            *sums.entry(namespace.to_owned()).or_insert(spent) += decoded_bytes(value);
        }
        let fits = !usage.is_above(MEMORY_PERCENT_MAX)
            && sums
                .values()
                .all(|sum| *sum <= usage.limit / 100 * NAMESPACE_PERCENT);
        if fits {
            self.0.extend(sums);
        }
        fits
    }

    /// A deleted object gives its bytes back.
    pub(super) fn refund(&mut self, changes: &[StoreChange]) {
        for change in changes {
            if let (Some(old), None) = (&change.previous, &change.current)
                && let Some(spent) = self.0.get_mut(namespace_of(&change.key))
            {
                *spent = spent.saturating_sub(decoded_bytes(&old.value));
            }
        }
    }

    /// The shortage is over.
    pub(super) fn reset(&mut self) {
        self.0.clear();
    }
}

fn namespace_of(key: &str) -> &str {
    key.split('/').nth(1).unwrap_or_default()
}

#[expect(clippy::naive_bytecount, reason = "it runs only during a shortage")]
fn decoded_bytes(json: &[u8]) -> u64 {
    let braces = json.iter().filter(|byte| **byte == b'{').count();
    braces as u64 * BYTES_PER_BRACE + json.len() as u64 * BYTES_PER_BYTE
}
