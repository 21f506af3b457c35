//! Decides how urgently a change of the state needs a new copy on the disk.

use kagero_control::machines::{LEDGER_NAME, LEDGER_NAMESPACE};
use kagero_resource::kinds::registry;
use kagero_store::{Record, View};
use serde_json::Value;

/// What a running cluster writes by itself, and can write again after a restore.
const BOOKKEEPING: [(&str, &str); 2] = [("", "events"), ("coordination.k8s.io", "leases")];

fn key_prefix((group, plural): (&str, &str)) -> String {
    let kind = registry::find(group, "v1", plural).expect("these kinds are built in");
    kind.key_prefix(None)
}

/// How soon a copy is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Nothing has changed, apart from status and bookkeeping.
    #[default]
    None,
    /// With the next periodic copy.
    Later,
    /// At once: a volume was made, moved or removed, and a copy without that would not match the folders on the disks.
    Now,
}

/// The urgency after the changes from `earlier` to `view`, if it was `known` before them. Compares only the objects that
/// could raise it.
pub(super) async fn urgency(mut known: Urgency, earlier: &View, view: &View) -> Urgency {
    let ledger = format!("configmaps/{LEDGER_NAMESPACE}/{LEDGER_NAME}");
    let (bookkeeping, volumes) = (
        BOOKKEEPING.map(key_prefix),
        key_prefix(("", "persistentvolumes")),
    );
    let prefix = if known == Urgency::None { "" } else { &volumes };
    for (key, record) in view.changes_under(prefix, earlier) {
        let at_most = match key {
            _ if key == ledger || bookkeeping.iter().any(|kind| key.starts_with(kind)) => continue,
            _ if key.starts_with(&volumes) => Urgency::Now,
            _ => Urgency::Later,
        };
        if at_most > known {
            if !is_same_but_for_status(earlier.get(key), record) {
                known = at_most;
            }
            // All pods' status may have changed.
            tokio::task::yield_now().await;
        }
    }
    known
}

fn is_same_but_for_status(earlier: Option<&Record>, current: Option<&Record>) -> bool {
    let without_status = |record: Option<&Record>| {
        let mut object: Value = serde_json::from_slice(&record?.value).ok()?;
        object.as_object_mut()?.remove("status");
        let metadata = object.get_mut("metadata")?.as_object_mut()?;
        metadata.remove("managedFields");
        metadata.remove("resourceVersion");
        Some(object)
    };
    without_status(earlier).is_some_and(|earlier| Some(earlier) == without_status(current))
}
