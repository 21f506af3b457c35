//! Caches CustomResourceDefinitions and their objects for controllers. The cache has one table (a map of objects) for
//! most built-in kinds. In contrast, the objects of all custom kinds share one table, which stores only metadata. That
//! table also holds the built-in kinds that have no table of their own ([`kinds_without_own_table`]).

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope, Resource};
use serde::Deserialize;

use super::{Cache, ObjectKey, has_table};
use crate::kinds::registry::{Kind, find, kinds};
use crate::{ResourceName, custom};

/// The parts of a CustomResourceDefinition that controllers need: metadata, names, scope and conditions.
#[derive(Clone, Debug, Deserialize)]
pub struct CustomDefinition {
    /// Its metadata.
    pub metadata: ObjectMeta,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Deserialize)]
struct Spec {
    group: String,
    names: Names,
    scope: String,
}

#[expect(clippy::struct_field_names, reason = "as in the API")]
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Names {
    kind: String,
    list_kind: String,
    plural: String,
    singular: String,
    #[serde(default)]
    short_names: Vec<String>,
}

impl Names {
    /// All names, in the form in which they are checked for conflicts.
    fn all(&self) -> custom::Names<'_> {
        let names = [&self.plural, &self.singular, &self.kind, &self.list_kind];
        let short = self.short_names.iter().map(String::as_str);
        custom::Names::new(names.map(String::as_str), short)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

impl Resource for CustomDefinition {
    const API_VERSION: &'static str = "apiextensions.k8s.io/v1";
    const GROUP: &'static str = "apiextensions.k8s.io";
    const KIND: &'static str = "CustomResourceDefinition";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "customresourcedefinitions";
    type Scope = ClusterResourceScope;
}

impl CustomDefinition {
    /// Whether the API serves the defined kind.
    pub fn is_established(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|c| c.type_ == "Established" && c.status == "True")
    }

    /// Whether another established definition of the same group uses one of this definition's names.
    pub fn has_name_conflict(&self, cache: &Cache) -> bool {
        let (group, names) = (&self.spec.group, self.spec.names.all());
        let mut others = cache.list::<Self>().map(|(_, other)| other);
        others.any(|other| {
            other.metadata.name != self.metadata.name
                && other.spec.group == *group
                && other.is_established()
                && names.find_conflict(&other.spec.names.all()).is_some()
        })
    }

    /// Whether the objects of the defined kind live in namespaces.
    pub fn is_namespaced(&self) -> bool {
        self.spec.scope == "Namespaced"
    }

    /// The key in the shared table for an object of the defined kind. `namespace` is ignored if the kind is
    /// cluster-scoped.
    pub fn key(&self, namespace: &str, name: &str) -> ObjectKey {
        let namespace = if self.is_namespaced() { namespace } else { "" };
        let definition_name = self.metadata.name.as_deref().unwrap_or_default();
        ObjectKey::new(namespace, format!("{definition_name}/{name}"))
    }
}

/// An object of a custom resource. In the shared table, the name part of its key is `<definition name>/<object name>`,
/// for example `certificates.cert-manager.io/web`.
#[derive(Clone, Debug, Deserialize)]
pub struct CustomObject {
    /// Its metadata.
    pub metadata: ObjectMeta,
}

/// A placeholder that stands for all custom kinds. No real object has this kind.
impl Resource for CustomObject {
    const API_VERSION: &'static str = "*";
    const GROUP: &'static str = "*";
    const KIND: &'static str = "*";
    const VERSION: &'static str = "*";
    const URL_PATH_SEGMENT: &'static str = "*";
    type Scope = NamespaceResourceScope;
}

impl CustomObject {
    /// Splits a key of the shared table into the name of the definition and the name of the object.
    pub fn split_key(key: &ObjectKey) -> (&str, &str) {
        key.name.split_once('/').unwrap_or_default()
    }

    /// The resource and the name of the object with this key. For a custom kind, the resource has the version "", which
    /// stands for the storage version.
    pub fn resource_and_name(key: &ObjectKey) -> (ResourceName, &str) {
        let (definition, name) = Self::split_key(key);
        let (plural, group) = definition.split_once('.').unwrap_or((definition, ""));
        let mut built_ins = kinds().iter();
        let built_in = built_ins.find(|kind| kind.plural == plural && kind.group == group);
        let version = built_in.map_or("", |kind| kind.version);
        (ResourceName::new(group, version, plural), name)
    }

    /// The key in the shared table for an object of a built-in kind. `namespace` is ignored if the kind is
    /// cluster-scoped.
    pub fn key_for_built_in(kind: &Kind, namespace: &str, name: &str) -> ObjectKey {
        let namespace = if kind.namespaced { namespace } else { "" };
        ObjectKey::new(namespace, format!("{}/{name}", kind.qualified_plural()))
    }
}

/// The store key prefixes of the kinds that are not cached. These kinds may have very many objects, and those objects
/// have no owners and no dependents.
const NOT_CACHED: [&str; 2] = ["events", "ipaddresses.networking.k8s.io"];

/// The key of an object in the shared table; `None` if its kind does not belong in that table.
/// `kind_prefix` is the first part of the object's store key: `<plural>.<group>`, or `<plural>` for the core group.
pub(super) fn table_key(kind_prefix: &str, key: &ObjectKey) -> Option<ObjectKey> {
    let is_prefix_of_a_kind = || kind_prefix.contains('.') || find("", "v1", kind_prefix).is_some();
    let belongs_in_table =
        !NOT_CACHED.contains(&kind_prefix) && !has_table(kind_prefix) && is_prefix_of_a_kind();
    belongs_in_table.then(|| ObjectKey::new(&key.namespace, format!("{kind_prefix}/{}", key.name)))
}

/// The built-in kinds that have this name and whose objects are in the shared table.
pub fn kinds_without_own_table(name: &str) -> impl Iterator<Item = &'static Kind> {
    let same_name = kinds().iter().filter(move |kind| kind.kind == name);
    same_name.filter(|kind| {
        let kind_prefix = kind.qualified_plural();
        let is_storage_version = kind.translation().is_none();
        is_storage_version
            && !NOT_CACHED.contains(&kind_prefix.as_str())
            && !has_table(&kind_prefix)
    })
}

impl Cache {
    /// The definition of a custom kind; `None` if there is no such custom kind.
    pub fn definition(&self, api_version: &str, kind: &str) -> Option<&Arc<CustomDefinition>> {
        let (group, _) = api_version.split_once('/')?;
        let is_match = |definition: &&Arc<CustomDefinition>| {
            definition.spec.names.kind == kind && definition.spec.group == group
        };
        // The group of a custom resource always contains a dot, so groups such as `apps` need no search.
        let mut definitions = self
            .list::<CustomDefinition>()
            .map(|(_, definition)| definition);
        if group.contains('.') {
            definitions.find(is_match)
        } else {
            None
        }
    }

    /// The definitions of all custom kinds named `kind`. There may be several, in different API groups.
    pub fn definitions_of(&self, kind: &str) -> impl Iterator<Item = &Arc<CustomDefinition>> {
        let definitions = self
            .list::<CustomDefinition>()
            .map(|(_, definition)| definition);
        definitions.filter(move |definition| definition.spec.names.kind == kind)
    }
}
