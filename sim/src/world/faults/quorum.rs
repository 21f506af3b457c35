//! Decides which machines may fail now while a majority of the voters keeps working. The faults of a random schedule
//! are injected only if they pass this check.
//!
//! The check is pessimistic: a fault is allowed only if a majority remains in every Raft configuration that may still
//! take effect. A configuration takes effect as soon as it is in a leader's log. The previous configuration takes
//! effect again if that leader is lost before it has replicated the new one. So the check reads the configurations of
//! all living replicas of the newest term.

use std::collections::BTreeSet;

use kagero_raft::{Configuration, PeerId, Term};
use kagero_replica::raft::peer::SoftState;

use crate::world::World;

/// Whether the voters keep their majority if `machines` fail. The machines for which `is_impaired` returns true count
/// as failed too.
pub fn majority_survives(
    world: &World,
    machines: &[String],
    is_impaired: impl Fn(&str) -> bool,
) -> bool {
    let working_ids: BTreeSet<PeerId> = world
        .incarnations()
        .iter()
        .filter(|(name, _)| !machines.contains(name) && !is_impaired(name))
        .map(|(_, id)| *id)
        .collect();
    let mut configurations = Vec::new();
    world.for_each_cluster_view(|name, view, _| {
        if !is_impaired(name) {
            let SoftState {
                term,
                configuration,
                ..
            } = &view.soft_state;
            configurations.push((*term, configuration.clone()));
        }
    });
    let replicas = configurations.iter().map(|(term, configuration)| Replica {
        term: *term,
        configuration,
    });
    let replicas: Vec<Replica<'_>> = replicas.collect();
    has_working_majority(&replicas, &working_ids)
}

/// Like [`majority_survives`] for one machine, but treats all other running machines as working, even if they have a
/// fault.
pub fn keeps_majority_without(world: &World, machine: &str) -> bool {
    majority_survives(world, &[machine.to_owned()], |_| false)
}

/// A replica that no fault impairs.
#[derive(Clone, Debug)]
pub struct Replica<'a> {
    /// The replica's term.
    pub term: Term,
    /// The voters according to the replica's log.
    pub configuration: &'a Configuration,
}

/// Whether a majority of the voters remains if only the processes in `working_ids` work.
pub fn has_working_majority(replicas: &[Replica<'_>], working_ids: &BTreeSet<PeerId>) -> bool {
    let Some(newest_term) = replicas.iter().map(|replica| replica.term).max() else {
        return false;
    };
    let has_quorum = |voters: &BTreeSet<PeerId>| {
        let remaining = voters.intersection(working_ids).count();
        voters.is_empty() || remaining > voters.len() / 2
    };
    replicas
        .iter()
        .filter(|replica| replica.term == newest_term)
        .all(|Replica { configuration, .. }| {
            has_quorum(&configuration.voters) && has_quorum(&configuration.outgoing)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(ids: &[u64]) -> BTreeSet<PeerId> {
        ids.iter().copied().map(PeerId).collect()
    }

    fn configuration(voters: &[u64], outgoing: &[u64]) -> Configuration {
        Configuration {
            voters: peers(voters),
            outgoing: peers(outgoing),
            ..Configuration::default()
        }
    }

    /// Calls `has_working_majority` for replicas that are given as pairs of term and configuration.
    fn has_majority_for_pairs(
        configurations: &[(Term, &Configuration)],
        working_ids: &[u64],
    ) -> bool {
        let replicas: Vec<Replica<'_>> = configurations
            .iter()
            .map(|(term, configuration)| Replica {
                term: *term,
                configuration,
            })
            .collect();
        has_working_majority(&replicas, &peers(working_ids))
    }

    #[test]
    fn two_of_three_are_a_majority_and_one_is_not() {
        let three_voters = configuration(&[1, 2, 3], &[]);
        assert!(has_majority_for_pairs(&[(1, &three_voters)], &[1, 2, 9]));
        assert!(!has_majority_for_pairs(&[(1, &three_voters)], &[1, 8, 9]));
        assert!(
            !has_majority_for_pairs(&[], &[1, 2, 3]),
            "without a replica, no majority is known"
        );
    }

    #[test]
    fn both_halves_of_a_joint_configuration_count() {
        let joint = configuration(&[1, 2, 4], &[1, 2, 3]);
        assert!(has_majority_for_pairs(&[(1, &joint)], &[1, 2]));
        assert!(!has_majority_for_pairs(&[(1, &joint)], &[2, 4]));
    }

    #[test]
    fn an_older_configuration_of_the_newest_term_needs_a_majority_too() {
        let joint = configuration(&[1, 2, 4], &[1, 2, 3]);
        let new_voters = configuration(&[1, 2, 4], &[]);
        assert!(!has_majority_for_pairs(
            &[(5, &new_voters), (5, &joint)],
            &[2, 4]
        ));
        assert!(
            has_majority_for_pairs(&[(5, &new_voters), (4, &joint)], &[2, 4]),
            "older terms are ignored"
        );
    }
}
