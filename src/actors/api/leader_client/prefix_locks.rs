//! [`PrefixLocks`]: makes the writes of some kinds run one at a time on this node. These kinds have a limit that
//! applies to all their objects together (`resource/plan/kind_limits.rs`). A kind is identified by the prefix of its
//! store keys.
//!
//! Each write is checked against the limit on a copy of the state, and its transaction cannot require that no other
//! object was added since. So a thousand concurrent writes could all pass the check, and together far exceed the limit.
//! With these locks, only writes on different nodes run concurrently, so each node adds at most about one object too
//! many.
//!
//! Creations that count towards a ResourceQuota take the lock of their namespace's quotas. They all update those quotas,
//! so only one of them can commit at a time. Without the lock, all others would be planned again after each commit.

use std::rc::Rc;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

use crate::env::weak_map::WeakMap;
use crate::store::Revision;

/// A held lock. It stores the revision of the last write that held it. The next write must be planned on a state that
/// has reached this revision.
pub(super) type Lock = OwnedMutexGuard<Revision>;

/// The locks that writes hold or wait for, by key prefix. Clones share the locks.
#[derive(Clone, Default)]
pub(in crate::actors) struct PrefixLocks(Rc<WeakMap<Mutex<Revision>>>);

impl PrefixLocks {
    /// Waits for the lock of a key prefix. Returns `None` if other writes hold it until the deadline.
    pub(super) async fn lock(&self, prefix: &str, deadline: Instant) -> Option<Lock> {
        let mutex = self.0.get_or_create(prefix, Mutex::default);
        timeout_at(deadline, mutex.lock_owned()).await.ok()
    }
}
