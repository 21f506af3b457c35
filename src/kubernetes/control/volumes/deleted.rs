//! Remembers which PersistentVolumeClaims ("claims") were deleted on purpose, if they may have left a folder or backups.
//! A new claim of the same name does not wait for those. If the memory is lost, it asks.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kagero_records::backups::STATE_NAMESPACE;
use kagero_resource::cache::Partial;
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey, PatchType, Request, ResourceName, Verb};
use kagero_store::View;
use serde::Deserialize;
use serde_json::{Value, json};

use super::WRITER;

/// The ConfigMap in [`STATE_NAMESPACE`].
const NAME: &str = "kagero-deleted-claims";
/// Bounds its size to about 30 kB. The oldest go first.
const CLAIMS_MAX: usize = 500;

/// The content of the ConfigMap.
#[derive(Default, Deserialize)]
pub(super) struct DeletedClaims {
    /// When each was deleted, by its UID.
    #[serde(default)]
    data: BTreeMap<String, String>,
}

/// Whether the claim with this UID was deleted on purpose.
pub fn was_deleted(view: &View, uid: &str) -> bool {
    let stored = view.get(&format!("configmaps/{STATE_NAMESPACE}/{NAME}"));
    DeletedClaims::parse(stored.map(|stored| &*stored.value)).has(uid)
}

fn config_maps() -> ResourceName {
    ResourceName::new("", "v1", "configmaps")
}

fn patch(data: &Value) -> Request {
    let verb = Verb::Patch(PatchType::Merge, json!({ "data": data }));
    WRITER.request(config_maps(), STATE_NAMESPACE, Some(NAME), verb)
}

impl DeletedClaims {
    fn parse(json: Option<&[u8]>) -> Self {
        json.and_then(|json| serde_json::from_slice(json).ok())
            .unwrap_or_default()
    }

    fn stored(cache: &Cache) -> Option<&[u8]> {
        let stored = cache.get::<Partial<ConfigMap>>(&ObjectKey::new(STATE_NAMESPACE, NAME))?;
        Some(stored.json())
    }

    pub(super) fn of(cache: &Cache) -> Self {
        Self::parse(Self::stored(cache))
    }

    pub(super) fn has(&self, uid: &str) -> bool {
        self.data.contains_key(uid)
    }

    /// The requests that add a claim. They do not conflict with those for another claim.
    pub(super) fn add(cache: &Cache, uid: &str, now: Timestamp) -> Vec<Request> {
        let mut by_age = Vec::from_iter(Self::of(cache).data);
        by_age.sort_by(|(_, one), (_, other)| other.cmp(one));
        let mut data = json!({});
        for (oldest, _) in by_age.iter().skip(CLAIMS_MAX - 1) {
            data[oldest] = Value::Null;
        }
        data[uid] = json!(time::text(now));
        let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}});
        let create = Self::stored(cache)
            .is_none()
            .then(|| WRITER.create(config_maps(), STATE_NAMESPACE, empty));
        create.into_iter().chain([patch(&data)]).collect()
    }

    /// The request that removes a claim, which a restore has brought back with its UID. `None` if it is not listed.
    pub(super) fn remove(cache: &Cache, uid: &str) -> Option<Request> {
        Self::of(cache).has(uid).then(|| patch(&json!({uid: null})))
    }
}
