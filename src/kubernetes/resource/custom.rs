//! Custom resources: kinds that a CustomResourceDefinition (CRD) adds while the cluster runs.
//!
//! A CRD (called a *definition* in the code) is stored like any other object. So all nodes start to serve a custom kind
//! at the same store revision, and stop serving it when the CRD is deleted. There is no separate list of kinds to keep
//! up to date. [`find`] looks up the CRD by its name, `<plural>.<group>`, and caches the parsed CRD for the next
//! request.
//!
//! A custom object is plain JSON, described by a schema ([`structure`]). A conversion between versions either changes
//! only `apiVersion`, or calls a webhook ([`conversion`]).

mod coerce;
mod columns;
mod conversion;
mod cost;
mod definition;
pub(crate) mod definition_rules;
mod expressions;
pub(crate) mod formats;
mod json_path;
pub(crate) mod keywords;
pub(crate) mod mistakes;
mod names;
pub(super) mod pattern;
#[cfg(test)]
mod recorded_tests;
mod rule;
mod schema_parser;
pub mod structure;
#[cfg(test)]
mod tests;
mod values;
pub(crate) mod wrong_types;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use columns::cells;
use conversion::ConversionCache;
use definition::schemas_bytes;
use kagero_store::{Revision, View};
use serde_json::{Map, Value};

use super::limits::{BODY_BYTES_MAX, Exceeded};
use super::schema::document;
use super::schema::json::remove;
use super::validate::Causes;
pub(super) use definition::version_sort_key;
pub use definition::{Definition, Version, skipped_checks};
pub use names::Names;
use structure::Schema;

/// The start of the store keys of all CRDs.
pub const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io/";

/// The size limit of the cache of parsed CRDs. The size includes their JSON and their parsed schemas. Most CRDs have
/// about 20 KB of JSON; the largest known CRDs have 0.5 MB. CRDs that a request or a watch still uses do not count,
/// because evicting them would free no memory.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// The memory limit for all parsed schemas. When it is reached, clients' requests may not parse more schemas.
/// [`CACHE_BYTES_MAX`] alone is not enough, because it does not count the schemas that watches keep in memory. Two
/// thousand typical CRDs take less than half of this limit.
pub const SCHEMAS_BYTES_MAX: usize = 384 << 20;
/// [`Resource::decode_work_bytes`] estimates how much defaults can enlarge an object, and divides the growth by this
/// number. The estimate is the worst case, and real objects grow far less. A list response is built in batches of
/// limited work. Without the division, these batches would be tiny.
const GROWTH_DIVISOR: usize = 32;

/// The most recently used CRDs in parsed form, by name. The cache cannot return stale data, because an entry is used
/// only if the stored JSON is still the JSON that the entry was parsed from.
static CACHE: Mutex<DefinitionCache> = Mutex::new(DefinitionCache {
    lookup_count: 0,
    definitions: BTreeMap::new(),
});

struct DefinitionCache {
    /// The number of look-ups so far. It serves as a clock for finding the least recently used definitions.
    lookup_count: u64,
    /// Each definition with the `lookup_count` value of its last use.
    definitions: BTreeMap<String, (u64, Arc<Definition>)>,
}

impl DefinitionCache {
    /// The definition that was parsed from exactly this JSON.
    fn get(&mut self, name: &str, source: &Bytes) -> Option<Arc<Definition>> {
        self.lookup_count += 1;
        let (last_used, definition) = self.definitions.get_mut(name)?;
        *last_used = self.lookup_count;
        definition
            .is_parsed_from(source)
            .then(|| definition.clone())
    }

    /// Removes and returns the least recently used definitions that nothing else uses, until the remaining unused
    /// definitions take at most `bytes_max` bytes.
    fn evict(&mut self, bytes_max: usize) -> Vec<Arc<Definition>> {
        let all = self.definitions.iter();
        let unused = all.filter(|(_, (_, definition))| Arc::strong_count(definition) == 1);
        let mut unused: Vec<_> = unused
            .map(|(name, (last_used, definition))| (*last_used, definition.bytes(), name))
            .collect();
        let mut total: usize = unused.iter().map(|(_, bytes, _)| bytes).sum();
        if total <= bytes_max {
            return Vec::new();
        }
        unused.sort_unstable();
        let mut names = Vec::new();
        for (_, bytes, name) in unused {
            if total <= bytes_max {
                break;
            }
            total -= bytes;
            names.push(name.clone());
        }
        let removed = names
            .iter()
            .filter_map(|name| self.definitions.remove(name));
        removed.map(|(_, definition)| definition).collect()
    }
}

/// Locks the cache. The thread that runs Raft takes this lock too and must not wait long. So callers must not parse or
/// drop a definition while they hold the lock.
fn lock_cache() -> MutexGuard<'static, DefinitionCache> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses a stored CRD, or takes it from the cache; `None` if it cannot be parsed.
pub fn load_definition(name: &str, source: &Bytes) -> Option<Arc<Definition>> {
    let cached = lock_cache().get(name, source);
    if cached.is_some() {
        return cached;
    }
    let definition = Arc::new(Definition::read(source).ok()?);
    let replaced = {
        let mut cache = lock_cache();
        let entry = (cache.lookup_count, definition.clone());
        cache.definitions.insert(name.to_owned(), entry)
    };
    // Drop the old definition only now, after the lock was released.
    drop(replaced);
    shrink_cache(CACHE_BYTES_MAX);
    Some(definition)
}

fn shrink_cache(unused_bytes_max: usize) {
    let evicted = lock_cache().evict(unused_bytes_max);
    drop(evicted);
}

/// Finds a custom resource by the parts of its URL. The version "" means the storage version.
pub fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<Resource> {
    let name = format!("{plural}.{group}");
    let record = view.get(&format!("{DEFINITIONS}/{name}"))?;
    let definition = load_definition(&name, &record.value)?;
    let version_index = definition.versions.iter().position(|candidate| {
        if version.is_empty() {
            candidate.storage
        } else {
            candidate.name == version && candidate.served
        }
    });
    let resource = Resource {
        version_index: version_index?,
        definition,
        conversions: ConversionCache::default(),
    };
    resource.definition.established.then_some(resource)
}

/// The name and the JSON of each definition in a group, or in all groups.
fn stored_definitions<'a>(
    view: &'a View,
    group: Option<&'a str>,
) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
    view.range(DEFINITIONS).filter_map(move |(key, record)| {
        let name = key.rsplit('/').next()?;
        let (_, definition_group) = name.split_once('.')?;
        let is_in_group = group.is_none_or(|group| group == definition_group);
        is_in_group.then_some((name, &record.value))
    })
}

/// Estimates the work of the function [`all`] for this `group`: the number of bytes of JSON that it parses. If the
/// result is more than some tens of kilobytes, the caller should run [`all`] on another thread.
pub fn work_bytes(view: &View, group: Option<&str>) -> usize {
    stored_definitions(view, group)
        .map(|(_, text)| text.len())
        .sum()
}

/// A value that changes whenever a definition changes: the number of definitions, and their newest revision.
pub fn definitions_version(view: &View) -> (usize, Revision) {
    let revisions = view
        .range(DEFINITIONS)
        .map(|(_, record)| record.mod_revision);
    revisions.fold((0, 0), |(count, newest), revision| {
        (count + 1, newest.max(revision))
    })
}

/// The definitions in an API group, each with its name.
pub fn definitions_in_group<'a>(
    view: &'a View,
    group: &'a str,
) -> impl Iterator<Item = (&'a str, Arc<Definition>)> {
    let stored = stored_definitions(view, Some(group));
    stored.filter_map(|(name, text)| Some((name, load_definition(name, text)?)))
}

/// The number of versions in all definitions except the one with this name.
pub(super) fn count_other_versions(view: &View, excluded_name: &str) -> usize {
    let others = stored_definitions(view, None).filter(|(name, _)| *name != excluded_name);
    let counts =
        others.filter_map(|(name, text)| Some(load_definition(name, text)?.versions.len()));
    counts.sum()
}

/// All served versions of the custom resources in a group, or in all groups. The result is ordered by group.
pub fn all(view: &View, group: Option<&str>) -> Vec<Resource> {
    let definitions = stored_definitions(view, group).filter_map(|(name, text)| {
        let definition = load_definition(name, text)?;
        definition.established.then_some(definition)
    });
    let mut definitions: Vec<_> = definitions.collect();
    definitions.sort_by(|a, b| (&a.group, &a.plural).cmp(&(&b.group, &b.plural)));
    let versions = definitions.into_iter().flat_map(|definition| {
        let served: Vec<usize> = definition.served_indexes().collect();
        served.into_iter().map(move |version_index| Resource {
            definition: definition.clone(),
            version_index,
            conversions: ConversionCache::default(),
        })
    });
    versions.collect()
}

/// One version of a custom resource.
#[derive(Clone, Debug)]
pub struct Resource {
    definition: Arc<Definition>,
    /// The index of the version in the definition.
    version_index: usize,
    /// The answers of the conversion webhook for the current request.
    conversions: ConversionCache,
}

impl Resource {
    /// The definition of this resource.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// The settings of this version in the definition.
    pub fn version(&self) -> &Version {
        &self.definition.versions[self.version_index]
    }

    /// The schema of this version's objects.
    pub fn schema(&self) -> &Schema {
        &self.definition.schemas()[self.version_index]
    }

    /// Whether the schema is already parsed. Parsing takes long, so it must not happen on the thread that Raft uses.
    pub fn is_schema_loaded(&self) -> bool {
        self.definition.has_schemas()
    }

    /// Parses the schema for a client's request. Returns false without parsing if the schemas that are in use already
    /// take `bytes_max`, which is at most [`SCHEMAS_BYTES_MAX`].
    pub fn load_schema(&self, bytes_max: usize) -> bool {
        // Schemas that were parsed since the last call may have made the cache too large. With a lower limit, the
        // unused schemas get a smaller part too.
        shrink_cache(bytes_max / (SCHEMAS_BYTES_MAX / CACHE_BYTES_MAX));
        let has_room = schemas_bytes() < bytes_max;
        if has_room {
            // The first call of `schema` parses the schema.
            self.schema();
        }
        has_room
    }

    /// The schema as the original JSON from the definition, including descriptions. `definition` is the decoded
    /// [`Definition::source`].
    pub fn schema_json(&self, definition: &Value) -> Value {
        let schema =
            &definition["spec"]["versions"][self.version_index]["schema"]["openAPIV3Schema"];
        if schema.is_object() {
            schema.clone()
        } else {
            Value::Object(Map::new())
        }
    }

    /// The cells of an object's row in the table that `kubectl get` shows.
    pub fn cells(&self, object: &Value, now: jiff::Timestamp) -> Vec<Value> {
        cells(&self.version().columns, object, now)
    }

    /// Estimates how many bytes must be processed to show a stored object to a client. The result may be much more than
    /// `stored_bytes`, because defaults can enlarge a small object up to the size limit.
    pub fn decode_work_bytes(&self, stored_bytes: usize) -> usize {
        let factor = 1 + self.definition.defaults_growth() / GROWTH_DIVISOR;
        let columns = self.version().columns.iter();
        let paths_bytes: usize = columns.map(|column| column.path.len()).sum();
        stored_bytes.saturating_mul(factor).min(BODY_BYTES_MAX) + paths_bytes
    }

    /// Converts a stored object to what clients of this version see. Adds defaults that the schema has gained since
    /// the object was stored, and removes fields that this version does not have.
    pub fn convert_for_client(&self, object: &mut Value) {
        if self.has_conversion_webhook() {
            return self.apply_cached_conversion(object);
        }
        let storage_index = self.definition.storage_index();
        coerce::set_defaults(object, &self.definition.schemas()[storage_index]);
        if storage_index != self.version_index {
            coerce::prune_root(object, self.schema());
        }
        object["apiVersion"] = self.api_version(self.version_index).into();
    }

    /// Adds the defaults of absent fields.
    pub(crate) fn set_defaults(&self, object: &mut Value) {
        coerce::set_defaults(object, self.schema());
    }

    /// Removes unknown fields. Returns a message for each removed field.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        coerce::prune_root(object, self.schema())
    }

    /// Brings an object that a client sent into its normal form: removes unknown fields, and adds defaults. Returns messages
    /// about the unknown fields.
    ///
    /// # Errors
    /// The object exceeds a size limit after the defaults were added.
    pub fn normalize(&self, object: &mut Value) -> Result<Vec<String>, Exceeded> {
        let unknown = self.prune(object);
        coerce::drop_nulls(object, self.schema());
        self.set_defaults(object);
        document::check(object)?;
        Ok(unknown)
    }

    /// Validates an object. Values that have not changed since `before` are not checked again. So after the schema has
    /// become stricter, a client can still update an object that contains a value that is now invalid.
    pub fn validate(&self, object: &Value, before: Option<&Value>, causes: &mut Causes) {
        let mut new_causes = Causes::default();
        values::check(object, before, self.schema(), &mut new_causes);
        if new_causes.is_empty() {
            expressions::check(object, before, self.schema(), &mut new_causes);
        }
        causes.append(new_causes);
    }

    /// Whether a change of the object increases its generation. Changes of the metadata are ignored. Changes of the
    /// status are also ignored if the status is a subresource.
    pub fn is_new_generation(&self, object: &Value, before: &Value) -> bool {
        let without_ignored_fields = |object: &Value| {
            let mut copy = object.clone();
            remove(&mut copy, "metadata");
            remove(&mut copy, "apiVersion");
            if self.version().has_status {
                remove(&mut copy, "status");
            }
            copy
        };
        without_ignored_fields(object) != without_ignored_fields(before)
    }

    /// The values for the subresource `scale`: the desired number of replicas, the current number, and the pods'
    /// selector.
    pub fn replicas(&self, object: &Value) -> (i64, i64, String) {
        let Some(scale) = &self.version().scale else {
            return (0, 0, String::new());
        };
        let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0);
        let selector = scale
            .selector
            .as_deref()
            .and_then(|pointer| object.pointer(pointer)?.as_str());
        (
            number(&scale.spec_replicas),
            number(&scale.status_replicas),
            selector.unwrap_or_default().to_owned(),
        )
    }

    /// Sets the desired number of replicas.
    pub fn set_replicas(&self, object: &mut Value, replicas: Value) {
        let Some(scale) = &self.version().scale else {
            return;
        };
        let mut target = object;
        for segment in scale.spec_replicas.split('/').skip(1) {
            if !target.is_object() && !target.is_null() {
                return;
            }
            // A JSON pointer escapes `/` as `~1` and `~` as `~0`.
            target = &mut target[segment.replace("~1", "/").replace("~0", "~")];
        }
        *target = replicas;
    }

    fn api_version(&self, version_index: usize) -> String {
        format!(
            "{}/{}",
            self.definition.group, self.definition.versions[version_index].name
        )
    }
}
