//! Follows a submitted binding until the cache contains its result, and retries the pod if it still has no node.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use kagero_schedule::needs_scheduling;
use kagero_store::Revision;

use super::Scheduler;

impl Scheduler {
    /// Handles the result of a binding. `revision` is the revision of the commit, or `None` if the binding failed.
    pub(super) fn on_binding_result(
        &mut self,
        pod: ObjectKey,
        revision: Option<Revision>,
        now: Duration,
    ) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        match revision {
            Some(revision) if revision > leading.cache.revision() => {
                leading
                    .bound_by_revision
                    .entry(revision)
                    .or_default()
                    .push(pod);
            }
            _ => self.finish_binding(&pod, now),
        }
    }

    /// Called when the cache contains the result of a binding. Retries the pod if it still has no node.
    pub(super) fn finish_binding(&mut self, pod: &ObjectKey, now: Duration) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        leading.cluster.end_assumption(&leading.cache, pod);
        if leading
            .cache
            .get::<Pod>(pod)
            .is_some_and(|pod| needs_scheduling(pod))
        {
            leading.pending.on_bind_failed(pod, now, &mut self.entropy);
        }
    }
}
