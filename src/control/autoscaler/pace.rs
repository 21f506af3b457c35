//! Limits how fast a workload grows and shrinks, by `spec.behavior` and the recent recommendations and changes.
//!
//! Kubernetes' controller keeps this history in memory. Here it is an annotation, so that the next leader continues
//! with it. The annotation changes only when the recommendation changes.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler, HorizontalPodAutoscalerBehavior,
};
use serde::{Deserialize, Serialize};

/// The annotation with a [`History`].
pub(super) const HISTORY: &str = "kagero.dev/autoscaler-history";
/// The default stabilization window for scaling down, as in Kubernetes.
const SHRINK_AFTER: Duration = Duration::from_secs(300);
/// The maximum number of entries in each list, in case the recommendation changes at every check.
const ENTRIES_MAX: usize = 256;

/// The recent recommendations and changes, each with its time in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The recommendations. Each is valid from its time until the next one.
    wanted: Vec<(i64, i32)>,
    /// By how many replicas the workload was changed.
    changes: Vec<(i64, i32)>,
}

/// The reason and the message of a condition.
pub(super) type Explanation = (&'static str, &'static str);

const READY: Explanation = ("ReadyForNewScale", "recommended size matches current size");
const WITHIN: Explanation = (
    "DesiredWithinRange",
    "the desired count is within the acceptable range",
);

/// The bounds within which a workload is scaled.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds<'a> {
    pub(super) least: i32,
    pub(super) most: i32,
    pub(super) behavior: Option<&'a HorizontalPodAutoscalerBehavior>,
}

/// The next number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) replicas: i32,
    /// Whether an earlier recommendation was applied instead of the newest: `AbleToScale`.
    pub(super) able: Explanation,
    /// Whether a bound was reached, and which: `ScalingLimited`.
    pub(super) limited: (bool, Explanation),
}

/// The rules for one direction.
struct Rules {
    stable: Duration,
    select: String,
    policies: Vec<HPAScalingPolicy>,
}

fn policy(kind: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy {
        type_: kind.to_owned(),
        value,
        period_seconds: 15,
    }
}

/// The autoscaler's own rules, with Kubernetes' defaults for those that it lacks.
fn rules(own: Option<&HPAScalingRules>, grows: bool) -> Rules {
    let policies = own.and_then(|own| own.policies.clone());
    let seconds = own.and_then(|own| own.stabilization_window_seconds);
    let seconds = seconds.map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    let default = if grows { Duration::ZERO } else { SHRINK_AFTER };
    Rules {
        stable: seconds.unwrap_or(default),
        select: own
            .and_then(|own| own.select_policy.clone())
            .unwrap_or_default(),
        policies: policies
            .filter(|policies| !policies.is_empty())
            .unwrap_or_else(|| {
                let mut policies = vec![policy("Percent", 100)];
                policies.extend(grows.then(|| policy("Pods", 4)));
                policies
            }),
    }
}

impl Bounds<'_> {
    fn rules(&self, grows: bool) -> Rules {
        let own = self.behavior.and_then(|behavior| {
            if grows {
                behavior.scale_up.as_ref()
            } else {
                behavior.scale_down.as_ref()
            }
        });
        rules(own, grows)
    }
}

impl History {
    /// Reads the history from the autoscaler's annotation. An unreadable one counts as empty.
    pub(super) fn of(scaler: &HorizontalPodAutoscaler) -> Self {
        let annotations = scaler.metadata.annotations.as_ref();
        let noted = annotations.and_then(|all| serde_json::from_str(all.get(HISTORY)?).ok());
        noted.unwrap_or_default()
    }

    /// The next number of replicas, if the metrics ask for `wanted`.
    pub(super) fn step(
        &mut self,
        bounds: Bounds<'_>,
        current: i32,
        wanted: i32,
        now: Timestamp,
    ) -> Step {
        self.want(bounds, current, wanted, now);
        let grows = wanted >= current;
        let rules = bounds.rules(grows);
        let recent = self.recent(rules.stable, now);
        let (stable, able) = if grows {
            let explanation = (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            );
            (recent.min().unwrap_or(wanted).min(wanted), explanation)
        } else {
            let explanation = (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            );
            (recent.max().unwrap_or(wanted).max(wanted), explanation)
        };
        let (replicas, limit) = self.within(bounds, current, stable, now);
        Step {
            replicas,
            able: if stable == wanted { READY } else { able },
            limited: (replicas != stable, limit),
        }
    }

    /// Records a recommendation, and drops entries that are too old to matter.
    fn want(&mut self, bounds: Bounds<'_>, current: i32, wanted: i32, now: Timestamp) {
        if self.wanted.is_empty() {
            // The workload's current size counts as the first recommendation.
            self.wanted.push((now.as_second(), current));
        }
        if self.wanted.last().is_some_and(|(_, last)| *last != wanted) {
            self.wanted.push((now.as_second(), wanted));
        }
        let longest = bounds.rules(true).stable.max(bounds.rules(false).stable);
        let begins = now.as_second() - longest.as_secs() as i64;
        // The first entry holds until the second one.
        while self
            .wanted
            .get(1)
            .is_some_and(|(until, _)| *until <= begins)
        {
            self.wanted.remove(0);
        }
        let excess = self.wanted.len().saturating_sub(ENTRIES_MAX);
        self.wanted.drain(..excess);
    }

    /// The recommendations that were valid at any time within `window`.
    fn recent(
        &self,
        window: Duration,
        now: Timestamp,
    ) -> impl DoubleEndedIterator<Item = i32> + use<'_> {
        let begins = now.as_second() - window.as_secs() as i64;
        let until = self
            .wanted
            .iter()
            .skip(1)
            .map(|(at, _)| *at)
            .chain([i64::MAX]);
        let held = self.wanted.iter().zip(until.collect::<Vec<_>>());
        held.filter(move |(_, until)| *until > begins)
            .map(|((_, wanted), _)| *wanted)
    }

    /// Notes that the workload was scaled.
    pub(super) fn changed(&mut self, bounds: Bounds<'_>, by: i32, now: Timestamp) {
        let rules = [true, false].map(|grows| bounds.rules(grows).policies);
        let periods = rules.iter().flatten().map(|policy| policy.period_seconds);
        let begins = now.as_second() - i64::from(periods.max().unwrap_or_default());
        self.changes.retain(|(at, _)| *at >= begins);
        self.changes.push((now.as_second(), by));
        let excess = self.changes.len().saturating_sub(ENTRIES_MAX);
        self.changes.drain(..excess);
    }

    /// The number of replicas that is allowed now, and the limit that applied.
    fn within(
        &self,
        bounds: Bounds<'_>,
        current: i32,
        wanted: i32,
        now: Timestamp,
    ) -> (i32, Explanation) {
        let grows = wanted > current;
        if wanted == current {
            let most = wanted.min(bounds.most).max(bounds.least);
            return (most, WITHIN);
        }
        let rules = bounds.rules(grows);
        let limit = self.limit(&rules, current, grows, now);
        if grows {
            let limit = limit.max(current);
            let (most, explanation) = if bounds.most > limit {
                let why =
                    "the desired replica count is increasing faster than the maximum scale rate";
                (limit, ("ScaleUpLimit", why))
            } else {
                let why = "the desired replica count is more than the maximum replica count";
                (bounds.most, ("TooManyReplicas", why))
            };
            return if wanted > most {
                (most, explanation)
            } else {
                (wanted, WITHIN)
            };
        }
        let limit = limit.min(current);
        let (least, explanation) = if bounds.least < limit {
            let why = "the desired replica count is decreasing faster than the maximum scale rate";
            (limit, ("ScaleDownLimit", why))
        } else {
            let why = "the desired replica count is less than the minimum replica count";
            (bounds.least, ("TooFewReplicas", why))
        };
        if wanted < least {
            (least, explanation)
        } else {
            (wanted, WITHIN)
        }
    }

    /// The most, or the fewest, replicas that the policies allow.
    fn limit(&self, rules: &Rules, current: i32, grows: bool, now: Timestamp) -> i32 {
        if rules.select == "Disabled" {
            return current;
        }
        let allowed = rules.policies.iter().map(|policy| {
            let begins = now.as_second() - i64::from(policy.period_seconds);
            let changes = self
                .changes
                .iter()
                .filter(|(at, by)| *at > begins && (*by > 0) == grows);
            // Any user who may write the autoscaler may also write this history, so avoid overflows.
            let difference = changes.fold(0_i32, |sum, (_, by)| sum.saturating_add(*by));
            let before = current.saturating_sub(difference);
            let sign = if grows { 1 } else { -1 };
            if policy.type_ == "Pods" {
                return before.saturating_add(policy.value.saturating_mul(sign));
            }
            let share =
                f64::from(before) * (1.0 + f64::from(policy.value.saturating_mul(sign)) / 100.0);
            if grows {
                share.ceil() as i32
            } else {
                share as i32
            }
        });
        // The policy that changes most counts, unless the one that changes least is asked for.
        let farthest = (rules.select == "Min") != grows;
        let allowed = if farthest {
            allowed.max()
        } else {
            allowed.min()
        };
        allowed.unwrap_or(current)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Runs the autoscaler every 15 s with these recommendations, and returns the sizes.
    fn sizes(behavior: Value, mut current: i32, wishes: &[i32]) -> Vec<i32> {
        let behavior: HorizontalPodAutoscalerBehavior = serde_json::from_value(behavior).unwrap();
        let bounds = Bounds {
            least: 1,
            most: 20,
            behavior: Some(&behavior),
        };
        let mut history = History::default();
        let mut sizes = Vec::new();
        for (at, wanted) in wishes.iter().enumerate() {
            let now = Timestamp::from_second(1_000_000 + 15 * at as i64).unwrap();
            let step = history.step(bounds, current, *wanted, now);
            if step.replicas != current {
                history.changed(bounds, step.replicas - current, now);
                current = step.replicas;
            }
            sizes.push(current);
        }
        sizes
    }

    #[test]
    fn a_workload_grows_at_once_and_shrinks_after_the_window() {
        // Twice as many, or four more, each 15 s.
        assert_eq!(sizes(json!({}), 1, &[30, 30, 30, 30]), [5, 10, 20, 20]);
        let mut wishes = vec![2; 23];
        wishes[1] = 4;
        let sizes = sizes(json!({}), 5, &wishes);
        assert_eq!(
            sizes[..20],
            [5; 20],
            "five were wanted within the last five minutes"
        );
        assert_eq!(sizes[20..], [4, 4, 2]);
    }

    #[test]
    fn behavior_sets_the_pace() {
        let shrink = |rules: Value| json!({ "scaleDown": rules });
        let at_once = json!({"stabilizationWindowSeconds": 0});
        assert_eq!(sizes(shrink(at_once), 16, &[1, 1]), [1, 1]);
        let slowly = json!({"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}]});
        assert_eq!(sizes(shrink(slowly), 10, &[1; 5]), [8, 8, 6, 6, 4]);
        let never = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled"});
        assert_eq!(sizes(shrink(never), 10, &[1, 1]), [10, 10]);
        let careful = json!({"scaleUp": {"stabilizationWindowSeconds": 30, "selectPolicy": "Min",
            "policies": [{"type": "Pods", "value": 1, "periodSeconds": 15}, {"type": "Percent", "value": 100, "periodSeconds": 15}]}});
        assert_eq!(sizes(careful, 3, &[6; 4]), [3, 3, 4, 5]);
    }

    #[test]
    fn autoscaler_reports_its_limit() {
        let bounds = Bounds {
            least: 2,
            most: 6,
            behavior: None,
        };
        let mut history = History::default();
        let now = Timestamp::from_second(1_000_000).unwrap();
        let step = history.step(bounds, 4, 9, now);
        assert_eq!(
            (step.replicas, step.limited.0, step.limited.1.0),
            (6, true, "TooManyReplicas")
        );
        let step = history.step(bounds, 6, 1, now);
        assert_eq!((step.replicas, step.able.0), (6, "ScaleDownStabilized"));
        let later = now + Duration::from_secs(600);
        let step = history.step(bounds, 6, 1, later);
        assert_eq!((step.replicas, step.limited.1.0), (2, "TooFewReplicas"));
    }
}
