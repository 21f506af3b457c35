//! Tracks the callers that wait for their log entries to be applied. A caller gets an error if another leader overwrites
//! the caller's entry.

use std::collections::BTreeMap;

use kagero_protocol::commit::ProposeError;
use kagero_raft::{Index, Term};
use kagero_store::Outcome;
use tokio::sync::oneshot;

/// Why a proposal has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoOutcome {
    /// An entry of another term was applied at the proposal's index, so the proposal was certainly not executed.
    Replaced,
    /// A snapshot that includes the proposal's index was installed, so the proposal may have been executed.
    Unknown,
}

type ReplySender = oneshot::Sender<Result<Outcome, ProposeError>>;

/// Waiting callers by log index. Invariant: every index is higher than the applied index.
#[derive(Default)]
pub(super) struct PendingProposals {
    /// For each index, the term in which the entry was proposed, and the channel to the caller.
    waiting: BTreeMap<Index, (Term, ReplySender)>,
}

impl PendingProposals {
    /// Registers a caller that waits for the entry with this index and term.
    pub(super) fn wait(&mut self, index: Index, term: Term, answer: ReplySender) {
        if let Some((_, older_caller)) = self.waiting.insert(index, (term, answer)) {
            // This peer has written the same index again in a later term, so the older entry was never committed.
            let _ = older_caller.send(Err(NoOutcome::Replaced.into()));
        }
    }

    /// Answers the caller that waits for this applied entry, if there is one. `outcome` is `None` for entries that are
    /// not commands.
    pub(super) fn on_applied(&mut self, index: Index, term: Term, outcome: Option<Outcome>) {
        let Some((expected_term, answer)) = self.waiting.remove(&index) else {
            return;
        };
        let result = match outcome {
            Some(outcome) if expected_term == term => Ok(outcome),
            _ => Err(NoOutcome::Replaced.into()),
        };
        // The caller may have given up.
        let _ = answer.send(result);
    }

    /// Fails the callers of all entries up to and including `index`, because a snapshot has replaced these entries.
    pub(super) fn on_snapshot_installed(&mut self, index: Index) {
        let later = self.waiting.split_off(&(index + 1));
        for (_, (_, answer)) in std::mem::replace(&mut self.waiting, later) {
            let _ = answer.send(Err(NoOutcome::Unknown.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_waiting_caller(
        pending: &mut PendingProposals,
        index: Index,
        term: Term,
    ) -> oneshot::Receiver<Result<Outcome, ProposeError>> {
        let (answer, receiver) = oneshot::channel();
        pending.wait(index, term, answer);
        receiver
    }

    #[test]
    fn a_caller_gets_the_outcome_if_the_applied_entry_has_the_expected_term() {
        let mut pending = PendingProposals::default();
        let mut receiver = add_waiting_caller(&mut pending, 5, 2);
        pending.on_applied(4, 2, None);
        pending.on_applied(5, 2, Some(Outcome::Committed { revision: 9 }));
        assert_eq!(
            receiver.try_recv(),
            Ok(Ok(Outcome::Committed { revision: 9 }))
        );
    }

    #[test]
    fn a_caller_gets_an_error_if_the_applied_entry_has_another_term() {
        let mut pending = PendingProposals::default();
        let mut receiver = add_waiting_caller(&mut pending, 5, 2);
        pending.on_applied(5, 3, Some(Outcome::Committed { revision: 9 }));
        assert_eq!(receiver.try_recv(), Ok(Err(ProposeError::Replaced)));
    }

    #[test]
    fn a_snapshot_fails_the_callers_up_to_its_index_and_later_callers_keep_waiting() {
        let mut pending = PendingProposals::default();
        let (mut early, mut late) = (
            add_waiting_caller(&mut pending, 5, 2),
            add_waiting_caller(&mut pending, 9, 2),
        );
        pending.on_snapshot_installed(7);
        assert_eq!(early.try_recv(), Ok(Err(ProposeError::Unknown)));
        assert!(late.try_recv().is_err());
    }
}
