//! Finds Secrets in the store.

use std::collections::BTreeSet;

use kagero_resource::ObjectKey;
use kagero_store::{Revision, View};

use crate::replica::StateUpdate;

/// The key of a Secret in the store.
pub(super) fn store_key(secret: &ObjectKey) -> String {
    format!("secrets/{}/{}", secret.namespace, secret.name)
}

/// The revision at which a Secret last changed, or 0 if it does not exist.
pub(super) fn revision(view: &View, secret: &ObjectKey) -> Revision {
    let record = view.get(&store_key(secret));
    record.map_or(0, |record| record.mod_revision)
}

/// The Secrets that were written or deleted in an update. `None` if the update replaces the whole state, so that any
/// Secret may have changed.
pub(super) fn changed_secrets(state_update: &StateUpdate) -> Option<BTreeSet<ObjectKey>> {
    let keys = state_update.changes()?.keys();
    let names = keys.filter_map(|key| key.strip_prefix("secrets/")?.split_once('/'));
    let secrets = names.map(|(namespace, name)| ObjectKey::new(namespace, name));
    Some(secrets.collect())
}
