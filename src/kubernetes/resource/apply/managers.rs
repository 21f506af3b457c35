//! [`Managers`]: tracks the owners of an object's fields for server-side apply.
//!
//! A *configuration* is the partial object that a manager applies. *Zero values* are the empty fields that Kubernetes'
//! Go types always have, such as `{}` for a nested struct. They are added before objects are compared.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::ValueType;
use super::compare::{Comparison, compare};
use super::merge::{fields_of, merge, prune};
use super::set::FieldSet;
use crate::limits::{CAUSE_BYTES_MAX, without_middle};
use crate::request::time;
use crate::schema::document;

/// The maximum number of updaters of an object, as in Kubernetes. An updater is a manager that wrote without
/// server-side apply. If there are more updaters, the oldest are merged into one.
const UPDATERS_MAX: usize = 10;
/// The name of the manager into which the oldest updaters are merged.
const ANCIENT_CHANGES_MANAGER: &str = "ancient-changes";
/// The maximum number of `managedFields` entries that are read. A limit is needed because any client that may write the
/// object can also write these entries.
const ENTRIES_MAX: usize = 100;
/// The maximum number of conflicts that one apply reports. The limit saves memory, because each conflict has its own
/// copy of the owner's name and of the field's path. An error message has no room for more conflicts anyway.
const CONFLICTS_LISTED_MAX: usize = 1_000;

/// Where a client-side `kubectl apply` keeps its configuration.
pub(crate) const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The metadata that no manager owns: the name, and the fields that only the server writes.
pub(super) const SERVER_FIELDS: [&str; 10] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The manager that makes a write, and the time of the write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The field manager.
    pub manager: &'a str,
    /// The `apiVersion` of the object that the manager sent.
    pub api_version: &'a str,
    /// The subresource, "" for the object itself.
    pub subresource: &'a str,
    /// The time of the write.
    pub now: Timestamp,
}

/// How a manager wrote its fields. In `managedFields`, `Apply` entries come before `Update` entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Apply,
    Update,
}

/// One entry of `managedFields`: a manager and the fields that it owns.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    manager: String,
    operation: Operation,
    api_version: String,
    subresource: String,
    time: String,
    fields: FieldSet,
}

/// The owners of an object's fields (`metadata.managedFields`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Managers(Vec<Entry>);

/// A field that a configuration would change, but that another manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The owner, as in Kubernetes' messages: `"kubectl" using apps/v1`.
    pub owner: String,
    /// The path of the field.
    pub field: String,
}

impl Managers {
    /// Reads `managedFields`. Entries that cannot be read are left out, and so are all but the last of one owner.
    pub fn read(fields: &Value) -> Self {
        let entries = fields.as_array().into_iter().flatten().take(ENTRIES_MAX);
        let entry = |entry: &Value| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let is_valid = !text("operation").is_empty() && entry["fieldsV1"].is_object();
            is_valid.then(|| Entry {
                manager: text("manager"),
                operation: match entry["operation"].as_str() {
                    Some("Apply") => Operation::Apply,
                    _ => Operation::Update,
                },
                api_version: text("apiVersion"),
                subresource: text("subresource"),
                time: text("time"),
                fields: FieldSet::read(&entry["fieldsV1"]),
            })
        };
        let mut kept: Vec<Entry> = Vec::new();
        for entry in entries.filter_map(entry) {
            let owner = Writer {
                manager: &entry.manager,
                api_version: &entry.api_version,
                subresource: &entry.subresource,
                now: Timestamp::UNIX_EPOCH,
            };
            kept.retain(|earlier| !earlier.belongs_to(owner, entry.operation));
            kept.push(entry);
        }
        Self(kept)
    }

    /// Whether there are no managers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates the initial managers of an object just before its first apply. The manager `before-first-apply` gets
    /// all fields of the object that are not in `except`.
    ///
    /// If the status is a subresource, `initial_object` is the object with its initial status. Status fields that still
    /// have their initial value get no owner.
    #[deprecated = "record an `update` from null by the manager `BEFORE_FIRST_APPLY`"]
    pub fn before_first_apply(
        object: &Value,
        initial_object: Option<&Value>,
        except: &FieldSet,
        value_type: ValueType<'_>,
        api_version: &str,
    ) -> Self {
        let time = object["metadata"]["creationTimestamp"].as_str();
        let entry = |subresource: &str, fields: &FieldSet| Entry {
            manager: super::BEFORE_FIRST_APPLY.to_owned(),
            operation: Operation::Update,
            api_version: api_version.to_owned(),
            subresource: subresource.to_owned(),
            time: time.unwrap_or_default().to_owned(),
            fields: fields.without(except),
        };
        let mut fields = without_server_fields(
            compare_with_zero_values(&Value::Null, object, value_type).written,
        );
        let mut entries = Vec::new();
        if let Some(initial_object) = initial_object {
            fields.children.remove("f:status");
            let mut status = compare_with_zero_values(initial_object, object, value_type).written;
            status.children.retain(|step, _| step == "f:status");
            entries.push(entry("status", &status));
        }
        entries.push(entry("", &fields));
        Self(entries).normalized()
    }

    /// Converts the entries to the JSON of `managedFields`.
    pub fn to_json(&self) -> Value {
        let entry = |entry: &Entry| {
            let mut json = json!({
                "manager": entry.manager,
                "operation": if entry.is_apply() { "Apply" } else { "Update" },
                "apiVersion": entry.api_version,
                "time": entry.time,
                "fieldsType": "FieldsV1",
            });
            json["fieldsV1"] = entry.fields.to_json();
            if !entry.subresource.is_empty() {
                json["subresource"] = entry.subresource.clone().into();
            }
            json
        };
        self.0.iter().map(entry).collect()
    }

    /// Applies a configuration. Returns the new object.
    ///
    /// # Errors
    /// Returns the conflicts: the fields that would change but belong to other managers. With `force` there is no
    /// error, and the writer becomes the owner of these fields.
    pub fn apply(
        &mut self,
        object: &Value,
        config: &Value,
        value_type: ValueType<'_>,
        writer: Writer<'_>,
        force: bool,
    ) -> Result<Value, Vec<Conflict>> {
        let contested = |written: &FieldSet| (!force).then(|| written.clone());
        self.apply_unless_contested(object, config, value_type, writer, contested)
    }

    /// Like [`Self::apply`]. `contested` says which of the changed fields the writer may not take from others, if any.
    pub(crate) fn apply_unless_contested(
        &mut self,
        object: &Value,
        config: &Value,
        value_type: ValueType<'_>,
        writer: Writer<'_>,
        contested: impl FnOnce(&FieldSet) -> Option<FieldSet>,
    ) -> Result<Value, Vec<Conflict>> {
        self.adapt_to_schema(value_type);
        let config_fields = fields_of(config, value_type);
        if self.is_empty() {
            // Nothing can conflict, and nothing was applied that must be removed.
            let (fields, has_changed) = (without_server_fields(config_fields), true);
            self.set_owned_fields(writer, Operation::Apply, fields, has_changed);
            return Ok(merge(object, config, value_type));
        }
        let before = with_zero_values(object, value_type);
        let mut previously_applied = FieldSet::default();
        let mut still_owned = config_fields.clone();
        for entry in &self.0 {
            if entry.belongs_to(writer, Operation::Apply) {
                previously_applied = entry.fields.clone();
            } else {
                still_owned.add(&entry.fields);
            }
        }
        // Zero values are added only to the copies that are compared. If zero values were stored, a Deployment would
        // see a changed pod template and replace its pods.
        let mut merged = merge(object, config, value_type);
        if !previously_applied.is_empty() {
            merged = prune(&merged, &previously_applied, &still_owned, value_type);
        }
        let after = with_zero_values(&merged, value_type);
        let changes = compare(&before, &after, value_type);
        let conflicts = contested(&changes.written).map(|fields| self.conflicts(&fields, writer));
        if let Some(conflicts) = conflicts.filter(|conflicts| !conflicts.is_empty()) {
            return Err(conflicts);
        }
        for other in &mut self.0 {
            if !other.belongs_to(writer, Operation::Apply) {
                other.fields = other.fields.without(&changes.written);
                other.fields = other.fields.without(&changes.removed);
            }
        }
        self.set_owned_fields(
            writer,
            Operation::Apply,
            without_server_fields(config_fields),
            after != before,
        );
        Ok(merged)
    }

    /// The fields in `written` that belong to other managers, at most [`CONFLICTS_LISTED_MAX`].
    fn conflicts(&self, written: &FieldSet, writer: Writer<'_>) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        for other in self
            .0
            .iter()
            .filter(|entry| !entry.belongs_to(writer, Operation::Apply))
        {
            let owner = without_middle(other.description(), CAUSE_BYTES_MAX);
            let overwritten = other.fields.intersection(written);
            for field in overwritten.paths(CONFLICTS_LISTED_MAX - conflicts.len()) {
                let owner = owner.clone();
                conflicts.push(Conflict { owner, field });
            }
        }
        conflicts
    }

    /// Records a write that is not an apply: the writer becomes the owner of the fields that it changed.
    pub fn update(
        &mut self,
        before: &Value,
        object: &Value,
        value_type: ValueType<'_>,
        writer: Writer<'_>,
    ) {
        self.adapt_to_schema(value_type);
        let changes = compare_with_zero_values(before, object, value_type);
        let written = without_server_fields(changes.written);
        for entry in &mut self.0 {
            entry.fields = entry.fields.without(&changes.removed);
            if !entry.belongs_to(writer, Operation::Update) {
                entry.fields = entry.fields.without(&written);
            }
        }
        if written.is_empty() {
            *self = std::mem::take(self).normalized();
            return;
        }
        let own_entry = self
            .0
            .iter()
            .find(|entry| entry.belongs_to(writer, Operation::Update));
        let mut fields = own_entry.map_or_default(|entry| entry.fields.clone());
        fields.add(&written);
        let has_changed = true;
        self.set_owned_fields(writer, Operation::Update, fields, has_changed);
    }

    /// Adapts the field sets to the schema of a custom resource, which may have changed since the last write.
    fn adapt_to_schema(&mut self, value_type: ValueType<'_>) {
        if matches!(value_type, ValueType::Custom(_)) && !value_type.is_atomic() {
            for entry in &mut self.0 {
                entry.fields.adapt_to_schema(value_type);
            }
        }
    }

    /// Sets the fields that a writer owns. The entry's time is updated only if the write changed the object.
    fn set_owned_fields(
        &mut self,
        writer: Writer<'_>,
        operation: Operation,
        fields: FieldSet,
        has_changed: bool,
    ) {
        let old_entry = self
            .0
            .iter()
            .position(|entry| entry.belongs_to(writer, operation));
        let old_entry = old_entry.map(|index| self.0.remove(index));
        let time = match old_entry {
            Some(old_entry) if !has_changed => old_entry.time,
            _ => time::text(writer.now),
        };
        self.0.push(Entry {
            manager: writer.manager.to_owned(),
            operation,
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
            time,
            fields,
        });
        *self = std::mem::take(self).normalized();
    }

    /// Removes managers without fields, and sorts the remaining managers as Kubernetes does. Merges the oldest updaters
    /// if there are more than [`UPDATERS_MAX`].
    fn normalized(mut self) -> Self {
        self.0.retain(|entry| !entry.fields.is_empty());
        let order = |entry: &Entry| {
            (
                entry.operation,
                entry.time.clone(),
                entry.manager.clone(),
                entry.subresource.clone(),
            )
        };
        self.0.sort_by_key(order);
        while self.0.iter().filter(|entry| !entry.is_apply()).count() > UPDATERS_MAX {
            let Some(oldest_index) = self.0.iter().position(|entry| !entry.is_apply()) else {
                break;
            };
            let oldest = self.0.remove(oldest_index);
            let next = &mut self.0[oldest_index];
            next.fields.add(&oldest.fields);
            ANCIENT_CHANGES_MANAGER.clone_into(&mut next.manager);
        }
        self
    }
}

impl Entry {
    fn is_apply(&self) -> bool {
        self.operation == Operation::Apply
    }

    /// Whether this is the writer's entry for `operation`. An updater has a separate entry for each API version.
    fn belongs_to(&self, writer: Writer<'_>, operation: Operation) -> bool {
        self.manager == writer.manager
            && self.operation == operation
            && self.subresource == writer.subresource
            && (self.is_apply() || self.api_version == writer.api_version)
    }

    /// Describes the manager for [`Conflict::owner`].
    fn description(&self) -> String {
        let (manager, version) = (&self.manager, &self.api_version);
        let subresource = if self.subresource.is_empty() {
            String::new()
        } else {
            format!(" with subresource {:?}", self.subresource)
        };
        if self.is_apply() {
            return format!("{manager:?}{subresource}");
        }
        format!("{manager:?}{subresource} using {version}")
    }
}

/// Compares two versions of an object, after adding the zero values to both.
fn compare_with_zero_values(
    before: &Value,
    after: &Value,
    value_type: ValueType<'_>,
) -> Comparison {
    let differing_part = |object: &Value, other: &Value| {
        let mut part = Value::Object(differing_members(object, other));
        value_type.add_zero_values(&mut part);
        part
    };
    compare(
        &differing_part(before, after),
        &differing_part(after, before),
        value_type,
    )
}

/// Copies the members of an object that differ in `other`, and likewise its metadata, without the server's fields.
fn differing_members(object: &Value, other: &Value) -> Map<String, Value> {
    let copy = |object: &Value, other: &Value, skipped: &[&str]| -> Map<String, Value> {
        let members = object.as_object().into_iter().flatten();
        members
            .filter(|(name, value)| {
                !skipped.contains(&name.as_str()) && other.get(name) != Some(value)
            })
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    };
    let mut members = copy(object, other, &["metadata"]);
    let metadata = copy(&object["metadata"], &other["metadata"], &SERVER_FIELDS);
    members.insert("metadata".to_owned(), metadata.into());
    members
}

/// Copies an object and adds the zero values. `object` is null if the object does not exist yet.
fn with_zero_values(object: &Value, value_type: ValueType<'_>) -> Value {
    let mut object = if object.is_null() {
        Map::new().into()
    } else {
        object.clone()
    };
    value_type.add_zero_values(&mut object);
    object
}

/// Removes the fields that no manager owns: `apiVersion`, `kind`, the name, and the fields that only the server writes.
fn without_server_fields(mut fields: FieldSet) -> FieldSet {
    fields.includes_self = false;
    fields.children.remove("f:apiVersion");
    fields.children.remove("f:kind");
    if let Some(metadata) = fields.children.get_mut("f:metadata") {
        metadata.children.retain(|step, _| {
            !step
                .strip_prefix("f:")
                .is_some_and(|name| SERVER_FIELDS.contains(&name))
        });
        metadata.includes_self = false;
        if metadata.is_empty() {
            fields.children.remove("f:metadata");
        }
    }
    fields
}

/// The fields that `after` adds to `before`, or sets to another value.
pub fn changed_fields(before: &Value, after: &Value, value_type: ValueType<'_>) -> FieldSet {
    compare_with_zero_values(before, after, value_type).written
}

/// The configuration that a client-side `kubectl apply` stored in an annotation.
pub fn last_applied(object: &Value) -> Option<Value> {
    let text = object["metadata"]["annotations"][LAST_APPLIED_ANNOTATION].as_str()?;
    let config = document::from_json(text.as_bytes()).ok()?.value;
    config.is_object().then_some(config)
}

/// The fields of [`last_applied`].
pub fn last_applied_fields(object: &Value, value_type: ValueType<'_>) -> FieldSet {
    last_applied(object).map_or_else(FieldSet::default, |config| {
        without_server_fields(fields_of(&config, value_type))
    })
}
