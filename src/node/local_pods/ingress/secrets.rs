//! Finds the Secrets of Ingresses in the store.

use std::collections::BTreeSet;

pub use kagero_records::traffic::{named_secrets, store_key};
use kagero_replica::replica::StateUpdate;
use kagero_resource::ObjectKey;
use kagero_store::{Revision, View};

/// The revision at which a Secret last changed, or 0 if it does not exist.
pub(super) fn revision(view: &View, secret: &ObjectKey) -> Revision {
    let record = view.get(&store_key(secret));
    record.map_or(0, |record| record.mod_revision)
}

/// The Secrets that were written or deleted in an update. `None` if the update replaces the whole state, so that any
/// Secret may have changed.
pub(super) fn changed_secrets(state_update: &StateUpdate) -> Option<BTreeSet<ObjectKey>> {
    let keys = state_update.changes_under("secrets/")?;
    let names = keys.filter_map(|(key, _)| key.strip_prefix("secrets/")?.split_once('/'));
    let secrets = names.map(|(namespace, name)| ObjectKey::new(namespace, name));
    Some(secrets.collect())
}
