//! A worker (a node that only runs pods) must not be able to change another node's pod. To test this,
//! `world/edges/forger.rs` makes a worker send forged pod statuses and Events. The cluster must never store
//! them.

use kagero_store::View;

use crate::world::edges::FORGED_REASON;

/// The leader stored data that a worker forged. The field is the key of the object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} contains data that a worker forged for another node's pod")]
pub struct ForgeryStored(String);

/// Checks that no object that changed between `before` and `after` contains forged data. Forged data can be recognized
/// because it always contains the text `FORGED_REASON`.
pub fn check(before: &View, after: &View) -> Result<(), ForgeryStored> {
    for (key, record) in after.changes_since(before) {
        if record
            .is_some_and(|record| String::from_utf8_lossy(&record.value).contains(FORGED_REASON))
        {
            return Err(ForgeryStored(key.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kagero_store::{Command, Operation, ProposalId, Store, Transaction};

    use super::*;

    #[test]
    fn a_forged_status_is_found() {
        let mut store = Store::new();
        let empty = store.view();
        let mut put_and_check = |sequence, reason: &str| {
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
        assert_eq!(put_and_check(1, "Evicted"), Ok(()));
        assert_eq!(
            put_and_check(2, FORGED_REASON),
            Err(ForgeryStored("pods/default/web".to_owned()))
        );
    }
}
