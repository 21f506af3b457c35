//! When a new pod is good. A pod without a probe is ready until it crashes, so it must first have been ready for a while.
//!
//! The controllers (`control/trial.rs`) and `kagero compose` (`compose/rollout/watch.rs`) each measure that time.

use std::time::Duration;

use imbl::OrdMap;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kagero_store::Revision;

use super::Cache;

/// For a pod that replaces none. It is enough to notice a program that fails at once.
pub const FIRST_START_TIME: Duration = Duration::from_secs(2);
/// For a replacement that lacks a probe, or has ended before. Swarm's `monitor` is as long.
pub const TRIAL_TIME: Duration = Duration::from_secs(5);
/// For one of which both is true, since a crash loop has many attempts.
const RETRIAL_TIME: Duration = Duration::from_secs(20);

/// Why a pod is tried.
#[derive(Clone, Copy, Debug)]
pub enum Trial {
    /// It replaces no pod.
    FirstStart,
    /// It replaces a pod, and its workload asks for this much time: `minReadySeconds`, or Compose's `monitor`.
    Replacement(Duration),
}

impl Trial {
    /// How long the pod must be ready without a restart.
    pub fn length(self, pod: &Pod) -> Duration {
        let Self::Replacement(asked) = self else {
            return FIRST_START_TIME;
        };
        let has_probe = |it: &Container| it.readiness_probe.is_some() || it.startup_probe.is_some();
        let is_probed = pod.spec.iter().flat_map(|it| &it.containers).all(has_probe);
        let statuses = pod.status.iter().flat_map(|it| &it.container_statuses);
        let has_restarted = statuses.flatten().any(|it| it.restart_count > 0);
        asked.max(match (is_probed, has_restarted) {
            (true, false) => Duration::ZERO,
            (true, true) | (false, false) => TRIAL_TIME,
            (false, true) => RETRIAL_TIME,
        })
    }
}

/// A node's word that its pods' statuses lack no news. It is kept only in the leader's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voucher {
    /// They tell all that has happened before this time, on the node's clock.
    pub until: Timestamp,
    /// When it was passed on, on the leader's clock.
    pub received: Timestamp,
    /// The store has them from this revision on.
    pub revision: Revision,
}

/// The newest of each node, by the node's name. Cheap to clone.
pub type Vouchers = OrdMap<String, Voucher>;

impl Cache {
    /// The node's newest voucher, if this cache has all that it vouches for.
    #[doc(hidden)]
    pub fn voucher(&self, node: &str) -> Option<Voucher> {
        let voucher = *self.vouchers.get(node)?;
        (voucher.revision <= self.revision).then_some(voucher)
    }

    /// Replaces the nodes' vouchers.
    #[doc(hidden)]
    pub fn set_vouchers(&mut self, vouchers: Vouchers) {
        self.vouchers = vouchers;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_probe_spares_the_trial_until_the_container_restarts() {
        for (is_probed, restarts, asked, expected) in [
            (true, 0, 0, 0),
            (true, 0, 3, 3),
            (true, 1, 3, 5),
            (false, 0, 0, 5),
            (false, 1, 5, 20),
            (false, 1, 60, 60),
        ] {
            let probe = is_probed.then(|| json!({"tcpSocket": {"port": 80}}));
            let pod = json!({
                "spec": {"containers": [{"name": "c", "readinessProbe": probe}]},
                "status": {"containerStatuses": [{"name": "c", "restartCount": restarts}]},
            });
            let pod = serde_json::from_value(pod).unwrap();
            let trial = Trial::Replacement(Duration::from_secs(asked));
            assert_eq!(trial.length(&pod).as_secs(), expected);
            assert_eq!(Trial::FirstStart.length(&pod), FIRST_START_TIME);
        }
    }
}
