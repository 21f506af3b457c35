//! [`Model`]: a simple version of the store, made of plain maps. Checkers compare the real store's answers with the
//! model's answers.

use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_store::{Command, Operation, Outcome, ProposalId, Revision, Transaction};

/// What the model stores for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision of the last change.
    pub mod_revision: Revision,
    /// How often the key was written since its creation.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

/// One change of one key.
#[derive(Clone, Debug)]
pub struct Change {
    /// The revision of the change.
    pub revision: Revision,
    /// The key.
    pub key: String,
    /// The row before the change; `None` if the key did not exist.
    pub previous: Option<Row>,
    /// The row after the change; `None` if the key was deleted.
    pub current: Option<Row>,
}

/// The state that the real store should have.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// All rows, by key.
    pub rows: BTreeMap<String, Row>,
    /// The global revision.
    pub revision: Revision,
    /// The outcome of each applied proposal. A repeated proposal gets the same outcome.
    outcomes: BTreeMap<ProposalId, Outcome>,
}

impl Model {
    /// Applies a command and returns its correct result. A repeated command changes nothing.
    pub fn apply(&mut self, command: &Command) -> (Outcome, Vec<Change>) {
        if let Some(first_outcome) = self.outcomes.get(&command.id) {
            return (first_outcome.clone(), Vec::new());
        }
        let (outcome, changes) = self.execute(&command.transaction);
        self.outcomes.insert(command.id, outcome.clone());
        (outcome, changes)
    }

    /// Whether this proposal was applied.
    pub fn has_applied(&self, id: ProposalId) -> bool {
        self.outcomes.contains_key(&id)
    }

    fn execute(&mut self, transaction: &Transaction) -> (Outcome, Vec<Change>) {
        // Each comparison requires a key to be at a certain revision. A missing key is at revision 0.
        for comparison in &transaction.compare {
            let actual = self
                .rows
                .get(&comparison.key)
                .map_or(0, |row| row.mod_revision);
            if actual != comparison.mod_revision {
                let key = comparison.key.clone();
                return (Outcome::Conflict { key, actual }, Vec::new());
            }
        }
        let next_revision = self.revision + 1;
        let mut changes = Vec::new();
        for operation in &transaction.operations {
            match operation {
                Operation::Put { key, value } => {
                    let old = self.rows.get(key).cloned();
                    let create_revision = old.as_ref().map(|row| row.create_revision);
                    let new = Row {
                        create_revision: create_revision.unwrap_or(next_revision),
                        mod_revision: next_revision,
                        version: old.as_ref().map_or(0, |row| row.version) + 1,
                        value: value.clone(),
                    };
                    self.rows.insert(key.clone(), new.clone());
                    changes.push(Change {
                        revision: next_revision,
                        key: key.clone(),
                        previous: old,
                        current: Some(new),
                    });
                }
                Operation::Delete { key } => {
                    if let Some(old) = self.rows.remove(key) {
                        changes.push(Change {
                            revision: next_revision,
                            key: key.clone(),
                            previous: Some(old),
                            current: None,
                        });
                    }
                }
            }
        }
        if !changes.is_empty() {
            self.revision = next_revision;
        }
        let revision = self.revision;
        (Outcome::Committed { revision }, changes)
    }
}
