//! When a new pod is good. A pod without a probe is ready until it crashes, so it must first have been ready for a while.
//!
//! The controllers measure that time (`kubernetes/control/trial.rs`). `kagero compose` reads their [`Verdict`].

use std::time::Duration;

use imbl::OrdMap;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_store::Revision;
use serde_json::Value;

use super::storage::annotation;
use super::{Cache, marks};
use crate::Request;

/// Annotation of a pod of a Compose service: its [`Verdict`].
pub const VERDICT: &str = "kagero.dev/trial";
/// The value of [`VERDICT`] with which such a pod is created.
pub const PENDING: &str = "pending";
/// Annotation of a Compose service's workload: the rules of its updates as JSON, unless they are the default ones.
pub const UPDATE_RULES: &str = "compose.kagero.dev/update";

/// For a replacement that lacks a probe, or has ended before. Swarm's `monitor` is as long.
pub const TRIAL_TIME: Duration = Duration::from_secs(5);
/// For one of which both is true, since a crash loop has many attempts.
const RETRIAL_TIME: Duration = Duration::from_secs(20);

/// How long the pod must be ready without a restart. Its workload has `asked` for `minReadySeconds`, or for [`monitor`].
pub fn length(pod: &Pod, asked: Duration) -> Duration {
    let has_probe = |it: &Container| it.readiness_probe.is_some() || it.startup_probe.is_some();
    let is_probed = pod.spec.iter().flat_map(|it| &it.containers).all(has_probe);
    asked.max(match (is_probed, restarts(pod) > 0) {
        (true, false) => Duration::ZERO,
        (true, true) | (false, false) => TRIAL_TIME,
        (false, true) => RETRIAL_TIME,
    })
}

/// The time that a Compose service's workload asks for.
pub fn monitor(workload: &ObjectMeta) -> Duration {
    let rules = annotation(workload, UPDATE_RULES).unwrap_or_default();
    let rules: Value = serde_json::from_str(rules).unwrap_or_default();
    let seconds = rules["monitorSeconds"].as_u64();
    seconds.map_or(TRIAL_TIME, |it| {
        Duration::from_secs(it.min(u32::MAX.into()))
    })
}

fn restarts(pod: &Pod) -> i64 {
    let statuses = pod.status.iter().flat_map(|it| &it.container_statuses);
    statuses
        .flatten()
        .map(|it| i64::from(it.restart_count))
        .sum()
}

/// The state of the trial of a pod's present containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// They are not ready, or not yet for long enough.
    Pending,
    /// This holds until one of them restarts.
    Passed,
}

impl Verdict {
    /// `None` if the pod gets none: it is no Compose service's, or a leader of c41cf81e has created it.
    pub fn of(pod: &Pod) -> Option<Self> {
        Some(if annotation(&pod.metadata, VERDICT)? == passed(pod) {
            Self::Passed
        } else {
            Self::Pending
        })
    }

    /// The merge patch that lets the pod pass.
    pub fn passing_patch(pod: &Pod) -> Value {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        marks::patch(uid, VERDICT, Some(&passed(pod)))
    }

    /// Whether the request changes a pod's verdict, and nothing else.
    pub fn is_all_of(request: &Request) -> bool {
        marks::is_all_of(request, VERDICT)
    }
}

fn passed(pod: &Pod) -> String {
    format!("passed:{}", restarts(pod))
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
            let length = length(&pod, Duration::from_secs(asked));
            assert_eq!(length.as_secs(), expected);
        }
    }
}
