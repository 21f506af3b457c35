//! [`PrefixLocks`]: makes the writes of some kinds run one at a time on this node. These kinds have a limit that
//! applies to all their objects together (`kubernetes/resource/plan/kind_limits.rs`). A kind is identified by the prefix of its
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
//!
//! The writes of one user wait for a lock in one queue. The queues take turns.

use std::rc::Rc;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ResourceQuota;
use kagero_interfaces::weak_map::WeakMap;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::Cached;
use kagero_resource::plan::charged_namespace;
use kagero_resource::plan::kind_limits::limited_prefix;
use kagero_resource::{AuthenticatedRequest, Request, ResourceName, Verb};
use kagero_store::{Outcome, Revision};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

use super::LeaderClient;
use super::commit::Outcomes;

/// A held lock.
pub(super) struct Lock {
    /// The revision of the last write that held the lock. The next write must be planned on a state that has reached it.
    pub(super) last_revision: OwnedMutexGuard<Revision>,
    /// Keeps the other writes of the same queue waiting.
    head_of_queue: OwnedMutexGuard<()>,
}

/// The locks that writes hold or wait for. Clones share the locks.
#[derive(Clone, Default)]
pub(crate) struct PrefixLocks {
    by_prefix: Rc<WeakMap<Mutex<Revision>>>,
    queues: Rc<WeakMap<Mutex<()>>>,
}

impl PrefixLocks {
    /// Waits for the lock of a key prefix. Returns `None` if other writes hold it until the deadline.
    pub(super) async fn lock(
        &self,
        prefix: &str,
        request: &Request,
        deadline: Instant,
    ) -> Option<Lock> {
        let queue = format!("{:?}", (prefix, request.queue_name()));
        let queue = self.queues.get_or_create(&queue, Mutex::default);
        let mutex = self.by_prefix.get_or_create(prefix, Mutex::default);
        let head_of_queue = timeout_at(deadline, queue.lock_owned()).await.ok()?;
        Lock::acquire(mutex, head_of_queue, deadline).await
    }
}

impl Lock {
    /// The writes that wait for this lock are then planned on a state that has these commits.
    pub(super) fn record_commits(&mut self, outcomes: &Outcomes) {
        for outcome in outcomes {
            if let Ok(Outcome::Committed { revision }) = outcome {
                *self.last_revision = (*self.last_revision).max(*revision);
            }
        }
    }

    /// Lets the first write of each other queue have the lock, and then takes it again. A write calls this when it has
    /// lost, because a slow write may lose many times. Returns `None` at the deadline.
    pub(super) async fn yield_to_others(self, deadline: Instant) -> Option<Self> {
        let mutex = OwnedMutexGuard::mutex(&self.last_revision).clone();
        drop(self.last_revision);
        Self::acquire(mutex, self.head_of_queue, deadline).await
    }

    async fn acquire(
        mutex: Arc<Mutex<Revision>>,
        head_of_queue: OwnedMutexGuard<()>,
        deadline: Instant,
    ) -> Option<Self> {
        let last_revision = timeout_at(deadline, mutex.lock_owned()).await.ok()?;
        Some(Self {
            last_revision,
            head_of_queue,
        })
    }
}

impl LeaderClient {
    /// The key prefix whose lock a write needs from its start. Checking the first request is enough: only
    /// Kagero's own components send several, and they need no lock.
    pub(super) async fn prefix_to_lock(
        &self,
        requests: &Arc<[AuthenticatedRequest]>,
    ) -> Option<String> {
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
        let view = self.cluster_view.view()?;
        let bytes = view
            .range(&quotas)
            .map(|(_, quota)| quota.value.len())
            .sum();
        if bytes == 0 {
            return None;
        }
        drop(view); // it keeps replaced objects in memory, and the job may wait
        let (cluster_view, requests) = (self.cluster_view.clone(), requests.clone());
        let is_charged = move || {
            let view = cluster_view.view();
            view.is_some_and(|view| charged_namespace(&view, &requests[0]).is_some())
        };
        // After a panic, planning fails in the same way, and reports it.
        let workers = self.workers.for_flow(&request.queue_name());
        (workers.run(bytes, is_charged).await == Ok(true)).then_some(quotas)
    }
}

/// The name of the lock that a write needs after it has lost. Kagero's own components never wait for clients here.
pub(super) fn object_to_lock(requests: &[AuthenticatedRequest]) -> Option<String> {
    let request = requests.first().filter(|request| !request.is_internal())?;
    let ResourceName { group, plural, .. } = &request.resource;
    let namespace = request.namespace.as_deref().unwrap_or_default();
    Some(format!(
        "{plural}.{group}/{namespace}/{}",
        request.name.as_ref()?
    ))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use kagero_resource::Options;

    use super::super::deadline_in;
    use super::*;

    fn request(user: &str) -> Request {
        Request {
            resource: ResourceName::new("", "v1", "configmaps"),
            namespace: None,
            name: None,
            subresource: None,
            verb: Verb::Create(serde_json::Value::Null),
            options: Options::default(),
            user: user.to_owned(),
            groups: Vec::new(),
        }
    }

    /// Regression test: a write waited behind hundreds of another client's writes to the same object.
    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_only_one_attempt_of_another_user() {
        let (locks, deadline) = (PrefixLocks::default(), deadline_in(1_000));
        let (busy, quiet) = (request("busy"), request("quiet"));
        let first = locks.lock("a", &busy, deadline).await.unwrap();
        let mut second = Box::pin(locks.lock("a", &busy, deadline));
        let mut other = Box::pin(locks.lock("a", &quiet, deadline));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(other.as_mut().now_or_never().is_none());

        let mut first = Box::pin(first.yield_to_others(deadline));
        assert!(first.as_mut().now_or_never().is_none());
        drop(other.await.unwrap());
        let first = first.await.unwrap();
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_some());
    }
}
