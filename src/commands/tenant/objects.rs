//! [`Objects`]: the host's objects, for a command over HTTP and for the leader in its own process.

use kagero_apply::Api;
use kagero_resource::{
    Deletion, PatchType, Precondition, Request, ResourceName, Status, Verb, Writer,
};
use serde_json::Value;

/// A resource's group, version and plural.
pub type Kind = [&'static str; 3];

pub const BUDGETS: Kind = ["policy", "v1", "poddisruptionbudgets"];
pub const CLAIMS: Kind = ["", "v1", "persistentvolumeclaims"];
pub const CONFIG_MAPS: Kind = ["", "v1", "configmaps"];
pub const DEPLOYMENTS: Kind = ["apps", "v1", "deployments"];
pub const NAMESPACES: Kind = ["", "v1", "namespaces"];
pub const NODES: Kind = ["", "v1", "nodes"];
pub const PODS: Kind = ["", "v1", "pods"];
pub const POLICIES: Kind = ["networking.k8s.io", "v1", "networkpolicies"];
pub const PRIORITY_CLASSES: Kind = ["scheduling.k8s.io", "v1", "priorityclasses"];
pub const QUOTAS: Kind = ["", "v1", "resourcequotas"];
pub const SECRETS: Kind = ["", "v1", "secrets"];
pub const SERVICES: Kind = ["", "v1", "services"];
pub const SERVICE_CIDRS: Kind = ["networking.k8s.io", "v1", "servicecidrs"];
pub const STATEFUL_SETS: Kind = ["apps", "v1", "statefulsets"];
pub const TENANTS: Kind = ["kagero.dev", "v1", "tenants"];
pub const VOLUMES: Kind = ["", "v1", "persistentvolumes"];

/// Not one of Kagero's internal users, because their writes are not validated.
const WRITER: Writer = Writer {
    user: "kagero:tenants",
};

/// The objects of one namespace. "" stands for none, and in a list for all.
#[derive(Clone)]
pub struct Objects<'a> {
    pub api: &'a dyn Api,
    pub namespace: String,
}

/// The kind of one of a tenant's objects.
pub fn kind_of(object: &Value) -> Kind {
    match crate::text(&object["kind"]) {
        "ConfigMap" => CONFIG_MAPS,
        "Deployment" => DEPLOYMENTS,
        "NetworkPolicy" => POLICIES,
        "PersistentVolumeClaim" => CLAIMS,
        "PodDisruptionBudget" => BUDGETS,
        "PriorityClass" => PRIORITY_CLASSES,
        "Secret" => SECRETS,
        "Service" => SERVICES,
        "StatefulSet" => STATEFUL_SETS,
        other => unreachable!("the template has no {other}"),
    }
}

fn resource([group, version, plural]: Kind) -> ResourceName {
    ResourceName::new(group, version, plural)
}

impl<'a> Objects<'a> {
    pub fn of_cluster(api: &'a dyn Api) -> Self {
        Self {
            api,
            namespace: String::new(),
        }
    }

    pub async fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, Status> {
        self.api.get(&resource(kind), &self.namespace, name).await
    }

    pub async fn list(&self, kind: Kind) -> Result<Vec<Value>, Status> {
        self.api.list(&resource(kind), &self.namespace).await
    }

    pub fn request(&self, kind: Kind, name: Option<&str>, verb: Verb) -> Request {
        WRITER.request(resource(kind), &self.namespace, name, verb)
    }

    pub async fn write(&self, kind: Kind, name: Option<&str>, verb: Verb) -> Result<Value, Status> {
        Ok(self.api.write(self.request(kind, name, verb)).await?.object)
    }

    pub async fn create(&self, kind: Kind, object: Value) -> Result<Value, Status> {
        self.write(kind, None, Verb::Create(object)).await
    }

    /// Creates an object unless one has its name.
    pub async fn ensure(&self, kind: Kind, object: Value) -> Result<(), Status> {
        if self.get(kind, crate::name_of(&object)).await?.is_some() {
            return Ok(());
        }
        match self.create(kind, object).await {
            Err(status) if status.code != 409 => Err(status),
            _ => Ok(()),
        }
    }

    pub async fn merge(&self, kind: Kind, name: &str, patch: Value) -> Result<Value, Status> {
        self.write(kind, Some(name), Verb::Patch(PatchType::Merge, patch))
            .await
    }

    /// Deletes this very object, unless it is gone or going.
    pub async fn delete(&self, kind: Kind, object: &Value) -> Result<(), Status> {
        if crate::is_deleted(object) {
            return Ok(());
        }
        self.delete_within(kind, object, None).await
    }

    pub async fn delete_within(
        &self,
        kind: Kind,
        object: &Value,
        grace_period_seconds: Option<i64>,
    ) -> Result<(), Status> {
        let precondition = Precondition {
            uid: object["metadata"]["uid"].as_str().map(str::to_owned),
            resource_version: None,
        };
        let deletion = Deletion {
            grace_period_seconds,
            precondition,
            ..Deletion::default()
        };
        match self
            .write(kind, Some(crate::name_of(object)), Verb::Delete(deletion))
            .await
        {
            Err(status) if status.code != 404 => Err(status),
            _ => Ok(()),
        }
    }

    /// Deletes the objects with this role, except the `used` ones.
    pub async fn delete_unused(&self, kind: Kind, role: &str, used: &[&str]) -> Result<(), Status> {
        for object in self.list(kind).await? {
            if object["metadata"]["labels"][crate::record::ROLE_LABEL] == role
                && !used.contains(&crate::name_of(&object))
            {
                self.delete(kind, &object).await?;
            }
        }
        Ok(())
    }
}
