//! Checks membership changes. Every quorum of a configuration must overlap every quorum of the next configuration. A
//! leader starts a change only after the previous change and an entry of its own term are committed (Ongaro's Raft
//! dissertation, sections 4.1 and 4.3, and his correction on the raft-dev list in 2015). The membership plan
//! (`plan_membership`, which chooses the changes) promotes only members that keep up with the leader's log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_raft::{Configuration, Index, PeerId, Role};

use super::{CauseKind, Step, Verdict, ensure, is_quorum};
use crate::core::history::History;

/// How long a peer must have been a member before its promotion; the same as `CAUGHT_UP_DELAY` in `src/consensus/raft/progress.rs`.
/// Runs that follow the membership plan have no clock faults, so the simulation's time can be compared with this delay.
const PROMOTION_DELAY: Duration = Duration::from_secs(1);

/// The checker. It remembers when each member was first seen in a configuration.
#[derive(Debug, Default)]
pub struct Configurations {
    members_since: BTreeMap<PeerId, Duration>,
}

impl Configurations {
    /// Checks configurations that a leader has just written.
    pub fn on_step(&mut self, step: &Step<'_>, history: &History) -> Verdict {
        let log = step.raft.log();
        if step.ready.restore.is_some() {
            let restored = log.configurations().next().map(|(_, restored)| restored);
            let expected = history.configuration_at(log.base());
            ensure(restored == Some(expected), || {
                format!("n{} restored and has another configuration", step.peer.0)
            })?;
        }
        let newest_configuration_index = log.configuration_index();
        // The author of a change need not be the leader any more: it steps down if the change removes it.
        let was_leader = step.before.role == Role::Leader && step.before.term == step.raft.term();
        let is_own_change = step.raft.role() == Role::Leader || was_leader;
        if !is_own_change || newest_configuration_index <= step.before.last {
            return Ok(());
        }
        let new = log.configuration();
        for member in new.members() {
            self.members_since.entry(member).or_insert(step.now);
        }
        // The log index and the content of the previous configuration.
        let mut previous = (
            step.before.configuration.0,
            history.configuration_before(&step.before),
        );
        // One step may write several configurations: with a single voter, a whole change can finish within the step.
        for (at, next) in log
            .configurations()
            .filter(|(at, _)| *at > step.before.last)
        {
            Self::check_successor(step, history, previous, (at, next))?;
            previous = (at, next);
        }
        if matches!(step.cause.kind, CauseKind::Plan) {
            self.check_promotions(step, history, new)?;
        }
        Ok(())
    }

    /// Checks that the configuration `new` may follow `old`.
    fn check_successor(
        step: &Step<'_>,
        history: &History,
        (old_index, old): (Index, &Configuration),
        (new_index, new): (Index, &Configuration),
    ) -> Verdict {
        let (peer, commit) = (step.peer.0, step.raft.log().commit());
        ensure(old_index <= commit, || {
            format!("n{peer}: two changes in flight, {old_index} and {new_index}")
        })?;
        let peer_log = history.peer_log(step.peer);
        let has_committed_in_term = peer_log.and_then(|peer_log| peer_log.term(commit))
            == Some(step.before.term)
            || step.was_elected();
        ensure(has_committed_in_term, || {
            format!("n{peer}: change {new_index} before an entry of its own term was committed")
        })?;
        ensure(quorums_overlap(old, new), || {
            format!("the quorums of {old_index} and {new_index} can miss each other")
        })
    }

    fn check_promotions(&self, step: &Step<'_>, history: &History, new: &Configuration) -> Verdict {
        let old = history.configuration_before(&step.before);
        for peer in new.voters.difference(&old.voters) {
            let since = self.members_since.get(peer);
            let membership_duration =
                since.map_or(Duration::ZERO, |at| step.now.saturating_sub(*at));
            // The peer may lack as many entries as the leader keeps, plus 64 entries for one append that is still in
            // flight.
            let last_index = history
                .peer_log(*peer)
                .map_or(0, crate::core::history::PeerLog::last);
            let missing_entries = step.before.commit.saturating_sub(last_index);
            ensure(membership_duration >= PROMOTION_DELAY, || {
                format!("n{} was promoted after {membership_duration:?}", peer.0)
            })?;
            ensure(
                missing_entries <= step.config.log_entries_kept as u64 + 64,
                || {
                    format!(
                        "n{} was promoted and lacks {missing_entries} entries",
                        peer.0
                    )
                },
            )?;
        }
        Ok(())
    }
}

/// Whether every quorum of one configuration shares a peer with every quorum of the other.
fn quorums_overlap(old: &Configuration, new: &Configuration) -> bool {
    let voter_sets = [&old.voters, &old.outgoing, &new.voters, &new.outgoing];
    let peers: BTreeSet<PeerId> = voter_sets.into_iter().flatten().copied().collect();
    let peers: Vec<PeerId> = peers.into_iter().collect();
    let position = |peer: PeerId| peers.binary_search(&peer).unwrap_or(peers.len());
    // Tries every split of the peers into two groups. `subset` has one bit for each peer.
    (0_u32..1 << peers.len()).all(|subset| {
        let is_in_subset = |peer| subset & (1 << position(peer)) != 0;
        !(is_quorum(old, is_in_subset) && is_quorum(new, |peer| !is_in_subset(peer)))
    })
}

#[cfg(test)]
mod tests {
    use kagero_raft::{Change, Input};

    use super::super::fixtures::{TestStep, history_with, leader, violation_text, voters};
    use super::*;

    /// n1, the only voter, has just added n2 as a learner.
    fn step_adding_learner() -> TestStep {
        let mut raft = leader(1, &[1]);
        let before = TestStep::of(raft.clone()).before;
        let change = Change::AddLearner(PeerId(2), bytes::Bytes::new());
        raft.step(Input::Reconfigure(0, change), Duration::from_secs(5));
        let mut test_step = TestStep::of(raft);
        test_step.before = before;
        assert!(test_step.raft.log().configuration_index() > before.last);
        test_step
    }

    #[test]
    fn a_change_is_accepted_if_the_previous_change_is_committed() {
        let test_step = step_adding_learner();
        let history = history_with(&[1], &[&test_step.raft]);
        let verdict = Configurations::default().on_step(&test_step.step(), &history);
        assert_eq!(verdict, Ok(()));
    }

    #[test]
    fn quorums_that_need_not_overlap_are_refused() {
        let test_step = step_adding_learner();
        let history = history_with(&[7, 8, 9], &[&test_step.raft]);
        let verdict = Configurations::default().on_step(&test_step.step(), &history);
        assert!(violation_text(verdict).contains("can miss each other"));
    }

    #[test]
    fn two_changes_in_flight_are_refused() {
        let mut test_step = step_adding_learner();
        test_step.before.configuration.0 = test_step.raft.log().commit() + 1;
        let history = history_with(&[1], &[&test_step.raft]);
        let verdict = Configurations::default().on_step(&test_step.step(), &history);
        assert!(violation_text(verdict).contains("two changes in flight"));
    }

    #[test]
    fn a_change_before_the_leader_commits_in_its_term_is_refused() {
        let mut test_step = step_adding_learner();
        (test_step.before.term, test_step.before.role) = (1, Role::Leader);
        let history = history_with(&[1], &[&test_step.raft]);
        let mut step = test_step.step();
        // n1 already led this term before the step. But according to `earlier_history`, n1 has not committed an entry
        // of this term.
        step.before.term = test_step.raft.term();
        let earlier_history = history_with(&[1], &[]);
        let verdict = Configurations::default().on_step(&step, &earlier_history);
        assert!(violation_text(verdict).contains("before an entry of its own term"));
        assert_eq!(
            Configurations::default().on_step(&step, &history),
            Ok(()),
            "a change is allowed once the leader has committed an entry of its own term"
        );
    }

    #[test]
    fn a_member_promoted_too_soon_is_refused() {
        let mut test_step = step_adding_learner();
        test_step.cause.kind = CauseKind::Plan;
        let history = history_with(&[1], &[&test_step.raft]);
        let mut checker = Configurations::default();
        checker.members_since.insert(PeerId(2), test_step.now);
        let two_voters = voters(&[1, 2]);
        let verdict = checker.check_promotions(&test_step.step(), &history, &two_voters);
        assert!(violation_text(verdict).contains("n2 was promoted after 0ns"));
        let since = test_step.now.saturating_sub(PROMOTION_DELAY);
        checker.members_since.insert(PeerId(2), since);
        let verdict = checker.check_promotions(&test_step.step(), &history, &two_voters);
        assert_eq!(verdict, Ok(()));
    }

    #[test]
    fn quorums_overlap_only_if_they_always_share_a_peer() {
        assert!(quorums_overlap(&voters(&[1, 2, 3]), &voters(&[1, 2, 3, 4])));
        assert!(!quorums_overlap(&voters(&[1, 2, 3]), &voters(&[3, 4, 5])));
        let joint = Configuration {
            outgoing: voters(&[1, 2, 3]).voters,
            ..voters(&[3, 4, 5])
        };
        assert!(quorums_overlap(&voters(&[1, 2, 3]), &joint));
        assert!(quorums_overlap(&joint, &voters(&[3, 4, 5])));
    }
}
