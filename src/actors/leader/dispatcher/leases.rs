//! [`Leases`] tracks, on the leader, the nodes' leases for unique pods. It decides which node may get a lease, and
//! which node has been silent for so long that its unique pods may be *released*: deleted without asking the node.
//!
//! This module does no I/O. It only knows the leases granted since this node became the leader. An earlier leader's
//! leases were confirmed before this leader was elected, so they count as granted when this table was created.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::actors::protocol::lease::DELETION_DELAY;
use crate::store::Revision;

/// The leases of all nodes. Times are from the leader's monotonic clock.
///
/// Invariant: while a pod of a node is being released, and until the node has received that change, the node is given
/// no lease.
pub(super) struct Leases {
    leader_since: Duration,
    nodes: BTreeMap<String, NodeLease>,
}

#[derive(Default)]
struct NodeLease {
    /// When the last lease was granted, and to which boot id and address (`NodeReplied::home`).
    last_grant: Option<(Duration, String)>,
    /// Deletions of its pods whose outcome is not known yet.
    releasing: usize,
    /// The revision that the node must have received before its next lease. Pods of the node were released up to it.
    released_at: Revision,
}

/// A lease that may be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    /// No other node can run the unique pods that are bound to this node, so it may start them.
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

    /// Grants a node a lease, if that is safe. It is not safe while an earlier process with the same name but another
    /// `home` may still hold a lease, or before the node has received the release of its pods. `sent` is the revision
    /// up to which the node has been sent changes.
    pub(super) fn grant(
        &mut self,
        node: &str,
        home: &str,
        sent: Revision,
        now: Duration,
    ) -> Option<Grant> {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        let other_holder = lease
            .last_grant
            .as_ref()
            .filter(|(_, before)| before != home);
        let must_wait =
            other_holder.is_some_and(|(at, _)| now.saturating_sub(*at) <= DELETION_DELAY);
        if must_wait || lease.releasing > 0 || lease.released_at > sent {
            return None;
        }
        lease.last_grant = Some((now, home.to_owned()));
        let start = now.saturating_sub(self.leader_since) > DELETION_DELAY;
        Some(Grant { start })
    }

    /// Begins to release a pod of a node. If it is too early, returns the time that is left.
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

    /// Ends a release. The node must have received the state of this revision before it gets another lease.
    pub(super) fn end_release(&mut self, node: &str, at: Revision) {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        assert!(lease.releasing > 0, "a release is in progress");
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
    const LONG: Duration = Duration::from_hours(1);

    #[test]
    fn a_new_leader_waits_before_it_allows_starts_or_releases() {
        let mut leases = Leases::new(LONG);
        assert_eq!(leases.grant("n1", "b", 0, LONG), KEEP_ONLY);
        assert_eq!(
            leases.begin_release("n2", LONG + DELETION_DELAY),
            Err(ms(0))
        );
        assert_eq!(
            leases.begin_release("n2", LONG + DELETION_DELAY + ms(1)),
            Ok(())
        );
        assert_eq!(leases.grant("n1", "b", 0, LONG + DELETION_DELAY), KEEP_ONLY);
        assert_eq!(
            leases.grant("n1", "b", 0, LONG + DELETION_DELAY + ms(1)),
            START
        );
    }

    #[test]
    fn the_wait_for_a_node_starts_at_its_last_lease() {
        let mut leases = Leases::new(ms(0));
        assert_eq!(leases.grant("n1", "b", 0, LONG), START);
        let then = LONG + ms(4_000);
        assert_eq!(
            leases.begin_release("n1", then),
            Err(DELETION_DELAY.saturating_sub(ms(4_000)))
        );
        assert_eq!(
            leases.begin_release("n1", LONG + DELETION_DELAY + ms(1)),
            Ok(())
        );
    }

    #[test]
    fn a_node_gets_no_lease_before_it_has_received_the_release() {
        let mut leases = Leases::new(ms(0));
        leases.begin_release("n1", LONG).unwrap();
        leases.begin_release("n1", LONG).unwrap();
        leases.end_release("n1", 7);
        assert_eq!(leases.grant("n1", "b", 9, LONG), None);
        leases.end_release("n1", 6);
        assert_eq!(leases.grant("n1", "b", 6, LONG), None);
        assert_eq!(leases.grant("n1", "b", 7, LONG), START);
    }

    #[test]
    fn another_machine_of_the_same_name_waits_for_the_one_before() {
        let mut leases = Leases::new(ms(0));
        leases.grant("n1", "old", 0, LONG).unwrap();
        assert_eq!(leases.grant("n1", "new", 0, LONG + DELETION_DELAY), None);
        assert_eq!(
            leases.grant("n1", "new", 0, LONG + DELETION_DELAY + ms(1)),
            START
        );
    }
}
