//! [`Marker`]: the host's note of a tenant that has served, which outlives the tenant. The crate `tenant` writes it.
//!
//! All markers of one name are in one ConfigMap of that name, each under its id. They hold nothing secret.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use kagero_store::View;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The namespace of the markers, and of the Secrets that they name.
pub const NAMESPACE: &str = "kagero-tenants";
/// The start of the markers' keys in the store.
pub const KEY_PREFIX: &str = "configmaps/kagero-tenants/";
/// The label of a ConfigMap with markers.
pub const LABEL: &str = "kagero.dev/kept-tenant";
/// How long a deleted tenant can return.
pub const KEPT_DAYS: i64 = 30;

/// What is kept of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Marker {
    /// That of the namespace in which the tenant lives, has lived, or returns.
    pub namespace_uid: String,
    /// That of its Tenant.
    pub tenant_uid: String,
    /// The last attempt of a command on that Tenant.
    pub attempt: String,
    /// In seconds since 1970; `None` while the tenant lives.
    pub deleted_at: Option<i64>,
    /// The `host:port` of its API.
    pub address: String,
    /// The URL of its own backups.
    pub snapshots: Option<String>,
    /// Its node ports.
    pub ports: BTreeSet<i64>,
    /// The PersistentVolume of each claim.
    pub volumes: BTreeMap<String, String>,
    /// The resource version of each Secret that has a copy.
    pub secrets: BTreeMap<String, String>,
    /// The pushed images that go with its namespace.
    pub images: BTreeSet<String>,
    /// The digest of the copy of its other objects.
    pub objects: String,
}

impl Marker {
    /// When the tenant was deleted.
    pub fn deleted(&self) -> Option<Timestamp> {
        Timestamp::from_second(self.deleted_at?).ok()
    }

    /// When a deleted tenant is forgotten.
    pub fn until(&self) -> Option<Timestamp> {
        let kept = SignedDuration::from_hours(24 * KEPT_DAYS);
        self.deleted()?.checked_add(kept).ok()
    }
}

/// The markers in a ConfigMap, by their ids.
pub fn of(config_map: &Value) -> serde_json::Result<BTreeMap<String, Marker>> {
    let is_own = config_map["metadata"]["labels"][LABEL].is_string();
    let data = config_map["data"].as_object().filter(|_| is_own);
    let parse = |text: &Value| serde_json::from_str(text.as_str().unwrap_or_default());
    data.into_iter()
        .flatten()
        .map(|(id, text)| Ok((id.clone(), parse(text)?)))
        .collect()
}

/// The tenant controller reports a ConfigMap that cannot be read.
fn deleted_in(stored: &[u8]) -> impl Iterator<Item = Marker> + use<> {
    let markers = serde_json::from_slice(stored).and_then(|it| of(&it));
    let markers = markers.unwrap_or_default().into_values();
    markers.filter(|it| it.deleted_at.is_some())
}

/// Whether a deleted tenant of this name can return.
pub fn has_deleted(view: &View, name: &str) -> bool {
    view.get(&format!("{KEY_PREFIX}{name}"))
        .is_some_and(|it| deleted_in(&it.value).next().is_some())
}

/// The node ports that the kubeconfigs and machines of deleted tenants name.
pub(crate) fn ports(view: &View) -> BTreeSet<i64> {
    view.range(KEY_PREFIX)
        .flat_map(|(_, record)| deleted_in(&record.value))
        .flat_map(|it| it.ports)
        .collect()
}
