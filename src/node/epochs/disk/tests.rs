//! Tests of which changes need a copy. `node/assembly/tests/reboots.rs` tests the files, with whole nodes.

use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use serde_json::{Value, json};

use super::changes::{Urgency, urgency};

async fn urgency_of(key: &str, before: Option<Value>, after: Option<Value>) -> Urgency {
    let mut store = Store::new();
    let mut sequence = 0;
    let mut set = |object: Option<Value>| {
        let key = key.to_owned();
        let operation = match object {
            Some(object) => Operation::Put {
                key,
                value: object.to_string().into(),
            },
            None => Operation::Delete { key },
        };
        sequence += 1;
        store.apply(&Command {
            id: ProposalId {
                origin: 1,
                sequence,
            },
            time_ms: 0,
            transaction: Transaction {
                compare: Vec::new(),
                operations: vec![operation],
            },
        });
        store.view()
    };
    let (earlier, view) = (set(before), set(after));
    urgency(Urgency::None, &earlier, &view).await
}

#[actix::test]
async fn status_and_bookkeeping_need_no_copy_and_volumes_need_one_at_once() {
    let object = |spec: u8, status: u8| {
        let metadata = json!({"name": "a", "managedFields": [{"time": status}]});
        Some(json!({"metadata": metadata, "spec": spec, "status": status}))
    };
    for (key, before, after, expected) in [
        ("pods/default/a", object(1, 1), object(1, 2), Urgency::None),
        ("pods/default/a", object(1, 1), object(2, 1), Urgency::Later),
        ("pods/default/a", None, object(1, 1), Urgency::Later),
        ("pods/default/a", object(1, 1), None, Urgency::Later),
        ("events/default/a", None, object(1, 1), Urgency::None),
        (
            "events.example.com/default/a",
            None,
            object(1, 1),
            Urgency::Later,
        ),
        (
            "configmaps/kube-system/kagero-machines",
            object(1, 1),
            object(2, 1),
            Urgency::None,
        ),
        (
            "persistentvolumes//a",
            object(1, 1),
            object(1, 2),
            Urgency::None,
        ),
        (
            "persistentvolumes//a",
            object(1, 1),
            object(2, 1),
            Urgency::Now,
        ),
        ("persistentvolumes//a", object(1, 1), None, Urgency::Now),
    ] {
        let what = format!("{key}: {before:?} to {after:?}");
        assert_eq!(urgency_of(key, before, after).await, expected, "{what}");
    }
}
