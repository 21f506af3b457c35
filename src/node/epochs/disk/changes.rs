//! Decides how urgently a change of the state must reach the disk, and whether it is worth a snapshot in the object store.

use kagero_replica::disk_link::{has_derived_status, is_bookkeeping};
use kagero_store::{Event, Record, View};
use serde_json::Value;

const VOLUMES: &str = "persistentvolumes/";

/// How soon a write is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Nothing has changed, apart from derived status and bookkeeping.
    #[default]
    None,
    /// With the next periodic write.
    Later,
    /// At once: a volume was made, moved or removed, and a copy without that would not match the folders on the disks.
    Now,
}

/// The urgency after the changes from `earlier` to `view`, if it was `known` before them. Compares only the objects that
/// could raise it.
pub(super) async fn urgency(mut known: Urgency, earlier: &View, view: &View) -> Urgency {
    let prefix = if known == Urgency::None { "" } else { VOLUMES };
    for (key, record) in view.changes_under(prefix, earlier) {
        let at_most = match key {
            _ if is_bookkeeping(key) => continue,
            _ if key.starts_with(VOLUMES) => Urgency::Now,
            _ => Urgency::Later,
        };
        if at_most > known {
            if !is_same_but_for_status(key, earlier.get(key), record) {
                known = at_most;
            }
            // All pods' status may have changed.
            tokio::task::yield_now().await;
        }
    }
    known
}

/// Whether any change from `earlier` to `view` must be saved.
pub async fn any_counts(earlier: &View, view: &View) -> bool {
    urgency(Urgency::None, earlier, view).await > Urgency::None
}

/// Whether a change must be saved at all.
pub(crate) fn counts(change: &Event) -> bool {
    !is_bookkeeping(&change.key)
        && !is_same_but_for_status(
            &change.key,
            change.previous.as_ref(),
            change.current.as_ref(),
        )
}

/// Whether two versions of an object differ at most in a status that the cluster can work out again.
fn is_same_but_for_status(key: &str, earlier: Option<&Record>, current: Option<&Record>) -> bool {
    let without_status = |record: Option<&Record>| {
        let mut object: Value = serde_json::from_slice(&record?.value).ok()?;
        object.as_object_mut()?.remove("status");
        let metadata = object.get_mut("metadata")?.as_object_mut()?;
        metadata.remove("managedFields");
        metadata.remove("resourceVersion");
        Some(object)
    };
    has_derived_status(key)
        && without_status(earlier).is_some_and(|earlier| Some(earlier) == without_status(current))
}
