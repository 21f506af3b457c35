//! Tracks which ConfigMaps, Secrets and PersistentVolumeClaims the pods of each node read, and which of these objects
//! the node has received. An object is sent to a node only once, even if many pods read it. It is sent again when it
//! changes.
//!
//! This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeSpec, Secret};
use kagero_protocol::node_messages::WireMap;
use kagero_records::volume_leases::LEASE;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::reads::ReadTarget;
use kagero_resource::cache::storage::{
    LOGIN_ATTRIBUTE_PREFIX, annotation, bound_volume, login_secret,
};
use kagero_resource::cache::{Cached, Partial};
use kagero_resource::{Cache, ObjectKey};

/// The maximum size of a volume's *login Secret*, which holds the credentials for mounting the volume. The size is in
/// bytes of JSON, and a larger Secret counts as missing. The limit is needed because thousands of volumes may name one
/// Secret, and the Secret is decoded for each volume.
const LOGIN_SECRET_BYTES_MAX: usize = 16 << 10;

/// For each object and each node name, the number of pods on that node that read the object. Invariant: no count is 0,
/// and no map is empty.
#[derive(Debug, Default)]
pub(super) struct Readers(BTreeMap<ReadTarget, BTreeMap<String, usize>>);

impl Readers {
    /// Records that one more pod on `node` reads these objects.
    pub(super) fn add_pod(&mut self, node: &str, reads: &BTreeSet<ReadTarget>) {
        for target in reads {
            let nodes = self.0.entry(target.clone()).or_default();
            *nodes.entry(node.to_owned()).or_default() += 1;
        }
    }

    /// Records that one pod on `node` no longer reads these objects.
    pub(super) fn remove_pod(&mut self, node: &str, reads: &BTreeSet<ReadTarget>) {
        for target in reads {
            let Some(nodes) = self.0.get_mut(target) else {
                continue;
            };
            if let Some(pods) = nodes.get_mut(node) {
                *pods -= 1;
                if *pods == 0 {
                    nodes.remove(node);
                }
            }
            if nodes.is_empty() {
                self.0.remove(target);
            }
        }
    }

    /// The nodes that have a pod which reads the object.
    pub(super) fn nodes_reading(&self, target: &ReadTarget) -> impl Iterator<Item = &String> {
        self.0.get(target).into_iter().flat_map(BTreeMap::keys)
    }

    fn is_read_on(&self, node: &str, target: &ReadTarget) -> bool {
        self.0
            .get(target)
            .is_some_and(|nodes| nodes.contains_key(node))
    }
}

/// Finds the PersistentVolumeClaims whose volumes have a given login Secret. Without this index, each change of any
/// Secret would need a search through all volumes.
#[derive(Debug, Default)]
pub(super) struct LoginSecrets {
    /// The login Secret of each volume that has a claim.
    by_volume: BTreeMap<ObjectKey, ReadTarget>,
    /// For each login Secret, its volumes and their claims. Invariant: this is the reverse of `by_volume`.
    claims: BTreeMap<ReadTarget, BTreeMap<ObjectKey, ReadTarget>>,
}

impl LoginSecrets {
    /// Updates the index after a change of the volume with this key.
    pub(super) fn update_volume(&mut self, cache: &Cache, key: &ObjectKey) {
        if let Some(secret) = self.by_volume.remove(key) {
            let claims = self.claims.get_mut(&secret);
            if claims.is_some_and(|claims| claims.remove(key).is_some() && claims.is_empty()) {
                self.claims.remove(&secret);
            }
        }
        let volume = cache.get::<PersistentVolume>(key);
        let secret = volume.and_then(|volume| login_secret(volume));
        if let Some((secret, claim)) = secret.zip(claim_of_volume(cache, key)) {
            let secret = ReadTarget::Secret(secret);
            self.by_volume.insert(key.clone(), secret.clone());
            let claims = self.claims.entry(secret).or_default();
            claims.insert(key.clone(), claim);
        }
    }

    /// The claims whose volumes have this object as their login Secret.
    pub(super) fn claims_needing(&self, secret: &ReadTarget) -> impl Iterator<Item = &ReadTarget> {
        self.claims
            .get(secret)
            .into_iter()
            .flat_map(BTreeMap::values)
    }
}

/// The PersistentVolumeClaim that a volume is bound to.
pub(super) fn claim_of_volume(cache: &Cache, volume: &ObjectKey) -> Option<ReadTarget> {
    let spec = cache.get::<PersistentVolume>(volume)?.spec.as_ref()?;
    let claim = spec.claim_ref.as_ref()?;
    let key = ObjectKey::new(claim.namespace.clone()?, claim.name.clone()?);
    Some(ReadTarget::Claim(key))
}

/// For one node: the version of each object that was last sent to it. An update counts as sent even if the connection
/// to the node is not open yet.
#[derive(Debug, Default)]
pub(super) struct SentObjects(BTreeMap<ReadTarget, String>);

impl SentObjects {
    /// Forgets what the node has received, so the next message to it contains everything again.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns updates for the objects in `reads` whose current version the node lacks, and records them as sent. If an
    /// object was deleted, or no pod on the node reads it any more, its update has no JSON. The node then drops the
    /// object.
    pub(super) fn updates(
        &mut self,
        node: &str,
        reads: BTreeSet<ReadTarget>,
        readers: &Readers,
        cache: &Cache,
    ) -> Vec<WireMap> {
        let mut updates = Vec::new();
        for target in reads {
            let version =
                object_version(cache, &target).filter(|_| readers.is_read_on(node, &target));
            if self.0.get(&target) == version.as_ref() {
                continue;
            }
            let object = version.as_ref().and_then(|_| object_json(cache, &target));
            match version {
                Some(version) => drop(self.0.insert(target.clone(), version)),
                None => drop(self.0.remove(&target)),
            }
            updates.push(WireMap { target, object });
        }
        updates
    }
}

/// A claim's volume, unless it is given up. Without it, a node neither starts the claim's pods nor renews their lease.
fn usable_volume<'a>(cache: &'a Cache, claim: &ObjectKey) -> Option<&'a PersistentVolume> {
    let volume: &PersistentVolume = bound_volume(cache, claim)?;
    (!matches!(Phase::of_volume(volume), Phase::GivenUp(_))).then_some(volume)
}

/// An object's version, if the object exists. This function runs for each change of a pod, so it copies no object. For
/// a PersistentVolumeClaim, the result combines the versions of the bound volume and of the volume's login Secret.
fn object_version(cache: &Cache, target: &ReadTarget) -> Option<String> {
    match target {
        ReadTarget::ConfigMap(key) => Some(version_and_json::<ConfigMap>(cache, key)?.0),
        ReadTarget::Secret(key) => Some(version_and_json::<Secret>(cache, key)?.0),
        ReadTarget::NodeGenerated(_) => None,
        ReadTarget::Claim(key) => {
            let volume = usable_volume(cache, key)?;
            let version = volume.metadata.resource_version.clone().unwrap_or_default();
            Some(match login_secret_version_and_json(cache, volume) {
                Some((secret_version, _)) => format!("{version} {secret_version}"),
                None => version,
            })
        }
    }
}

/// An object's JSON, if the object exists. For a PersistentVolumeClaim, this is the JSON of the bound volume, with only
/// the fields that a node needs to mount the volume, its name and its lease.
fn object_json(cache: &Cache, target: &ReadTarget) -> Option<Bytes> {
    match target {
        ReadTarget::ConfigMap(key) => Some(version_and_json::<ConfigMap>(cache, key)?.1),
        ReadTarget::Secret(key) => Some(version_and_json::<Secret>(cache, key)?.1),
        ReadTarget::NodeGenerated(_) => None,
        ReadTarget::Claim(key) => {
            let stored_volume = usable_volume(cache, key)?;
            let spec = stored_volume
                .spec
                .as_ref()
                .map(|spec| PersistentVolumeSpec {
                    csi: spec.csi.clone(),
                    host_path: spec.host_path.clone(),
                    local: spec.local.clone(),
                    mount_options: spec.mount_options.clone(),
                    nfs: spec.nfs.clone(),
                    ..PersistentVolumeSpec::default()
                });
            let mut volume = PersistentVolume {
                spec,
                ..PersistentVolume::default()
            };
            volume
                .metadata
                .name
                .clone_from(&stored_volume.metadata.name);
            let lease = annotation(&stored_volume.metadata, LEASE);
            volume.metadata.annotations =
                lease.map(|lease| [(LEASE.to_owned(), lease.to_owned())].into());
            if let Some((_, json)) = login_secret_version_and_json(cache, stored_volume) {
                add_credentials(&mut volume, &json);
            }
            let json = serde_json::to_vec(&volume).expect("a volume serialises into memory");
            Some(json.into())
        }
    }
}

/// The version and the JSON of a volume's login Secret.
fn login_secret_version_and_json(
    cache: &Cache,
    volume: &PersistentVolume,
) -> Option<(String, Bytes)> {
    let found = version_and_json::<Secret>(cache, &login_secret(volume)?);
    found.filter(|(_, json)| json.len() <= LOGIN_SECRET_BYTES_MAX)
}

/// Copies the credentials from a volume's Secret into the volume's attributes. A node may only read the Secrets of its
/// own pods, so the node cannot fetch the volume's Secret itself.
fn add_credentials(volume: &mut PersistentVolume, secret: &Bytes) {
    let Ok(secret) = serde_json::from_slice::<Secret>(secret) else {
        return;
    };
    let Some(source) = volume.spec.as_mut().and_then(|spec| spec.csi.as_mut()) else {
        return;
    };
    let attributes = source.volume_attributes.get_or_insert_default();
    for (name, value) in secret.data.into_iter().flatten() {
        let name = name.to_lowercase();
        if !["username", "password", "domain"].contains(&&*name) {
            continue;
        }
        if let Ok(value) = String::from_utf8(value.0) {
            // The values in a Secret often end with a newline. Trim the value, as the CSI driver does.
            attributes.insert(
                format!("{LOGIN_ATTRIBUTE_PREFIX}{name}"),
                value.trim().to_owned(),
            );
        }
    }
}

fn version_and_json<T>(cache: &Cache, key: &ObjectKey) -> Option<(String, Bytes)>
where
    Partial<T>: Cached,
{
    let object = cache.get::<Partial<T>>(key)?;
    let version = object.metadata.resource_version.clone();
    Some((version.unwrap_or_default(), object.json().clone()))
}

#[cfg(test)]
mod tests {
    use kagero_control::world::World;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_sent_once_and_again_when_it_has_changed() {
        let key = ObjectKey::new("default", "m");
        let target = ReadTarget::ConfigMap(key.clone());
        let reads = BTreeSet::from([target.clone()]);
        let mut readers = Readers::default();
        let mut sent = SentObjects::default();
        let mut world = World::new();
        let meta = json!({"name": "m", "namespace": "default"});
        world.create("configmaps", json!({"metadata": meta, "data": {"k": "1"}}));
        // Returns one item for each update: true if the update contains the object, false if it removes the object.
        let mut updates = |readers: &Readers, world: &World| {
            let updates = sent.updates("n1", reads.clone(), readers, &world.cache);
            let updates = updates.into_iter().map(|map| map.object.is_some());
            updates.collect::<Vec<_>>()
        };
        assert!(
            updates(&readers, &world).is_empty(),
            "a ConfigMap that no pod reads should not be sent"
        );
        readers.add_pod("n1", &reads);
        readers.add_pod("n1", &reads);
        assert_eq!(updates(&readers, &world), [true]);
        assert!(
            updates(&readers, &world).is_empty(),
            "an unchanged ConfigMap should not be sent again"
        );
        world.patch("configmaps/default/m", json!({"data": {"k": "2"}}));
        assert_eq!(updates(&readers, &world), [true]);
        readers.remove_pod("n1", &reads);
        assert!(
            updates(&readers, &world).is_empty(),
            "the second pod should keep the ConfigMap on the node"
        );
        readers.remove_pod("n1", &reads);
        assert_eq!(updates(&readers, &world), [false]);
        assert!(readers.0.is_empty(), "removed pods should leave no entries");
    }

    #[test]
    fn the_volume_of_a_bound_claim_is_sent_with_its_credentials() {
        let mut world = World::new();
        let target = ReadTarget::Claim(ObjectKey::new("default", "data"));
        let modes = json!(["ReadWriteOnce"]);
        let spec = json!({"accessModes": modes, "resources": {"requests": {"storage": "1"}}, "volumeName": "v"});
        let meta = json!({"name": "data", "namespace": "default"});
        let claim = json!({"metadata": meta, "spec": spec});
        let uid = world.create("persistentvolumeclaims", claim);
        let claim_ref = json!({"namespace": "default", "name": "data", "uid": uid});
        let source = json!({"driver": "smb.csi.k8s.io", "volumeHandle": "v", "volumeAttributes": {"source": "//s/a"},
            "nodeStageSecretRef": {"name": "login", "namespace": "admins"}});
        let spec = json!({"accessModes": modes, "capacity": {"storage": "1"}, "claimRef": claim_ref, "csi": source});
        world.create(
            "persistentvolumes",
            json!({"metadata": {"name": "v"}, "spec": spec}),
        );
        assert!(object_json(&world.cache, &target).is_none());
        let bound = json!({"status": {"phase": "Bound"}});
        world.merge("persistentvolumeclaims/default/data", bound);
        let version_and_attributes = |world: &World| {
            let version = object_version(&world.cache, &target).unwrap();
            let json = object_json(&world.cache, &target).unwrap();
            let volume: serde_json::Value = serde_json::from_slice(&json).unwrap();
            assert!(
                volume["spec"]["capacity"].is_null(),
                "a node should not receive the volume's capacity"
            );
            (version, volume["spec"]["csi"]["volumeAttributes"].clone())
        };
        let (old_version, attributes) = version_and_attributes(&world);
        assert_eq!(attributes, json!({"source": "//s/a"}));
        // The node receives the volume's Secret with the volume, even if the Secret was created later.
        world.create("namespaces", json!({"metadata": {"name": "admins"}}));
        let meta = json!({"name": "login", "namespace": "admins"});
        world.create(
            "secrets",
            json!({"metadata": meta, "stringData": {"Username": "ann\n", "other": "x"}}),
        );
        let secret = ReadTarget::Secret(ObjectKey::new("admins", "login"));
        let (mut login_secrets, volume) = (LoginSecrets::default(), ObjectKey::new("", "v"));
        login_secrets.update_volume(&world.cache, &volume);
        assert!(login_secrets.claims_needing(&secret).eq([&target]));
        login_secrets.update_volume(&Cache::default(), &volume);
        assert!(login_secrets.by_volume.is_empty() && login_secrets.claims.is_empty());
        let (new_version, attributes) = version_and_attributes(&world);
        assert_eq!(
            attributes,
            json!({"source": "//s/a", "/login/username": "ann"})
        );
        assert_ne!(old_version, new_version);
        // A Secret that is too large counts as missing.
        let large = json!({"data": {"other": "AAAA".repeat(LOGIN_SECRET_BYTES_MAX)}});
        world.patch("secrets/admins/login", large);
        let (_, attributes) = version_and_attributes(&world);
        assert_eq!(attributes, json!({"source": "//s/a"}));
    }
}
