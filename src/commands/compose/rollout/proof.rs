//! [`Proof`]: whether a ready pod has proved good. The cluster's [`Verdict`] says so, and only this file adds to it.
//!
//! A leader of c41cf81e gives no verdict, so the command measures the same time itself. No leader sees a failed probe.

use std::time::Duration;

use kagero_resource::cache::trial::{self, Verdict};
use serde_json::Value;
use tokio::time::Instant;

use super::watch::{exits, seconds};
use crate::json::{containers, number};
use crate::readiness::typed;

/// Time for a probe's result to reach the API.
const REPORT_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
pub struct Proof {
    /// Whether it has been ready for long enough.
    pub has_passed: bool,
    /// When its health check would have found it unhealthy, after a probe has failed.
    doubt_ends: Option<Instant>,
}

impl Proof {
    /// This command has seen the pod ready for `seen`, and its workload has `asked` for a `monitor`.
    pub fn observe(&mut self, pod: &Value, seen: Duration, asked: Duration) {
        let pod = typed(pod);
        self.has_passed = match Verdict::of(&pod) {
            Some(verdict) => verdict == Verdict::Passed,
            None => seen >= trial::length(&pod, asked),
        };
    }

    /// A probe has failed. The first moments may bring one from before the pod was ready.
    pub fn doubt(&mut self, pod: &Value, seen: Duration, now: Instant) {
        let times = containers(pod).map(|it| checking_time(&it["readinessProbe"]));
        if seen > REPORT_TIME {
            self.doubt_ends
                .get_or_insert(now + times.max().unwrap_or_default());
        }
    }

    pub fn holds(self, now: Instant) -> bool {
        self.has_passed && self.doubt_ends.is_none_or(|end| end <= now)
    }
}

/// Whether a pod that the command has not watched still owes its trial. Without a verdict, one that has ended does.
pub fn is_owed(pod: &Value) -> bool {
    Verdict::of(&typed(pod)).map_or(exits(pod) > 0, |it| it == Verdict::Pending)
}

/// Whether the cluster says that it does.
pub fn is_pending(pod: &Value) -> bool {
    Verdict::of(&typed(pod)) == Some(Verdict::Pending)
}

/// How long a health check takes to find a container unhealthy.
pub fn checking_time(probe: &Value) -> Duration {
    let (period, count) = (&probe["periodSeconds"], &probe["failureThreshold"]);
    seconds(number(period) * number(count)) + REPORT_TIME
}
