//! OpenAPI v3 documents, one for each API group and version. They are built on request from the built-in types in
//! `resource::schema`. The module [`v2`] combines all groups and versions into one document.
//!
//! This file builds the schemas, which `kubectl explain` reads. The module `paths` builds the operations.
//! `http/descriptions.rs` adds the descriptions. The server does not cache documents, because they are large and a
//! client fetches each document only once.

pub mod custom;
mod parts;
mod paths;
pub mod v2;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::KUBERNETES_MINOR;
use crate::fnv;
use crate::kinds::info::{KindInfo, Subresource};
use crate::schema::{self, Field, Leaf, Merge, Ownership, Presence, Shape, Type};

/// A kind that the API serves.
#[derive(Clone, Copy, Debug)]
pub struct Served<'a> {
    /// API group, "" for core.
    pub group: &'a str,
    /// API version, e.g. `v1`.
    pub version: &'a str,
    /// Plural lower-case name, e.g. `deployments`.
    pub plural: &'a str,
    /// Kind, e.g. `Deployment`.
    pub kind: &'a str,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// An explanation for users. It is set if Kagero stores objects of this kind but does not act on them.
    pub no_effect_reason: Option<&'a str>,
    /// The allowed verbs, spelled as in discovery, e.g. `deletecollection`.
    pub verbs: &'a [&'a str],
    /// The paths below an object, e.g. `scale`.
    pub subresources: &'a [Subresource],
}

impl<'a> Served<'a> {
    /// Describes a kind, with `no_effect_reason` unset.
    pub fn of(kind_info: &KindInfo<'a>) -> Self {
        Self {
            group: kind_info.group,
            version: kind_info.version,
            plural: kind_info.plural,
            kind: kind_info.kind,
            namespaced: kind_info.namespaced,
            no_effect_reason: None,
            verbs: kind_info.verbs,
            subresources: kind_info.subresources,
        }
    }

    /// The kind that a subresource accepts and returns.
    fn subresource_kind(&self, subresource: &Subresource) -> Self {
        if subresource.kind.is_empty() {
            return *self;
        }
        Self {
            group: subresource.group,
            version: subresource.version,
            kind: subresource.kind,
            ..*self
        }
    }

    /// The path of the kind's group and version, such as `api/v1` or `apis/apps/v1`.
    fn root_path(&self) -> String {
        if self.group.is_empty() {
            return format!("api/{}", self.version);
        }
        format!("apis/{}/{}", self.group, self.version)
    }

    fn collection_path(&self) -> String {
        let (root, plural) = (self.root_path(), self.plural);
        if self.namespaced {
            return format!("/{root}/namespaces/{{namespace}}/{plural}");
        }
        format!("/{root}/{plural}")
    }

    fn api_version(&self) -> String {
        if self.group.is_empty() {
            return self.version.to_owned();
        }
        format!("{}/{}", self.group, self.version)
    }

    /// The type that describes the kind's fields; `None` if the kind has no built-in type.
    fn built_in_type(&self) -> Option<&'static Type> {
        schema::root(&self.api_version(), self.kind)
    }

    fn group_version_kind(&self) -> Value {
        json!({"group": self.group, "version": self.version, "kind": self.kind})
    }

    /// The schema name of a kind that has no built-in type, e.g. `com.example.v1.Frog`. The parts of the group are
    /// reversed, as Kubernetes does for custom resources.
    fn custom_schema_name(&self) -> String {
        let group: Vec<&str> = self.group.rsplit('.').collect();
        format!("{}.{}.{}", group.join("."), self.version, self.kind)
    }

    /// The name of the kind's schema. The schema of a list of this kind has the same name with the suffix `List`.
    fn schema_name(&self) -> String {
        let built_in = self.built_in_type().map(|ty| component_name(ty.name));
        built_in.unwrap_or_else(|| self.custom_schema_name())
    }
}

/// A part of every document's hash. Increase this number whenever a code change alters the generated documents,
/// because clients cache a document until its hash changes.
const FORMAT_VERSION: u8 = 4;

/// The body of `GET /openapi/v3`: the URLs of the documents.
///
/// Each URL contains a hash of what is served, so that clients can cache a document until it changes.
pub fn index(served_kinds: &[Served<'_>]) -> Value {
    let paths: BTreeSet<String> = served_kinds.iter().map(Served::root_path).collect();
    let entry = |path: String| {
        let kinds = served_kinds.iter().filter(|kind| kind.root_path() == path);
        // `schema::text()` is the text that defines all built-in types.
        let format_hash = fnv::hash(fnv::INITIAL_STATE, &[FORMAT_VERSION]);
        let hash = kinds.fold(
            fnv::hash(format_hash, schema::text().as_bytes()),
            |hash, kind| fnv::hash(hash, format!("{kind:?}").as_bytes()),
        );
        let url = format!("/openapi/v3/{path}?hash={hash:016X}");
        (path, json!({ "serverRelativeURL": url }))
    };
    let paths: Map<String, Value> = paths.into_iter().map(entry).collect();
    json!({ "paths": paths })
}

/// The body of `GET /openapi/v3/api/<version>` or `/openapi/v3/apis/<group>/<version>`; `None` if there is no such
/// group and version.
pub fn document(served_kinds: &[Served<'_>], group: &str, version: &str) -> Option<Value> {
    let is_in_version = |kind: &&Served<'_>| kind.group == group && kind.version == version;
    let kinds: Vec<&Served<'_>> = served_kinds.iter().filter(is_in_version).collect();
    (!kinds.is_empty()).then(|| document_of(&kinds))
}

fn document_of(kinds: &[&Served<'_>]) -> Value {
    let paths: Map<String, Value> = kinds
        .iter()
        .flat_map(|kind| paths::paths_of(kind))
        .collect();
    json!({
        "openapi": "3.0.0",
        "info": info(),
        "paths": paths,
        "components": {"schemas": schemas(kinds)},
    })
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": format!("v1.{KUBERNETES_MINOR}.0")})
}

/// The schemas of these kinds, and all schemas that they refer to.
fn schemas(kinds: &[&Served<'_>]) -> Map<String, Value> {
    let mut schemas = Map::new();
    let common_types = ["DeleteOptions", "Status"].map(|kind| schema::root("v1", kind));
    let mut types_to_add: Vec<&'static Type> = common_types.into_iter().flatten().collect();
    for kind in kinds {
        if kind.verbs.contains(&"list") {
            schemas.insert(format!("{}List", kind.schema_name()), list_schema(kind));
        }
        for subresource in kind.subresources {
            types_to_add.extend(kind.subresource_kind(subresource).built_in_type());
        }
        if let Some(ty) = kind.built_in_type() {
            types_to_add.push(ty);
        } else {
            types_to_add.push(schema::metadata());
            schemas.insert(kind.custom_schema_name(), custom_schema(kind));
        }
    }
    while let Some(ty) = types_to_add.pop() {
        let name = component_name(ty.name);
        if schemas.contains_key(&name) {
            continue;
        }
        schemas.insert(name, object_schema(ty));
        for leaf in ty.fields().iter().map(|field| field.shape.leaf()) {
            match leaf {
                Leaf::Object(id) => types_to_add.push(id.get()),
                _ => {
                    if let Some((name, schema)) = scalar_component(leaf) {
                        schemas.insert(component_name(name), schema);
                    }
                }
            }
        }
    }
    for (ty, reason) in kinds
        .iter()
        .filter_map(|kind| kind.built_in_type().zip(kind.no_effect_reason))
    {
        schemas[&component_name(ty.name)]["description"] = reason.into();
    }
    schemas
}

/// The key of a built-in type in `components.schemas`.
fn component_name(name: &str) -> String {
    format!("io.k8s.{name}")
}

/// A reference to the schema of this name. As in Kubernetes' documents, the `$ref` is wrapped in `allOf`, because an
/// object with `$ref` may have no other fields.
fn reference(name: &str) -> Value {
    json!({"allOf": [{ "$ref": format!("#/components/schemas/{name}") }]})
}

fn list_schema(kind: &Served<'_>) -> Value {
    let mut list_kind = kind.group_version_kind();
    list_kind["kind"] = format!("{}List", kind.kind).into();
    json!({
        "type": "object",
        "description": format!("A list of objects of the kind {}.", kind.kind),
        "required": ["items"],
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": reference(&component_name("apimachinery.pkg.apis.meta.v1.ListMeta")),
            "items": {"type": "array", "items": reference(&kind.schema_name())},
        },
        "x-kubernetes-group-version-kind": [list_kind],
    })
}

/// The schema of a kind that has no built-in type. It allows any fields.
fn custom_schema(kind: &Served<'_>) -> Value {
    json!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "x-kubernetes-group-version-kind": [kind.group_version_kind()],
    })
}

fn object_schema(ty: &Type) -> Value {
    let properties: Map<String, Value> = ty
        .fields()
        .iter()
        .map(|field| (field.name.to_owned(), field_schema(field)))
        .collect();
    let is_required = |field: &&Field| field.presence == Presence::Required;
    let required: Vec<&str> = ty
        .fields()
        .iter()
        .filter(is_required)
        .map(|field| field.name)
        .collect();
    // A root is a type that is a whole API object, such as a Pod, and not only a part of one.
    let kinds: Vec<Value> = schema::roots()
        .iter()
        .filter(|root| root.id.get().name == ty.name)
        .map(|root| json!({"group": root.group, "version": root.version, "kind": root.kind}))
        .collect();
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    if !kinds.is_empty() {
        schema["x-kubernetes-group-version-kind"] = json!(kinds);
    }
    if ty.atomic {
        schema["x-kubernetes-map-type"] = json!("atomic");
    }
    schema
}

fn field_schema(field: &Field) -> Value {
    let mut schema = shape_schema(field.shape);
    let strategy: Vec<&str> = [
        (field.merge != Merge::Replace).then_some("merge"),
        field.retain_keys.then_some("retainKeys"),
    ]
    .into_iter()
    .flatten()
    .collect();
    if !strategy.is_empty() {
        schema["x-kubernetes-patch-strategy"] = json!(strategy.join(","));
    }
    if let Some(key) = field.merge.key() {
        schema["x-kubernetes-patch-merge-key"] = json!(key);
    }
    match field.ownership {
        Ownership::Default => {}
        Ownership::Set => schema["x-kubernetes-list-type"] = json!("set"),
        Ownership::Map(keys) => {
            schema["x-kubernetes-list-type"] = json!("map");
            schema["x-kubernetes-list-map-keys"] = keys.split(',').collect();
        }
        Ownership::Atomic if matches!(field.shape, Shape::List(_)) => {
            schema["x-kubernetes-list-type"] = json!("atomic");
        }
        Ownership::Atomic => schema["x-kubernetes-map-type"] = json!("atomic"),
    }
    schema
}

fn shape_schema(shape: Shape) -> Value {
    match shape {
        Shape::One(leaf) => leaf_schema(leaf),
        Shape::List(_) => json!({"type": "array", "items": shape_schema(shape.element())}),
        Shape::Map(_) | Shape::MapOfLists(_) => {
            json!({"type": "object", "additionalProperties": shape_schema(shape.element())})
        }
    }
}

/// The schema of a value that is not a list or a map: a scalar, or a reference to another schema.
fn leaf_schema(leaf: Leaf) -> Value {
    let name = match leaf {
        Leaf::Object(id) => Some(id.get().name),
        _ => scalar_component(leaf).map(|(name, _)| name),
    };
    if let Some(name) = name {
        return reference(&component_name(name));
    }
    match leaf {
        Leaf::Bool => json!({"type": "boolean"}),
        Leaf::Int32 => json!({"type": "integer", "format": "int32"}),
        Leaf::Int64 => json!({"type": "integer", "format": "int64"}),
        Leaf::Number => json!({"type": "number", "format": "double"}),
        Leaf::Bytes => json!({"type": "string", "format": "byte"}),
        _ => json!({"type": "string"}),
    }
}

/// The name and the schema of a scalar type that has its own entry in `components.schemas`, such as `Quantity`.
fn scalar_component(leaf: Leaf) -> Option<(&'static str, Value)> {
    match leaf {
        Leaf::Quantity => Some((
            "apimachinery.pkg.api.resource.Quantity",
            json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        )),
        Leaf::IntOrString => Some((
            "apimachinery.pkg.util.intstr.IntOrString",
            json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]}),
        )),
        Leaf::Time => Some((
            "apimachinery.pkg.apis.meta.v1.Time",
            json!({"type": "string", "format": "date-time"}),
        )),
        Leaf::MicroTime => Some((
            "apimachinery.pkg.apis.meta.v1.MicroTime",
            json!({"type": "string", "format": "date-time"}),
        )),
        Leaf::Fields => Some((
            "apimachinery.pkg.apis.meta.v1.FieldsV1",
            json!({"type": "object"}),
        )),
        Leaf::Raw => Some((
            "apimachinery.pkg.runtime.RawExtension",
            json!({"type": "object"}),
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
