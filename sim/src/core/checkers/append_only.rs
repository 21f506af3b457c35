//! Checks that a leader only appends to its log, and that no peer replaces entries that it knows to be committed
//! (Ongaro's Raft dissertation, section 3.5).

use super::{Step, Verdict, ensure};

/// Checks that a step (one input to one peer) did not lower the commit index, and replaced only entries that it may
/// replace.
pub fn check(step: &Step<'_>) -> Verdict {
    let (log, before) = (step.raft.log(), &step.before);
    let peer = step.peer.0;
    ensure(log.commit() >= before.commit, || {
        format!("n{peer}'s commit index went back")
    })?;
    let Some(first_replaced_index) = step.written.replaced else {
        return Ok(());
    };
    ensure(!step.remained_leader(), || {
        format!("n{peer} leads and replaced its entry {first_replaced_index}")
    })?;
    ensure(first_replaced_index > before.commit, || {
        format!(
            "n{peer} replaced entry {first_replaced_index}, although entries up to {} are committed",
            before.commit
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, entry, follower, leader, violation_text};
    use super::*;

    #[test]
    fn a_follower_may_replace_uncommitted_entries() {
        let mut test_step = TestStep::of(follower(1, &[entry(2, 2, "a"), entry(3, 3, "b")], 2));
        test_step.written.replaced = Some(3);
        assert_eq!(check(&test_step.step()), Ok(()));
        let appending_leader = TestStep::wrote(leader(1, &[1, 2, 3]));
        assert_eq!(check(&appending_leader.step()), Ok(()));
    }

    #[test]
    fn replacing_a_committed_entry_is_refused() {
        let mut test_step = TestStep::of(follower(1, &[entry(2, 2, "a"), entry(3, 3, "b")], 2));
        test_step.written.replaced = Some(2);
        assert!(
            violation_text(check(&test_step.step()))
                .contains("replaced entry 2, although entries up to 2 are committed")
        );
    }

    #[test]
    fn a_leader_that_replaces_entries_is_refused() {
        let mut test_step = TestStep::of(leader(1, &[1, 2, 3]));
        test_step.written.replaced = Some(2);
        assert!(violation_text(check(&test_step.step())).contains("leads and replaced"));
    }

    #[test]
    fn a_commit_index_that_goes_back_is_refused() {
        let mut test_step = TestStep::of(follower(1, &[entry(2, 2, "a")], 2));
        test_step.before.commit = 3;
        assert!(violation_text(check(&test_step.step())).contains("went back"));
    }
}
