//! How many replicas a metric asks for: the arithmetic of Kubernetes' `replica_calculator.go`.

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};
use kagero_resource::schema::quantity::Quantity;

/// How far a metric may be below and above its target, as parts of it, without a change of the replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    down: f64,
    up: f64,
}

impl Tolerance {
    /// Kubernetes' `--horizontal-pod-autoscaler-tolerance`.
    const DEFAULT: f64 = 0.1;

    pub(super) fn of(behavior: Option<&HorizontalPodAutoscalerBehavior>) -> Self {
        let of_rules = |rules: Option<&HPAScalingRules>| {
            let amount = rules.and_then(|it| Quantity::parse(&it.tolerance.as_ref()?.0).ok());
            amount.map_or(Self::DEFAULT, |amount| amount.millis() as f64 / 1_000.0)
        };
        Self {
            down: of_rules(behavior.and_then(|it| it.scale_down.as_ref())),
            up: of_rules(behavior.and_then(|it| it.scale_up.as_ref())),
        }
    }

    fn contains(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// A metric's data for one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    /// The pod's usage; `None` if it is unknown.
    pub(super) used: Option<u64>,
    /// The amount of the resource that the pod requests.
    pub(super) requested: u64,
    /// The pod has not started yet or has just started, so its usage is not representative.
    pub(super) is_starting: bool,
}

/// The target for the pods' average usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// A percentage of the pods' requests.
    Utilization(u64),
    /// An absolute amount per pod.
    Average(u64),
}

/// The number of replicas that a metric proposes, with the measured values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// The pods' usage in percent of their requests.
    pub(super) utilization: u64,
    /// The pods' average usage.
    pub(super) average: u64,
}

impl Goal {
    /// The pods' usage divided by the goal. `pods` holds `(used, requested)` for each pod.
    fn ratio(self, pods: &[(u64, u64)]) -> f64 {
        match self {
            Self::Utilization(target) => utilization(pods) as f64 / target.max(1) as f64,
            Self::Average(target) => average(pods) as f64 / target.max(1) as f64,
        }
    }

    /// When scaling down, a pod without measurements is assumed to have this usage, which is at least the goal.
    fn assumed_usage(self, pod: &Sample) -> u64 {
        match self {
            Self::Utilization(target) => pod.requested.saturating_mul(target.max(100)) / 100,
            Self::Average(target) => target,
        }
    }
}

/// The pods' usage in percent of their requests. `pods` holds `(used, requested)` for each pod.
fn utilization(pods: &[(u64, u64)]) -> u64 {
    let (used, requested) = pods.iter().fold(
        (0_u128, 0_u128),
        |(used_sum, requested_sum), (used, requested)| {
            (
                used_sum + u128::from(*used),
                requested_sum + u128::from(*requested),
            )
        },
    );
    u64::try_from(used * 100 / requested.max(1)).unwrap_or(u64::MAX)
}

fn average(pods: &[(u64, u64)]) -> u64 {
    let used: u128 = pods.iter().map(|(used, _)| u128::from(*used)).sum();
    u64::try_from(used / pods.len().max(1) as u128).unwrap_or(u64::MAX)
}

/// The number of replicas that would reach the goal. For pods without measurements, this function assumes the usage
/// that leads to the smallest change.
///
/// # Errors
/// If every pod is starting or has no measurement.
pub(super) fn propose(
    pods: &[Sample],
    current: i32,
    goal: Goal,
    tolerance: Tolerance,
) -> Result<Proposal, &'static str> {
    let (starting, started): (Vec<&Sample>, Vec<&Sample>) =
        pods.iter().partition(|pod| pod.is_starting);
    let measured = started
        .iter()
        .filter_map(|pod| Some((pod.used?, pod.requested)));
    let measured: Vec<_> = measured.collect();
    if measured.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)");
    }
    let ratio = goal.ratio(&measured);
    let proposal = |replicas| Proposal {
        replicas,
        utilization: utilization(&measured),
        average: average(&measured),
    };
    let unchanged = proposal(current);
    // When scaling up, starting pods count as idle. When scaling down, they are ignored.
    let should_count_starting_pods = ratio > 1.0 && !starting.is_empty();
    let unmeasured = started.iter().filter(|pod| pod.used.is_none());
    if !should_count_starting_pods && unmeasured.clone().next().is_none() {
        let replicas = (ratio * measured.len() as f64).ceil() as i32;
        return Ok(if tolerance.contains(ratio) {
            unchanged
        } else {
            proposal(replicas)
        });
    }
    let with_assumed_usage = |pod: &&Sample| {
        let used = if ratio < 1.0 {
            goal.assumed_usage(pod)
        } else {
            0
        };
        (used, pod.requested)
    };
    let mut all_pods = measured.clone();
    all_pods.extend(unmeasured.map(with_assumed_usage));
    if should_count_starting_pods {
        all_pods.extend(starting.iter().map(|pod| (0, pod.requested)));
    }
    let new_ratio = goal.ratio(&all_pods);
    let changes_direction = (ratio < 1.0) != (new_ratio < 1.0);
    let replicas = (new_ratio * all_pods.len() as f64).ceil() as i32;
    let contradicts_ratio =
        (new_ratio < 1.0 && replicas > current) || (new_ratio > 1.0 && replicas < current);
    let should_stay = tolerance.contains(new_ratio) || changes_direction || contradicts_ratio;
    Ok(if should_stay {
        unchanged
    } else {
        proposal(replicas)
    })
}

/// The number of replicas that would bring a value to its target, assuming that the value is inversely proportional to
/// the number of `ready` pods.
pub(super) fn replicas_for_value(
    value: u64,
    target: u64,
    current: i32,
    ready: usize,
    tolerance: Tolerance,
) -> i32 {
    let ratio = value as f64 / target.max(1) as f64;
    match current {
        0 => ratio.ceil() as i32,
        _ if tolerance.contains(ratio) => current,
        _ => (ratio * ready as f64).ceil() as i32,
    }
}

/// The number of replicas at which `value / replicas` equals the target. Returns `current`, the present number of
/// replicas, if the difference is within the tolerance.
pub(super) fn replicas_for_average(
    value: u64,
    target: u64,
    current: i32,
    tolerance: Tolerance,
) -> i32 {
    let target = target.max(1) as f64;
    let replicas = value as f64 / target;
    // Without replicas, the ratio is infinite, or NaN if the value is 0 too.
    if !tolerance.contains(replicas / f64::from(current)) {
        return replicas.ceil() as i32;
    }
    current
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn pod(used: u64) -> Sample {
        Sample {
            used: Some(used),
            requested: 100,
            is_starting: false,
        }
    }
    const STARTING: Sample = Sample {
        used: Some(900),
        requested: 100,
        is_starting: true,
    };
    const UNMEASURED: Sample = Sample {
        used: None,
        requested: 100,
        is_starting: false,
    };

    #[test]
    fn replicas_follow_the_available_measurements() {
        use Goal::{Average, Utilization};
        for (pods, goal, expected) in [
            // The three pods use 100 % on average and the goal is 50 %, so twice as many pods are needed.
            (vec![pod(60), pod(100), pod(140)], Utilization(50), 6),
            (vec![pod(60), pod(100), pod(140)], Average(50), 6),
            (vec![pod(52), pod(54), pod(50)], Utilization(50), 3),
            (vec![pod(10), pod(10), pod(10)], Utilization(50), 1),
            // A starting pod counts as idle when scaling up, and is ignored when scaling down.
            (vec![pod(100), pod(100), STARTING], Utilization(50), 4),
            (vec![pod(10), pod(10), STARTING], Utilization(50), 1),
            // With the starting pods counted as idle, the average is below the goal, so nothing changes.
            (vec![pod(60), STARTING, STARTING], Utilization(50), 3),
            // A pod without measurements counts as if it used all that it requests, so fewer pods are removed.
            (vec![pod(10), pod(10), UNMEASURED], Utilization(50), 3),
            (
                vec![pod(1), pod(1), pod(1), pod(1), UNMEASURED],
                Utilization(50),
                2,
            ),
            (vec![pod(200), pod(200), UNMEASURED], Utilization(50), 8),
        ] {
            let current = 3;
            let proposal = propose(&pods, current, goal, Tolerance::of(None)).unwrap();
            assert_eq!(proposal.replicas, expected, "{pods:?} {goal:?}");
        }
        let (target, current) = (100, 4);
        for (value, ready, expected) in [
            (100, 4, 4),
            (108, 4, 4),
            (150, 4, 6),
            (150, 2, 3),
            (0, 4, 0),
        ] {
            assert_eq!(
                replicas_for_value(value, target, current, ready, Tolerance::of(None)),
                expected,
                "{value}"
            );
        }
        // A workload without replicas is scaled up too.
        assert_eq!(
            replicas_for_value(250, target, 0, 0, Tolerance::of(None)),
            3
        );
        for (value, current, expected) in [
            (400, 4, 4),
            (430, 4, 4),
            (450, 4, 5),
            (0, 4, 0),
            (250, 0, 3),
            (0, 0, 0),
        ] {
            assert_eq!(
                replicas_for_average(value, target, current, Tolerance::of(None)),
                expected,
                "{value}"
            );
        }
        let result = propose(
            &[pod(60), pod(100)],
            2,
            Utilization(80),
            Tolerance::of(None),
        )
        .unwrap();
        assert_eq!((result.utilization, result.average), (80, 80));
        assert!(propose(&[STARTING, UNMEASURED], 2, Average(1), Tolerance::of(None)).is_err());
    }
}
