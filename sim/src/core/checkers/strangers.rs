//! A peer must ignore foreign messages: it must not change its state or answer. A message is foreign if it comes from
//! another cluster or from another epoch (a generation of the cluster), or if it is addressed to another peer.

use kagero_raft::Role;

use super::{CauseKind, Step, Verdict, ensure};

/// Checks the effect of a foreign message.
pub fn check(step: &Step<'_>) -> Verdict {
    if !matches!(step.cause.kind, CauseKind::Foreign) {
        return Ok(());
    }
    let (raft, before, log) = (step.raft, &step.before, step.raft.log());
    let is_unchanged = raft.term() == before.term
        && raft.role() == before.role
        && raft.leader() == before.leader
        && log.last() == before.last
        && log.commit() == before.commit
        && step.written.replaced.is_none()
        && step.ready.restore.is_none();
    // A leader may send messages in any step, because a retransmission may be due.
    let has_sent_no_answer = before.role == Role::Leader || step.ready.messages.is_empty();
    ensure(is_unchanged && has_sent_no_answer, || {
        format!("n{} heeded a message that is not for it", step.peer.0)
    })
}

#[cfg(test)]
mod tests {
    use kagero_raft::Message;

    use super::super::fixtures::{TestStep, new_voter, violation_text};
    use super::*;

    fn foreign_step() -> TestStep {
        let mut test_step = TestStep::of(new_voter(1, &[1, 2, 3]));
        test_step.cause.kind = CauseKind::Foreign;
        test_step
    }

    #[test]
    fn ignoring_a_foreign_message_is_accepted() {
        assert_eq!(check(&foreign_step().step()), Ok(()));
    }

    #[test]
    fn changing_state_or_answering_after_a_foreign_message_is_refused() {
        let mut changing_step = foreign_step();
        // With a different term before the step, the step seems to have changed the term.
        changing_step.before.term = 0;
        assert!(violation_text(check(&changing_step.step())).contains("n1 heeded"));
        let mut answering_step = TestStep::sent(new_voter(1, &[1, 2, 3]), 2, Message::TimeoutNow);
        assert_eq!(
            check(&answering_step.step()),
            Ok(()),
            "a peer may answer a message that is not foreign"
        );
        answering_step.cause.kind = CauseKind::Foreign;
        assert!(violation_text(check(&answering_step.step())).contains("n1 heeded"));
    }
}
