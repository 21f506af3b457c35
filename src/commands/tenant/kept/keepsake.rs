//! [`Keepsake`]: all that a tenant needs to return. The leader keeps it up to date while the tenant lives.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use kagero_protocol::push::namespace_of;
use kagero_records::tenants::ATTEMPT;
use kagero_resource::Verb;
use kagero_resource::kept_tenants::{LABEL, Marker, NAMESPACE};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::places::Place;
use super::{Shelf, images, new_id, uid};
use crate::network::{self, Ports};
use crate::objects::{CLAIMS, CONFIG_MAPS, NAMESPACES, POLICIES, SECRETS, SERVICES};
use crate::record::{RECORD, ROLE_LABEL, SECRET, Stored, keys_of, secret_data};
use crate::template::claim_name;
use crate::{digest, is_deleted, items, name_of, text};

/// The key of a [`Keepsake`] in its Secret.
const KEY: &str = "objects";

/// Objects without what the host has added to them. Each Secret has a copy of its own, because it may fill one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Keepsake {
    pub tenant: Value,
    pub namespace: Value,
    pub record: Value,
    pub services: Vec<Value>,
    /// A second policy may open the way to its object store.
    pub policies: Vec<Value>,
    pub claims: Vec<Value>,
    pub places: Vec<Place>,
    /// The ConfigMaps of its pushed images.
    pub images: Vec<Value>,
    /// The Secrets, without their data.
    pub secrets: Vec<Value>,
}

/// An object as its writer would create it. The items of a list may lack their `kind`.
fn bare(object: &Value, kind: &str) -> Value {
    let (version, kind) = kind.rsplit_once('/').expect("each caller names a version");
    let mut bare = json!({"apiVersion": version, "kind": kind});
    for field in ["name", "labels", "annotations"] {
        if let Some(value) = object["metadata"].get(field) {
            bare["metadata"][field] = value.clone();
        }
    }
    let has_data = kind != "Secret";
    for field in ["spec", "type", "immutable"]
        .into_iter()
        .chain(has_data.then_some("data"))
    {
        if let Some(value) = object.get(field) {
            bare[field] = value.clone();
        }
    }
    bare
}

/// A claim's annotations tell how it was bound, which does not hold for its successor.
pub(super) fn bare_claim(claim: &Value) -> Value {
    let mut claim = bare(claim, "v1/PersistentVolumeClaim");
    remove(claim.get_mut("metadata"), "annotations");
    claim
}

/// Removes a member of an object, if both exist.
pub fn remove(object: Option<&mut Value>, key: &str) {
    if let Some(members) = object.and_then(Value::as_object_mut) {
        members.remove(key);
    }
}

/// What one look at a tenant has found.
struct Found {
    copy: Keepsake,
    marker: Marker,
    secrets: Vec<Value>,
}

impl Shelf<'_> {
    pub(super) fn keepsake_name(&self, id: &str) -> String {
        format!("{}.{id}", self.name)
    }

    pub(super) fn secret_name(&self, id: &str, original: &str) -> String {
        format!("{}.{}", self.keepsake_name(id), digest(&json!(original)))
    }

    pub async fn read_keepsake(&self, id: &str) -> anyhow::Result<Option<Keepsake>> {
        let name = self.keepsake_name(id);
        let data = secret_data(&self.objects, &name).await?;
        let parse = |mut data: BTreeMap<String, String>| {
            serde_json::from_str(&data.remove(KEY).unwrap_or_default())
        };
        let copy = data.map(parse).transpose();
        copy.with_context(|| format!("cannot read the Secret {NAMESPACE}/{name}"))
    }

    /// That of the tenant in this namespace; an empty one if there is none.
    pub async fn keepsake_of(&self, namespace: &Value) -> anyhow::Result<Keepsake> {
        match self.of_namespace(namespace) {
            Some((id, _)) => Ok(self.read_keepsake(id).await?.unwrap_or_default()),
            None => Ok(Keepsake::default()),
        }
    }

    /// One of [`Keepsake::secrets`], with its data.
    pub async fn read_secret(&self, id: &str, original: &Value) -> anyhow::Result<Value> {
        let name = self.secret_name(id, name_of(original));
        let copy = self.objects.get(SECRETS, &name).await?.with_context(|| {
            format!("the Secret {NAMESPACE}/{name} is gone: restore it from the host's backup")
        })?;
        let mut secret = original.clone();
        secret["data"] = copy["data"].clone();
        Ok(secret)
    }

    /// The Secret `name` of the tenant in this namespace, as it was when it was copied.
    pub async fn copy_of(&self, namespace: &Value, name: &str) -> anyhow::Result<Option<Value>> {
        let marker = self.of_namespace(namespace);
        let Some((id, version)) = marker.and_then(|(id, it)| Some((id, it.secrets.get(name)?)))
        else {
            return Ok(None);
        };
        let copy = self
            .objects
            .get(SECRETS, &self.secret_name(id, name))
            .await?;
        let originals = self.keepsake_of(namespace).await?.secrets;
        let original = originals.into_iter().find(|it| name_of(it) == name);
        Ok(original.zip(copy).map(|(mut secret, mut copy)| {
            secret["data"] = copy["data"].take();
            secret["metadata"]["resourceVersion"] = json!(version);
            secret
        }))
    }

    /// The Secret `name` as it is to be kept. A copy outlasts the deletion of its original. That of the tenant's secret
    /// opens its disks and backups, so it gives way only to a rotation, or to a secret that the tenant has `accepted`.
    async fn find_secret(
        &self,
        namespace: &Value,
        name: &str,
        accepted: &[String],
    ) -> anyhow::Result<Option<Value>> {
        let own = self.name.objects(self.objects.api);
        let Some(live) = own.get(SECRETS, name).await? else {
            return self.copy_of(namespace, name).await;
        };
        let marker = self.of_namespace(namespace);
        let version = marker.and_then(|it| it.1.secrets.get(name));
        if name != SECRET || version.is_none_or(|it| live["metadata"]["resourceVersion"] == *it) {
            return Ok(Some(live));
        }
        let is_followed = |copy: &Value| {
            let known = [&keys_of(copy), accepted].concat();
            copy["data"] == live["data"] || keys_of(&live).iter().any(|it| known.contains(it))
        };
        let copy = self.copy_of(namespace, name).await?;
        Ok(Some(copy.filter(|it| !is_followed(it)).unwrap_or(live)))
    }

    /// Brings the copy of a tenant up to date. One that has never served gets none. `accepted` has the fingerprints of
    /// the keys with which it has last answered.
    pub async fn keep(
        &mut self,
        tenant: &Value,
        namespace: &Value,
        accepted: &[String],
    ) -> anyhow::Result<()> {
        let Some(mut found) = Box::pin(self.find(tenant, namespace, accepted)).await? else {
            return Ok(());
        };
        let former = self.of_namespace(namespace);
        let id = former.map_or_else(|| new_id(namespace), |it| it.0.clone());
        let former = former.map_or_default(|it| it.1.clone());
        // The last copy trusts no earlier one.
        let is_last = is_deleted(tenant);
        found.marker.deleted_at = former.deleted_at.filter(|_| is_last);
        if !is_last {
            // An attempt that changes nothing costs no write.
            found.marker.attempt.clone_from(&former.attempt);
        }
        let new = &found.marker;
        if *new == former && !is_last {
            return Ok(());
        }
        // A namespace loses its objects only after it is marked.
        let now = self.cluster().get(NAMESPACES, name_of(namespace)).await?;
        if now.is_none_or(|it| is_deleted(&it) || uid(&it) != uid(namespace)) {
            return Ok(());
        }

        self.open().await?;
        for secret in &found.secrets {
            let name = name_of(secret);
            if is_last || former.secrets.get(name) != new.secrets.get(name) {
                self.write_secret(&self.secret_name(&id, name), "data", &secret["data"])
                    .await?;
            }
        }
        if is_last || former.objects != new.objects {
            let data = json!({KEY: json!(found.copy).to_string()});
            self.write_secret(&self.keepsake_name(&id), "stringData", &data)
                .await?;
        }
        for volume in new.volumes.values() {
            self.retain(volume).await?;
        }
        for (claim, volume) in &former.volumes {
            if new.volumes.get(claim) != Some(volume) {
                self.release(&id, volume).await?;
            }
        }
        for name in former.secrets.keys() {
            if !new.secrets.contains_key(name) {
                self.remove_secret(&self.secret_name(&id, name)).await?;
            }
        }
        if former.deleted_at.is_some() && !is_last {
            images::release(self, &id, &former.images).await?;
        }
        self.put(&id, found.marker).await
    }

    async fn write_secret(&self, name: &str, field: &str, data: &Value) -> anyhow::Result<()> {
        let metadata = json!({"name": name, "labels": {LABEL: self.name.as_str()}});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, field: data});
        let update = Verb::Update(secret.clone());
        match self.objects.write(SECRETS, Some(name), update).await {
            Err(status) if status.code == 404 => self.objects.create(SECRETS, secret).await?,
            written => written?,
        };
        Ok(())
    }

    /// What somebody has deleted comes from the last copy.
    async fn find(
        &self,
        tenant: &Value,
        namespace: &Value,
        accepted: &[String],
    ) -> anyhow::Result<Option<Found>> {
        let own = self.name.objects(self.objects.api);
        let config_map = own.get(CONFIG_MAPS, RECORD).await?.unwrap_or_default();
        // The status tells of a record that cannot be read, and the last good copy stays.
        let Some(stored) = Stored::of(&config_map)
            .ok()
            .filter(|it| it.record.is_founded)
        else {
            return Ok(None);
        };
        let record = &stored.record;

        let mut names = BTreeSet::from([SECRET]);
        names.extend(stored.records().map(|it| it.plan.as_str()));
        names.extend(tenant["spec"]["secretName"].as_str());
        let mut secrets = Vec::new();
        for name in names {
            secrets.extend(self.find_secret(namespace, name, accepted).await?);
        }

        let former = self.keepsake_of(namespace).await?;
        let mut services = own.list(SERVICES).await?;
        let with_ports = network::services(self.name, None);
        services.retain(|it| with_ports.iter().any(|own| name_of(own) == name_of(it)));
        if Ports::of(self.name, &services).is_none() {
            services = former.services;
        }
        let volumes = self.of_namespace(namespace).map(|it| it.1.volumes.clone());
        let volumes = volumes.unwrap_or_default();
        let mut claims = own.list(CLAIMS).await?;
        claims.retain(|it| {
            let volume = text(&it["spec"]["volumeName"]);
            // Until it is bound, a claim may name anybody's volume.
            let is_own = it["status"]["phase"] == "Bound"
                || volumes.get(name_of(it)).is_some_and(|it| it == volume);
            is_own && it["metadata"]["labels"][ROLE_LABEL].is_string()
        });
        // A claim that somebody has deleted gets its volume back, so that must stay.
        let is_missing = |claim: &str, present: &[Value]| {
            let mut members = record.members.iter().enumerate();
            members.any(|(index, it)| claim_name(index, it.disk) == claim)
                && present.iter().all(|it| name_of(it) != claim)
        };
        if volumes.keys().any(|it| is_missing(it, &claims)) {
            let mut known = former.claims;
            known
                .retain(|it| is_missing(name_of(it), &claims) && volumes.contains_key(name_of(it)));
            claims.append(&mut known);
        }
        let places = self.of_namespace(namespace).map(|_| &former.places[..]);
        let places = Box::pin(self.follow_places(record, &claims, places)).await?;
        let policies = own.list(POLICIES).await?;

        let members = record.members.iter().chain(&record.settled);
        let images = members.map(|it| text(&it.pod["spec"]["containers"][0]["image"]));
        let images: BTreeSet<_> = images
            .chain(stored.records().map(|it| it.image.as_str()))
            .chain([text(&tenant["spec"]["image"])])
            .filter(|it| namespace_of(it) == Some(own.namespace.as_str()))
            .map(str::to_owned)
            .collect();
        let mut pushed = Vec::new();
        for image in &images {
            pushed.extend(images::read(own.api, image).await?);
        }

        let all = |objects: &[Value], kind| objects.iter().map(|it| bare(it, kind)).collect();
        let mut copy = Keepsake {
            tenant: bare(tenant, "kagero.dev/v1/Tenant"),
            namespace: bare(namespace, "v1/Namespace"),
            record: bare(&config_map, "v1/ConfigMap"),
            services: all(&services, "v1/Service"),
            policies: all(&policies, "networking.k8s.io/v1/NetworkPolicy"),
            claims: claims.iter().map(bare_claim).collect(),
            places,
            images: all(&pushed, "v1/ConfigMap"),
            secrets: all(&secrets, "v1/Secret"),
        };
        remove(copy.tenant.pointer_mut("/metadata/annotations"), ATTEMPT);

        let entry = |it: &Value, pointer| {
            let value = it.pointer(pointer).map_or_default(text);
            (name_of(it).to_owned(), value.to_owned())
        };
        let ports = services.iter().flat_map(|it| items(&it["spec"]["ports"]));
        let marker = Marker {
            namespace_uid: uid(namespace).to_owned(),
            tenant_uid: uid(tenant).to_owned(),
            attempt: text(&tenant["metadata"]["annotations"][ATTEMPT]).to_owned(),
            deleted_at: None,
            address: record.server.clone(),
            snapshots: record.snapshots.clone(),
            ports: ports.filter_map(|it| it["nodePort"].as_i64()).collect(),
            volumes: claims
                .iter()
                .map(|it| entry(it, "/spec/volumeName"))
                .collect(),
            secrets: secrets
                .iter()
                .map(|it| entry(it, "/metadata/resourceVersion"))
                .collect(),
            images,
            objects: digest(&json!(copy)),
        };
        Ok(Some(Found {
            copy,
            marker,
            secrets,
        }))
    }
}
