//! What a pass knows about kinds: where they are served, their order, and which hold data.

use std::collections::BTreeMap;

use kagero_resource::kinds::registry::{self, Kind, KindInfo};
use kagero_resource::{ResourceName, Status};
use serde_json::Value;

use crate::api::{Api, Resource, items, text};
use crate::report::Reference;

pub(crate) const DEFINITION: &str = "CustomResourceDefinition";

/// Group and kind of the objects whose deletion destroys data.
pub(crate) const DATA: [(&str, &str); 6] = [
    ("", "Namespace"),
    ("", "PersistentVolume"),
    ("", "PersistentVolumeClaim"),
    ("apiextensions.k8s.io", DEFINITION),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
    ("snapshot.storage.k8s.io", "VolumeSnapshotContent"),
];

/// Objects are written in this order, and deleted in the opposite one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Namespaces,
    Definitions,
    /// What the API reads when it admits other objects.
    Rules,
    Configuration,
    Workloads,
    Custom,
    /// Last, because they refuse requests until their pods run.
    Hooks,
}

impl Reference {
    /// The built-in kind, in the version in which it is stored.
    pub(crate) fn built_in(&self) -> Option<&'static Kind> {
        built_in_versions(self.group(), &self.kind).min_by_key(|kind| kind.translation().is_some())
    }

    /// The kind, or "" for a custom one, which may have the name of a built-in kind.
    pub(crate) fn built_in_kind(&self) -> &'static str {
        self.built_in().map_or("", |kind| kind.kind)
    }

    pub(crate) fn is_data(&self) -> bool {
        DATA.contains(&(self.group(), &self.kind)) || self.built_in_kind() == "Tenant"
    }

    pub(crate) fn stage(&self) -> Stage {
        match self.built_in_kind() {
            "Namespace" => Stage::Namespaces,
            DEFINITION => Stage::Definitions,
            "ClusterRole" | "IngressClass" | "LimitRange" | "PriorityClass" | "ResourceQuota"
            | "Role" | "RuntimeClass" | "ServiceAccount" | "ServiceCIDR" | "StorageClass" => {
                Stage::Rules
            }
            "CronJob"
            | "DaemonSet"
            | "Deployment"
            | "Job"
            | "Pod"
            | "ReplicaSet"
            | "ReplicationController"
            | "StatefulSet"
            | "Tenant" => Stage::Workloads,
            "" => Stage::Custom,
            "APIService" => Stage::Hooks,
            _ if self.group() == "admissionregistration.k8s.io" => Stage::Hooks,
            _ => Stage::Configuration,
        }
    }
}

impl Resource {
    pub(crate) fn of(kind: &KindInfo<'_>) -> Self {
        Self {
            name: kind.resource_name(),
            is_namespaced: kind.namespaced,
        }
    }
}

/// Finds kinds, and asks the cluster once for each.
pub(crate) struct Kinds<'a> {
    api: &'a dyn Api,
    custom: BTreeMap<[String; 2], Vec<Resource>>,
}

impl<'a> Kinds<'a> {
    pub(crate) fn new(api: &'a dyn Api) -> Self {
        Self {
            api,
            custom: BTreeMap::new(),
        }
    }

    /// Counts the kind of a CustomResourceDefinition as served, whatever the cluster says.
    pub(crate) fn define(&mut self, definition: &Value) {
        let spec = &definition["spec"];
        let (group, names) = (text(&spec["group"]), &spec["names"]);
        let served = items(&spec["versions"])
            .iter()
            .filter(|version| version["served"] == true);
        let versions = served.map(|version| Resource {
            name: ResourceName::new(group, text(&version["name"]), text(&names["plural"])),
            is_namespaced: spec["scope"] == "Namespaced",
        });
        self.custom.insert(
            [group, text(&names["kind"])].map(str::to_owned),
            versions.collect(),
        );
    }

    /// The served versions of a kind.
    pub(crate) async fn versions(
        &mut self,
        group: &str,
        kind: &str,
    ) -> Result<Vec<Resource>, Status> {
        if !is_custom_group(group) {
            return Ok(built_in_versions(group, kind).map(Resource::of).collect());
        }
        let key = [group, kind].map(str::to_owned);
        if !self.custom.contains_key(&key) {
            self.custom
                .insert(key.clone(), self.api.find_kind(group, kind).await?);
        }
        Ok(self.custom[&key].clone())
    }

    /// Reads an object, in another version if its own is no longer served.
    pub(crate) async fn read(
        &mut self,
        object: &Reference,
    ) -> Result<Option<(ResourceName, Value)>, Status> {
        let versions = self.versions(object.group(), &object.kind).await?;
        let Some(resource) = versions
            .into_iter()
            .min_by_key(|resource| resource.name.version != object.version())
        else {
            return Ok(None);
        };
        let namespace = if resource.is_namespaced {
            &object.namespace
        } else {
            ""
        };
        let live = self
            .api
            .get(&resource.name, namespace, &object.name)
            .await?;
        Ok(live.map(|live| (resource.name, live)))
    }
}

pub(crate) fn is_custom_group(group: &str) -> bool {
    group.contains('.') && registry::served().all(|kind| kind.group != group)
}

fn built_in_versions(group: &str, kind: &str) -> impl Iterator<Item = &'static Kind> {
    registry::kinds()
        .iter()
        .filter(move |found| found.kind == kind && found.group == group)
}
