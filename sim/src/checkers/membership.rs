//! Quorums must overlap. Every quorum of a leader's configuration must share a voter with every quorum of the previous
//! configuration. Otherwise, two separate groups of voters could both make decisions.
//!
//! The checker also returns a name for each membership change, so that a run can count which kinds of changes happened.

use std::collections::BTreeSet;
use std::sync::Arc;

use kagero_raft::{Configuration, PeerId, Role, Term};
use kagero_replica::raft::peer::SoftState;

/// Compares each configuration of a leader with the previous one.
#[derive(Debug, Default)]
pub struct MembershipChecker {
    /// The newest leader's epoch and term, and its configuration at the last check. The epoch increases with each
    /// recovery from a lost majority, and each epoch has its own terms.
    last: Option<(u64, Term, Arc<Configuration>)>,
}

/// Two consecutive configurations allow quorums without a common voter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "in term {term} voters {before:?} were followed by {after:?}, whose quorums need not overlap"
)]
pub struct UnsafeChange {
    /// The leader's term.
    pub term: Term,
    /// Incoming and outgoing voters of the earlier configuration.
    pub before: [BTreeSet<PeerId>; 2],
    /// Incoming and outgoing voters of the later configuration.
    pub after: [BTreeSet<PeerId>; 2],
}

impl MembershipChecker {
    /// Checks the configuration of one node if the node is a leader. Returns the names of the changes since the last
    /// check.
    pub fn observe(&mut self, soft_state: &SoftState) -> Result<Vec<&'static str>, UnsafeChange> {
        if soft_state.role != Role::Leader {
            return Ok(Vec::new());
        }
        let (epoch, term) = (soft_state.cluster.epoch, soft_state.term);
        let current = &soft_state.configuration;
        let Some((last_epoch, last_term, last)) = &self.last else {
            self.last = Some((epoch, term, current.clone()));
            return Ok(Vec::new());
        };
        if (epoch, term) < (*last_epoch, *last_term) || Arc::ptr_eq(last, current) {
            return Ok(Vec::new());
        }
        // Compare only within a term: the previous leader may have had a configuration that it never replicated, so a
        // new leader may have an older configuration.
        let same_leader = (epoch, term) == (*last_epoch, *last_term);
        let change_names = if same_leader {
            check_changes(term, last, current)?
        } else {
            Vec::new()
        };
        self.last = Some((epoch, term, current.clone()));
        Ok(change_names)
    }
}

/// Checks two observed configurations of one leader, and returns the names of the changes between them. Several changes
/// may have happened in between, but at most one of them used a joint configuration. The reason is that leaving a joint
/// configuration takes a round trip, which is longer than a simulation step.
fn check_changes(
    term: Term,
    before: &Configuration,
    after: &Configuration,
) -> Result<Vec<&'static str>, UnsafeChange> {
    let mut change_names = Vec::new();
    if before.outgoing.is_empty() && !after.outgoing.is_empty() {
        change_names.push("membership: joint change");
    }
    if after.voters.difference(&before.voters).next().is_some() {
        change_names.push("membership: promotion");
    }
    if after.learners.difference(&before.learners).next().is_some() {
        change_names.push("membership: learner added");
    }
    let is_removed = |id: &PeerId| !after.learners.contains(id) && !after.voters.contains(id);
    if before.learners.iter().any(is_removed) {
        change_names.push("membership: learner removed");
    }
    if quorums_overlap(before, after) {
        return Ok(change_names);
    }
    let voter_sets = |configuration: &Configuration| {
        [configuration.voters.clone(), configuration.outgoing.clone()]
    };
    Err(UnsafeChange {
        term,
        before: voter_sets(before),
        after: voter_sets(after),
    })
}

/// Whether every quorum of one configuration shares a voter with every quorum of the other. This is true if one set of
/// voters (incoming or outgoing) occurs in both configurations, because both quorums then contain a majority of that
/// set. It is also true if a set of one configuration differs from a set of the other by only one voter.
fn quorums_overlap(before: &Configuration, after: &Configuration) -> bool {
    let voter_sets = |configuration: &Configuration| {
        let both = [configuration.voters.clone(), configuration.outgoing.clone()];
        both.into_iter().filter(|set| !set.is_empty())
    };
    let mut earlier_sets = voter_sets(before);
    earlier_sets.any(|set| {
        voter_sets(after).any(|other| set == other || differ_by_one_at_most(&set, &other))
    })
}

/// Whether two sets differ by one voter at most. Then their majorities always share a voter (Ongaro's Raft
/// dissertation, section 4.1).
fn differ_by_one_at_most(one: &BTreeSet<PeerId>, other: &BTreeSet<PeerId>) -> bool {
    let differences = one.symmetric_difference(other).count();
    differences <= 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configuration(voters: &[u64], outgoing: &[u64], learners: &[u64]) -> Configuration {
        let peers = |ids: &[u64]| ids.iter().copied().map(PeerId).collect();
        Configuration {
            voters: peers(voters),
            outgoing: peers(outgoing),
            learners: peers(learners),
            ..Configuration::default()
        }
    }

    #[test]
    fn replacing_a_voter_without_a_joint_configuration_is_a_violation() {
        let three_voters = configuration(&[1, 2, 3], &[], &[4]);
        let with_replaced_voter = configuration(&[1, 2, 4], &[], &[]);
        let joint = configuration(&[1, 2, 4], &[1, 2, 3], &[]);
        assert!(check_changes(1, &three_voters, &with_replaced_voter).is_err());
        let change_names = ["membership: joint change", "membership: promotion"];
        assert_eq!(
            check_changes(1, &three_voters, &joint).unwrap(),
            change_names
        );
        assert_eq!(
            check_changes(1, &joint, &with_replaced_voter),
            Ok(Vec::new())
        );
    }

    #[test]
    fn adding_and_removing_learners_is_accepted() {
        let without_learner = configuration(&[1], &[], &[]);
        let with_learner = configuration(&[1], &[], &[2]);
        assert_eq!(
            check_changes(1, &without_learner, &with_learner).unwrap(),
            ["membership: learner added"]
        );
        assert_eq!(
            check_changes(1, &with_learner, &without_learner).unwrap(),
            ["membership: learner removed"]
        );
    }
}
