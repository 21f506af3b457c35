//! When a new pod may take the place of an old one. A pod without a probe is ready until it crashes, so it must first
//! have run for a while. Traffic, scaling and the counts in a status do not wait for that.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod};
use kagero_resource::cache::endings::is_complete;
use kagero_resource::cache::pods::condition;

use crate::Outcome;
use crate::replicas::ready_since;

/// How long a replacement must be ready.
pub(crate) const TRIAL_TIME: Duration = Duration::from_secs(5);
/// The same for one without a probe that has ended before. A crash loop has many attempts, and a busy node may be late
/// to report the end of one.
const RETRIAL_TIME: Duration = Duration::from_secs(20);
/// The times in a status are rounded down to this.
const RESOLUTION: Duration = Duration::from_secs(1);
/// The longest first trial, for tests.
#[cfg(test)]
pub(crate) const TRIAL_END: Duration = TRIAL_TIME.saturating_add(RESOLUTION);

/// Whether the pod is ready, but too briefly to replace another. If so, asks for a reconciliation at the trial's end.
pub(crate) fn is_on_trial(pod: &Pod, now: Timestamp, outcome: &mut Outcome) -> bool {
    let time_left = time_left(pod, now).filter(|time| !time.is_zero());
    time_left
        .inspect(|time| outcome.requeue_within(*time))
        .is_some()
}

fn time_left(pod: &Pod, now: Timestamp) -> Option<Duration> {
    let ready_at = ready_since(pod).filter(|_| !is_complete(pod))?;
    let statuses = pod.status.as_ref()?.container_statuses.iter().flatten();
    let has_probe = |it: &Container| it.readiness_probe.is_some() || it.startup_probe.is_some();
    let is_probed = pod.spec.as_ref()?.containers.iter().all(has_probe);
    let has_restarted = statuses.clone().any(|it| it.restart_count > 0);
    let trial = match (is_probed, has_restarted) {
        (true, false) => return None,
        (true, true) | (false, false) => TRIAL_TIME,
        (false, true) => RETRIAL_TIME,
    };
    let starts = statuses.filter_map(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let since = starts.map(|time| time.0).fold(ready_at, Timestamp::max);
    let elapsed = now.duration_since(since) - node_lag(pod, since, now).unwrap_or_default();
    let (elapsed, trial) = (
        Duration::try_from(elapsed).unwrap_or_default(),
        trial + RESOLUTION,
    );
    Some(trial.saturating_sub(elapsed))
}

/// How far the clock of the pod's node is behind the leader's, if that is evident. `reported` is one of its times.
///
/// The leader notes when it assigns a pod, and the node when it gets it. If the node's time is the later one, the pod
/// may just have been slow to arrive. So a clock counts as ahead only while it reports the future.
fn node_lag(pod: &Pod, reported: Timestamp, now: Timestamp) -> Option<SignedDuration> {
    let scheduled = condition(pod, "PodScheduled").and_then(|it| it.last_transition_time.as_ref());
    // For a pod that names its node, the node writes the condition.
    let scheduled = scheduled.filter(|time| time.0 <= now);
    let assigned_at = scheduled.max(pod.metadata.creation_timestamp.as_ref())?.0;
    let lag = assigned_at.duration_since(pod.status.as_ref()?.start_time.as_ref()?.0);
    let is_ahead = Duration::try_from(reported.duration_since(now)).is_ok_and(|it| it > TRIAL_TIME);
    (lag.is_positive() || is_ahead).then_some(lag)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    /// The seconds left at `now`, for a pod that was assigned at 0 and got ready at 2, on a clock `ahead` of that.
    fn seconds_left(container: &Value, status: &Value, ahead: i64, now: i64) -> Option<u64> {
        let mut container_status = json!({"name": "c", "restartCount": 0});
        json_patch::merge(&mut container_status, status);
        let pod = json!({
            "metadata": {"creationTimestamp": at(-60)},
            "spec": {"containers": [container]},
            "status": {"startTime": at(ahead), "containerStatuses": [container_status], "conditions": [
                {"type": "PodScheduled", "status": "True", "lastTransitionTime": at(0)},
                {"type": "Ready", "status": "True", "lastTransitionTime": at(ahead + 2)},
            ]},
        });
        let (pod, mut outcome) = (serde_json::from_value(pod).unwrap(), Outcome::default());
        let is_on_trial = is_on_trial(&pod, at(now), &mut outcome);
        assert_eq!(is_on_trial, outcome.requeue_after.is_some());
        outcome.requeue_after.map(|time| time.as_secs())
    }

    #[test]
    fn a_trial_lasts_equally_long_whatever_the_clock_of_the_node() {
        for ahead in [-3_600, -3, 0, 3_600] {
            let left = |now| seconds_left(&json!({"name": "c"}), &json!({}), ahead, now);
            assert_eq!([2, 7, 8].map(left), [Some(6), Some(1), None], "{ahead}");
        }
    }

    #[test]
    fn a_probe_spares_the_trial_until_the_container_restarts() {
        let probed = json!({"name": "c", "readinessProbe": {"tcpSocket": {"port": 80}}});
        assert_eq!(seconds_left(&probed, &json!({}), 0, 2), None);
        let restarted = json!({"restartCount": 1, "state": {"running": {"startedAt": at(20)}}});
        assert_eq!(seconds_left(&probed, &restarted, 0, 21), Some(5));
        let unprobed = json!({"name": "c"});
        assert_eq!(seconds_left(&unprobed, &restarted, 0, 21), Some(20));
    }
}
