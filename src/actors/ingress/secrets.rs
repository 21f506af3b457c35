//! Finds Secrets in the store.

use crate::resource::ObjectKey;
use crate::store::{Revision, View};

/// The key of a Secret in the store.
pub(super) fn store_key(secret: &ObjectKey) -> String {
    format!("secrets/{}/{}", secret.namespace, secret.name)
}

/// The revision at which a Secret last changed, or 0 if it does not exist.
pub(super) fn revision(view: &View, secret: &ObjectKey) -> Revision {
    let record = view.get(&store_key(secret));
    record.map_or(0, |record| record.mod_revision)
}
