//! [`StateQuota`] decides whether a write still fits into the cluster's state. Every member holds the whole state in
//! memory, so the member with the smallest quota sets the limit.
//!
//! The leader checks a write before it is replicated. Writes that are waiting for replication at that moment are not
//! counted. Such writes total at most 16 MiB (`raft::Config::uncommitted_bytes_max`), and the default quota leaves
//! enough memory for them.
//! `leader/state_alarm.rs` writes the log lines and Events.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::actors::protocol::commit::{EVENTS_MAX, Refused};
use crate::actors::protocol::wire::Contact;
use crate::env::machine::Machine;
use crate::raft::{Configuration, PeerId};
use crate::resource::rbac::REVOKED;
use crate::store::{Event, Operation, RECORD_BYTES, Transaction, View};

use pressure::{MemoryMonitor, MemoryPressure};

mod pressure;

/// By default, the state may take 1/12 of a machine's memory. If the state consists only of pods, a leader needs 7.8
/// times the size of the state, which is then two thirds of the memory. The leader needs that much because it also keeps
/// a decoded copy of each pod, and an encoded copy of the state while it sends a snapshot. `tests/cache_memory.rs`
/// prints the measured factors.
const MEMORY_DIVISOR: u64 = 12;
/// The largest default quota, in bytes. It is etcd's default. Larger states have not been tested.
const DEFAULT_BYTES_MAX: u64 = 2 << 30;
/// The smallest allowed quota, in bytes. Even under load, the uncommitted writes are smaller than this.
pub const QUOTA_BYTES_MIN: u64 = 16 << 20;

/// Writes that keep the cluster running may exceed the quota by 1/16. This extra space is called the reserve.
const RESERVE_DIVISOR: u64 = 16;
/// A write may use the reserve only if it adds at most this many bytes. The status of a pod with ten containers has
/// 4 KiB.
const UPKEEP_BYTES_MAX: i64 = 8 << 10;
/// The key prefixes of Nodes and their leases. If these cannot be written, the cluster considers its machines lost.
const VITAL_PREFIXES: [&str; 2] = ["nodes/", "leases.coordination.k8s.io/"];

const EVENTS_PREFIX: &str = "events/";
/// Events that warn about a full state are attached to this Namespace object, so their names start with this name.
pub(crate) const ALARM_NAMESPACE: &str = "kube-system";
/// The quota of a node that was started without `--state-quota`. `memory_bytes` is the process's memory limit.
pub fn default_quota(memory_bytes: u64) -> u64 {
    (memory_bytes / MEMORY_DIVISOR).clamp(QUOTA_BYTES_MIN, DEFAULT_BYTES_MAX)
}

/// The member with the smallest quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SmallestQuota {
    pub(crate) node: String,
    pub(crate) quota: u64,
}

impl SmallestQuota {
    /// Finds the member with the smallest quota; `None` if no member has a quota.
    pub(crate) fn of(contacts: &BTreeMap<PeerId, Bytes>) -> Option<Self> {
        let contacts = contacts.values().filter_map(|c| Contact::decode(c).ok());
        let quotas = contacts.filter(|contact| contact.state_quota > 0);
        let smallest = quotas.min_by_key(|contact| contact.state_quota)?;
        Some(Self {
            node: smallest.name,
            quota: smallest.state_quota,
        })
    }
}

/// Returns the error to log when a node starts to receive a snapshot that exceeds the node's quota. `bytes` is the size
/// of the snapshot. The error is logged at the start of the transfer, because the kernel may soon kill the process.
pub(super) fn quota_error(id: PeerId, configuration: &Configuration, bytes: u64) -> Option<String> {
    let own = Contact::decode(configuration.contacts.get(&id)?).ok()?;
    let quota = own.state_quota;
    (0 < quota && quota < bytes).then(|| {
        format!(
            "the cluster's state has {} MiB and this node has room for {} (--state-quota): it may run out of memory and \
             end. Give it more memory, or take it out of the cluster",
            bytes >> 20,
            quota >> 20
        )
    })
}

/// Decides which writes fit.
///
/// Invariants: `smallest` is computed from `contacts`. `events` is the number of Events in the newest state seen.
#[derive(Default)]
pub(super) struct StateQuota {
    contacts: Arc<BTreeMap<PeerId, Bytes>>,
    smallest: Option<SmallestQuota>,
    events: usize,
    pressure: MemoryMonitor,
}

impl StateQuota {
    /// Sets how many bytes of memory this process may use.
    pub(super) fn with_memory_limit(self, machine: Rc<dyn Machine>, memory_bytes: u64) -> Self {
        let pressure = MemoryMonitor::of(machine, memory_bytes);
        Self { pressure, ..self }
    }

    /// Updates the smallest quota from the members' contacts. Does nothing if they have not changed.
    pub(super) fn update_members(&mut self, contacts: &Arc<BTreeMap<PeerId, Bytes>>) {
        if !Arc::ptr_eq(&self.contacts, contacts) {
            self.contacts = contacts.clone();
            self.smallest = SmallestQuota::of(contacts);
        }
    }

    /// The member whose quota applies; `None` if no member has a quota.
    pub(super) fn smallest(&self) -> Option<&SmallestQuota> {
        self.smallest.as_ref()
    }

    /// Counts the Events in these changes of the state.
    pub(super) fn count_events(&mut self, changes: &[Event]) {
        for change in changes.iter().filter(|c| c.key.starts_with(EVENTS_PREFIX)) {
            match (&change.previous, &change.current) {
                (None, Some(_)) => self.events += 1,
                (Some(_), None) => self.events = self.events.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Counts the Events in a state that replaces the previous one.
    pub(super) fn recount_events(&mut self, view: &View) {
        self.events = view.range(EVENTS_PREFIX).count();
    }

    /// Checks whether a transaction fits into the state. Deletions and transactions that shrink the state always fit.
    pub(super) fn admit(&mut self, view: &View, transaction: &Transaction) -> Result<(), Refused> {
        let operations = &transaction.operations;
        if self.events >= EVENTS_MAX && operations.iter().any(|put| adds_event(view, put)) {
            return Err(Refused::TooManyEvents);
        }
        let Some(SmallestQuota { node, quota }) = &self.smallest else {
            return Ok(());
        };
        let used = view.memory_bytes();
        let size = operations.iter().map(size).sum();
        let memory = self.pressure.record_write(size);
        // The fast path, which nearly all writes take. It needs no lookups.
        if memory.is_ok() && used + size <= *quota {
            return Ok(());
        }
        let growth: i64 = operations.iter().map(|op| view.growth(op)).sum();
        let fits = |reserve: u64| used.saturating_add_signed(growth) <= quota + reserve;
        if growth <= 0 {
            return Ok(());
        }
        let priority = operations.iter().map(|op| priority(view, op)).min();
        let priority = priority.unwrap_or(Priority::Optional);
        if let (Priority::Optional, Err(MemoryPressure { resident, limit })) = (priority, memory) {
            return Err(Refused::NoMemory { resident, limit });
        }
        let allowed = match priority {
            Priority::Optional => fits(0),
            Priority::Upkeep => fits(quota / RESERVE_DIVISOR / 2),
            Priority::Vital => fits(quota / RESERVE_DIVISOR),
            Priority::Removal => true,
        };
        allowed.then_some(()).ok_or_else(|| Refused::NoSpace {
            used,
            growth: growth.unsigned_abs(),
            quota: *quota,
            node: node.clone(),
        })
    }
}

/// The priority of a write when the state is full, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// The cluster keeps running without the write. The write may not use the reserve.
    Optional,
    /// Pods and controllers need the write. Examples are status updates, and the Event that warns about a full state.
    /// The write may use half of the reserve.
    Upkeep,
    /// Nodes need the write to count as alive. The write may use all of the reserve.
    Vital,
    /// The write frees space, now or later. It is always accepted.
    Removal,
}

fn priority(view: &View, operation: &Operation) -> Priority {
    let Operation::Put { key, value } = operation else {
        return Priority::Removal;
    };
    let before = view.get(key);
    let growth = view.growth(operation);
    // An object is marked for deletion only once, and the mark has a bounded size, so such writes add a bounded amount.
    let starts_deletion = |before: &Bytes| !is_terminating(before) && is_terminating(value);
    if growth <= 0 {
        Priority::Removal
    } else if growth > UPKEEP_BYTES_MAX {
        Priority::Optional
    } else if key == REVOKED || before.is_some_and(|before| starts_deletion(&before.value)) {
        // A worker that has filled the state must not be able to block its own revocation.
        Priority::Removal
    } else if VITAL_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
        Priority::Vital
    } else if before.is_some()
        || key.starts_with(&format!("{EVENTS_PREFIX}default/{ALARM_NAMESPACE}."))
    {
        Priority::Upkeep
    } else {
        Priority::Optional
    }
}

/// The maximum number of bytes that an operation can add.
fn size(operation: &Operation) -> u64 {
    match operation {
        Operation::Put { value, .. } => value.len() as u64 + RECORD_BYTES,
        Operation::Delete { .. } => 0,
    }
}

fn adds_event(view: &View, operation: &Operation) -> bool {
    let Operation::Put { key, .. } = operation else {
        return false;
    };
    key.starts_with(EVENTS_PREFIX) && view.get(key).is_none()
}

/// Whether an object is marked for deletion.
fn is_terminating(value: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Object {
        metadata: Meta,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Meta {
        deletion_timestamp: Option<IgnoredAny>,
    }
    let object: Option<Object> = serde_json::from_slice(value).ok();
    object.is_some_and(|object| object.metadata.deletion_timestamp.is_some())
}

#[cfg(test)]
mod tests;
