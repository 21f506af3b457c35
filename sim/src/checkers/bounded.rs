//! Bounded memory: a node's log and watch history stay within their configured bounds.
//!
//! The actors' mailboxes are not checked, because Kagero does not publish their lengths.

use kagero_raft::Config;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::HistoryBounds;

use crate::world::Plan;

/// While a member lags behind, the leader's log may be larger than normal by this factor.
const LAGGING_MEMBER_LOG_FACTOR: usize = 4;
/// The size of a log entry without its payload. The configured limit for uncommitted entries does not include this
/// size.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Smallest payload that clients and controllers of the simulation propose.
const PAYLOAD_BYTES_MIN: usize = 256;
/// Size of an object in a snapshot, without its value: the key and three numbers.
const RECORD_OVERHEAD_BYTES: u64 = 256;
/// A snapshot also contains the outcomes of recent proposals; each outcome is a few numbers. This many bytes per
/// revision are enough for two outcomes: one for the proposal that made the revision, and one for a proposal that
/// changed nothing.
const OUTCOME_BYTES_PER_REVISION: u64 = 128;

/// The maximum sizes of a node's watch history and log, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The maximum size of the watch history.
    pub history: u64,
    /// The maximum size of the log.
    pub log: u64,
}

impl Bounds {
    /// The bounds for a simulated node, given the state that the node has published.
    pub fn of(plan: &Plan, cluster_view: &ClusterView) -> Self {
        let view = &cluster_view.view;
        let record_overhead = view.len() as u64 * RECORD_OVERHEAD_BYTES;
        let snapshot_bytes =
            view.value_bytes() + record_overhead + view.revision() * OUTCOME_BYTES_PER_REVISION;
        let leader_snapshot_bytes = cluster_view.soft_state.is_leading.then_some(snapshot_bytes);
        Self::from_config(&plan.consensus, plan.watch_history, leader_snapshot_bytes)
    }

    /// Computes the bounds from the configuration. For a leader, `leader_snapshot_bytes` is the maximum size of its
    /// snapshot. A leader keeps that many additional bytes of log, so that a member can continue from the log after it
    /// has received the snapshot.
    fn from_config(
        config: &Config,
        history: HistoryBounds,
        leader_snapshot_bytes: Option<u64>,
    ) -> Self {
        let kept_bytes =
            leader_snapshot_bytes.map_or(config.log_bytes_kept as u64, |snapshot_bytes| {
                (LAGGING_MEMBER_LOG_FACTOR * config.log_bytes_kept) as u64 + snapshot_bytes
            });
        let payload_limit = config.uncommitted_bytes_max;
        let entries_max = payload_limit / PAYLOAD_BYTES_MIN;
        let uncommitted_bytes = payload_limit + entries_max * ENTRY_OVERHEAD_BYTES;
        Self {
            history: history.bytes_max as u64,
            log: kept_bytes + uncommitted_bytes as u64,
        }
    }
}

/// A node exceeds a bound.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} keeps {bytes} bytes of {what}, more than {max}")]
pub struct BoundExceeded {
    /// The node.
    pub node: String,
    /// The name of the bound.
    pub what: &'static str,
    /// The actual size.
    pub bytes: u64,
    /// The maximum size.
    pub max: u64,
}

/// Checks the sizes of a node's watch history and Raft log.
pub fn check(
    node: &str,
    (history_bytes, log_bytes): (u64, u64),
    bounds: &Bounds,
) -> Result<(), BoundExceeded> {
    let sizes_and_bounds = [
        ("watch history", history_bytes, bounds.history),
        ("log", log_bytes, bounds.log),
    ];
    match sizes_and_bounds
        .into_iter()
        .find(|(_, bytes, max)| bytes > max)
    {
        None => Ok(()),
        Some((what, bytes, max)) => Err(BoundExceeded {
            node: node.to_owned(),
            what,
            bytes,
            max,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(leader_snapshot_bytes: Option<u64>) -> Bounds {
        let config = Config {
            log_bytes_kept: 1_000,
            uncommitted_bytes_max: 640,
            ..Config::default()
        };
        let history = HistoryBounds {
            events_max: 10,
            bytes_max: 2_000,
        };
        Bounds::from_config(&config, history, leader_snapshot_bytes)
    }

    #[test]
    fn a_size_above_its_bound_is_found() {
        // The log's bound is 1768 bytes: 1000 kept, 640 of uncommitted payloads, and 2 * 64 of entry overhead.
        let follower_bounds = bounds(None);
        assert_eq!(check("n1", (2_000, 1_768), &follower_bounds), Ok(()));
        assert!(check("n1", (2_001, 0), &follower_bounds).is_err());
        assert!(check("n1", (0, 1_769), &follower_bounds).is_err());
    }

    #[test]
    fn a_leader_keeps_more_log_for_lagging_members() {
        // The log's bound is 5268 bytes: 4 * 1000 kept, 500 for the snapshot, and 768 of uncommitted entries.
        let leader_bounds = bounds(Some(500));
        assert_eq!(check("n1", (0, 5_268), &leader_bounds), Ok(()));
        assert!(check("n1", (0, 5_269), &leader_bounds).is_err());
    }
}
