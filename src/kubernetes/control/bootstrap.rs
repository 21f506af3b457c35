//! Creates what every cluster has from the start: the address range of its Services, four namespaces, a ServiceAccount
//! `default` in every namespace, a default StorageClass, two PriorityClasses, and the FlowSchemas and priority levels
//! that clients expect.
//!
//! [`Bootstrap`] is a controller and does not run just once, so it also restores objects that a user has deleted.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::flowcontrol::v1::FlowSchema;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::StorageClass;
use kagero_resource::cache::{Cached, Change, CustomObject};
use kagero_resource::flow;
use kagero_resource::kinds::flow_control;
use kagero_resource::plan::{SERVICE_RANGE, TOKENS_ANNOTATION};
use kagero_resource::validate::priority_class::SYSTEM_CLASSES;
use kagero_resource::{Cache, ObjectKey, ReportedVersion, ResourceName, Writer};
use rand::RngCore;
use serde_json::json;

use super::flow_schemas::{is_priority_level, priority_level_exists};
use super::volumes::local_path;
use super::{Controller, Outcome, ReconcileError, RootCa};

const WRITER: Writer = Writer {
    user: "system:kagero:bootstrap-controller",
};
/// The namespaces that exist in every Kubernetes cluster.
const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
const DEFAULT_SERVICE_ACCOUNT: &str = "default";
/// The namespace whose reconciliation also creates the cluster-scoped objects.
const DEFAULT_NAMESPACE: &str = "default";

/// The name of the ServiceCIDR that every Kubernetes cluster has.
const SERVICE_CIDR_NAME: &str = "kubernetes";

/// The controller that creates a cluster's initial objects. Each key that it reconciles is a namespace.
#[derive(Debug)]
pub struct Bootstrap {
    /// The address ranges for the Services of a new cluster. They are stored in the ServiceCIDR `kubernetes`, so later
    /// leaders use the same ranges.
    pub service_ranges: Vec<String>,
    /// The certificate authority of the API's certificates, if there is one.
    pub root_ca: RootCa,
}

impl Default for Bootstrap {
    fn default() -> Self {
        Self {
            service_ranges: vec![SERVICE_RANGE.to_owned()],
            root_ca: RootCa::default(),
        }
    }
}

impl Controller for Bootstrap {
    fn name(&self) -> &'static str {
        "bootstrap-controller"
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Namespace::KIND_PREFIX => vec![change.key.clone()],
            ServiceAccount::KIND_PREFIX => vec![ObjectKey::new("", &change.key.namespace)],
            StorageClass::KIND_PREFIX
            | ServiceCIDR::KIND_PREFIX
            | PriorityClass::KIND_PREFIX
            | FlowSchema::KIND_PREFIX => {
                vec![ObjectKey::new("", DEFAULT_NAMESPACE)]
            }
            CustomObject::KIND_PREFIX
                if change.is_deleted_or_deleting && is_priority_level(&change.key) =>
            {
                vec![ObjectKey::new("", DEFAULT_NAMESPACE)]
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Namespace::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        let names = NAMESPACES.iter();
        names.map(|name| ObjectKey::new("", *name)).collect()
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let object = |kind: &str, meta| json!({"apiVersion": "v1", "kind": kind, "metadata": meta});
        // The ServiceCIDR is written before the first namespace, so no Service can be created before the ServiceCIDR.
        let cidr_key = ObjectKey::new("", SERVICE_CIDR_NAME);
        if key.name == DEFAULT_NAMESPACE && cache.get::<ServiceCIDR>(&cidr_key).is_none() {
            let mut service_cidr = json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "ServiceCIDR",
                "metadata": {"name": SERVICE_CIDR_NAME},
                "spec": {"cidrs": self.service_ranges},
            });
            // Pods cannot be created before the ServiceCIDR either. So the ServiceCIDR also holds the annotation that
            // says whether this cluster issues ServiceAccount tokens. The API needs that information when it creates a
            // pod.
            if self.root_ca.cluster_has_ca() {
                service_cidr["metadata"]["annotations"] = json!({TOKENS_ANNOTATION: "true"});
            }
            // A cluster that has a namespace already comes from the first release, which had no ServiceCIDRs.
            if cache.get::<Namespace>(key).is_none() {
                service_cidr["metadata"]["annotations"][ReportedVersion::ANNOTATION] =
                    ReportedVersion::NEWEST.to_string().into();
            }
            outcome.write(WRITER.create(ResourceName::of::<ServiceCIDR>(), "", service_cidr));
        }
        match cache.get::<Namespace>(key) {
            None if NAMESPACES.contains(&key.name.as_str()) => {
                let namespace = object("Namespace", json!({"name": key.name}));
                outcome.write(WRITER.create(ResourceName::of::<Namespace>(), "", namespace));
            }
            Some(namespace) if namespace.metadata.deletion_timestamp.is_none() => {
                let account = ObjectKey::new(&key.name, DEFAULT_SERVICE_ACCOUNT);
                if cache.get::<ServiceAccount>(&account).is_none() {
                    let meta = json!({"name": DEFAULT_SERVICE_ACCOUNT, "namespace": key.name});
                    let account = object("ServiceAccount", meta);
                    outcome.write(WRITER.create(
                        ResourceName::of::<ServiceAccount>(),
                        &key.name,
                        account,
                    ));
                }
            }
            _ => {}
        }
        let class = ObjectKey::new("", local_path::CLASS);
        if key.name == DEFAULT_NAMESPACE && cache.get::<StorageClass>(&class).is_none() {
            let resource = ResourceName::of::<StorageClass>();
            outcome.write(WRITER.create(resource, "", local_path::default_class()));
        }
        for (name, value, description) in SYSTEM_CLASSES {
            let class = ObjectKey::new("", name);
            if key.name == DEFAULT_NAMESPACE && cache.get::<PriorityClass>(&class).is_none() {
                let class = json!({
                    "apiVersion": "scheduling.k8s.io/v1",
                    "kind": "PriorityClass",
                    "metadata": {"name": name},
                    "value": value,
                    "description": description,
                });
                outcome.write(WRITER.create(ResourceName::of::<PriorityClass>(), "", class));
            }
        }
        if key.name == DEFAULT_NAMESPACE {
            create_flow_objects(cache, &mut outcome);
        }
        Ok(outcome)
    }
}

/// Creates the missing default FlowSchemas and PriorityLevelConfigurations.
fn create_flow_objects(cache: &Cache, outcome: &mut Outcome) {
    for (plural, object) in flow_control::default_objects() {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let exists = match plural {
            "flowschemas" => cache.get::<FlowSchema>(&ObjectKey::new("", name)).is_some(),
            _ => priority_level_exists(cache, name),
        };
        if !exists {
            let resource = ResourceName::new(flow::GROUP, "v1", plural);
            outcome.write(WRITER.create(resource, "", object));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Reconcile, World};

    #[test]
    fn required_objects_are_created_again_when_deleted() {
        let mut world = World::new();
        world.create("namespaces", json!({"metadata": {"name": "mine"}}));
        world.create("namespaces", json!({"metadata": {"name": "ending"}}));
        world.delete("namespaces//ending", "Background");
        let bootstrap = Bootstrap::default();
        world.settle(&[&bootstrap]);
        let service_cidr = world
            .get("servicecidrs.networking.k8s.io//kubernetes")
            .unwrap();
        assert_eq!(service_cidr["spec"]["cidrs"], json!(["10.43.0.0/16"]));
        let expected = [
            "default",
            "ending",
            "kube-node-lease",
            "kube-public",
            "kube-system",
            "mine",
        ];
        let namespaces = world.cache.list::<Namespace>();
        let names: Vec<_> = namespaces.map(|(key, _)| key.name.as_str()).collect();
        assert_eq!(names, expected);
        let accounts = world.cache.list::<ServiceAccount>();
        let namespaces_with_account: Vec<_> =
            accounts.map(|(key, _)| key.namespace.as_str()).collect();
        assert_eq!(
            namespaces_with_account,
            [
                "default",
                "kube-node-lease",
                "kube-public",
                "kube-system",
                "mine"
            ]
        );
        world.remove("serviceaccounts/mine/default");
        world.settle(&[&bootstrap]);
        assert!(world.get("serviceaccounts/mine/default").is_some());
        assert!(
            world
                .get("storageclasses.storage.k8s.io//local-path")
                .is_some()
        );
    }
}
