//! [`StateQuota`] decides whether a write still fits into the cluster's state. Every member holds the whole state in
//! memory, so the member with the smallest quota sets the limit.
//!
//! The leader checks a write before it is replicated. Writes that are waiting for replication at that moment are not
//! counted. Such writes total at most 16 MiB (`raft::Config::uncommitted_bytes_max`), and the default quota leaves
//! enough memory for them.
//! `leader/state_alarm.rs` warns about a full state, in the log and with Events.

use std::collections::BTreeMap;
use std::sync::Arc;

use allowances::Allowances;
use bytes::Bytes;
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_interfaces::memory::{Memory, MemoryUsage};
use kagero_interfaces::worker_threads::LONG_BYTES_MIN;
use kagero_protocol::commit::{EVENTS_MAX, Refused};
use kagero_protocol::wire::Contact;
use kagero_raft::{Configuration, PeerId};
use kagero_resource::cache::Cached;
use kagero_resource::rbac::REVOKED_KEY;
use kagero_store::{Event as StoreChange, Operation, RECORD_BYTES, Transaction, View};
use pressure::{CRITICAL_MEMORY_PERCENT, MemoryMonitor};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::cache_lag::CacheLag;
use crate::disk_link::{has_derived_status, is_bookkeeping};

mod allowances;
mod pressure;

/// By default, the state may take 1/12 of a machine's memory. A leader needs much more memory than the state itself: it
/// also keeps a decoded copy of each pod, and an encoded copy of the state while it sends a snapshot. For a state that
/// consists only of pods, the factor is 7.8. So with a full state, a leader uses two thirds of the memory.
/// `tests/memory/cache.rs` prints the measured factors.
const MEMORY_DIVISOR: u64 = 12;
/// The largest default quota, in bytes. It is etcd's default. Larger states have not been tested.
const DEFAULT_BYTES_MAX: u64 = 2 << 30;
/// The smallest allowed quota, in bytes. Even under load, all uncommitted writes together are smaller than this.
pub const QUOTA_BYTES_MIN: u64 = 16 << 20;

/// Writes that keep the cluster running may exceed the quota by 1/16. This extra space is called the reserve.
const RESERVE_DIVISOR: u64 = 16;
/// A write may use the reserve only if it adds at most this many bytes. For comparison, the status of a pod with ten
/// containers takes 4 KiB.
const RESERVE_WRITE_BYTES_MAX: i64 = 8 << 10;
/// The key prefixes of Nodes and their leases. If these cannot be written, the cluster considers its machines lost.
const VITAL_PREFIXES: [&str; 2] = ["nodes/", "leases.coordination.k8s.io/"];

/// The kinds of objects whose counters change when a client deletes or evicts another object.
const COUNTER_KINDS: [&str; 2] = [ResourceQuota::KIND_PREFIX, PodDisruptionBudget::KIND_PREFIX];
/// The fields that clients may change while the leader's memory is almost full, by their parent field. They are needed
/// to finish a deletion, to scale down, to cordon a node and to renew a Lease. None of them can be large when decoded.
const HARMLESS_FIELDS: [(&str, &[&str]); 2] = [
    (
        "metadata",
        &[
            "deletionGracePeriodSeconds",
            "deletionTimestamp",
            "finalizers",
            "generation",
            "managedFields",
        ],
    ),
    (
        "spec",
        &[
            "acquireTime",
            "holderIdentity",
            "leaseDurationSeconds",
            "leaseTransitions",
            "renewTime",
            "replicas",
            "unschedulable",
        ],
    ),
];

const EVENTS_PREFIX: &str = "events/";
/// The Events that warn about a full state refer to this Namespace object. So each Event's name starts with this text.
pub const ALARM_NAMESPACE: &str = "kube-system";

/// The quota of a node that was started without `--state-quota`. `memory_bytes` is the process's memory limit.
pub fn default_quota(memory_bytes: u64) -> u64 {
    (memory_bytes / MEMORY_DIVISOR).clamp(QUOTA_BYTES_MIN, DEFAULT_BYTES_MAX)
}

/// The member with the smallest quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmallestQuota {
    /// The member's name.
    pub node: String,
    /// In bytes.
    pub quota: u64,
}

impl SmallestQuota {
    /// Finds the member with the smallest quota; `None` if no member has a quota.
    pub fn of(contacts: &BTreeMap<PeerId, Bytes>) -> Option<Self> {
        let contacts = contacts
            .values()
            .filter_map(|raw| Contact::decode(raw).ok());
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
pub(super) fn oversized_snapshot_error(
    id: PeerId,
    configuration: &Configuration,
    bytes: u64,
) -> Option<String> {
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

/// Who makes a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// The leader's own actors, such as the controllers.
    Leader,
    /// A client of the API, or an actor that runs on every node.
    Client,
}

/// Decides which writes fit.
///
/// Invariants: `smallest` is computed from `contacts`. `event_count` is the number of Kubernetes Events in the newest
/// state.
#[derive(Default)]
pub(super) struct StateQuota {
    contacts: Arc<BTreeMap<PeerId, Bytes>>,
    smallest: Option<SmallestQuota>,
    event_count: usize,
    memory: MemoryMonitor,
    allowances: Allowances,
    cache_lag: CacheLag,
}

impl StateQuota {
    /// Sets the source of this process's memory usage and memory limit.
    pub(super) fn with_shortage(self, shortage: Memory) -> Self {
        let memory = MemoryMonitor::new(shortage);
        Self { memory, ..self }
    }

    /// Sets where to read how far the leader's cache is behind.
    pub(super) fn with_cache_lag(self, cache_lag: CacheLag) -> Self {
        Self { cache_lag, ..self }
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

    /// Updates the number of Kubernetes Events, and the allowances, after these changes of the store.
    pub(super) fn on_changes(&mut self, changes: &[StoreChange]) {
        self.allowances.refund(changes);
        for change in changes.iter().filter(|c| c.key.starts_with(EVENTS_PREFIX)) {
            match (&change.previous, &change.current) {
                (None, Some(_)) => self.event_count += 1,
                (Some(_), None) => self.event_count = self.event_count.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Counts the Kubernetes Events again, after the whole state was replaced.
    pub(super) fn recount_events(&mut self, view: &View) {
        self.event_count = view.range(EVENTS_PREFIX).count();
    }

    /// Checks whether a transaction fits into the state. Deletions always fit. Transactions that shrink the state fit
    /// too, unless a client makes them while the leader's memory is almost full. A client's large objects are refused
    /// while the leader's cache is behind.
    pub(super) fn admit(
        &mut self,
        view: &View,
        transaction: &Transaction,
        origin: WriteOrigin,
    ) -> Result<(), Refused> {
        let operations = &transaction.operations;
        if self.event_count >= EVENTS_MAX && operations.iter().any(|op| adds_event(view, op)) {
            return Err(Refused::TooManyEvents);
        }
        if origin == WriteOrigin::Client
            && self.cache_lag.is_behind()
            && operations.iter().any(|op| writes_large_object(view, op))
        {
            return Err(Refused::CacheBehind);
        }
        let Some(SmallestQuota { node, quota }) = &self.smallest else {
            return Ok(());
        };
        let used = view.memory_bytes();
        let growth_max = operations.iter().map(max_growth).sum();
        let mut pressure = self.memory.record_write(growth_max).err();
        if pressure.is_none() {
            self.allowances.reset();
        }
        // The fast path, which nearly all writes take. It needs no lookups.
        if pressure.is_none() && used + growth_max <= *quota {
            return Ok(());
        }
        // A client's write may shrink the stored object and still enlarge the decoded object a hundred times.
        let is_critical = |usage: &mut MemoryUsage| {
            usage.is_above(CRITICAL_MEMORY_PERCENT)
                && origin == WriteOrigin::Client
                && !only_tidies(view, operations.iter(), |_| false)
        };
        if let Some(usage) = pressure.take_if(is_critical)
            && !self.allowances.spend(operations, usage)
        {
            return Err(usage.into());
        }
        let growth: i64 = operations.iter().map(|op| view.memory_growth(op)).sum();
        let fits = |reserve: u64| used.saturating_add_signed(growth) <= quota + reserve;
        if growth <= 0 {
            return Ok(());
        }
        let priority = operations.iter().map(|op| priority(view, op)).min();
        let priority = priority.unwrap_or(Priority::Optional);
        if let Some(pressure) = pressure
            && priority == Priority::Optional
            && !self.allowances.spend(operations, pressure)
        {
            return Err(pressure.into());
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
    /// The write frees space now or later, or revokes the credentials of a worker node. It is always accepted.
    Removal,
}

fn priority(view: &View, operation: &Operation) -> Priority {
    let Operation::Put { key, .. } = operation else {
        return Priority::Removal;
    };
    let growth = view.memory_growth(operation);
    if growth <= 0 {
        Priority::Removal
    } else if growth > RESERVE_WRITE_BYTES_MAX {
        Priority::Optional
    } else if deletes_or_revokes(view, operation) {
        Priority::Removal
    } else if VITAL_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
        Priority::Vital
    } else if view.get(key).is_some()
        || key.starts_with(&format!("{EVENTS_PREFIX}default/{ALARM_NAMESPACE}."))
    {
        Priority::Upkeep
    } else {
        Priority::Optional
    }
}

/// Checks a client's transaction while the disk of the leader `node` is full. The reserved room is for deleting; Leases, Events
/// and the status of built-in kinds need none.
pub(super) fn admit_to_full_disk(
    view: &View,
    transaction: &Transaction,
    node: &str,
) -> Result<(), Refused> {
    let needs_disk = |operation: &&Operation| {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
        !is_bookkeeping(key)
    };
    if only_tidies(
        view,
        transaction.operations.iter().filter(needs_disk),
        has_derived_status,
    ) {
        return Ok(());
    }
    Err(Refused::NoSpace {
        used: view.memory_bytes(),
        growth: 0,
        quota: 0,
        node: node.to_owned(),
    })
}

/// Whether operations only delete, or change [`HARMLESS_FIELDS`] and a status that is free for their key. They are accepted even
/// though the leader's memory or disk is almost full.
fn only_tidies<'a>(
    view: &View,
    operations: impl Iterator<Item = &'a Operation>,
    is_status_free: fn(&str) -> bool,
) -> bool {
    let (deletions, others): (Vec<_>, Vec<_>) =
        operations.partition(|operation| deletes_or_revokes(view, operation));
    others.into_iter().all(|operation| {
        let Operation::Put { key, value } = operation else {
            return true;
        };
        let is_counter = key
            .split_once('/')
            .is_some_and(|(kind, _)| COUNTER_KINDS.contains(&kind));
        (is_counter && !deletions.is_empty())
            || view.get(key).is_some_and(|old| {
                changes_only_harmless_fields(&old.value, value, is_status_free(key))
            })
    })
}

/// Whether two versions of an object differ only in [`HARMLESS_FIELDS`] and a free status. False for large objects, because decoding them
/// would delay Raft.
fn changes_only_harmless_fields(old: &[u8], new: &[u8], is_status_free: bool) -> bool {
    let other_fields = |json: &[u8]| {
        let small_json = Some(json).filter(|json| json.len() < LONG_BYTES_MIN)?;
        let mut object: Value = serde_json::from_slice(small_json).ok()?;
        kagero_resource::schema::always::undo_for_store(&mut object);
        if is_status_free {
            object.as_object_mut()?.remove("status");
        }
        for (parent, names) in HARMLESS_FIELDS {
            if let Some(Value::Object(fields)) = object.get_mut(parent) {
                fields.retain(|name, _| !names.contains(&name.as_str()));
            }
        }
        Some(object)
    };
    other_fields(new).is_some_and(|new| Some(new) == other_fields(old))
}

/// Whether an operation deletes an object, marks it for deletion, or writes the list of revoked credentials.
///
/// It is safe to accept the mark, because it is small and is added only once. The list must be accepted, because a
/// worker that has filled the state must not be able to block its own revocation.
fn deletes_or_revokes(view: &View, operation: &Operation) -> bool {
    let Operation::Put { key, value } = operation else {
        return true;
    };
    let starts_deletion = |old_value: &Bytes| is_terminating(value) && !is_terminating(old_value);
    key == REVOKED_KEY || view.get(key).is_some_and(|old| starts_deletion(&old.value))
}

/// Whether an operation writes an object that may take long to decode, other than to mark it for deletion.
fn writes_large_object(view: &View, operation: &Operation) -> bool {
    matches!(operation, Operation::Put { value, .. } if value.len() >= LONG_BYTES_MIN)
        && !deletes_or_revokes(view, operation)
}

/// The maximum number of bytes that an operation can add.
fn max_growth(operation: &Operation) -> u64 {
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
