//! [`Definition`]: the parts of a CRD that requests need, parsed from its stored JSON.
//!
//! Names and versions are parsed immediately. The schemas are parsed on first use, because they make up about 90% of the
//! JSON and API discovery does not need them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

use super::columns::Column;
use super::conversion::ConversionWebhook;
use super::cost;
use super::names;
use super::schema_parser::SchemaParser;
use super::structure::Schema;
use crate::fnv;
use crate::schema::json::items;
use crate::validate::Causes;

/// A parsed CustomResourceDefinition (CRD).
#[derive(Debug)]
pub struct Definition {
    /// The stored JSON from which the definition was parsed.
    source: Bytes,
    /// API group.
    pub group: String,
    /// Kind, e.g. `CronTab`.
    pub kind: String,
    /// Kind of a list of its objects, e.g. `CronTabList`.
    pub list_kind: String,
    /// Plural lower-case name.
    pub plural: String,
    /// Singular lower-case name.
    pub singular: String,
    /// Short names.
    pub short_names: Vec<String>,
    /// Categories, e.g. `all`.
    pub categories: Vec<String>,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// Whether the API serves the kind. It does so once the definition's names were found not to conflict with those of
    /// other definitions.
    pub established: bool,
    /// Whether the definition is being deleted. No new objects of the kind can be created then.
    pub terminating: bool,
    /// Its versions, as the definition lists them.
    pub versions: Vec<Version>,
    /// The webhook that converts objects between versions; `None` if a conversion changes only `apiVersion`.
    pub(super) conversion_webhook: Option<ConversionWebhook>,
    schemas: OnceLock<Schemas>,
    fingerprint: OnceLock<u64>,
}

static SCHEMAS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory that all parsed schemas and their definitions take, in bytes.
pub(super) fn schemas_bytes() -> usize {
    SCHEMAS_BYTES.load(Ordering::Relaxed)
}

/// The schema of each version.
#[derive(Debug)]
struct Schemas {
    by_version: Vec<Schema>,
    /// The memory that the schemas and the definition's JSON take.
    bytes: usize,
    /// The maximum number of bytes that defaults can add for each byte of a stored object.
    defaults_growth: usize,
}

impl Drop for Schemas {
    fn drop(&mut self) {
        SCHEMAS_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// One version of a custom resource, without its schema.
#[derive(Debug)]
pub struct Version {
    /// The name of the version, e.g. `v1`.
    pub name: String,
    /// Whether the API serves this version.
    pub served: bool,
    /// Whether objects are stored in this version.
    pub storage: bool,
    /// The warning for clients, if this version is deprecated.
    pub deprecation: Option<String>,
    /// Whether `status` is a subresource.
    pub has_status: bool,
    /// The fields that the subresource `scale` reads and writes; `None` if there is no such subresource.
    pub scale: Option<Scale>,
    /// The columns of the table that `kubectl get` shows.
    pub(super) columns: Vec<Column>,
    /// The fields that field selectors may use, as (name, JSON pointer). Example: (`spec.color`, `/spec/color`).
    pub fields: Vec<(String, String)>,
}

/// JSON pointers to the fields that the subresource `scale` shows.
#[derive(Debug)]
pub struct Scale {
    /// The desired number of replicas.
    pub spec_replicas: String,
    /// The current number of replicas.
    pub status_replicas: String,
    /// The selector of the pods, as text.
    pub selector: Option<String>,
}

#[derive(Deserialize)]
struct StoredDefinition {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
struct Spec {
    group: String,
    names: Names,
    scope: String,
    versions: Vec<VersionSpec>,
    #[serde(default)]
    conversion: Value,
}

#[expect(clippy::struct_field_names, reason = "as in the API")]
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[derive(Default)]
struct Names {
    kind: String,
    list_kind: String,
    plural: String,
    singular: String,
    short_names: Vec<String>,
    categories: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionSpec {
    name: String,
    served: bool,
    storage: bool,
    #[serde(default)]
    deprecated: bool,
    deprecation_warning: Option<String>,
    #[serde(default)]
    subresources: Subresources,
    #[serde(default)]
    additional_printer_columns: Vec<ColumnSpec>,
    #[serde(default)]
    selectable_fields: Vec<FieldSpec>,
}

#[derive(Default, Deserialize)]
struct Subresources {
    status: Option<Value>,
    scale: Option<ScaleSpec>,
}

#[expect(clippy::struct_field_names, reason = "as in the API")]
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ScaleSpec {
    spec_replicas_path: String,
    status_replicas_path: String,
    label_selector_path: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ColumnSpec {
    name: String,
    #[serde(rename = "type")]
    type_: String,
    json_path: String,
    #[serde(default)]
    format: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    priority: i32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FieldSpec {
    json_path: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

impl Definition {
    /// Reads a stored CRD.
    pub(super) fn read(source: &Bytes) -> Result<Self, serde_json::Error> {
        let StoredDefinition {
            metadata,
            spec,
            status,
        } = serde_json::from_slice(source)?;
        let is_established = |c: &Condition| c.type_ == "Established" && c.status == "True";
        let group = spec.group;
        let version = |version| Version::of(version, &group, &spec.names.kind);
        Ok(Self {
            source: source.clone(),
            versions: spec.versions.into_iter().map(version).collect(),
            kind: spec.names.kind,
            list_kind: spec.names.list_kind,
            plural: spec.names.plural,
            singular: spec.names.singular,
            short_names: spec.names.short_names,
            categories: spec.names.categories,
            namespaced: spec.scope == "Namespaced",
            established: status.conditions.iter().any(is_established),
            terminating: metadata.deletion_timestamp.is_some(),
            conversion_webhook: ConversionWebhook::read(&spec.conversion),
            schemas: OnceLock::new(),
            fingerprint: OnceLock::new(),
            group,
        })
    }

    /// Whether the definition was parsed from exactly this JSON.
    pub fn is_parsed_from(&self, source: &Bytes) -> bool {
        let is_same_buffer =
            self.source.as_ptr() == source.as_ptr() && self.source.len() == source.len();
        is_same_buffer || self.source == *source
    }

    /// All names of the kind: plural, singular, kind, list kind and short names.
    pub fn names(&self) -> names::Names<'_> {
        let names = [&self.plural, &self.singular, &self.kind, &self.list_kind];
        let short_names = self.short_names.iter().map(String::as_str);
        names::Names::new(names.map(String::as_str), short_names)
    }

    /// The size of the definition's JSON, plus the memory of its schemas once they are parsed.
    pub(super) fn bytes(&self) -> usize {
        self.schemas
            .get()
            .map_or(self.source.len(), |schemas| schemas.bytes)
    }

    /// Whether its schemas are already parsed.
    pub(super) fn has_schemas(&self) -> bool {
        self.schemas.get().is_some()
    }

    /// A hash of the definition's JSON. All nodes compute the same hash.
    pub fn fingerprint(&self) -> u64 {
        let hash = || fnv::hash(fnv::INITIAL_STATE, &self.source);
        *self.fingerprint.get_or_init(hash)
    }

    /// The definition's JSON, as stored.
    pub fn source(&self) -> &Bytes {
        &self.source
    }

    /// The index of the storage version.
    pub(super) fn storage_index(&self) -> usize {
        let index = self.versions.iter().position(|version| version.storage);
        index.unwrap_or_default()
    }

    /// The indexes of the served versions, the preferred one first.
    pub(super) fn served_indexes(&self) -> impl Iterator<Item = usize> + use<> {
        let mut served: Vec<_> = (0..self.versions.len())
            .filter(|index| self.versions[*index].served)
            .map(|index| (version_sort_key(&self.versions[index].name), index))
            .collect();
        served.sort();
        served.into_iter().map(|(_, index)| index)
    }

    /// The schema of each version.
    pub(super) fn schemas(&self) -> &[Schema] {
        &self.parsed_schemas().by_version
    }

    /// The maximum number of bytes that defaults can add for each byte of a stored object.
    pub(super) fn defaults_growth(&self) -> usize {
        self.parsed_schemas().defaults_growth
    }

    fn parsed_schemas(&self) -> &Schemas {
        self.schemas.get_or_init(|| {
            let object: Value = serde_json::from_slice(&self.source).unwrap_or_default();
            let (mut by_version, parser) = parse_schemas(&object);
            let defaults_growth = by_version
                .iter_mut()
                .map(cost::measure_defaults)
                .max()
                .unwrap_or(0);
            let memory_bytes: usize = by_version.iter().map(cost::memory_bytes).sum();
            let bytes = self.source.len() + parser.patterns.bytes + memory_bytes;
            SCHEMAS_BYTES.fetch_add(bytes, Ordering::Relaxed);
            Schemas {
                by_version,
                bytes,
                defaults_growth,
            }
        })
    }
}

/// The schema of each version of a definition.
fn parse_schemas(definition: &Value) -> (Vec<Schema>, SchemaParser) {
    let mut parser = SchemaParser::default();
    let versions = items(&definition["spec"]["versions"]).iter().enumerate();
    let schemas = versions.map(|(index, version)| {
        let path = format!("spec.versions[{index}].schema.openAPIV3Schema");
        parser.parse_root(&version["schema"]["openAPIV3Schema"], &path)
    });
    (schemas.collect(), parser)
}

/// The patterns and CEL rules of a stored definition that this release cannot compile, so that they check nothing.
pub fn skipped_checks(source: &[u8]) -> Causes {
    let definition = serde_json::from_slice(source).unwrap_or_default();
    parse_schemas(&definition).1.left_out
}

/// The sort key for a group's versions, the preferred one first. Stable versions come before beta and alpha versions,
/// and higher numbers before lower ones. All other versions follow, ordered by name.
///
/// The key is (stability, negated major number, negated minor number, name). The stability is 0 for stable, 1 for beta,
/// 2 for alpha and 3 for all other versions.
pub(crate) fn version_sort_key(version: &str) -> (u8, i64, i64, String) {
    let parse = || {
        let rest = version.strip_prefix('v')?;
        let end = rest.find(|c: char| !c.is_ascii_digit());
        let (major, stage) = rest.split_at(end.unwrap_or(rest.len()));
        let major: i64 = major.parse().ok()?;
        let (stability, minor) = match stage {
            "" => (0, "0"),
            stage => match stage.strip_prefix("beta") {
                Some(minor) => (1, minor),
                None => (2, stage.strip_prefix("alpha")?),
            },
        };
        let minor: i64 = if minor.is_empty() {
            0
        } else {
            minor.parse().ok()?
        };
        Some((stability, -major, -minor, String::new()))
    };
    parse().unwrap_or((3, 0, 0, version.to_owned()))
}

impl Version {
    fn of(spec: VersionSpec, group: &str, kind: &str) -> Self {
        let column = |column: ColumnSpec| Column {
            description: if column.description.is_empty() {
                let path = &column.json_path;
                format!("Custom resource definition column (in JSONPath format): {path}")
            } else {
                column.description
            },
            path: column.json_path,
            name: column.name,
            type_: column.type_,
            format: column.format,
            priority: column.priority,
        };
        let mut columns: Vec<Column> = spec
            .additional_printer_columns
            .into_iter()
            .map(column)
            .collect();
        if columns.is_empty() {
            columns.push(Column::age());
        }
        let deprecation = spec.deprecated.then(|| {
            let default_warning = || format!("{group}/{} {kind} is deprecated", spec.name);
            spec.deprecation_warning.unwrap_or_else(default_warning)
        });
        let fields = spec.selectable_fields.into_iter();
        let field = |field: FieldSpec| {
            let path = field.json_path;
            (path.trim_start_matches('.').to_owned(), json_pointer(&path))
        };
        Self {
            served: spec.served,
            storage: spec.storage,
            deprecation,
            has_status: spec.subresources.status.is_some(),
            scale: spec.subresources.scale.map(|scale| Scale {
                spec_replicas: json_pointer(&scale.spec_replicas_path),
                status_replicas: json_pointer(&scale.status_replicas_path),
                selector: scale.label_selector_path.as_deref().map(json_pointer),
            }),
            columns,
            fields: fields.map(field).collect(),
            name: spec.name,
        }
    }
}

/// Converts a path such as `.spec.replicas` to a JSON pointer such as `/spec/replicas`.
fn json_pointer(path: &str) -> String {
    path.replace('~', "~0").replace('/', "~1").replace('.', "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ranked_as_kubernetes_prefers_them() {
        let mut versions = [
            "foo10",
            "v11alpha2",
            "v1",
            "v3beta1",
            "v10",
            "foo1",
            "v12alpha1",
            "v11beta2",
            "v10beta3",
            "v2",
        ];
        versions.sort_by_key(|version| version_sort_key(version));
        assert_eq!(
            versions,
            [
                "v10",
                "v2",
                "v1",
                "v11beta2",
                "v10beta3",
                "v3beta1",
                "v12alpha1",
                "v11alpha2",
                "foo1",
                "foo10"
            ]
        );
    }
}
