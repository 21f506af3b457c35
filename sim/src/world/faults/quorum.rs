//! Decides which machines may fail now while a majority of the voters keeps working. Every random schedule needs this.
//!
//! The check is pessimistic: a fault is allowed only if every configuration that may still become valid keeps a
//! majority. A configuration is valid as soon as it is in a leader's log. The previous configuration becomes valid
//! again if that leader is lost before it has replicated the new one. So the check reads the configurations of all
//! living replicas of the newest term.

use std::collections::BTreeSet;

use kagero::actors::raft::peer::SoftState;
use kagero::raft::{Configuration, PeerId, Term};

use crate::world::World;

/// Whether the voters keep their majority if these machines fail in addition to those that are `is_impaired`.
pub fn majority_survives(
    world: &World,
    machines: &[String],
    is_impaired: impl Fn(&str) -> bool,
) -> bool {
    let working: BTreeSet<PeerId> = world
        .incarnations()
        .iter()
        .filter(|(name, _)| !machines.contains(name) && !is_impaired(name))
        .map(|(_, id)| *id)
        .collect();
    let mut configurations = Vec::new();
    world.for_each_cluster_view(|name, published, _| {
        if !is_impaired(name) {
            let SoftState {
                term,
                configuration,
                ..
            } = &published.soft_state;
            configurations.push((*term, configuration.clone()));
        }
    });
    let replicas = configurations.iter().map(|(term, configuration)| Replica {
        term: *term,
        configuration,
    });
    let replicas: Vec<Replica<'_>> = replicas.collect();
    keeps_majority(&replicas, &working)
}

/// Like [`majority_survives`] for one machine, but ignores all active faults except lost machines.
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

/// Whether a majority of the voters remains if only these processes work.
pub fn keeps_majority(replicas: &[Replica<'_>], working: &BTreeSet<PeerId>) -> bool {
    let Some(newest_term) = replicas.iter().map(|replica| replica.term).max() else {
        return false;
    };
    let has_quorum = |voters: &BTreeSet<PeerId>| {
        let remaining = voters.intersection(working).count();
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

    fn keeps(configurations: &[(Term, &Configuration)], working: &[u64]) -> bool {
        let replicas: Vec<Replica<'_>> = configurations
            .iter()
            .map(|(term, configuration)| Replica {
                term: *term,
                configuration,
            })
            .collect();
        keeps_majority(&replicas, &peers(working))
    }

    #[test]
    fn two_of_three_are_a_majority_and_one_is_not() {
        let three = configuration(&[1, 2, 3], &[]);
        assert!(keeps(&[(1, &three)], &[1, 2, 9]));
        assert!(!keeps(&[(1, &three)], &[1, 8, 9]));
        assert!(!keeps(&[], &[1, 2, 3]), "a majority needs replicas");
    }

    #[test]
    fn both_halves_of_a_joint_configuration_count() {
        let joint = configuration(&[1, 2, 4], &[1, 2, 3]);
        assert!(keeps(&[(1, &joint)], &[1, 2]));
        assert!(!keeps(&[(1, &joint)], &[2, 4]));
    }

    #[test]
    fn configuration_that_only_the_leader_has_may_be_lost() {
        let joint = configuration(&[1, 2, 4], &[1, 2, 3]);
        let new = configuration(&[1, 2, 4], &[]);
        assert!(!keeps(&[(5, &new), (5, &joint)], &[2, 4]));
        assert!(
            keeps(&[(5, &new), (4, &joint)], &[2, 4]),
            "older terms are ignored"
        );
    }
}
