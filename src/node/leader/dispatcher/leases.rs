//! [`Leases`] tracks, on the leader, the nodes' leases for unique pods. A *unique* pod must never run on two machines
//! at once, so a node runs it only while the node holds a lease. `Leases` decides which node may get a lease. It also
//! decides when the unique pods of a silent node may be *released*: deleted without asking the node.
//!
//! This module does no I/O. It only knows the leases granted since this node became the leader. An earlier leader may
//! have granted a lease until just before the election. To be safe, every node is treated as if it had received a lease
//! when this node became the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_protocol::lease::DELETION_DELAY;
use kagero_store::Revision;

/// The leases of all nodes. Times are from the leader's monotonic clock.
/// Invariant: once the release of a pod has begun, its node gets no lease until the node has been sent the deletion.
pub(super) struct Leases {
    leader_since: Duration,
    nodes: BTreeMap<String, NodeLease>,
}

#[derive(Default)]
struct NodeLease {
    /// When the last lease was granted, and the location of its holder: the machine's boot id and address.
    last_grant: Option<(Duration, String)>,
    /// When one of the node's pods last began to need a lease.
    first_lease_at: Option<Duration>,
    /// The number of deletions of the node's pods whose outcome is not known yet.
    releases_in_flight: usize,
    /// The revision of the latest release. The node must have received this revision before it gets another lease.
    release_revision: Revision,
}

/// A granted lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    /// Whether the node may start its unique pods, because no other node can still be running them.
    pub(super) may_start: bool,
}

impl Leases {
    /// Creates the state for a node that has just become the leader.
    pub(super) fn new(now: Duration) -> Self {
        let nodes = BTreeMap::new();
        Self {
            leader_since: now,
            nodes,
        }
    }

    /// Grants a node a lease. `location` is the boot id and the address of the node's machine. `sent_revision` is
    /// the revision up to which the node has been sent changes.
    ///
    /// Returns `None` while an earlier process with the same node name but at another location may still hold a lease.
    /// Also returns `None` until the node has been sent the release of its pods.
    pub(super) fn grant(
        &mut self,
        node: &str,
        location: &str,
        sent_revision: Revision,
        now: Duration,
    ) -> Option<Grant> {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        let grant_elsewhere = lease
            .last_grant
            .as_ref()
            .filter(|(_, last_location)| last_location != location);
        let must_wait = grant_elsewhere
            .is_some_and(|(granted_at, _)| now.saturating_sub(*granted_at) <= DELETION_DELAY);
        if must_wait || lease.releases_in_flight > 0 || lease.release_revision > sent_revision {
            return None;
        }
        lease.last_grant = Some((now, location.to_owned()));
        let may_start = now.saturating_sub(self.leader_since) > DELETION_DELAY;
        Some(Grant { may_start })
    }

    /// Notes that a pod which may be running begins to need a lease. Its node takes that message for a short one.
    pub(super) fn count_first_lease(&mut self, node: &str, now: Duration) {
        self.nodes
            .entry(node.to_owned())
            .or_default()
            .first_lease_at = Some(now);
    }

    /// For how long the node has certainly been granted no lease.
    pub(super) fn time_since_grant(&self, node: &str, now: Duration) -> Duration {
        let last_grant = self
            .nodes
            .get(node)
            .and_then(|lease| lease.last_grant.as_ref());
        let since = last_grant.map_or(self.leader_since, |(granted_at, _)| *granted_at);
        now.saturating_sub(since)
    }

    /// Begins to release a pod of a node. The node's lease may be valid for up to [`DELETION_DELAY`] after it was
    /// granted. During that time, the call fails with the time left to wait.
    pub(super) fn begin_release(&mut self, node: &str, now: Duration) -> Result<(), Duration> {
        let first_lease_at = self.nodes.get(node).and_then(|lease| lease.first_lease_at);
        let since_first_lease = first_lease_at.map_or(Duration::MAX, |at| now.saturating_sub(at));
        let waited = self.time_since_grant(node, now).min(since_first_lease);
        if waited <= DELETION_DELAY {
            return Err(DELETION_DELAY.saturating_sub(waited));
        }
        self.nodes
            .entry(node.to_owned())
            .or_default()
            .releases_in_flight += 1;
        Ok(())
    }

    /// Ends a release. The node must have received `revision` before it gets another lease.
    pub(super) fn end_release(&mut self, node: &str, revision: Revision) {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        assert!(
            lease.releases_in_flight > 0,
            "a release should be in progress"
        );
        lease.releases_in_flight -= 1;
        lease.release_revision = lease.release_revision.max(revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const MAY_START_PODS: Option<Grant> = Some(Grant { may_start: true });
    const MAY_ONLY_KEEP_PODS: Option<Grant> = Some(Grant { may_start: false });
    const ONE_HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_new_leader_waits_before_it_allows_starts_or_releases() {
        let mut leases = Leases::new(ONE_HOUR);
        assert_eq!(leases.grant("n1", "host", 0, ONE_HOUR), MAY_ONLY_KEEP_PODS);
        assert_eq!(
            leases.begin_release("n2", ONE_HOUR + DELETION_DELAY),
            Err(ms(0))
        );
        assert_eq!(
            leases.begin_release("n2", ONE_HOUR + DELETION_DELAY + ms(1)),
            Ok(())
        );
        assert_eq!(
            leases.grant("n1", "host", 0, ONE_HOUR + DELETION_DELAY),
            MAY_ONLY_KEEP_PODS
        );
        assert_eq!(
            leases.grant("n1", "host", 0, ONE_HOUR + DELETION_DELAY + ms(1)),
            MAY_START_PODS
        );
    }

    #[test]
    fn the_delay_before_a_release_starts_at_the_nodes_last_lease() {
        let mut leases = Leases::new(ms(0));
        assert_eq!(leases.grant("n1", "host", 0, ONE_HOUR), MAY_START_PODS);
        let later = ONE_HOUR + ms(4_000);
        assert_eq!(
            leases.begin_release("n1", later),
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
        // The two pods are deleted at the revisions 7 and 6. At first, one deletion is still in flight.
        leases.end_release("n1", 7);
        assert_eq!(leases.grant("n1", "host", 9, ONE_HOUR), None);
        leases.end_release("n1", 6);
        // Both deletions have ended, but the node gets no lease until it has been sent revision 7.
        assert_eq!(leases.grant("n1", "host", 6, ONE_HOUR), None);
        assert_eq!(leases.grant("n1", "host", 7, ONE_HOUR), MAY_START_PODS);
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
            MAY_START_PODS
        );
    }
}
