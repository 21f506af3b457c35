//! State-machine safety as seen from outside: replicas at the same revision have the same state, byte for byte.

use std::collections::BTreeMap;

use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::Revision;

/// Replicas at the same revision differ.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("replicas differ at revision {revision}: {digests:x?}")]
pub struct Diverged {
    /// The revision.
    pub revision: Revision,
    /// The digest of each node's store.
    pub digests: BTreeMap<String, u64>,
}

/// Compares all replicas that are at the same revision.
pub fn check(replicas: &BTreeMap<String, ClusterView>) -> Result<(), Diverged> {
    let mut digests_by_revision: BTreeMap<Revision, BTreeMap<String, u64>> = BTreeMap::new();
    let mut replica_count_by_revision: BTreeMap<Revision, usize> = BTreeMap::new();
    for replica in replicas.values() {
        *replica_count_by_revision
            .entry(replica.view.revision())
            .or_default() += 1;
    }
    let has_peer_at_same_revision =
        |replica: &ClusterView| replica_count_by_revision[&replica.view.revision()] > 1;
    for (name, replica) in replicas
        .iter()
        .filter(|(_, replica)| has_peer_at_same_revision(replica))
    {
        let digests = digests_by_revision
            .entry(replica.view.revision())
            .or_default();
        digests.insert(name.clone(), replica.view.digest());
    }
    for (revision, digests) in digests_by_revision {
        let first = digests.values().next();
        if digests.values().any(|digest| Some(digest) != first) {
            return Err(Diverged { revision, digests });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kagero_raft::Role;

    use super::super::fixtures::{cluster_view, store};
    use super::*;

    #[test]
    fn replicas_that_differ_at_one_revision_are_found() {
        let follower = |id, objects| cluster_view(id, 1, Role::Follower, &store(objects));
        let views_with_n3 = |n3_view| {
            BTreeMap::from([
                ("n1".to_owned(), follower(1, &[("a", "1"), ("b", "2")])),
                ("n2".to_owned(), follower(2, &[("a", "1")])),
                ("n3".to_owned(), n3_view),
            ])
        };
        let consistent = views_with_n3(follower(3, &[("a", "1"), ("b", "2")]));
        assert_eq!(
            check(&consistent),
            Ok(()),
            "a lagging replica should not be compared"
        );
        let different_value = check(&views_with_n3(follower(3, &[("a", "1"), ("b", "3")])));
        let different_key = check(&views_with_n3(follower(3, &[("a", "1"), ("c", "2")])));
        for result in [different_value, different_key] {
            let Diverged { revision, digests } = result.expect_err("the replicas should differ");
            assert_eq!(revision, 2);
            let names: Vec<&str> = digests.keys().map(String::as_str).collect();
            assert_eq!(names, ["n1", "n3"]);
        }
    }
}
