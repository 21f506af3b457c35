//! Liveness: after the last fault, clients must be served again, and the cluster must be complete, within the times
//! below. The cluster is complete when all nodes are Ready and all voters and standbys exist. (A standby is a member
//! that can become a voter at once.)
//!
//! The same limits apply to all faults. They are chosen for the fault with the slowest recovery.

use std::time::Duration;

/// Maximum time from the end of the last fault until the cluster is complete. The limit is twice the sum of these
/// times:
///
/// - A returning machine needs up to 10 s to join.
/// - A silent member is replaced after 10 s.
/// - If a member is not told about its removal, it notices the removal after 5 s and joins again.
/// - Each membership change takes a round trip, plus one second in which the member shows that it keeps up.
pub const COMPLETE_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster took too long to become complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster was complete only {took:?} after the last fault, more than {COMPLETE_TIMEOUT:?}"
)]
pub struct TooSlow {
    /// The time that the cluster needed after the last fault.
    pub took: Duration,
}

/// Checks that the cluster became complete in time. `faults_ended_at` is `None` if the run had no fault.
pub fn check(faults_ended_at: Option<Duration>, complete_at: Duration) -> Result<(), TooSlow> {
    let took = complete_at.saturating_sub(faults_ended_at.unwrap_or(complete_at));
    if took <= COMPLETE_TIMEOUT {
        return Ok(());
    }
    Err(TooSlow { took })
}

/// Maximum time until a client's write is acknowledged. The time counts from the end of the last fault, or from an
/// operator's last command.
///
/// The time was measured in 60 runs with random faults (the storm scenarios, seeds from 330000). It was 250 ms in 44
/// runs and one second in 9 runs. In the other runs, the cluster was complete before any client sent a request. After a
/// recovery from the loss of a majority, the time is up to 3 s. A restore from a snapshot in the object store takes
/// longest: 1 to 10 s in 12 runs of the scenario `everything_lost`. The restoring node first waits for the nodes that
/// it is configured to join. It then loads the snapshot, and reserves the cluster's next epoch (generation number) in
/// the object store, which sometimes fails.
pub const SERVED_TIMEOUT: Duration = Duration::from_secs(15);

/// No write was acknowledged in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no client's write was acknowledged for {took:?} after the last fault, which is more than {SERVED_TIMEOUT:?}"
)]
pub struct NotServed {
    /// The time without an acknowledged write.
    pub took: Duration,
}

/// Checks how soon clients were served again. `available_since` is the time from which the cluster was able to serve.
/// If no write was served, the time until `now` is checked.
pub fn check_served(
    available_since: Option<Duration>,
    served_at: Option<Duration>,
    now: Duration,
) -> Result<(), NotServed> {
    let Some(since) = available_since else {
        return Ok(());
    };
    let took = served_at.unwrap_or(now).saturating_sub(since);
    if took <= SERVED_TIMEOUT {
        return Ok(());
    }
    Err(NotServed { took })
}

/// The name of the counter in which a run is counted if its clients were served again after the time `took`.
pub fn latency_counter(took: Duration) -> &'static str {
    // Each bucket has an upper limit in milliseconds, and a name.
    const BUCKETS: [(u64, &str); 5] = [
        (250, "calm: served within 0.25 s"),
        (1_000, "calm: served within 1 s"),
        (3_000, "calm: served within 3 s"),
        (6_000, "calm: served within 6 s"),
        (10_000, "calm: served within 10 s"),
    ];
    let fits = |(millis, _): &&(u64, &str)| took <= Duration::from_millis(*millis);
    let bucket = BUCKETS.iter().find(fits);
    bucket.map_or("calm: served later", |(_, name)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_serves_too_late_is_found() {
        let at = Duration::from_secs;
        assert_eq!(check_served(None, None, at(500)), Ok(()));
        assert_eq!(check_served(Some(at(40)), Some(at(55)), at(99)), Ok(()));
        assert_eq!(check_served(Some(at(40)), None, at(55)), Ok(()));
        let took = at(16);
        let too_late_error = Err(NotServed { took });
        assert_eq!(
            check_served(Some(at(40)), Some(at(56)), at(99)),
            too_late_error
        );
        assert_eq!(check_served(Some(at(40)), None, at(56)), too_late_error);
    }

    #[test]
    fn a_cluster_that_becomes_complete_too_late_is_found() {
        let at = Duration::from_secs;
        assert_eq!(check(None, at(500)), Ok(()));
        assert_eq!(check(Some(at(40)), at(100)), Ok(()));
        let took = at(61);
        assert_eq!(check(Some(at(40)), at(101)), Err(TooSlow { took }));
    }
}
