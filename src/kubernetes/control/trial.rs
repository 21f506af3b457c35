//! Measures the [trial] of a pod that is to take the place of an old one. Only time counts for which the pod's node has
//! vouched, since the news of a crash may be late. Traffic, scaling and the counts in a status do not wait for that.
//!
//! The pod of a Compose service gets the [`Verdict`] as an annotation, since a command waits for it also if no old pod does.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::endings::is_complete;
use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::cache::nodes::CONTACT;
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::trial::{self, PENDING, VERDICT, Verdict};
use kagero_resource::{Cache, ObjectKey, Writer};
use serde_json::Value;

use crate::Outcome;
use crate::replicas::ready_since;

/// The times in a status are rounded down to this.
const RESOLUTION: Duration = Duration::from_secs(1);
/// The shortest pause between two looks for a voucher, whose arrival causes no reconciliation.
const VOUCHER_WAIT: Duration = Duration::from_millis(500);
/// No voucher is this much older than the reports before it, unless the node's clock has been set back.
const VOUCHER_LAG_MAX: SignedDuration = SignedDuration::from_secs(120);
/// In one reconciliation. Their writes cause the next.
const VERDICTS_MAX: usize = 100;
/// The longest first trial, for tests.
#[cfg(test)]
pub(crate) const TRIAL_END: Duration = trial::TRIAL_TIME.saturating_add(RESOLUTION);

/// Marks a pod that is about to be created, if it is going to get a verdict.
pub(crate) fn promise_verdict(pod: &mut Value) {
    if pod["metadata"]["labels"][SERVICE_LABEL].is_string() {
        pod["metadata"]["annotations"][VERDICT] = PENDING.into();
    }
}

/// Tells a Compose service's pods when they have passed, also those that a leader of c41cf81e has created.
pub(crate) fn give_verdicts<'a>(
    cache: &Cache,
    (writer, workload): (Writer, &ObjectMeta),
    pods: impl Iterator<Item = (&'a ObjectKey, &'a Pod)>,
    now: Timestamp,
    outcome: &mut Outcome,
) {
    let mut given = 0;
    let is_due = |pod: &Pod| {
        let mut labels = pod.metadata.labels.iter();
        labels.any(|it| it.contains_key(SERVICE_LABEL)) && Verdict::of(pod) != Some(Verdict::Passed)
    };
    for (key, pod) in pods.filter(|(_, pod)| is_due(pod)) {
        match time_left(cache, pod, trial::monitor(workload), now) {
            Some(Duration::ZERO) if given < VERDICTS_MAX => {
                outcome.write(writer.patch::<Pod>(key, Verdict::passing_patch(pod)));
                given += 1;
            }
            Some(time) => outcome.requeue_within(time.max(VOUCHER_WAIT)),
            None => {}
        }
    }
}

/// Whether the pod is ready, but too briefly to replace another. If so, asks for a reconciliation at the trial's end.
pub(crate) fn is_on_trial(
    cache: &Cache,
    pod: &Pod,
    min_ready: Duration,
    now: Timestamp,
    outcome: &mut Outcome,
) -> bool {
    let time_left = time_left(cache, pod, min_ready, now).filter(|time| !time.is_zero());
    time_left
        .inspect(|time| outcome.requeue_within(*time))
        .is_some()
}

/// When to look again. Zero if the pod has passed or has done its work, and `None` if it is not ready.
pub(crate) fn time_left(
    cache: &Cache,
    pod: &Pod,
    min_ready: Duration,
    now: Timestamp,
) -> Option<Duration> {
    if is_complete(pod) {
        return Some(Duration::ZERO);
    }
    let (ready_at, length) = (ready_since(pod)?, trial::length(pod, min_ready));
    if length.is_zero() {
        return Some(Duration::ZERO);
    }
    let statuses = pod.status.as_ref()?.container_statuses.iter().flatten();
    let starts = statuses.filter_map(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let since = starts.map(|time| time.0).fold(ready_at, Timestamp::max);
    let Some((until, age)) = known_until(cache, pod, now) else {
        return Some(VOUCHER_WAIT);
    };
    let elapsed = Duration::try_from(until.duration_since(since)).unwrap_or_default();
    let left = (length + RESOLUTION).saturating_sub(elapsed);
    let is_over = left.is_zero() || since.duration_since(until) > VOUCHER_LAG_MAX + age;
    Some(if is_over {
        Duration::ZERO
    } else {
        left.max(VOUCHER_WAIT)
    })
}

/// Up to when the pod's status is complete, and how old that word is. Only a Node that Kagero runs can vouch for that.
fn known_until(cache: &Cache, pod: &Pod, now: Timestamp) -> Option<(Timestamp, SignedDuration)> {
    let can_vouch = |name: &&str| {
        let node = cache.get::<Node>(&ObjectKey::new("", *name));
        node.is_some_and(|node| annotation(&node.metadata, CONTACT).is_some())
    };
    let Some(node) = node_name(pod).filter(can_vouch) else {
        return Some((now, SignedDuration::ZERO));
    };
    let voucher = cache.voucher(node)?;
    Some((voucher.until, now.duration_since(voucher.received)))
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::trial::{Voucher, Vouchers};
    use serde_json::json;

    use super::*;
    use crate::world::{Reconcile, World, template};
    use crate::{Controller, DaemonSets, Deployments, ReplicaSets};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    /// The milliseconds left at the leader's second 1,000, for a pod that got ready at this second of its node.
    fn left(ready_at: i64, vouched: Option<i64>, unseen_writes: u64) -> u128 {
        left_with_age(ready_at, vouched, unseen_writes, 0)
    }

    fn left_with_age(ready_at: i64, vouched: Option<i64>, unseen_writes: u64, age: i64) -> u128 {
        let mut world = World::new();
        world.create("nodes", json!({"metadata": {"name": "n"}}));
        let registration = json!({"metadata": {"annotations": {CONTACT: "{}"}}});
        world.merge("nodes//n", registration);
        let revision = world.cache.revision() + unseen_writes;
        let voucher = vouched.map(at).map(|until| Voucher {
            until,
            received: at(1_000 - age),
            revision,
        });
        let vouchers = voucher.into_iter().map(|it| ("n".to_owned(), it));
        world.cache.set_vouchers(vouchers.collect::<Vouchers>());
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": at(ready_at)});
        let pod = json!({
            "spec": {"nodeName": "n", "containers": [{"name": "c"}]},
            "status": {"conditions": [ready]},
        });
        let pod = serde_json::from_value(pod).unwrap();
        let left = time_left(&world.cache, &pod, Duration::ZERO, at(1_000));
        left.unwrap().as_millis()
    }

    #[test]
    fn only_vouched_time_counts_whatever_the_clock_of_the_node() {
        for ready_at in [-3_600, 900, 1_000, 3_600] {
            let after = |seconds| left(ready_at, Some(ready_at + seconds), 0);
            assert_eq!([-2, 0, 5, 6].map(after), [6_000, 6_000, 1_000, 0]);
        }
    }

    /// A workload of this kind whose only pod has just got ready on a Node of Kagero, and that pod's name.
    fn started(resource: &str, labels: &Value) -> (World, String) {
        let mut world = World::new();
        world.create("nodes", json!({"metadata": {"name": "n"}}));
        let registration = json!({"metadata": {"annotations": {CONTACT: "{}"}}});
        world.merge("nodes//n", registration);
        let rules = json!({trial::UPDATE_RULES: r#"{"monitorSeconds":10}"#});
        let meta = json!({"name": "web", "namespace": "default", "annotations": rules});
        let spec =
            json!({"selector": {"matchLabels": labels}, "template": template(labels, "web:1")});
        world.create(resource, json!({"metadata": meta, "spec": spec}));
        world.settle(&WORKLOADS);
        let name = world.names::<Pod>().remove(0);
        world.run_pod(&name, "n");
        (world, name)
    }

    const WORKLOADS: [&dyn Controller; 3] = [&Deployments, &ReplicaSets, &DaemonSets];

    fn verdict_after(world: &mut World, seconds: u64, vouches: bool) -> Option<Verdict> {
        world.advance_clock(Duration::from_secs(seconds));
        let voucher = Voucher {
            until: world.now,
            received: world.now,
            revision: world.cache.revision(),
        };
        let vouchers = vouches.then(|| ("n".to_owned(), voucher));
        world.cache.set_vouchers(vouchers.into_iter().collect());
        world.settle(&WORKLOADS);
        Verdict::of(&world.pods()[0].1)
    }

    #[test]
    fn a_services_pod_passes_by_vouched_time_and_anew_after_a_restart() {
        let (pending, passed) = (Some(Verdict::Pending), Some(Verdict::Passed));
        for resource in ["deployments.apps", "daemonsets.apps"] {
            let (mut world, name) = started(resource, &json!({SERVICE_LABEL: "web"}));
            assert_eq!(verdict_after(&mut world, 10, true), pending);
            assert_eq!(verdict_after(&mut world, 60, false), pending);
            assert_eq!(verdict_after(&mut world, 0, true), passed);
            // A new leader has no vouchers.
            assert_eq!(verdict_after(&mut world, 0, false), passed);
            let state = json!({"running": {"startedAt": world.now}});
            let status = json!([{"name": "c", "restartCount": 1, "state": state}]);
            let restart = json!({"status": {"containerStatuses": status}});
            world.merge(&format!("pods/default/{name}"), restart);
            assert_eq!(verdict_after(&mut world, 20, true), pending);
            assert_eq!(verdict_after(&mut world, 1, true), passed);
            let of_old_leader = json!({"metadata": {"annotations": {VERDICT: null}}});
            world.merge(&format!("pods/default/{name}"), of_old_leader);
            assert_eq!(verdict_after(&mut world, 0, true), passed);

            let (mut world, _) = started(resource, &json!({"app": "web"}));
            assert_eq!(verdict_after(&mut world, 60, true), None);
        }
    }

    #[test]
    fn a_trial_lasts_while_the_cache_may_lack_news() {
        assert_eq!(left(0, None, 0), 500);
        assert_eq!(left(0, Some(900), 1), 500);
    }

    #[test]
    fn a_clock_that_is_set_back_holds_up_no_rollout() {
        assert_eq!(left(3_600, Some(1_000), 0), 0);
    }

    #[test]
    fn a_node_that_has_long_not_vouched_passes_no_pod() {
        assert_eq!(left_with_age(990, Some(400), 0, 600), 6_000);
    }
}
