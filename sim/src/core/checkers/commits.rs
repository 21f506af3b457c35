//! Checks that a leader commits an entry only if a quorum of the current configuration has the entry. The last entry
//! that the leader commits must be of its own term (Ongaro's Raft dissertation, sections 3.6.2 and 4.3). For a dead
//! peer, the checker uses the log that the peer had when it died.

use kagero_raft::{Configuration, Index, Role, Term};

use super::{Step, Verdict, ensure, is_quorum};
use crate::core::history::History;

/// Checks a leader whose commit index rose.
pub fn check(step: &Step<'_>, history: &History) -> Verdict {
    let (log, before) = (step.raft.log(), &step.before);
    let commit = log.commit();
    let is_or_was_leader = step.raft.role() == Role::Leader || step.before.role == Role::Leader;
    let is_same_term = step.raft.term() == before.term || step.was_elected();
    if !is_or_was_leader || !is_same_term || commit == before.commit {
        return Ok(());
    }
    let term_at = |index: Index| {
        let peer_log = history.peer_log(step.peer)?;
        peer_log.term(index)
    };
    ensure(term_at(commit) == Some(step.raft.term()), || {
        format!(
            "n{} leads term {} and committed {commit} of term {:?}",
            step.peer.0,
            step.raft.term(),
            term_at(commit)
        )
    })?;
    // The old configuration is the newest one before the step. Entries up to its log index need a quorum of the old
    // configuration. Later entries need a quorum of either the old configuration or the configuration after the step.
    let old_configuration = history.configuration_before(before);
    let (old_configuration_index, _) = before.configuration;
    let last_needing_old_quorum = commit.min(old_configuration_index);
    if last_needing_old_quorum > before.commit {
        check_quorum_has_entry(
            step,
            history,
            (last_needing_old_quorum, term_at(last_needing_old_quorum)),
            &[old_configuration],
        )?;
    }
    if commit > old_configuration_index {
        check_quorum_has_entry(
            step,
            history,
            (commit, term_at(commit)),
            &[old_configuration, log.configuration()],
        )?;
    }
    Ok(())
}

/// Checks that a quorum of at least one of `configurations` has the entry.
fn check_quorum_has_entry(
    step: &Step<'_>,
    history: &History,
    (index, term): (Index, Option<Term>),
    configurations: &[&Configuration],
) -> Verdict {
    let Some(term) = term else {
        return Ok(());
    };
    let has_entry = |peer| {
        let peer_log = history.peer_log(peer);
        peer_log.is_some_and(|peer_log| peer_log.has(index, term))
    };
    let quorum_has_entry = configurations.iter().any(|c| is_quorum(c, has_entry));
    ensure(quorum_has_entry, || {
        format!(
            "n{} committed {index}@{term}, which no quorum holds",
            step.peer.0
        )
    })
}

#[cfg(test)]
mod tests {
    use kagero_raft::Message;
    use kagero_raft::{BOOTSTRAP_INDEX, Raft};

    use super::super::fixtures::{
        TestStep, deliver, entry, follower, history_with, leader, violation_text,
    };
    use super::*;

    /// n1 leads term 2 and has committed its first entry.
    fn committing_step() -> TestStep {
        let mut raft = leader(1, &[1, 2, 3]);
        let append_reply = Message::Appended {
            matched: 2,
            round: 0,
        };
        let (from, term) = (2, 2);
        deliver(&mut raft, from, term, append_reply);
        assert_eq!(raft.log().commit(), 2);
        let mut test_step = TestStep::of(raft);
        test_step.before.commit = BOOTSTRAP_INDEX;
        test_step
    }

    /// A peer with one entry of this term.
    fn follower_with_entry_of_term(id: u64, term: Term) -> Raft {
        follower(id, &[entry(2, term, "a")], 1)
    }

    #[test]
    fn an_entry_that_a_quorum_has_may_be_committed() {
        let test_step = committing_step();
        let history = history_with(
            &[1, 2, 3],
            &[&test_step.raft, &follower_with_entry_of_term(3, 2)],
        );
        assert_eq!(check(&test_step.step(), &history), Ok(()));
    }

    #[test]
    fn commit_without_quorum_is_refused() {
        let test_step = committing_step();
        // At the committed index, n2 has an entry of another term, and n3 has no entry.
        let history = history_with(
            &[1, 2, 3],
            &[&test_step.raft, &follower_with_entry_of_term(2, 3)],
        );
        let verdict = check(&test_step.step(), &history);
        assert!(violation_text(verdict).contains("committed 2@2, which no quorum holds"));
    }

    #[test]
    fn committing_an_entry_of_an_earlier_term_is_refused() {
        let test_step = committing_step();
        // In this history, the leader's entry at the committed index is of term 1.
        let history = history_with(
            &[1, 2, 3],
            &[
                &follower_with_entry_of_term(1, 1),
                &follower_with_entry_of_term(2, 1),
            ],
        );
        let verdict = check(&test_step.step(), &history);
        assert!(violation_text(verdict).contains("leads term 2 and committed 2 of term Some(1)"));
    }
}
