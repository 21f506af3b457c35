//! Limits how fast a workload grows and shrinks. The limits depend on `spec.behavior` and on the [`History`] of recent
//! recommendations (the replica counts that the metrics asked for) and size changes.
//!
//! Kubernetes' controller keeps this history in memory. Kagero stores the history in an annotation, so that the next
//! leader can use it. The annotation changes only when the recommendation changes.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler, HorizontalPodAutoscalerBehavior,
};
use serde::{Deserialize, Serialize};

/// The annotation that holds a [`History`] as JSON.
pub(super) const HISTORY_ANNOTATION: &str = "kagero.dev/autoscaler-history";
/// The default stabilization window for scaling down, as in Kubernetes.
const SCALE_DOWN_WINDOW: Duration = Duration::from_secs(300);
/// The maximum number of entries in each list of a [`History`]. The limit matters if the recommendation changes very
/// often.
const ENTRIES_MAX: usize = 256;

/// The recent recommendations and changes, each with its time in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The recommendations, as `(time, replicas)`. Each is valid from its time until the time of the next one.
    #[serde(rename = "wanted")]
    recommendations: Vec<(i64, i32)>,
    /// The size changes, as `(time, replicas added)`. The number is negative if replicas were removed.
    changes: Vec<(i64, i32)>,
}

/// The reason and the message of a condition.
pub(super) type Explanation = (&'static str, &'static str);

const READY_FOR_NEW_SCALE: Explanation =
    ("ReadyForNewScale", "recommended size matches current size");
const WITHIN_RANGE: Explanation = (
    "DesiredWithinRange",
    "the desired count is within the acceptable range",
);

/// The bounds within which a workload is scaled.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds<'a> {
    pub(super) min: i32,
    pub(super) max: i32,
    pub(super) behavior: Option<&'a HorizontalPodAutoscalerBehavior>,
}

/// The next number of replicas, with the explanations for the autoscaler's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScalingDecision {
    pub(super) replicas: i32,
    /// For the condition `AbleToScale`: says whether an earlier recommendation was applied instead of the newest.
    pub(super) able_to_scale: Explanation,
    /// For the condition `ScalingLimited`: whether a limit was reached, and the explanation that names the limit.
    pub(super) scaling_limited: (bool, Explanation),
}

/// The rules for one direction: scaling up or scaling down.
struct Rules {
    stabilization_window: Duration,
    select_policy: String,
    policies: Vec<HPAScalingPolicy>,
}

fn default_policy(kind: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy {
        type_: kind.to_owned(),
        value,
        period_seconds: 15,
    }
}

/// The autoscaler's configured rules, with Kubernetes' defaults for the fields that are not set.
fn rules_with_defaults(configured: Option<&HPAScalingRules>, is_scale_up: bool) -> Rules {
    let policies = configured.and_then(|configured| configured.policies.clone());
    let seconds = configured.and_then(|configured| configured.stabilization_window_seconds);
    let seconds = seconds.map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    let default = if is_scale_up {
        Duration::ZERO
    } else {
        SCALE_DOWN_WINDOW
    };
    Rules {
        stabilization_window: seconds.unwrap_or(default),
        select_policy: configured
            .and_then(|configured| configured.select_policy.clone())
            .unwrap_or_default(),
        policies: policies
            .filter(|policies| !policies.is_empty())
            .unwrap_or_else(|| {
                let mut policies = vec![default_policy("Percent", 100)];
                policies.extend(is_scale_up.then(|| default_policy("Pods", 4)));
                policies
            }),
    }
}

impl Bounds<'_> {
    fn rules(&self, is_scale_up: bool) -> Rules {
        let configured = self.behavior.and_then(|behavior| {
            if is_scale_up {
                behavior.scale_up.as_ref()
            } else {
                behavior.scale_down.as_ref()
            }
        });
        rules_with_defaults(configured, is_scale_up)
    }
}

impl History {
    /// Reads the history from the autoscaler's annotation. An unreadable annotation counts as an empty history.
    pub(super) fn of(scaler: &HorizontalPodAutoscaler) -> Self {
        let annotations = scaler.metadata.annotations.as_ref();
        let stored =
            annotations.and_then(|all| serde_json::from_str(all.get(HISTORY_ANNOTATION)?).ok());
        stored.unwrap_or_default()
    }

    /// Records the recommendation `wanted`, and decides the next number of replicas. `current` is the present number.
    pub(super) fn decide(
        &mut self,
        bounds: Bounds<'_>,
        current: i32,
        wanted: i32,
        now: Timestamp,
    ) -> ScalingDecision {
        self.record_recommendation(bounds, current, wanted, now);
        let is_scale_up = wanted >= current;
        let rules = bounds.rules(is_scale_up);
        let recent_recommendations = self.recent_recommendations(rules.stabilization_window, now);
        let (stabilized, explanation) = if is_scale_up {
            let explanation = (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            );
            (
                recent_recommendations.min().unwrap_or(wanted).min(wanted),
                explanation,
            )
        } else {
            let explanation = (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            );
            (
                recent_recommendations.max().unwrap_or(wanted).max(wanted),
                explanation,
            )
        };
        let (replicas, limit_explanation) = self.apply_limits(bounds, current, stabilized, now);
        ScalingDecision {
            replicas,
            able_to_scale: if stabilized == wanted {
                READY_FOR_NEW_SCALE
            } else {
                explanation
            },
            scaling_limited: (replicas != stabilized, limit_explanation),
        }
    }

    /// Records a recommendation, and drops entries that are too old to matter.
    fn record_recommendation(
        &mut self,
        bounds: Bounds<'_>,
        current: i32,
        wanted: i32,
        now: Timestamp,
    ) {
        if self.recommendations.is_empty() {
            // The workload's current size counts as the first recommendation.
            self.recommendations.push((now.as_second(), current));
        }
        if self
            .recommendations
            .last()
            .is_some_and(|(_, last)| *last != wanted)
        {
            self.recommendations.push((now.as_second(), wanted));
        }
        let window = |is_scale_up| bounds.rules(is_scale_up).stabilization_window;
        let (scale_up_window, scale_down_window) = (window(true), window(false));
        let longest_window = scale_up_window.max(scale_down_window);
        let window_start = now.as_second() - longest_window.as_secs() as i64;
        // An entry is valid until the next entry starts. Drop the entries that ended before the window.
        while self
            .recommendations
            .get(1)
            .is_some_and(|(until, _)| *until <= window_start)
        {
            self.recommendations.remove(0);
        }
        let excess = self.recommendations.len().saturating_sub(ENTRIES_MAX);
        self.recommendations.drain(..excess);
    }

    /// The recommendations that were valid at any time within `window`.
    fn recent_recommendations(
        &self,
        window: Duration,
        now: Timestamp,
    ) -> impl DoubleEndedIterator<Item = i32> + use<'_> {
        let window_start = now.as_second() - window.as_secs() as i64;
        let end_times = self
            .recommendations
            .iter()
            .skip(1)
            .map(|(at, _)| *at)
            .chain([i64::MAX]);
        let intervals = self
            .recommendations
            .iter()
            .zip(end_times.collect::<Vec<_>>());
        intervals
            .filter(move |(_, until)| *until > window_start)
            .map(|((_, wanted), _)| *wanted)
    }

    /// Records that the workload was scaled by `delta` replicas.
    pub(super) fn record_change(&mut self, bounds: Bounds<'_>, delta: i32, now: Timestamp) {
        let policies = [true, false].map(|is_scale_up| bounds.rules(is_scale_up).policies);
        let periods = policies
            .iter()
            .flatten()
            .map(|policy| policy.period_seconds);
        let window_start = now.as_second() - i64::from(periods.max().unwrap_or_default());
        self.changes.retain(|(at, _)| *at >= window_start);
        self.changes.push((now.as_second(), delta));
        let excess = self.changes.len().saturating_sub(ENTRIES_MAX);
        self.changes.drain(..excess);
    }

    /// Returns the number of replicas that is allowed now, and an explanation that names the limit, if one applied.
    fn apply_limits(
        &self,
        bounds: Bounds<'_>,
        current: i32,
        wanted: i32,
        now: Timestamp,
    ) -> (i32, Explanation) {
        let is_scale_up = wanted > current;
        if wanted == current {
            let clamped = wanted.min(bounds.max).max(bounds.min);
            return (clamped, WITHIN_RANGE);
        }
        let rules = bounds.rules(is_scale_up);
        let limit = self.limit_by_policies(&rules, current, is_scale_up, now);
        if is_scale_up {
            let limit = limit.max(current);
            let (upper_limit, explanation) = if bounds.max > limit {
                let why =
                    "the desired replica count is increasing faster than the maximum scale rate";
                (limit, ("ScaleUpLimit", why))
            } else {
                let why = "the desired replica count is more than the maximum replica count";
                (bounds.max, ("TooManyReplicas", why))
            };
            return if wanted > upper_limit {
                (upper_limit, explanation)
            } else {
                (wanted, WITHIN_RANGE)
            };
        }
        let limit = limit.min(current);
        let (lower_limit, explanation) = if bounds.min < limit {
            let why = "the desired replica count is decreasing faster than the maximum scale rate";
            (limit, ("ScaleDownLimit", why))
        } else {
            let why = "the desired replica count is less than the minimum replica count";
            (bounds.min, ("TooFewReplicas", why))
        };
        if wanted < lower_limit {
            (lower_limit, explanation)
        } else {
            (wanted, WITHIN_RANGE)
        }
    }

    /// The most replicas that the policies allow when scaling up, or the fewest when scaling down.
    fn limit_by_policies(
        &self,
        rules: &Rules,
        current: i32,
        is_scale_up: bool,
        now: Timestamp,
    ) -> i32 {
        if rules.select_policy == "Disabled" {
            return current;
        }
        let allowed = rules.policies.iter().map(|policy| {
            let window_start = now.as_second() - i64::from(policy.period_seconds);
            let changes = self
                .changes
                .iter()
                .filter(|(at, delta)| *at > window_start && (*delta > 0) == is_scale_up);
            // Any user who may write the autoscaler may also forge this history, so the arithmetic must not overflow.
            let change_in_period =
                changes.fold(0_i32, |sum, (_, delta)| sum.saturating_add(*delta));
            let period_start_replicas = current.saturating_sub(change_in_period);
            let sign = if is_scale_up { 1 } else { -1 };
            if policy.type_ == "Pods" {
                return period_start_replicas.saturating_add(policy.value.saturating_mul(sign));
            }
            let scaled = f64::from(period_start_replicas)
                * (1.0 + f64::from(policy.value.saturating_mul(sign)) / 100.0);
            if is_scale_up {
                scaled.ceil() as i32
            } else {
                scaled as i32
            }
        });
        // Use the policy that allows the largest change, or the smallest change if `selectPolicy` is `Min`.
        let should_use_max = (rules.select_policy == "Min") != is_scale_up;
        let allowed = if should_use_max {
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

    /// Gives the autoscaler one recommendation every 15 s. Returns the workload's size after each recommendation.
    fn sizes(behavior: Value, mut current: i32, recommendations: &[i32]) -> Vec<i32> {
        let behavior: HorizontalPodAutoscalerBehavior = serde_json::from_value(behavior).unwrap();
        let bounds = Bounds {
            min: 1,
            max: 20,
            behavior: Some(&behavior),
        };
        let mut history = History::default();
        let mut sizes = Vec::new();
        for (index, wanted) in recommendations.iter().enumerate() {
            let now = Timestamp::from_second(1_000_000 + 15 * index as i64).unwrap();
            let decision = history.decide(bounds, current, *wanted, now);
            if decision.replicas != current {
                history.record_change(bounds, decision.replicas - current, now);
                current = decision.replicas;
            }
            sizes.push(current);
        }
        sizes
    }

    #[test]
    fn a_workload_grows_at_once_and_shrinks_after_the_window() {
        // Every 15 s, the workload may double or grow by four pods, whichever is more.
        assert_eq!(sizes(json!({}), 1, &[30, 30, 30, 30]), [5, 10, 20, 20]);
        let mut recommendations = vec![2; 23];
        recommendations[1] = 4;
        let sizes = sizes(json!({}), 5, &recommendations);
        assert_eq!(
            sizes[..20],
            [5; 20],
            "the size should stay 5 during the five-minute stabilization window"
        );
        assert_eq!(sizes[20..], [4, 4, 2]);
    }

    #[test]
    fn the_behavior_field_limits_the_scaling_speed() {
        let scale_down = |rules: Value| json!({ "scaleDown": rules });
        let at_once = json!({"stabilizationWindowSeconds": 0});
        assert_eq!(sizes(scale_down(at_once), 16, &[1, 1]), [1, 1]);
        let slowly = json!({"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}]});
        assert_eq!(sizes(scale_down(slowly), 10, &[1; 5]), [8, 8, 6, 6, 4]);
        let never = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled"});
        assert_eq!(sizes(scale_down(never), 10, &[1, 1]), [10, 10]);
        let slow_scale_up = json!({"scaleUp": {"stabilizationWindowSeconds": 30, "selectPolicy": "Min",
            "policies": [{"type": "Pods", "value": 1, "periodSeconds": 15}, {"type": "Percent", "value": 100, "periodSeconds": 15}]}});
        assert_eq!(sizes(slow_scale_up, 3, &[6; 4]), [3, 3, 4, 5]);
    }

    #[test]
    fn a_decision_names_the_limit_that_applied() {
        let bounds = Bounds {
            min: 2,
            max: 6,
            behavior: None,
        };
        let mut history = History::default();
        let now = Timestamp::from_second(1_000_000).unwrap();
        let decision = history.decide(bounds, 4, 9, now);
        let (is_limited, (reason, _)) = decision.scaling_limited;
        assert_eq!(
            (decision.replicas, is_limited, reason),
            (6, true, "TooManyReplicas")
        );
        let decision = history.decide(bounds, 6, 1, now);
        let (reason, _) = decision.able_to_scale;
        assert_eq!((decision.replicas, reason), (6, "ScaleDownStabilized"));
        let later = now + Duration::from_secs(600);
        let decision = history.decide(bounds, 6, 1, later);
        let (_, (reason, _)) = decision.scaling_limited;
        assert_eq!((decision.replicas, reason), (2, "TooFewReplicas"));
    }
}
