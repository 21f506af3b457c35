//! [`Leases`] tracks, on the leader, the nodes' leases for unique pods. A *unique* pod must never run on two machines
//! at once, so a node runs it only while the node holds a lease. This table decides which node may get a lease. It also
//! decides when the unique pods of a silent node may be *released*: deleted without asking the node.
//!
//! This module does no I/O. It only knows the leases granted since this node became the leader. All leases of earlier
//! leaders are older than this leader's election. To be safe, they are treated as granted when this table was created.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::actors::protocol::lease::DELETION_DELAY;
use crate::store::Revision;

/// The leases of all nodes. Times are from the leader's monotonic clock.
///
/// Invariant: a node gets no lease from the moment that the release of one of its pods begins until the node has been
/// sent the deletion.
pub(super) struct Leases {
    leader_since: Duration,
    nodes: BTreeMap<String, NodeLease>,
}

#[derive(Default)]
struct NodeLease {
    /// The time of the last lease, and the `home` of its holder: a boot id and an address (`NodeReplied::home`).
    last_grant: Option<(Duration, String)>,
    /// The number of deletions of the node's pods whose outcome is not known yet.
    releasing: usize,
    /// The revision of the latest release. The node must have received this revision before it gets another lease.
    released_at: Revision,
}

/// A granted lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    /// Whether the node may start its unique pods, because no other node can still be running them.
    pub(super) start: bool,
}

impl Leases {
    /// An empty table for a node that leads from now on.
    pub(super) fn new(now: Duration) -> Self {
        let nodes = BTreeMap::new();
        Self {
            leader_since: now,
            nodes,
        }
    }

    /// Grants a node a lease. `sent_revision` is the revision up to which the node has been sent changes.
    ///
    /// Returns `None` while an earlier process with the same name but another `home` may still hold a lease. Also
    /// returns `None` until the node has been sent the release of its pods.
    pub(super) fn grant(
        &mut self,
        node: &str,
        home: &str,
        sent_revision: Revision,
        now: Duration,
    ) -> Option<Grant> {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        let other_holder = lease
            .last_grant
            .as_ref()
            .filter(|(_, last_home)| last_home != home);
        let must_wait =
            other_holder.is_some_and(|(at, _)| now.saturating_sub(*at) <= DELETION_DELAY);
        if must_wait || lease.releasing > 0 || lease.released_at > sent_revision {
            return None;
        }
        lease.last_grant = Some((now, home.to_owned()));
        let start = now.saturating_sub(self.leader_since) > DELETION_DELAY;
        Some(Grant { start })
    }

    /// Begins to release a pod of a node. If the node's lease may still be valid, returns the time left to wait.
    pub(super) fn begin_release(&mut self, node: &str, now: Duration) -> Result<(), Duration> {
        let lease = self
            .nodes
            .get(node)
            .and_then(|lease| lease.last_grant.as_ref());
        let since = lease.map_or(self.leader_since, |(at, _)| *at);
        let waited = now.saturating_sub(since);
        if waited <= DELETION_DELAY {
            return Err(DELETION_DELAY.saturating_sub(waited));
        }
        self.nodes.entry(node.to_owned()).or_default().releasing += 1;
        Ok(())
    }

    /// Ends a release. The node must have received revision `at` before it gets another lease.
    pub(super) fn end_release(&mut self, node: &str, at: Revision) {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        assert!(lease.releasing > 0, "a release should be in progress");
        lease.releasing -= 1;
        lease.released_at = lease.released_at.max(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const START: Option<Grant> = Some(Grant { start: true });
    const KEEP_ONLY: Option<Grant> = Some(Grant { start: false });
    const ONE_HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_new_leader_waits_before_it_allows_starts_or_releases() {
        let mut leases = Leases::new(ONE_HOUR);
        assert_eq!(leases.grant("n1", "b", 0, ONE_HOUR), KEEP_ONLY);
        assert_eq!(
            leases.begin_release("n2", ONE_HOUR + DELETION_DELAY),
            Err(ms(0))
        );
        assert_eq!(
            leases.begin_release("n2", ONE_HOUR + DELETION_DELAY + ms(1)),
            Ok(())
        );
        assert_eq!(
            leases.grant("n1", "b", 0, ONE_HOUR + DELETION_DELAY),
            KEEP_ONLY
        );
        assert_eq!(
            leases.grant("n1", "b", 0, ONE_HOUR + DELETION_DELAY + ms(1)),
            START
        );
    }

    #[test]
    fn the_wait_for_a_node_starts_at_its_last_lease() {
        let mut leases = Leases::new(ms(0));
        assert_eq!(leases.grant("n1", "b", 0, ONE_HOUR), START);
        let then = ONE_HOUR + ms(4_000);
        assert_eq!(
            leases.begin_release("n1", then),
            Err(DELETION_DELAY.saturating_sub(ms(4_000)))
        );
        assert_eq!(
            leases.begin_release("n1", ONE_HOUR + DELETION_DELAY + ms(1)),
            Ok(())
        );
    }

    #[test]
    fn a_node_gets_no_lease_before_it_has_received_the_release() {
        let mut leases = Leases::new(ms(0));
        leases.begin_release("n1", ONE_HOUR).unwrap();
        leases.begin_release("n1", ONE_HOUR).unwrap();
        leases.end_release("n1", 7);
        assert_eq!(leases.grant("n1", "b", 9, ONE_HOUR), None);
        leases.end_release("n1", 6);
        assert_eq!(leases.grant("n1", "b", 6, ONE_HOUR), None);
        assert_eq!(leases.grant("n1", "b", 7, ONE_HOUR), START);
    }

    #[test]
    fn a_new_machine_with_the_same_name_waits_until_the_old_lease_has_expired() {
        let mut leases = Leases::new(ms(0));
        leases.grant("n1", "old", 0, ONE_HOUR).unwrap();
        assert_eq!(
            leases.grant("n1", "new", 0, ONE_HOUR + DELETION_DELAY),
            None
        );
        assert_eq!(
            leases.grant("n1", "new", 0, ONE_HOUR + DELETION_DELAY + ms(1)),
            START
        );
    }
}
