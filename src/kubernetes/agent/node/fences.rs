//! The deadlines that the runtime's fence must keep for the pods of this node (see `pod/fence.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Agent, Leases};
use crate::pod::Enforcement;

impl Agent {
    /// Says that the runtime has a fence, with these deadlines. Call this before the first inventory.
    #[doc(hidden)]
    pub fn inherit_fence(&mut self, deadlines: Leases) {
        self.enforcement = Enforcement::Working;
        self.inherited_deadlines = deadlines;
    }

    /// Says why the fence does not work, or that it does.
    #[doc(hidden)]
    pub fn set_fence_problem(&mut self, problem: Option<String>) {
        self.enforcement = problem.map_or(Enforcement::Working, Enforcement::Failing);
    }

    /// The fence must have these deadlines before any action of the last step is performed.
    #[doc(hidden)]
    pub fn fence_deadlines(&self) -> Leases {
        let mut deadlines = self.inherited_deadlines.clone();
        for (uid, pod) in &self.pods {
            if let Some(deadline) = pod.fence_deadline()
                && (pod.is_active() || pod.sandbox.is_some() || pod.is_stopping())
            {
                deadlines.insert(uid.clone(), deadline);
            }
        }
        deadlines
    }

    /// Gives the inherited deadlines to the pods that an inventory has shown.
    pub(super) fn adopt_deadlines(&mut self) {
        for (uid, deadline) in std::mem::take(&mut self.inherited_deadlines) {
            if let Some(pod) = self.pods.get_mut(&uid) {
                pod.fence
                    .get_or_insert_default()
                    .until
                    .get_or_insert(deadline);
            }
        }
    }

    pub(super) fn renew_fences(&mut self, grant_end: Duration) {
        if self.enforcement == Enforcement::Unsupported {
            return;
        }
        // The leader hears nothing of an unwanted pod, which may still write under an earlier lease, or under none.
        let strays = self
            .pods
            .values()
            .filter(|pod| pod.desired.is_none() && pod.is_stopping());
        let unsure: BTreeSet<String> = strays.map(|pod| pod.pod.namespace.clone()).collect();
        for pod in self.pods.values_mut() {
            let may_confirm = self.has_inventory && !unsure.contains(&pod.pod.namespace);
            pod.renew_fence(grant_end, may_confirm);
        }
    }
}
