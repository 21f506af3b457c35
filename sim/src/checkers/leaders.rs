//! Election safety as seen from outside: during the whole run, each term of an epoch has at most one leader. (A new
//! epoch begins when the cluster recovers from the loss of a majority. Each epoch has its own terms.)

use std::collections::BTreeMap;

use kagero_raft::{PeerId, Role, Term};
use kagero_replica::raft::cluster_view::ClusterView;

/// The checker's state: the leader of each term, by (epoch, term).
#[derive(Debug, Default)]
pub struct LeaderChecker(BTreeMap<(u64, Term), PeerId>);

/// Two peers led in the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("two leaders in term {term} of epoch {epoch}: {first} and {second}")]
pub struct TwoLeaders {
    /// The epoch.
    pub epoch: u64,
    /// The term.
    pub term: Term,
    /// The leader that was seen first.
    pub first: PeerId,
    /// The other leader.
    pub second: PeerId,
}

impl LeaderChecker {
    /// If the node is a leader, checks that no other node has led in the same term.
    pub fn observe(&mut self, cluster_view: &ClusterView) -> Result<(), TwoLeaders> {
        let soft_state = &cluster_view.soft_state;
        if soft_state.role == Role::Leader {
            self.add(soft_state.cluster.epoch, soft_state.term, soft_state.id)?;
        }
        Ok(())
    }

    /// Records the leader of a term. Fails if the term had a different leader.
    pub(crate) fn add(&mut self, epoch: u64, term: Term, leader: PeerId) -> Result<(), TwoLeaders> {
        let first = *self.0.entry((epoch, term)).or_insert(leader);
        if first == leader {
            return Ok(());
        }
        Err(TwoLeaders {
            epoch,
            term,
            first,
            second: leader,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_leader_of_a_term_is_found_even_much_later() {
        let mut leaders = LeaderChecker::default();
        assert_eq!(leaders.add(0, 1, PeerId(1)), Ok(()));
        assert_eq!(leaders.add(0, 2, PeerId(2)), Ok(()));
        assert_eq!(
            leaders.add(1, 1, PeerId(3)),
            Ok(()),
            "each epoch should have its own terms"
        );
        assert!(leaders.add(0, 1, PeerId(2)).is_err());
    }
}
