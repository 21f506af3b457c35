//! [`RootCa`] maintains a ConfigMap `kube-root-ca.crt` in each namespace. Clients in pods use this ConfigMap to verify
//! the API's certificate. The certificate authority (CA) is derived from the cluster secret, which the nodes share. A
//! cluster without this secret has no CA, and gets no such ConfigMap.
//!
//! A second ConfigMap in `kube-system` lets extension API servers authenticate requests from Kagero's API.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::api::rbac::v1::Role;
use kagero_resource::cache::{Cached, Change, Partial};
use kagero_resource::plan::{ROOT_CA_CONFIG_MAP, TOKENS_ANNOTATION};
use kagero_resource::request::FRONT_PROXY_USER;
use kagero_resource::{Cache, ObjectKey, ResourceName, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:root-ca-publisher",
};
/// When the cluster secret changes, this namespace gets the new CA certificate first. That write triggers the update of
/// all other namespaces.
const SYSTEM_NAMESPACE: &str = "kube-system";
/// The ConfigMap that tells extension API servers (the servers behind APIServices) how to authenticate Kagero's API.
/// Kubernetes' library for extension API servers reads this ConfigMap.
const EXTENSION_AUTH_CONFIG_MAP: &str = "extension-apiserver-authentication";
/// How often the CA certificates in the ConfigMap are compared with those of the current cluster secret.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The controller of the `kube-root-ca.crt` ConfigMaps. Its keys are namespaces.
#[derive(Clone)]
pub struct RootCa {
    ca_certificates: Arc<dyn Fn() -> Option<String> + Send + Sync>,
}

impl RootCa {
    /// Creates the controller. `ca_certificates` returns the current CA certificates in PEM, if the cluster has any.
    pub fn new(ca_certificates: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self {
            ca_certificates: Arc::new(ca_certificates),
        }
    }

    /// Whether the cluster has a CA, and therefore issues tokens for pods.
    pub(super) fn cluster_has_ca(&self) -> bool {
        (self.ca_certificates)().is_some()
    }
}

impl Default for RootCa {
    /// The controller for a cluster without a cluster secret.
    fn default() -> Self {
        Self::new(|| None)
    }
}

impl fmt::Debug for RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RootCa")
    }
}

impl Controller for RootCa {
    fn name(&self) -> &'static str {
        "root-ca-publisher"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Namespace::KIND_PREFIX => vec![change.key.clone()],
            Partial::<ConfigMap>::KIND_PREFIX if change.key.name == EXTENSION_AUTH_CONFIG_MAP => {
                vec![ObjectKey::new("", &*change.key.namespace)]
            }
            Partial::<ConfigMap>::KIND_PREFIX if change.key.name == ROOT_CA_CONFIG_MAP => {
                if change.key.namespace == SYSTEM_NAMESPACE {
                    let all = cache.list::<Namespace>();
                    return all.map(|(key, _)| key.clone()).collect();
                }
                vec![ObjectKey::new("", &*change.key.namespace)]
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Namespace::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let (Some(ca_certificates), Some(namespace)) =
            ((self.ca_certificates)(), cache.get::<Namespace>(key))
        else {
            return Ok(outcome);
        };
        if namespace.metadata.deletion_timestamp.is_some() {
            return Ok(outcome);
        }
        if key.name == SYSTEM_NAMESPACE {
            enable_tokens(cache, &mut outcome);
            sync_extension_authentication(cache, &ca_certificates, &mut outcome);
            outcome.requeue_within(CHECK_INTERVAL);
        }
        let description = "The authority of the API's certificates";
        let config_map_key = ObjectKey::new(&*key.name, ROOT_CA_CONFIG_MAP);
        ensure_config_map(
            cache,
            &config_map_key,
            description,
            json!({"ca.crt": ca_certificates}),
            &mut outcome,
        );
        Ok(outcome)
    }
}

/// Creates a ConfigMap with `data`. If the ConfigMap exists with other data, replaces that data.
fn ensure_config_map(
    cache: &Cache,
    config_map_key: &ObjectKey,
    description: &str,
    data: Value,
    outcome: &mut Outcome,
) {
    let Some(map) = cache.get::<Partial<ConfigMap>>(config_map_key) else {
        let resource = ResourceName::of::<Partial<ConfigMap>>();
        let map = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": config_map_key.name,
                "namespace": config_map_key.namespace,
                "annotations": {"kubernetes.io/description": description},
            },
            "data": data,
        });
        outcome.write(WRITER.create(resource, &config_map_key.namespace, map));
        return;
    };
    let stored: Value = serde_json::from_slice(map.json()).unwrap_or_default();
    if stored["data"] != data {
        let extra_entries = stored["data"].as_object().into_iter().flatten();
        let extra_entries: Vec<_> = extra_entries
            .filter(|(name, _)| data.get(name).is_none())
            .collect();
        let mut patch = data.clone();
        for (name, _) in extra_entries {
            patch[name] = Value::Null;
        }
        let patch = json!({ "data": patch });
        outcome.write(WRITER.patch::<Partial<ConfigMap>>(config_map_key, patch));
    }
}

/// Writes the ConfigMap for extension API servers. It holds the CA certificate that verifies Kagero's API, and the
/// names of the headers that identify the user. Also creates a Role that allows reading this ConfigMap.
fn sync_extension_authentication(cache: &Cache, ca_certificates: &str, outcome: &mut Outcome) {
    let config_map_key = ObjectKey::new(SYSTEM_NAMESPACE, EXTENSION_AUTH_CONFIG_MAP);
    let description = "How API servers behind APIServices recognise users";
    let data = json!({
        "client-ca-file": ca_certificates,
        "requestheader-client-ca-file": ca_certificates,
        "requestheader-allowed-names": json!([FRONT_PROXY_USER]).to_string(),
        "requestheader-username-headers": json!(["X-Remote-User"]).to_string(),
        "requestheader-uid-headers": json!(["X-Remote-Uid"]).to_string(),
        "requestheader-group-headers": json!(["X-Remote-Group"]).to_string(),
        "requestheader-extra-headers-prefix": json!(["X-Remote-Extra-"]).to_string(),
    });
    ensure_config_map(cache, &config_map_key, description, data, outcome);
    let role = ObjectKey::new(
        SYSTEM_NAMESPACE,
        format!("{EXTENSION_AUTH_CONFIG_MAP}-reader"),
    );
    if cache.get::<Partial<Role>>(&role).is_none() {
        let object = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "Role",
            "metadata": {"name": role.name, "namespace": SYSTEM_NAMESPACE},
            "rules": [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [EXTENSION_AUTH_CONFIG_MAP],
                "verbs": ["get", "list", "watch"]}],
        });
        outcome.write(WRITER.create(
            ResourceName::of::<Partial<Role>>(),
            SYSTEM_NAMESPACE,
            object,
        ));
    }
}

/// Makes new pods get service account tokens. This setting for the whole cluster is the annotation
/// [`TOKENS_ANNOTATION`]. It is stored on the default ServiceCIDR, because that object exists before any pod. The
/// annotation is missing if the cluster was first started without a secret.
fn enable_tokens(cache: &Cache, outcome: &mut Outcome) {
    let key = ObjectKey::new("", "kubernetes");
    let Some(service_cidr) = cache.get::<ServiceCIDR>(&key) else {
        return;
    };
    let annotations = service_cidr.metadata.annotations.as_ref();
    if annotations.is_none_or(|all| !all.contains_key(TOKENS_ANNOTATION)) {
        let patch = json!({"metadata": {"annotations": {TOKENS_ANNOTATION: "true"}}});
        outcome.write(WRITER.patch::<ServiceCIDR>(&key, patch));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bootstrap;
    use crate::world::{Reconcile, World};

    /// Each namespace gets the ConfigMap, and the ConfigMap is restored if it is deleted or changed.
    ///
    /// Conformance: `root-ca-configmap`.
    #[test]
    fn each_namespace_gets_and_keeps_the_root_ca_config_map() {
        let mut world = World::new();
        let root_ca = RootCa::new(|| Some("PEM".to_owned()));
        let bootstrap = Bootstrap::default();
        world.create("namespaces", json!({"metadata": {"name": "mine"}}));
        world.settle(&[&bootstrap, &RootCa::default()]);
        let key = "configmaps/mine/kube-root-ca.crt";
        assert!(
            world.get(key).is_none(),
            "a cluster without a secret should have no ConfigMap"
        );
        world.settle(&[&bootstrap, &root_ca]);
        let wanted = json!({"ca.crt": "PEM"});
        assert_eq!(world.get(key).unwrap()["data"], wanted);
        world.remove(key);
        world.settle(&[&bootstrap, &root_ca]);
        assert_eq!(world.get(key).unwrap()["data"], wanted);
        world.merge(key, json!({"data": {"ca.crt": "evil", "more": "x"}}));
        world.settle(&[&bootstrap, &root_ca]);
        assert_eq!(world.get(key).unwrap()["data"], wanted);
        let service_cidr = world
            .get("servicecidrs.networking.k8s.io//kubernetes")
            .unwrap();
        assert_eq!(
            service_cidr["metadata"]["annotations"][TOKENS_ANNOTATION],
            "true"
        );
    }
}
