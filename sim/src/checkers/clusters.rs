//! There is only one cluster. Seed nodes are the nodes that may bootstrap a cluster. When they restart without their
//! state, they must not bootstrap a second cluster while the first cluster is running.

use kagero_replica::raft::cluster_view::ClusterView;

/// The checker's state: the id of the first cluster that was seen.
#[derive(Debug, Default)]
pub struct ClusterIdChecker {
    first_id: Option<u64>,
}

/// A node belongs to a second cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} belongs to cluster {second:016x}, but there is already cluster {first:016x}")]
pub struct SecondCluster {
    /// The node.
    pub node: String,
    /// The id of the first cluster.
    pub first: u64,
    /// The id of the node's cluster.
    pub second: u64,
}

impl ClusterIdChecker {
    /// Checks that a node belongs to the first cluster.
    pub fn observe(&mut self, node: &str, cluster_view: &ClusterView) -> Result<(), SecondCluster> {
        self.check_id(node, cluster_view.soft_state.cluster.id)
    }

    fn check_id(&mut self, node: &str, cluster_id: u64) -> Result<(), SecondCluster> {
        let first = *self.first_id.get_or_insert(cluster_id);
        if first == cluster_id {
            return Ok(());
        }
        let node = node.to_owned();
        Err(SecondCluster {
            node,
            first,
            second: cluster_id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_cluster_id_is_a_violation() {
        let mut checker = ClusterIdChecker::default();
        assert_eq!(checker.check_id("n1", 7), Ok(()));
        assert_eq!(checker.check_id("n2", 7), Ok(()));
        assert!(checker.check_id("n3", 8).is_err());
    }
}
