//! Chooses the pods that a step checks if its input concerns all pods.
//!
//! The node's limits count only active pods. Any number of pods may have ended, or may have been rejected. So the agent
//! checks such pods in *rounds*, and one round may take many steps.

use super::super::bounds::ENDED_CONTAINERS_PER_STEP_MAX;
use super::super::pod::Slot;
use super::super::types::Uid;
use super::Agent;

impl Agent {
    /// Returns all pods that are active or may run something, and the ended pods whose turn it is.
    pub(super) fn take_pods_to_check(&mut self) -> Vec<Uid> {
        let first_uid = self.round_continues_at.take().unwrap_or_default();
        let (mut uids, mut container_count) = (Vec::new(), 0);
        for (uid, pod) in &self.pods {
            // A container may be starting in the sandbox. If a lease ends, that start must be stopped at once.
            if pod.is_active() || pod.sandbox.is_some() || pod.all_slots().any(Slot::is_running) {
                uids.push(uid.clone());
            } else if *uid >= first_uid && container_count < ENDED_CONTAINERS_PER_STEP_MAX {
                // A pod without a definition may have no containers, but checking it takes time too.
                container_count += pod.container_count().max(pod.slots.len() as u64).max(1);
                uids.push(uid.clone());
            } else if *uid >= first_uid && self.round_continues_at.is_none() {
                self.round_continues_at = Some(uid.clone());
            }
        }
        uids
    }
}
