//! A machine with an old copy of the state never starts a second branch of a living cluster: once a later epoch has a
//! leader, no earlier epoch has one. (Each restore begins a new epoch.)
//!
//! This is checked only in runs with disks. In other runs an operator may declare a living leader dead.

use kagero_replica::raft::cluster_view::ClusterView;

/// The checker's state: the newest epoch that had a leader, and the first leader's node.
#[derive(Debug, Default)]
pub struct ForkChecker {
    newest: Option<(u64, String)>,
}

/// Two epochs of one cluster go on separately.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster has forked: {node} leads epoch {epoch}, but {other} has led epoch {newest}")]
pub struct Forked {
    /// The leader of the earlier epoch.
    pub node: String,
    /// The earlier epoch.
    pub epoch: u64,
    /// The first leader of the later epoch.
    pub other: String,
    /// The later epoch.
    pub newest: u64,
}

impl ForkChecker {
    /// If the node leads, checks that no later epoch had a leader.
    pub fn observe(&mut self, node: &str, cluster_view: &ClusterView) -> Result<(), Forked> {
        let soft_state = &cluster_view.soft_state;
        if soft_state.is_leading {
            self.add_leader(node, soft_state.cluster.epoch)?;
        }
        Ok(())
    }

    fn add_leader(&mut self, node: &str, epoch: u64) -> Result<(), Forked> {
        match &self.newest {
            Some((newest, other)) if *newest > epoch => {
                return Err(Forked {
                    node: node.to_owned(),
                    epoch,
                    other: other.clone(),
                    newest: *newest,
                });
            }
            Some((newest, _)) if *newest == epoch => {}
            _ => self.newest = Some((epoch, node.to_owned())),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_of_an_earlier_epoch_is_a_violation() {
        let mut checker = ForkChecker::default();
        assert_eq!(checker.add_leader("n1", 0), Ok(()));
        assert_eq!(checker.add_leader("n2", 0), Ok(()));
        assert_eq!(checker.add_leader("n3", 1), Ok(()));
        assert!(checker.add_leader("n2", 0).is_err());
    }
}
