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

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use tokio::sync::Mutex;

use crate::store::Revision;

/// The mutex stores the revision of the last write that held it. The next write must be checked on a state that has
/// reached this revision.
type Lock = Mutex<Revision>;

/// The locks that writes hold or wait for, by key prefix. Clones share the locks.
#[derive(Clone, Default)]
pub(in crate::actors) struct PrefixLocks(Rc<RefCell<BTreeMap<String, Weak<Lock>>>>);

impl PrefixLocks {
    /// The lock of a key prefix.
    pub(super) fn get(&self, prefix: String) -> Rc<Lock> {
        let mut locks = self.0.borrow_mut();
        if let Some(lock) = locks.get(&prefix).and_then(Weak::upgrade) {
            return lock;
        }
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = Rc::new(Lock::new(0));
        locks.insert(prefix, Rc::downgrade(&lock));
        lock
    }
}
