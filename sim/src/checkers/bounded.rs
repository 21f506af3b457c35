//! Bounded memory: a node's log and watch history stay within their configured bounds.
//!
//! The actors' mailboxes are not checked, because Kagero does not publish their lengths.

use kagero::actors::raft::cluster_view::ClusterView;
use kagero::raft::Config;
use kagero::store::HistoryBounds;

use crate::world::Plan;

/// While a member lags behind, the leader may keep this many times the normal amount of log.
const LAGGING_MEMBER_LOG_FACTOR: usize = 4;
/// Size that the log adds to each entry's payload; the limit for uncommitted entries counts only payloads.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// Smallest payload that clients and controllers of the simulation propose.
const PAYLOAD_BYTES_MIN: usize = 256;
/// Size of an object in a snapshot, without its value: the key and three numbers.
const RECORD_OVERHEAD_BYTES: u64 = 256;
/// The snapshot size allowed per revision for the outcomes of recent proposals. An outcome consists of a few numbers.
/// This size allows two outcomes per revision: one for the proposal that made the revision, and one for a proposal that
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
        let leader_snapshot_bytes = cluster_view.soft_state.leads.then_some(snapshot_bytes);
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

/// Checks the sizes of a node's watch history and log, in bytes.
pub fn check(node: &str, (history, log): (u64, u64), bounds: &Bounds) -> Result<(), BoundExceeded> {
    let bounds = [
        ("watch history", history, bounds.history),
        ("log", log, bounds.log),
    ];
    match bounds.into_iter().find(|(_, bytes, max)| bytes > max) {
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
            uncommitted_bytes_max: 512 + 128,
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
        let follower = bounds(None);
        assert_eq!(check("n1", (2_000, 1_768), &follower), Ok(()));
        assert!(check("n1", (2_001, 0), &follower).is_err());
        assert!(check("n1", (0, 1_769), &follower).is_err());
    }

    #[test]
    fn a_leader_keeps_more_log_for_lagging_members() {
        // The log's bound is 5268 bytes: 4 * 1000 kept, 500 for the snapshot, and 768 of uncommitted entries.
        let leader = bounds(Some(500));
        assert_eq!(check("n1", (0, 5_268), &leader), Ok(()));
        assert!(check("n1", (0, 5_269), &leader).is_err());
    }
}
