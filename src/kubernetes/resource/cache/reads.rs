//! Finds the ConfigMaps, Secrets and PersistentVolumeClaims that a pod uses. The leader sends these objects to the
//! pod's node. An object is sent only once, even if several pods on the node use it.
//!
//! [`objects_read_by`] returns only the keys of the objects, because an object may not exist yet. A pod waits until the
//! objects that it needs exist.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use serde::{Deserialize, Serialize};

use super::pods::ephemeral_containers;
use super::storage::claims_of;
use crate::ObjectKey;
use crate::node_reads::PodClusterRefs;

/// A reference to an object that a pod reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReadTarget {
    /// A ConfigMap.
    ConfigMap(ObjectKey),
    /// A Secret.
    Secret(ObjectKey),
    /// A PersistentVolumeClaim. The leader sends the PersistentVolume that is bound to the claim.
    Claim(ObjectKey),
    /// The data that the node itself produces for the pod with this key: ServiceAccount tokens, certificates, and what
    /// the pod needs from ClusterTrustBundles and from its RuntimeClass (see `node_reads`).
    #[serde(rename = "Tokens")]
    NodeGenerated(ObjectKey),
}

impl ReadTarget {
    /// The object's key.
    pub fn key(&self) -> &ObjectKey {
        let (Self::ConfigMap(key)
        | Self::Secret(key)
        | Self::Claim(key)
        | Self::NodeGenerated(key)) = self;
        key
    }
}

/// Names of the objects that a pod uses, in its namespace.
#[derive(Default)]
struct UsedNames {
    config_maps: BTreeSet<String>,
    secrets: BTreeSet<String>,
    /// Whether the pod needs the data that [`ReadTarget::NodeGenerated`] stands for.
    needs_data_from_node: bool,
}

/// The objects named in a pod's environment and volumes, and its pull secrets.
pub fn objects_read_by(pod: &Pod) -> BTreeSet<ReadTarget> {
    let mut names = UsedNames::default();
    if let Some(spec) = &pod.spec {
        let init_containers = spec.init_containers.iter().flatten();
        for container in spec.containers.iter().chain(init_containers) {
            names.add_container(container);
        }
        for container in ephemeral_containers(pod) {
            names.add_container(&container);
        }
        names.add_volumes(spec);
        names.needs_data_from_node |= PodClusterRefs::of(pod).is_some();
        let pull_secrets = spec.image_pull_secrets.iter().flatten();
        names
            .secrets
            .extend(pull_secrets.map(|secret| secret.name.clone()));
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let key = |name: String| ObjectKey::new(namespace, name);
    let config_maps = names.config_maps.into_iter();
    let config_maps = config_maps.map(|name| ReadTarget::ConfigMap(key(name)));
    let secrets = names.secrets.into_iter();
    let secrets = secrets.map(|name| ReadTarget::Secret(key(name)));
    let claims = claims_of(pod).map(|reference| ReadTarget::Claim(key(reference.claim)));
    let name = pod.metadata.name.clone().unwrap_or_default();
    let node_generated = names
        .needs_data_from_node
        .then(|| ReadTarget::NodeGenerated(key(name)));
    config_maps
        .chain(secrets)
        .chain(claims)
        .chain(node_generated)
        .collect()
}

impl UsedNames {
    fn add_container(&mut self, container: &Container) {
        for source in container.env_from.iter().flatten() {
            self.config_maps
                .extend(source.config_map_ref.as_ref().map(|r| r.name.clone()));
            self.secrets
                .extend(source.secret_ref.as_ref().map(|r| r.name.clone()));
        }
        for source in container
            .env
            .iter()
            .flatten()
            .filter_map(|variable| variable.value_from.as_ref())
        {
            self.config_maps
                .extend(source.config_map_key_ref.as_ref().map(|r| r.name.clone()));
            self.secrets
                .extend(source.secret_key_ref.as_ref().map(|r| r.name.clone()));
        }
    }

    fn add_volumes(&mut self, spec: &PodSpec) {
        for volume in spec.volumes.iter().flatten() {
            self.config_maps
                .extend(volume.config_map.as_ref().map(|source| source.name.clone()));
            self.secrets.extend(
                volume
                    .secret
                    .as_ref()
                    .and_then(|source| source.secret_name.clone()),
            );
            for source in volume
                .projected
                .iter()
                .flat_map(|projected| projected.sources.iter().flatten())
            {
                self.config_maps
                    .extend(source.config_map.as_ref().map(|r| r.name.clone()));
                self.secrets
                    .extend(source.secret.as_ref().map(|r| r.name.clone()));
                self.needs_data_from_node |= source.service_account_token.is_some();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_uses_the_objects_named_in_its_environment_and_volumes() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": "p", "namespace": "n" },
            "spec": {
                "initContainers": [{ "name": "i", "envFrom": [{ "secretRef": { "name": "s1" } }] }],
                "containers": [{ "name": "c", "env": [
                    { "name": "A", "valueFrom": { "configMapKeyRef": { "name": "m1", "key": "k" } } },
                    { "name": "B", "valueFrom": { "secretKeyRef": { "name": "s2", "key": "k" } } },
                ]}],
                "imagePullSecrets": [{ "name": "s4" }],
                "volumes": [
                    { "name": "v", "configMap": { "name": "m2" } },
                    { "name": "w", "secret": { "secretName": "s3" } },
                    { "name": "x", "projected": { "sources": [{ "configMap": { "name": "m3" } }] } },
                    { "name": "y", "persistentVolumeClaim": { "claimName": "c" } },
                    { "name": "z", "ephemeral": {} },
                ],
            },
        }))
        .unwrap();
        let key = |name: &&str| ObjectKey::new("n", *name);
        let config_maps = ["m1", "m2", "m3"];
        let secrets = ["s1", "s2", "s3", "s4"];
        let config_maps = config_maps
            .iter()
            .map(|name| ReadTarget::ConfigMap(key(name)));
        let expected = config_maps.chain(secrets.iter().map(|name| ReadTarget::Secret(key(name))));
        let claims = ["c", "p-z"];
        let expected = expected.chain(claims.iter().map(|name| ReadTarget::Claim(key(name))));
        assert_eq!(objects_read_by(&pod), expected.collect());
    }
}
