//! Finds the Secrets of Ingresses in the store.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::ObjectKey;
use kagero_store::{Revision, View};

use super::{annotations, passwords};
use crate::replica::StateUpdate;

/// The Secrets that a node needs in order to serve an Ingress: those with its certificates, and the one with its users.
pub fn named_secrets(ingress: &Ingress) -> BTreeSet<ObjectKey> {
    let namespace = ingress.metadata.namespace.clone().unwrap_or_default();
    let tls = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.tls.iter().flatten());
    let names = tls.filter_map(|tls| tls.secret_name.as_deref());
    let names = names.filter(|name| !name.is_empty());
    let mut secrets: BTreeSet<_> = names.map(|name| ObjectKey::new(&namespace, name)).collect();
    if let Some(basic_auth) = annotations::read(ingress.metadata.annotations.as_ref()).basic_auth {
        secrets.extend(passwords::secret_key(&(namespace, basic_auth)).ok());
    }
    secrets
}

/// The key of a Secret in the store.
pub(crate) fn store_key(secret: &ObjectKey) -> String {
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
    let keys = state_update.changes_under("secrets/")?;
    let names = keys.filter_map(|(key, _)| key.strip_prefix("secrets/")?.split_once('/'));
    let secrets = names.map(|(namespace, name)| ObjectKey::new(namespace, name));
    Some(secrets.collect())
}
