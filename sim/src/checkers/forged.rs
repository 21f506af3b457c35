//! A worker cannot change another node's pod. `world/edges/forger.rs` sends forged pod statuses and Events, and the
//! cluster must never store them.

use kagero::store::View;

use crate::world::edges::FORGED;

/// The leader stored data that a worker forged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} contains data that a worker forged for another node's pod")]
pub struct ForgeryStored(String);

/// Checks the objects that have changed between two states.
pub fn check(before: &View, after: &View) -> Result<(), ForgeryStored> {
    for (key, record) in after.changes_since(before) {
        if record.is_some_and(|record| String::from_utf8_lossy(&record.value).contains(FORGED)) {
            return Err(ForgeryStored(key.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kagero::store::{Command, Operation, ProposalId, Store, Transaction};

    use super::*;

    #[test]
    fn a_forged_status_is_found() {
        let mut store = Store::new();
        let empty = store.view();
        let mut put = |sequence, reason: &str| {
            let key = "pods/default/web".to_owned();
            let value = format!(r#"{{"status":{{"reason":"{reason}"}}}}"#).into();
            store.apply(&Command {
                id: ProposalId {
                    origin: 1,
                    sequence,
                },
                time_ms: 0,
                transaction: Transaction {
                    compare: Vec::new(),
                    operations: vec![Operation::Put { key, value }],
                },
            });
            check(&empty, &store.view())
        };
        assert_eq!(put(1, "Evicted"), Ok(()));
        assert_eq!(
            put(2, FORGED),
            Err(ForgeryStored("pods/default/web".to_owned()))
        );
    }
}
