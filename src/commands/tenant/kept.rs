//! [`Shelf`]: what the host keeps of the tenants of one name, outside their namespace. See `src/docs/deleted-tenants.md`.

pub mod images;
pub mod keepsake;
pub mod places;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use kagero_apply::Api;
use kagero_resource::kept_tenants::{self, LABEL, Marker, NAMESPACE};
use kagero_resource::{Deletion, Precondition, Verb};
use serde_json::{Value, json};

use crate::objects::{CONFIG_MAPS, NAMESPACES, Objects, SECRETS, VOLUMES};
use crate::record::Name;
use crate::{digest, name_of, text};

/// With so many deleted tenants of one name, no namesake is founded. Their markers share a ConfigMap.
const DELETED_MAX: usize = 100;
/// The annotation of a volume that is retained only for its tenant's return.
const RETAINED: &str = "kagero.dev/retained-for-tenant";
const POLICY: &str = "persistentVolumeReclaimPolicy";

pub struct Shelf<'a> {
    pub name: &'a Name,
    pub objects: Objects<'a>,
    pub markers: BTreeMap<String, Marker>,
}

fn objects(api: &dyn Api) -> Objects<'_> {
    Objects {
        api,
        namespace: NAMESPACE.to_owned(),
    }
}

fn markers_of(config_map: &Value) -> anyhow::Result<BTreeMap<String, Marker>> {
    kept_tenants::of(config_map).with_context(|| {
        format!(
            "cannot read the ConfigMap {NAMESPACE}/{}: restore it from the host's backup",
            name_of(config_map)
        )
    })
}

/// The ConfigMaps with markers. Each has the name of its tenants.
pub async fn list(api: &dyn Api) -> anyhow::Result<Vec<Value>> {
    let mut all = objects(api).list(CONFIG_MAPS).await?;
    all.retain(|it| it["metadata"]["labels"][LABEL].is_string());
    Ok(all)
}

/// The name, id and marker of every deleted tenant.
pub async fn all_deleted(api: &dyn Api) -> anyhow::Result<Vec<(String, String, Marker)>> {
    let mut all = Vec::new();
    for config_map in list(api).await? {
        let markers = markers_of(&config_map)?.into_iter();
        let deleted = markers.filter(|(_, it)| it.deleted_at.is_some());
        all.extend(deleted.map(|(id, it)| (name_of(&config_map).to_owned(), id, it)));
    }
    all.sort_by(|a, b| (&a.0, a.2.deleted_at).cmp(&(&b.0, b.2.deleted_at)));
    Ok(all)
}

pub fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

/// The id of the marker that begins with this object.
pub fn new_id(object: &Value) -> String {
    digest(&json!(uid(object)))[..8].to_owned()
}

/// A marker's time, for people.
pub fn date(time: Option<Timestamp>) -> String {
    let time = time.unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

impl<'a> Shelf<'a> {
    pub async fn read(api: &'a dyn Api, name: &'a Name) -> anyhow::Result<Self> {
        let objects = objects(api);
        let config_map = objects.get(CONFIG_MAPS, name.as_str()).await?;
        Ok(Self {
            name,
            objects,
            markers: markers_of(&config_map.unwrap_or_default())?,
        })
    }

    /// The oldest first.
    pub fn deleted(&self) -> Vec<(&String, &Marker)> {
        let all = self.markers.iter();
        let mut deleted: Vec<_> = all.filter(|it| it.1.deleted_at.is_some()).collect();
        deleted.sort_by_key(|it| it.1.deleted_at);
        deleted
    }

    /// The tenant that lives in this namespace, has lived in it, or returns to it.
    pub fn of_namespace(&self, namespace: &Value) -> Option<(&String, &Marker)> {
        let mut all = self.markers.iter();
        all.find(|it| !it.1.namespace_uid.is_empty() && it.1.namespace_uid == uid(namespace))
    }

    /// Fails if one more tenant of this name could not be kept after its deletion.
    pub fn check_room(&self) -> anyhow::Result<()> {
        let name = self.name;
        ensure!(
            self.markers.len() < DELETED_MAX,
            "the host keeps {} deleted tenants {name}, and has no room for another. Choose another name, or erase them with `kagero tenant forget {name}`; --id names one of `kagero tenant list --deleted`",
            self.markers.len()
        );
        Ok(())
    }

    pub fn cluster(&self) -> Objects<'a> {
        Objects::of_cluster(self.objects.api)
    }

    /// Makes sure that there is a namespace to write to.
    pub async fn open(&self) -> anyhow::Result<()> {
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
        Ok(self.cluster().ensure(NAMESPACES, namespace).await?)
    }

    pub async fn put(&mut self, id: &str, marker: Marker) -> anyhow::Result<()> {
        let (name, data) = (self.name.as_str(), json!({id: json!(marker).to_string()}));
        let patch = json!({"data": data});
        match self.objects.merge(CONFIG_MAPS, name, patch).await {
            Err(status) if status.code == 404 => {
                self.open().await?;
                let metadata = json!({"name": name, "labels": {LABEL: name}});
                let new = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
                self.objects.create(CONFIG_MAPS, new).await?
            }
            written => written?,
        };
        self.markers.insert(id.to_owned(), marker);
        Ok(())
    }

    /// Stores that a tenant is deleted.
    pub async fn mark_deleted(
        &mut self,
        id: &str,
        mut marker: Marker,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        if !marker.images.is_empty() {
            let copy = self.read_keepsake(id).await?.unwrap_or_default();
            images::hold(self.objects.api, &copy.images).await?;
        }
        marker.deleted_at = Some(now.as_second());
        self.put(id, marker).await
    }

    /// Erases a tenant's disks, its secret and its marker.
    pub async fn forget(&mut self, id: &str) -> anyhow::Result<()> {
        let Some(marker) = self.markers.get(id).cloned() else {
            return Ok(());
        };
        for volume in marker.volumes.values() {
            self.release(id, volume).await?;
        }
        let copies = marker.secrets.keys().map(|it| self.secret_name(id, it));
        for copy in copies.chain([self.keepsake_name(id)]) {
            self.remove_secret(&copy).await?;
        }
        images::release(self, id, &marker.images).await?;
        let (name, patch) = (self.name.as_str(), json!({"data": {id: null}}));
        let rest = self.objects.merge(CONFIG_MAPS, name, patch).await?;
        self.markers = markers_of(&rest)?;
        if !self.markers.is_empty() {
            return Ok(());
        }
        let deletion = Deletion {
            precondition: Precondition {
                uid: None,
                resource_version: Some(text(&rest["metadata"]["resourceVersion"]).to_owned()),
            },
            ..Deletion::default()
        };
        let verb = Verb::Delete(deletion);
        match self.objects.write(CONFIG_MAPS, Some(name), verb).await {
            // It is gone, or has got another marker.
            Err(status) if !matches!(status.code, 404 | 409) => Err(status.into()),
            _ => Ok(()),
        }
    }

    async fn remove_secret(&self, name: &str) -> anyhow::Result<()> {
        if let Some(secret) = self.objects.get(SECRETS, name).await? {
            self.objects.delete(SECRETS, &secret).await?;
        }
        Ok(())
    }

    /// Makes a volume outlive its claim.
    async fn retain(&self, volume: &str) -> anyhow::Result<()> {
        let stored = self.cluster().get(VOLUMES, volume).await?;
        if stored.is_some_and(|it| it["spec"][POLICY] == "Delete") {
            let patch = json!({"metadata": {"annotations": {RETAINED: self.name.as_str()}}, "spec": {POLICY: "Retain"}});
            self.cluster().merge(VOLUMES, volume, patch).await?;
        }
        Ok(())
    }

    /// Lets a claim take the volume of its deleted namesake, if the marker has that. The claim must exist first: any
    /// tenant of this name would bind a volume that is free.
    pub async fn hand_over(&self, namespace: &Value, claim: &Value) -> anyhow::Result<()> {
        let name = text(&claim["spec"]["volumeName"]);
        let marker = self.of_namespace(namespace);
        if marker
            .and_then(|it| it.1.volumes.get(name_of(claim)))
            .is_none_or(|it| it != name)
        {
            return Ok(());
        }
        let volume = self.cluster().get(VOLUMES, name).await?.unwrap_or_default();
        let owner = &volume["spec"]["claimRef"];
        if owner["name"] == name_of(claim)
            && owner["uid"].as_str().is_some_and(|it| it != uid(claim))
        {
            let free = json!({"spec": {"claimRef": {"uid": null, "resourceVersion": null}}});
            self.cluster().merge(VOLUMES, name, free).await?;
        }
        Ok(())
    }

    /// Undoes [`Self::retain`] for the tenant `id`, which erases a volume without a claim.
    pub async fn release(&self, id: &str, volume: &str) -> anyhow::Result<()> {
        let mut others = self.markers.iter().filter(|it| it.0 != id);
        if others.any(|it| it.1.volumes.values().any(|own| own == volume)) {
            return Ok(());
        }
        let stored = self.cluster().get(VOLUMES, volume).await?;
        // Somebody may have given it to a claim of their own.
        let is_ours = |it: Value| {
            it["metadata"]["annotations"][RETAINED] == self.name.as_str()
                && it["spec"]["claimRef"]["namespace"] == self.name.namespace()
        };
        if stored.is_some_and(is_ours) {
            let patch =
                json!({"metadata": {"annotations": {RETAINED: null}}, "spec": {POLICY: "Delete"}});
            self.cluster().merge(VOLUMES, volume, patch).await?;
        }
        Ok(())
    }
}
