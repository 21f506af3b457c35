//! Checks that no acknowledged proposal is lost. The proposal must be committed at the index that the client was told,
//! and its effect must stay in the store. Applying the proposal again must change nothing.

use bytes::Bytes;
use kagero_raft::{Index, Payload, Term};
use kagero_store::{Command, ProposalId, Store};

use super::model::Model;
use super::{Verdict, ensure};
use crate::core::history::History;

/// All acknowledged proposals.
#[derive(Debug, Default)]
pub struct Acknowledged(Vec<Acknowledgement>);

#[derive(Debug)]
struct Acknowledgement {
    id: ProposalId,
    command: Bytes,
    index: Index,
    term: Term,
}

impl Acknowledged {
    /// Records that a command was acknowledged at this index and term. Fails if it is not committed there.
    pub fn acknowledge(
        &mut self,
        id: ProposalId,
        command: &Bytes,
        (index, term): (Index, Term),
        history: &History,
    ) -> Verdict {
        let committed_entry = history.committed_at(index).map(|c| &c.entry);
        let is_committed = committed_entry.is_some_and(|entry| {
            entry.term == term && entry.payload == Payload::Command(command.clone())
        });
        ensure(is_committed, || {
            format!(
                "{id:?} was acknowledged at {index}@{term} but is not committed at that position"
            )
        })?;
        let command = command.clone();
        self.0.push(Acknowledgement {
            id,
            command,
            index,
            term,
        });
        Ok(())
    }

    /// Checks all acknowledgements at the end of a run. `model` is a simple reference version of the store. `store` is
    /// the leader's store, and `applied_index` is the last index that the leader has applied.
    pub fn check(
        &self,
        model: &Model,
        history: &History,
        (applied_index, store): (Index, &Store),
    ) -> Verdict {
        let store_copy = Store::restore(&store.snapshot().encode());
        let mut store_copy =
            store_copy.map_err(|error| format!("cannot restore the leader's snapshot: {error}"))?;
        for Acknowledgement {
            id,
            command,
            index,
            term,
        } in &self.0
        {
            let committed_term = history.committed_at(*index).map(|c| c.entry.term);
            let is_applied =
                model.has_applied(*id) && committed_term == Some(*term) && *index <= applied_index;
            let command = Command::decode(command).map_err(|error| format!("{id:?}: {error}"))?;
            // A store that has already applied this command ignores the repetition, and so yields no events.
            let is_in_store = is_applied && store_copy.apply(&command).events.is_empty();
            ensure(is_in_store, || {
                format!("{id:?}, acknowledged at {index}@{term}, is lost")
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kagero_raft::Entry;
    use kagero_store::{Operation, Transaction};

    use super::super::fixtures::{history_with, violation_text};
    use super::*;

    const ID: ProposalId = ProposalId {
        origin: 1,
        sequence: 1,
    };

    fn command(value: &'static str) -> Command {
        let put = Operation::Put {
            key: "a".into(),
            value: Bytes::from_static(value.as_bytes()),
        };
        Command {
            id: ID,
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations: vec![put],
            },
        }
    }

    /// A history in which index 2 is committed with this value, in term 2.
    fn history_with_commit(value: &'static str) -> History {
        let mut history = history_with(&[1], &[]);
        let entry = Entry {
            index: 2,
            term: 2,
            payload: Payload::Command(command(value).encode()),
        };
        history.commit(&entry, 2);
        history
    }

    /// Acknowledges the write of "v" at index 2, in term 2.
    fn acknowledge_write(history: &History) -> (Acknowledged, Verdict) {
        let mut checker = Acknowledged::default();
        let verdict = checker.acknowledge(ID, &command("v").encode(), (2, 2), history);
        (checker, verdict)
    }

    fn model_and_store_after_write() -> (Model, Store) {
        let (mut model, mut store) = (Model::default(), Store::new());
        model.apply(&command("v"));
        store.apply(&command("v"));
        (model, store)
    }

    #[test]
    fn a_committed_write_that_stays_in_the_store_is_accepted() {
        let history = history_with_commit("v");
        let (checker, verdict) = acknowledge_write(&history);
        assert_eq!(verdict, Ok(()));
        let (model, store) = model_and_store_after_write();
        assert_eq!(checker.check(&model, &history, (2, &store)), Ok(()));
    }

    #[test]
    fn acknowledgement_without_commit_is_refused() {
        let (_, verdict) = acknowledge_write(&history_with(&[1], &[]));
        assert!(violation_text(verdict).contains("is not committed"));
        let (_, verdict) = acknowledge_write(&history_with_commit("another"));
        assert!(violation_text(verdict).contains("is not committed"));
    }

    #[test]
    fn write_missing_at_the_end_is_refused() {
        let history = history_with_commit("v");
        let (checker, _) = acknowledge_write(&history);
        let (model, store) = model_and_store_after_write();
        let missing_in_model = checker.check(&Model::default(), &history, (2, &store));
        assert!(violation_text(missing_in_model).contains("is lost"));
        let not_yet_applied = checker.check(&model, &history, (1, &store));
        assert!(violation_text(not_yet_applied).contains("is lost"));
        let missing_in_store = checker.check(&model, &history, (2, &Store::new()));
        assert!(violation_text(missing_in_store).contains("is lost"));
    }
}
