//! [`PrefixLocks`]: lets a node plan only one write at a time for each kind that has a limit on all its objects.
//!
//! A transaction cannot require that no other object was added. So writes that are planned on the same state could
//! exceed the limits of `resource/plan/kind_limits.rs` a thousand times. With these locks, only the writes of different
//! nodes miss each other, and each node adds about one object too many.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use tokio::sync::Mutex;

use crate::store::Revision;

/// Holds the revision of the last write under the lock. The next write must be planned on a state that has it.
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
