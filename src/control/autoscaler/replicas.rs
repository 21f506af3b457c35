//! How many replicas a metric asks for: the arithmetic of Kubernetes' `replica_calculator.go`.

/// Relative changes smaller than this are ignored; Kubernetes' `--horizontal-pod-autoscaler-tolerance`.
const TOLERANCE: f64 = 0.1;

/// A metric's data for one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    /// The pod's usage; `None` if it is unknown.
    pub(super) used: Option<u64>,
    /// The pod's request.
    pub(super) requested: u64,
    /// The pod has not started yet or has just started, so its usage is not representative.
    pub(super) is_new: bool,
}

/// The target for the pods' average usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// This percentage of their requests.
    Utilization(u64),
    /// This amount.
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
    /// The pods' usage divided by the goal.
    fn ratio(self, pods: &[(u64, u64)]) -> f64 {
        match self {
            Self::Utilization(wanted) => utilization(pods) as f64 / wanted.max(1) as f64,
            Self::Average(wanted) => average(pods) as f64 / wanted.max(1) as f64,
        }
    }

    /// The usage that is assumed for a pod without measurements when scaling down: the target, or more.
    fn assumed(self, pod: &Sample) -> u64 {
        match self {
            Self::Utilization(wanted) => pod.requested.saturating_mul(wanted.max(100)) / 100,
            Self::Average(wanted) => wanted,
        }
    }
}

/// The pods' usage in percent of their requests. `pods` has both numbers of each pod.
fn utilization(pods: &[(u64, u64)]) -> u64 {
    let (used, requested) = pods
        .iter()
        .fold((0_u128, 0_u128), |(a, b), (used, requested)| {
            (a + u128::from(*used), b + u128::from(*requested))
        });
    u64::try_from(used * 100 / requested.max(1)).unwrap_or(u64::MAX)
}

fn average(pods: &[(u64, u64)]) -> u64 {
    let used: u128 = pods.iter().map(|(used, _)| u128::from(*used)).sum();
    u64::try_from(used / pods.len().max(1) as u128).unwrap_or(u64::MAX)
}

/// The number of replicas that would reach the goal. For pods without measurements it assumes the usage that leads to
/// the smallest change.
///
/// # Errors
/// If no serving pod has a measurement.
pub(super) fn propose(pods: &[Sample], current: i32, goal: Goal) -> Result<Proposal, &'static str> {
    let (new, old): (Vec<&Sample>, Vec<&Sample>) = pods.iter().partition(|pod| pod.is_new);
    let known = old
        .iter()
        .filter_map(|pod| Some((pod.used?, pod.requested)));
    let known: Vec<_> = known.collect();
    if known.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)");
    }
    let ratio = goal.ratio(&known);
    let proposal = |replicas| Proposal {
        replicas,
        utilization: utilization(&known),
        average: average(&known),
    };
    let stays = proposal(current);
    let grows_with_new = ratio > 1.0 && !new.is_empty();
    let missing = old.iter().filter(|pod| pod.used.is_none());
    if !grows_with_new && missing.clone().next().is_none() {
        let replicas = (ratio * known.len() as f64).ceil() as i32;
        return Ok(if is_small(ratio) {
            stays
        } else {
            proposal(replicas)
        });
    }
    let assume = |pod: &&Sample| {
        let used = if ratio < 1.0 { goal.assumed(pod) } else { 0 };
        (used, pod.requested)
    };
    let mut all = known.clone();
    all.extend(missing.map(assume));
    if grows_with_new {
        all.extend(new.iter().map(|pod| (0, pod.requested)));
    }
    let new_ratio = goal.ratio(&all);
    let changes_direction = (ratio < 1.0) != (new_ratio < 1.0);
    let replicas = (new_ratio * all.len() as f64).ceil() as i32;
    let backwards =
        (new_ratio < 1.0 && replicas > current) || (new_ratio > 1.0 && replicas < current);
    let stay = is_small(new_ratio) || changes_direction || backwards;
    Ok(if stay { stays } else { proposal(replicas) })
}

fn is_small(ratio: f64) -> bool {
    (1.0 - ratio).abs() <= TOLERANCE
}

/// The number of replicas that would bring a value to its target, assuming that it depends on the number of `ready`
/// pods.
pub(super) fn total(value: u64, wanted: u64, current: i32, ready: usize) -> i32 {
    let ratio = value as f64 / wanted.max(1) as f64;
    match current {
        0 => ratio.ceil() as i32,
        _ if is_small(ratio) => current,
        _ => (ratio * ready as f64).ceil() as i32,
    }
}

/// The number of replicas at which each one's share of a value equals the target. `existing` replicas share it now.
pub(super) fn each(value: u64, wanted: u64, existing: i32) -> i32 {
    let wanted = wanted.max(1) as f64;
    let replicas = value as f64 / wanted;
    // Without replicas, the ratio is infinite, or NaN if the value is 0 too.
    if (1.0 - replicas / f64::from(existing)).abs() > TOLERANCE {
        return replicas.ceil() as i32;
    }
    existing
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn pod(used: u64) -> Sample {
        Sample {
            used: Some(used),
            requested: 100,
            is_new: false,
        }
    }
    const NEW: Sample = Sample {
        used: Some(900),
        requested: 100,
        is_new: true,
    };
    const UNKNOWN: Sample = Sample {
        used: None,
        requested: 100,
        is_new: false,
    };

    #[test]
    fn replicas_follow_the_available_measurements() {
        use Goal::{Average, Utilization};
        for (pods, goal, expected) in [
            // Three pods at 60, 100 and 140 % where 50 % are wanted: twice as many.
            (vec![pod(60), pod(100), pod(140)], Utilization(50), 6),
            (vec![pod(60), pod(100), pod(140)], Average(50), 6),
            (vec![pod(52), pod(54), pod(50)], Utilization(50), 3),
            (vec![pod(10), pod(10), pod(10)], Utilization(50), 1),
            // A new pod counts as idle when scaling up, and is ignored when scaling down.
            (vec![pod(100), pod(100), NEW], Utilization(50), 4),
            (vec![pod(10), pod(10), NEW], Utilization(50), 1),
            // One pod at 60 % and one at 0 % are below the goal on average, so nothing changes.
            (vec![pod(60), NEW, NEW], Utilization(50), 3),
            // A pod without measurements counts as if it used all that it requests, so that fewer are removed.
            (vec![pod(10), pod(10), UNKNOWN], Utilization(50), 3),
            (
                vec![pod(1), pod(1), pod(1), pod(1), UNKNOWN],
                Utilization(50),
                2,
            ),
            (vec![pod(200), pod(200), UNKNOWN], Utilization(50), 8),
        ] {
            let found = propose(&pods, 3, goal).unwrap();
            assert_eq!(found.replicas, expected, "{pods:?} {goal:?}");
        }
        for (value, ready, expected) in [
            (100, 4, 4),
            (108, 4, 4),
            (150, 4, 6),
            (150, 2, 3),
            (0, 4, 0),
        ] {
            assert_eq!(total(value, 100, 4, ready), expected, "{value}");
        }
        assert_eq!(total(250, 100, 0, 0), 3);
        for (value, existing, expected) in [
            (400, 4, 4),
            (430, 4, 4),
            (450, 4, 5),
            (0, 4, 0),
            (250, 0, 3),
            (0, 0, 0),
        ] {
            assert_eq!(each(value, 100, existing), expected, "{value}");
        }
        let result = propose(&[pod(60), pod(100)], 2, Utilization(80)).unwrap();
        assert_eq!((result.utilization, result.average), (80, 80));
        assert!(propose(&[NEW, UNKNOWN], 2, Average(1)).is_err());
    }
}
