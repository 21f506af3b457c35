//! What the agent and the node's mounter (`kagero_csi::mounter`) tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_csi::mounter::{Need, PodVolumes};
use kagero_csi::volumes::registries_of;

use super::{Agent, Enforcement, Uid};

/// The mounter's last word.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Mounts {
    pods: BTreeMap<Uid, PodVolumes>,
    /// Whether anything may be mounted, also for no pod.
    is_holding: bool,
}

impl Agent {
    /// Takes the pods' volumes, and whether the drivers have anything mounted. Returns whether that needs a step.
    #[doc(hidden)]
    pub fn set_driver_volumes(
        &mut self,
        pods: BTreeMap<Uid, PodVolumes>,
        is_holding: bool,
    ) -> bool {
        let mounts = Mounts { pods, is_holding };
        if mounts == self.mounts {
            return false;
        }
        self.mounts = mounts;
        for (uid, state) in &mut self.pods {
            state.set_driver_volumes(self.mounts.pods.get(uid));
        }
        true
    }

    /// Gives their volumes to the pods that the agent has learned of after the mounter.
    pub(super) fn share_driver_volumes(&mut self) {
        for (uid, volumes) in &self.mounts.pods {
            if let Some(state) = self.pods.get_mut(uid) {
                state.set_driver_volumes(Some(volumes));
            }
        }
    }

    /// What each pod needs of its volumes; `None` until the leader and the runtime have said which pods there are.
    #[doc(hidden)]
    pub fn volume_needs(&self, now: Duration) -> Option<impl Fn(&str) -> Need> {
        let need_of = move |uid: &str| {
            let pod = self.pods.get(uid);
            pod.map_or_default(|pod| pod.need(self.halt_deadline.is_some(), now))
        };
        (self.has_inventory && self.full_set_leader.is_some()).then_some(need_of)
    }

    /// The folders in which this node's pods may announce storage drivers.
    #[doc(hidden)]
    pub fn driver_registries(&self) -> BTreeSet<String> {
        let pods = self
            .pods
            .values()
            .filter_map(|state| state.desired.as_ref());
        pods.flat_map(|it| registries_of(&it.pod))
            .map(str::to_owned)
            .collect()
    }

    /// Whether pods are killed at the end of a lease even without this process.
    #[doc(hidden)]
    pub fn has_fence(&self) -> bool {
        self.enforcement == Enforcement::Working
    }

    /// When the pod is killed at the latest, once it is halted. A driver is halted only after it has unmounted.
    pub(super) fn halt_deadline_of(&self, uid: &str, now: Duration) -> Option<Duration> {
        let deadline = self.halt_deadline?;
        let assignment = self.pods.get(uid)?.desired.as_ref();
        let is_driver = assignment.is_some_and(|it| registries_of(&it.pod).next().is_some());
        (!is_driver || !self.mounts.is_holding || deadline <= now).then_some(deadline)
    }
}
