//! A leader commits only entries that a quorum of the valid configuration has, and only together with an entry of its
//! own term (dissertation 3.6.2, 4.3). The log of a dead peer, as it was at its death, counts.

use kagero::raft::{Configuration, Index, Role, Term};

use super::{Step, Verdict, ensure, is_quorum};
use crate::core::history::History;

/// Checks a leader whose commit index rose.
pub fn check(step: &Step<'_>, history: &History) -> Verdict {
    let (log, before) = (step.raft.log(), &step.before);
    let commit = log.commit();
    let leads = step.raft.role() == Role::Leader || step.before.role == Role::Leader;
    let same_term = step.raft.term() == before.term || step.was_elected();
    if !leads || !same_term || commit == before.commit {
        return Ok(());
    }
    let term = |index: Index| {
        let held = history.held(step.peer)?;
        held.term(index)
    };
    ensure(term(commit) == Some(step.raft.term()), || {
        format!(
            "n{} leads term {} and committed {commit} of term {:?}",
            step.peer.0,
            step.raft.term(),
            term(commit)
        )
    })?;
    // The newest configuration from before the step decides for entries up to its own index. For later entries, a
    // configuration that became valid within the step may decide.
    let old = history.configuration_before(before);
    let (at, _) = before.configuration;
    let by_old = commit.min(at);
    if by_old > before.commit {
        judge(step, history, (by_old, term(by_old)), &[old])?;
    }
    if commit > at {
        judge(
            step,
            history,
            (commit, term(commit)),
            &[old, log.configuration()],
        )?;
    }
    Ok(())
}

fn judge(
    step: &Step<'_>,
    history: &History,
    (index, term): (Index, Option<Term>),
    configurations: &[&Configuration],
) -> Verdict {
    let Some(term) = term else {
        return Ok(());
    };
    let holds = |peer| {
        let held = history.held(peer);
        held.is_some_and(|held| held.has(index, term))
    };
    let committed = configurations.iter().any(|c| is_quorum(c, holds));
    ensure(committed, || {
        format!(
            "n{} committed {index}@{term}, which no quorum holds",
            step.peer.0
        )
    })
}

#[cfg(test)]
mod tests {
    use kagero::raft::Message;
    use kagero::raft::{BOOTSTRAP_INDEX, Raft};

    use super::super::fixtures::{
        TestStep, deliver, entry, follower, history_with, leader, refusal,
    };
    use super::*;

    /// n1 leads term 2 and has committed its first entry.
    fn committed() -> TestStep {
        let mut raft = leader(1, &[1, 2, 3]);
        let held = Message::Appended {
            matched: 2,
            round: 0,
        };
        deliver(&mut raft, 2, 2, held);
        assert_eq!(raft.log().commit(), 2);
        let mut made = TestStep::of(raft);
        made.before.commit = BOOTSTRAP_INDEX;
        made
    }

    /// A peer with one entry of this term.
    fn holds(id: u64, term: Term) -> Raft {
        follower(id, &[entry(2, term, "a")], 1)
    }

    #[test]
    fn entry_on_a_quorum_may_be_committed() {
        let made = committed();
        let history = history_with(&[1, 2, 3], &[&made.raft, &holds(3, 2)]);
        assert_eq!(check(&made.step(), &history), Ok(()));
    }

    #[test]
    fn commit_without_quorum_is_refused() {
        let made = committed();
        // n2 has another entry at this index, n3 has none.
        let history = history_with(&[1, 2, 3], &[&made.raft, &holds(2, 3)]);
        let verdict = check(&made.step(), &history);
        assert!(refusal(verdict).contains("committed 2@2, which no quorum holds"));
    }

    #[test]
    fn an_earlier_terms_entry_is_not_counted() {
        let made = committed();
        // The leader's entry at this index is of an earlier term.
        let history = history_with(&[1, 2, 3], &[&holds(1, 1), &holds(2, 1)]);
        let verdict = check(&made.step(), &history);
        assert!(refusal(verdict).contains("leads term 2 and committed 2 of term Some(1)"));
    }
}
