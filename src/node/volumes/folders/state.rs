//! [`State`]: the cluster's state, with this node's volumes and claims decoded.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::{FoundFolder, NAME_PREFIX};
use kagero_records::found_folders::Rank;
use kagero_replica::task_budget::spend;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{
    FOUND_FOR, annotation, class_name, folder_name_of, folder_node,
};
use kagero_store::{Record, View};
use memchr::memmem;
use serde::de::DeserializeOwned;

const VOLUMES_PREFIX: &str = "persistentvolumes//";
const CLAIMS_PREFIX: &str = "persistentvolumeclaims/";
const CLASSES_PREFIX: &str = "storageclasses.storage.k8s.io//";

/// Decoded objects, by their store key.
type Decoded<T> = Rc<BTreeMap<String, Rc<T>>>;

/// One state of the cluster. Cheap to clone.
///
/// Invariant: `volumes` and `claims` are the objects of `view` that contain this node's name.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) view: View,
    pub(crate) volumes: Decoded<PersistentVolume>,
    pub(crate) claims: Decoded<PersistentVolumeClaim>,
}

/// The store key of a volume.
pub(crate) fn volume_key(name: &str) -> String {
    format!("{VOLUMES_PREFIX}{name}")
}

/// The store key of a claim.
pub(crate) fn claim_key(claim: &ObjectKey) -> String {
    format!("{CLAIMS_PREFIX}{}/{}", claim.namespace, claim.name)
}

/// The namespace and the name of an object.
pub fn key_of(meta: &ObjectMeta) -> ObjectKey {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    ObjectKey::new(text(&meta.namespace), text(&meta.name))
}

/// The claim that a volume belongs to.
pub(crate) fn claim_of(volume: &PersistentVolume) -> Option<ObjectMeta> {
    let claim_ref = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(ObjectMeta {
        namespace: claim_ref.namespace.clone(),
        name: claim_ref.name.clone(),
        uid: claim_ref.uid.clone(),
        ..ObjectMeta::default()
    })
}

impl State {
    /// Goes on to `view`. `earlier` is the previous state, or `None` if it is unknown. Returns whether a volume, a claim or a
    /// class may have changed.
    pub(crate) async fn advance(&mut self, node: &str, view: View, earlier: Option<&View>) -> bool {
        let prefixes = [VOLUMES_PREFIX, CLAIMS_PREFIX, CLASSES_PREFIX];
        let keys: Vec<&str> = if let Some(earlier) = earlier {
            let changes_under = |prefix| view.changes_under(prefix, earlier);
            let changes = prefixes.into_iter().flat_map(changes_under);
            changes.map(|(key, _)| key).collect()
        } else {
            (self.volumes, self.claims) = Default::default();
            let records = prefixes.into_iter().flat_map(|prefix| view.range(prefix));
            records.map(|(key, _)| key).collect()
        };
        self.view = view.clone();
        let quoted_name = format!("\"{node}\"");
        for &key in &keys {
            // Most objects belong to other nodes, and this check avoids decoding them.
            let is_own =
                |record: &Record| memmem::find(&record.value, quoted_name.as_bytes()).is_some();
            let is_own = view.get(key).is_some_and(is_own);
            if key.starts_with(VOLUMES_PREFIX) {
                let volume = if is_own { self.read(key).await } else { None };
                set(&mut self.volumes, key, volume);
            } else if key.starts_with(CLAIMS_PREFIX) {
                let claim = if is_own { self.read(key).await } else { None };
                set(&mut self.claims, key, claim);
            }
        }
        earlier.is_none() || !keys.is_empty()
    }

    /// Decodes an object, with its `resourceVersion` set for a conditional write. `None` if it is absent or unreadable.
    pub(crate) async fn read<T>(&self, key: &str) -> Option<Rc<T>>
    where
        T: DeserializeOwned + Metadata<Ty = ObjectMeta>,
    {
        let record = self.view.get(key)?;
        spend(record.value.len()).await;
        let mut object: T = serde_json::from_slice(&record.value).ok()?;
        let meta = object.metadata_mut();
        (meta.resource_version, meta.managed_fields) =
            (Some(record.mod_revision.to_string()), None);
        Some(Rc::new(object))
    }

    /// The claim with this name, on whichever node.
    pub(crate) async fn claim(&self, key: &ObjectKey) -> Option<Rc<PersistentVolumeClaim>> {
        let key = claim_key(key);
        match self.claims.get(&key) {
            Some(claim) => Some(claim.clone()),
            None => self.read(&key).await,
        }
    }

    /// The StorageClass of a claim.
    pub(crate) async fn class_of(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Result<Rc<StorageClass>, String> {
        let name = class_name(claim).unwrap_or_default();
        let class = self.read(&format!("{CLASSES_PREFIX}{name}")).await;
        class.ok_or_else(|| format!("storageclass.storage.k8s.io {name:?} not found"))
    }

    /// The found folders that any node has announced for claims with this name.
    pub(crate) async fn announced_folders(&self, claim: &ObjectKey) -> Vec<(FoundFolder, Rank)> {
        let (prefix, mut folders) = (volume_key(NAME_PREFIX), Vec::new());
        for (key, record) in self.view.range(&prefix) {
            if memmem::find(&record.value, claim.name.as_bytes()).is_some()
                && let Some(volume) = self.read::<PersistentVolume>(key).await
                && volume.metadata.deletion_timestamp.is_none()
            {
                let found = FoundFolder::of(&volume).filter(|found| found.claim == *claim);
                folders.extend(found.map(|found| (found, Rank::of(&volume))));
            }
        }
        folders
    }

    /// The folders of `node` that a volume names, even one that was made by hand. An announcement does not count.
    pub(crate) fn named_folders(&self, node: &str) -> BTreeSet<&str> {
        let volumes = self.volumes.values().filter(|volume| {
            folder_node(volume).is_none_or(|name| name == node)
                && annotation(&volume.metadata, FOUND_FOR).is_none()
        });
        volumes
            .filter_map(|volume| folder_name_of(volume))
            .collect()
    }
}

fn set<T>(objects: &mut Decoded<T>, key: &str, object: Option<Rc<T>>) {
    match object {
        Some(object) => drop(Rc::make_mut(objects).insert(key.to_owned(), object)),
        None if objects.contains_key(key) => drop(Rc::make_mut(objects).remove(key)),
        None => {}
    }
}
