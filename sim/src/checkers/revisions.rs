//! Within one process, neither the store's revision nor the Raft term ever decreases.

use std::collections::BTreeMap;

use kagero::actors::raft::cluster_view::ClusterView;
use kagero::raft::{PeerId, Term};
use kagero::store::Revision;

/// The last revision and term that were seen for each process.
#[derive(Debug, Default)]
pub struct Revisions(BTreeMap<PeerId, (Revision, Term)>);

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

impl Revisions {
    /// Compares a node's published state with the previous one.
    pub fn observe(&mut self, node: &str, cluster_view: &ClusterView) -> Result<(), Decreased> {
        let soft_state = &cluster_view.soft_state;
        self.add(
            node,
            soft_state.id,
            (cluster_view.view.revision(), soft_state.term),
        )
    }

    fn add(&mut self, node: &str, id: PeerId, after: (Revision, Term)) -> Result<(), Decreased> {
        let before = self.0.insert(id, after).unwrap_or_default();
        if after.0 >= before.0 && after.1 >= before.1 {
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
    fn a_decrease_is_found_but_a_new_process_may_start_lower() {
        let mut revisions = Revisions::default();
        assert_eq!(revisions.add("n1", PeerId(1), (7, 2)), Ok(()));
        assert_eq!(revisions.add("n1", PeerId(2), (0, 0)), Ok(()));
        assert!(revisions.add("n1", PeerId(1), (6, 2)).is_err());
        assert!(revisions.add("n1", PeerId(1), (8, 1)).is_err());
    }
}
