//! Keeps a pod from starting on a volume of this node while the pod that it replaces is still ending.
//!
//! The leader cannot wait for that. It forgets a pod of a silent node at once, and a restored state may never have
//! known the pod. Pods that the leader wants side by side are not affected.

use kagero_csi::volumes::is_built_in;
use kagero_resource::ObjectKey;

use super::Agent;

impl Agent {
    /// The name of a stopping pod that may still write to a volume of pod `uid`. `None` once pod `uid` has a sandbox.
    pub(super) fn stopping_writer(&self, uid: &str) -> Option<String> {
        let state = self.pods.get(uid)?;
        let claims = &state.desired.as_ref()?.claims;
        if claims.is_empty() || state.sandbox.is_some() || !state.is_active() {
            return None;
        }
        let mut others = self.pods.values();
        let writer = others.find(|other| {
            other.pod.uid != state.pod.uid
                && other.is_stopping()
                && claims.iter().any(|(name, volume)| {
                    // File servers are made for several writers.
                    other.may_use_claim(&ObjectKey::new(&state.pod.namespace, name))
                        && volume.volume_spec().is_some_and(|spec| {
                            spec.local.is_some()
                                || spec.host_path.is_some()
                                || spec.csi.is_some_and(|it| !is_built_in(&it.driver))
                        })
                })
        });
        writer.map(|writer| writer.pod.name.clone())
    }
}
