//! Custom resources: kinds that a CustomResourceDefinition (CRD) adds while the cluster runs.
//!
//! A CRD is an object like any other, so its kinds are part of the state at a revision: every node serves the same ones
//! from the same revision on, and none after the CRD is gone. There is no list of them to keep up to date. [`find`] looks up
//! the CRD by its name, `<plural>.<group>`, and what was read from its text is remembered for the next request.
//!
//! Their objects are JSON that a schema describes ([`structure`]). Between versions they are converted by name only, or by a
//! webhook ([`conversion`]).

mod coerce;
mod columns;
mod conversion;
mod definition;
pub(in crate::resource) mod definition_rules;
mod expressions;
mod json_path;
pub(super) mod pattern;
mod rivals;
mod rule;
pub mod structure;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde_json::{Map, Value};

use super::limits::Exceeded;
use super::schema::document;
use super::schema::json::remove;
use super::validate::Causes;
use crate::store::{Revision, View};
use columns::cells;
use conversion::Converted;
use definition::expressions_bytes;
pub(super) use definition::rank;
pub use definition::{Definition, Version};
pub use rivals::Names;
use structure::Schema;

/// The start of the store keys of all CRDs.
pub const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io/";

/// How many bytes of CRDs and of their regular expressions and rules are remembered in the form that requests need, which
/// takes up to five times as much memory. The CRDs of the largest operators have 0.5 MB each, and most have 20 KB.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;

/// What was read from the CRDs that requests needed last, by their names. It only saves work: an entry is used only for the
/// text from which it was read.
static REMEMBERED: Mutex<Remembered> = Mutex::new(Remembered {
    clock: 0,
    definitions: BTreeMap::new(),
});

struct Remembered {
    /// Counts the look-ups.
    clock: u64,
    /// Each with the time of its last use.
    definitions: BTreeMap<String, (u64, Arc<Definition>)>,
}

/// Reads a CRD as it is stored; `None` if it cannot be read.
pub fn read(name: &str, source: &Bytes) -> Option<Arc<Definition>> {
    let mut remembered = REMEMBERED.lock().unwrap_or_else(PoisonError::into_inner);
    remembered.clock += 1;
    let now = remembered.clock;
    if let Some((used, known)) = remembered.definitions.get_mut(name)
        && known.is_from(source)
    {
        *used = now;
        let definition = known.clone();
        // A schema is read after its definition was remembered, and takes memory only then.
        if expressions_bytes() > REMEMBERED_BYTES_MAX {
            forget_oldest(&mut remembered.definitions);
        }
        return Some(definition);
    }
    let definition = Arc::new(Definition::read(source).ok()?);
    let definitions = &mut remembered.definitions;
    definitions.insert(name.to_owned(), (now, definition.clone()));
    forget_oldest(definitions);
    Some(definition)
}

/// Forgets the least recently used ones, until the others take no more than [`REMEMBERED_BYTES_MAX`].
fn forget_oldest(definitions: &mut BTreeMap<String, (u64, Arc<Definition>)>) {
    let mut bytes: usize = definitions.values().map(|(_, d)| d.bytes()).sum();
    while bytes > REMEMBERED_BYTES_MAX {
        let oldest = definitions.iter().min_by_key(|(_, (used, _))| *used);
        let Some(name) = oldest.map(|(name, _)| name.clone()) else {
            break;
        };
        if let Some((_, removed)) = definitions.remove(&name) {
            bytes = bytes.saturating_sub(removed.bytes());
        }
    }
}

/// Finds a custom resource by the parts of its URL. "" as the version means the one in which its objects are stored.
pub fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<Resource> {
    let name = format!("{plural}.{group}");
    let record = view.get(&format!("{DEFINITIONS}/{name}"))?;
    let definition = read(&name, &record.value)?;
    let at = definition.versions.iter().position(|known| {
        if version.is_empty() {
            known.storage
        } else {
            known.name == version && known.served
        }
    });
    let resource = Resource {
        at: at?,
        definition,
        converted: Converted::default(),
    };
    resource.definition.established.then_some(resource)
}

/// The names and texts of the definitions of a group, or of all.
fn texts<'a>(view: &'a View, group: Option<&'a str>) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
    view.range(DEFINITIONS).filter_map(move |(key, record)| {
        let name = key.rsplit('/').next()?;
        let (_, of) = name.split_once('.')?;
        let is_meant = group.is_none_or(|group| group == of);
        is_meant.then_some((name, &record.value))
    })
}

/// How much text [`all`] reads for a group, or for all. Above some ten kilobytes, call it on another thread.
pub fn work_bytes(view: &View, group: Option<&str>) -> usize {
    texts(view, group).map(|(_, text)| text.len()).sum()
}

/// Tells the definitions of a state from those of any earlier or later one: their number, and the last change of one.
pub fn stamp(view: &View) -> (usize, Revision) {
    let revisions = view
        .range(DEFINITIONS)
        .map(|(_, record)| record.mod_revision);
    revisions.fold((0, 0), |(count, last), at| (count + 1, last.max(at)))
}

/// The definitions of a group, by their names.
pub fn of_group<'a>(
    view: &'a View,
    group: &'a str,
) -> impl Iterator<Item = (&'a str, Arc<Definition>)> {
    texts(view, Some(group)).filter_map(|(name, text)| Some((name, read(name, text)?)))
}

/// All custom resources that are served, of a group or of all, in each of their versions; those of one group together.
pub fn all(view: &View, group: Option<&str>) -> Vec<Resource> {
    let definitions = texts(view, group).filter_map(|(name, text)| {
        let definition = read(name, text)?;
        definition.established.then_some(definition)
    });
    let mut definitions: Vec<_> = definitions.collect();
    definitions.sort_by(|a, b| (&a.group, &a.plural).cmp(&(&b.group, &b.plural)));
    let versions = definitions.into_iter().flat_map(|definition| {
        let served: Vec<usize> = definition.served().collect();
        served.into_iter().map(move |at| Resource {
            definition: definition.clone(),
            at,
            converted: Converted::default(),
        })
    });
    versions.collect()
}

/// One version of a custom resource.
#[derive(Clone, Debug)]
pub struct Resource {
    definition: Arc<Definition>,
    /// The version's place in the definition.
    at: usize,
    converted: Converted,
}

impl Resource {
    /// The definition that made it.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// What the definition says of this version.
    pub fn version(&self) -> &Version {
        &self.definition.versions[self.at]
    }

    /// The schema of its objects.
    pub fn schema(&self) -> &Schema {
        &self.definition.schemas()[self.at]
    }

    /// Whether its schema was read. That takes long, so it must not happen on the thread that Raft uses.
    pub fn is_ready(&self) -> bool {
        self.definition.has_schemas()
    }

    /// The schema as the definition has it, with descriptions.
    pub fn schema_text(&self) -> Value {
        let definition: Value =
            serde_json::from_slice(self.definition.source()).unwrap_or_default();
        let schema = &definition["spec"]["versions"][self.at]["schema"]["openAPIV3Schema"];
        if schema.is_object() {
            schema.clone()
        } else {
            Value::Object(Map::new())
        }
    }

    /// The cells of its object's table row.
    pub fn cells(&self, object: &Value, now: jiff::Timestamp) -> Vec<Value> {
        cells(&self.version().columns, object, now)
    }

    /// Converts a stored object to what clients of this version see: defaults that the schema has got since it was stored,
    /// and without fields that this version does not have.
    pub fn serve(&self, object: &mut Value) {
        if self.has_converter() {
            return self.serve_converted(object);
        }
        let stored = self.definition.storage();
        coerce::set_defaults(object, &self.definition.schemas()[stored]);
        if stored != self.at {
            coerce::prune_root(object, self.schema());
        }
        object["apiVersion"] = self.api_version(self.at).into();
    }

    /// Removes unknown fields. Returns messages about them.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        coerce::prune_root(object, self.schema())
    }

    /// Brings an object that a client sent into its normal form: removes unknown fields, and adds defaults. Returns messages
    /// about the unknown fields.
    ///
    /// # Errors
    /// The object has become larger than one may be.
    pub fn normalize(&self, object: &mut Value) -> Result<Vec<String>, Exceeded> {
        let unknown = self.prune(object);
        coerce::drop_nulls(object, self.schema());
        coerce::set_defaults(object, self.schema());
        document::check(object)?;
        Ok(unknown)
    }

    /// Validates an object. What is as in `before` is not checked again, so that an object which an older schema allowed can
    /// still be changed elsewhere.
    pub fn validate(&self, object: &Value, before: Option<&Value>, causes: &mut Causes) {
        let mut found = Causes::default();
        values::check(object, before, self.schema(), &mut found);
        if found.is_empty() {
            expressions::check(object, before, self.schema(), &mut found);
        }
        causes.append(found);
    }

    /// Whether a change of the object increases its generation. A change of the metadata does not, nor one of the
    /// status if that is a subresource.
    pub fn is_new_generation(&self, object: &Value, before: &Value) -> bool {
        let rest = |object: &Value| {
            let mut rest = object.clone();
            remove(&mut rest, "metadata");
            remove(&mut rest, "apiVersion");
            if self.version().has_status {
                remove(&mut rest, "status");
            }
            rest
        };
        rest(object) != rest(before)
    }

    /// What the subresource `scale` shows: the wanted number of replicas, the number there is, and the pods' selector.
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
            number(&scale.wanted),
            number(&scale.found),
            selector.unwrap_or_default().to_owned(),
        )
    }

    /// Sets the wanted number of replicas.
    pub fn set_replicas(&self, object: &mut Value, wanted: Value) {
        let Some(scale) = &self.version().scale else {
            return;
        };
        let mut place = object;
        for step in scale.wanted.split('/').skip(1) {
            if !place.is_object() && !place.is_null() {
                return;
            }
            place = &mut place[step.replace("~1", "/").replace("~0", "~")];
        }
        *place = wanted;
    }

    fn api_version(&self, at: usize) -> String {
        format!(
            "{}/{}",
            self.definition.group, self.definition.versions[at].name
        )
    }
}
