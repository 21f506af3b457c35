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
//!
//! For the same reason, a client's write to an existing object takes that object's lock once it has lost to another
//! write. Most writes never lose, and so take no lock.

use std::rc::Rc;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ResourceQuota;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

use super::LeaderClient;
use crate::env::weak_map::WeakMap;
use crate::resource::cache::Cached;
use crate::resource::plan::charged_namespace;
use crate::resource::plan::kind_limits::limited_prefix;
use crate::resource::{Request, ResourceName, Verb};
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

impl LeaderClient {
    /// The key prefix whose lock a write needs from its start. Checking the first request is enough: only
    /// Kagero's own components send several, and they need no lock.
    pub(super) async fn prefix_to_lock(&self, requests: &Arc<[Request]>) -> Option<String> {
        let request = requests.first()?;
        if let Some(prefix) = limited_prefix(request) {
            return Some(prefix);
        }
        if !matches!(request.verb, Verb::Create(_))
            || request.options.dry_run
            || request.is_internal()
        {
            return None;
        }
        let quotas = format!(
            "{}/{}/",
            ResourceQuota::KIND_PREFIX,
            request.namespace.as_ref()?
        );
        let view = self.cluster_view.borrow().as_ref()?.view.clone();
        let bytes = view
            .range(&quotas)
            .map(|(_, quota)| quota.value.len())
            .sum();
        if bytes == 0 {
            return None;
        }
        let requests = requests.clone();
        let is_charged = move || charged_namespace(&view, &requests[0]).is_some();
        // After a panic, planning fails in the same way, and reports it.
        let is_charged = self.workers.run(bytes, is_charged).await.unwrap_or(false);
        is_charged.then_some(quotas)
    }
}

/// The name of the lock that a write needs after it has lost. Kagero's own components never wait for clients here.
pub(super) fn object_to_lock(requests: &[Request]) -> Option<String> {
    let request = requests.first().filter(|request| !request.is_internal())?;
    let ResourceName { group, plural, .. } = &request.resource;
    let namespace = request.namespace.as_deref().unwrap_or_default();
    Some(format!(
        "{plural}.{group}/{namespace}/{}",
        request.name.as_ref()?
    ))
}
