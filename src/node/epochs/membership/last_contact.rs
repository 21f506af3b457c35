//! [`LastContact`] records when each node last responded in its session with this leader. A node may become a Raft
//! member only if it responded recently.
//!
//! The Node's Ready condition is not enough. The condition stays true for ten seconds after the process dies, and for
//! ten more seconds if the leader changes meanwhile. In that time, a dead node could be chosen as a member instead of a
//! living node.
//!
//! When a member is removed, its last response is forgotten, because the member may have been removed for not
//! responding. The node must respond again before it can become a member again. A living node responds to the leader's
//! next poll.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use kagero_raft::PeerId;
use tokio::time::Instant;

/// A node answered its leader.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct NodeContact(pub PeerId);

/// The time of each node's last response to the leader.
#[derive(Debug, Default)]
pub(super) struct LastContact {
    last_response_at: BTreeMap<PeerId, Instant>,
    /// The members at the last call of `set_members`.
    members: BTreeSet<PeerId>,
}

impl LastContact {
    /// Records that a node has responded.
    pub(super) fn on_response(&mut self, id: PeerId, now: Instant) {
        self.last_response_at.insert(id, now);
    }

    /// Sets the current members, and forgets the last response of each member that was removed.
    pub(super) fn set_members(&mut self, members: impl Iterator<Item = PeerId>) {
        let previous = std::mem::replace(&mut self.members, members.collect());
        for removed in previous.difference(&self.members) {
            self.last_response_at.remove(removed);
        }
    }

    /// Removes the nodes for which `is_known` returns false.
    pub(super) fn retain(&mut self, is_known: impl Fn(PeerId) -> bool) {
        self.last_response_at.retain(|id, _| is_known(*id));
    }

    /// How long a node has not answered; [`Duration::MAX`] if it never did.
    pub(super) fn silence(&self, id: PeerId, now: Instant) -> Duration {
        let last = self.last_response_at.get(&id);
        last.map_or(Duration::MAX, |last| now.duration_since(*last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_peer_counts_as_silent_until_it_responds() {
        let (mut last_contact, start) = (LastContact::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let (kept, removed) = (PeerId(1), PeerId(2));
        assert_eq!(
            last_contact.silence(removed, at(0)),
            Duration::MAX,
            "a node that has never responded should count as silent forever"
        );
        last_contact.set_members([kept, removed].into_iter());
        for id in [kept, removed] {
            last_contact.on_response(id, at(0));
            assert_eq!(
                last_contact.silence(id, at(700)),
                Duration::from_millis(700)
            );
        }
        last_contact.set_members([kept].into_iter());
        assert_eq!(
            last_contact.silence(kept, at(700)),
            Duration::from_millis(700)
        );
        assert_eq!(last_contact.silence(removed, at(700)), Duration::MAX);
        last_contact.on_response(removed, at(900));
        last_contact.set_members([kept].into_iter());
        assert_eq!(
            last_contact.silence(removed, at(1_000)),
            Duration::from_millis(100)
        );
        last_contact.retain(|id| id == kept);
        assert_eq!(
            last_contact.silence(removed, at(1_000)),
            Duration::MAX,
            "`retain` should have removed the node"
        );
    }
}
