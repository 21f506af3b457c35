//! Within one process, neither the store's revision nor the Raft term ever decreases.

use std::collections::BTreeMap;

use kagero_raft::{PeerId, Term};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::Revision;

/// The last revision and term that were seen for each process.
#[derive(Debug, Default)]
pub struct RevisionChecker(BTreeMap<PeerId, (Revision, Term)>);

/// The revision or term of a process decreased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} went back from (revision, term) {before:?} to {after:?}")]
pub struct Decreased {
    /// The node.
    pub node: String,
    /// The earlier observation.
    pub before: (Revision, Term),
    /// The later observation.
    pub after: (Revision, Term),
}

impl RevisionChecker {
    /// Compares a node's published state with the state that the same process published before.
    pub fn observe(&mut self, node: &str, cluster_view: &ClusterView) -> Result<(), Decreased> {
        let soft_state = &cluster_view.soft_state;
        self.record_and_check(
            node,
            soft_state.id,
            (cluster_view.view.revision(), soft_state.term),
        )
    }

    fn record_and_check(
        &mut self,
        node: &str,
        id: PeerId,
        after: (Revision, Term),
    ) -> Result<(), Decreased> {
        let before = self.0.insert(id, after).unwrap_or_default();
        let ((old_revision, old_term), (new_revision, new_term)) = (before, after);
        if new_revision >= old_revision && new_term >= old_term {
            return Ok(());
        }
        Err(Decreased {
            node: node.to_owned(),
            before,
            after,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decrease_is_a_violation_only_within_the_same_process() {
        // Each process has its own `PeerId`. The pairs are (revision, term).
        let mut checker = RevisionChecker::default();
        assert_eq!(checker.record_and_check("n1", PeerId(1), (7, 2)), Ok(()));
        assert_eq!(checker.record_and_check("n1", PeerId(2), (0, 0)), Ok(()));
        assert!(checker.record_and_check("n1", PeerId(1), (6, 2)).is_err());
        assert!(checker.record_and_check("n1", PeerId(1), (8, 1)).is_err());
    }
}
