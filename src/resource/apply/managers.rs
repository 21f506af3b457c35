//! [`Managers`]: the owners of an object's fields, and how writes change them.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::Form;
use super::compare::{Comparison, compare};
use super::merge::{fields_of, merge, prune};
use super::set::Set;
use crate::resource::request::time;

/// The maximum number of managers that only updated an object, as in Kubernetes. Above it, the oldest are merged into
/// one.
const UPDATERS_MAX: usize = 10;
/// The name of the manager into which the oldest updaters are merged.
const ANCIENT_CHANGES_MANAGER: &str = "ancient-changes";
/// The maximum number of entries that are read from an object. Any client that may write the object can also write
/// them.
const ENTRIES_MAX: usize = 100;

/// The manager that makes a write, and the time of the write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The field manager.
    pub manager: &'a str,
    /// The version of the object that it sent.
    pub api_version: &'a str,
    /// The subresource, "" for the object itself.
    pub subresource: &'a str,
    /// The time.
    pub now: Timestamp,
}

/// One owner.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    manager: String,
    /// Whether it applied a configuration. Otherwise it changed single fields.
    applied: bool,
    api_version: String,
    subresource: String,
    time: String,
    fields: Set,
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
    /// Reads `managedFields`. Entries that cannot be read are left out.
    pub fn read(fields: &Value) -> Self {
        let entries = fields.as_array().into_iter().flatten().take(ENTRIES_MAX);
        let entry = |entry: &Value| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let is_valid = !text("operation").is_empty() && entry["fieldsV1"].is_object();
            is_valid.then(|| Entry {
                manager: text("manager"),
                applied: entry["operation"] == "Apply",
                api_version: text("apiVersion"),
                subresource: text("subresource"),
                time: text("time"),
                fields: Set::read(&entry["fieldsV1"]),
            })
        };
        Self(entries.filter_map(entry).collect())
    }

    /// Whether there are no managers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The managers of an object to which a configuration is applied for the first time. They own all its fields
    /// except those in `except`.
    ///
    /// If the status is a subresource, `created` is the object with its initial status. Status fields that still have
    /// their initial value get no owner.
    pub fn before_first_apply(
        object: &Value,
        created: Option<&Value>,
        except: &Set,
        form: Form<'_>,
        api_version: &str,
    ) -> Self {
        let time = object["metadata"]["creationTimestamp"].as_str();
        let entry = |subresource: &str, fields: &Set| Entry {
            manager: super::BEFORE_FIRST_APPLY.to_owned(),
            applied: false,
            api_version: api_version.to_owned(),
            subresource: subresource.to_owned(),
            time: time.unwrap_or_default().to_owned(),
            fields: fields.without(except),
        };
        let mut fields =
            without_server_fields(compare_completed(&Value::Null, object, form).written);
        let mut entries = Vec::new();
        if let Some(created) = created {
            fields.children.remove("f:status");
            let mut status = compare_completed(created, object, form).written;
            status.children.retain(|step, _| step == "f:status");
            entries.push(entry("status", &status));
        }
        entries.push(entry("", &fields));
        Self(entries).normalized()
    }

    /// The entries as `managedFields`.
    pub fn to_json(&self) -> Value {
        let entry = |entry: &Entry| {
            let mut json = json!({
                "manager": entry.manager,
                "operation": if entry.applied { "Apply" } else { "Update" },
                "apiVersion": entry.api_version,
                "time": entry.time,
                "fieldsType": "FieldsV1",
                "fieldsV1": entry.fields.to_json(),
            });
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
    /// The conflicts: fields that other managers own and that would change. With `force`, the writer takes them over
    /// instead.
    pub fn apply(
        &mut self,
        object: &Value,
        config: &Value,
        form: Form<'_>,
        writer: Writer<'_>,
        force: bool,
    ) -> Result<Value, Vec<Conflict>> {
        self.adapt_to_schema(form);
        let before = complete(object, form);
        let config_fields = fields_of(config, form);
        let mut previously_applied = Set::default();
        let mut owned = config_fields.clone();
        for entry in &self.0 {
            if entry.belongs_to(writer, true) {
                previously_applied = entry.fields.clone();
            } else {
                owned.add(&entry.fields);
            }
        }
        // The fields that `complete` adds are used only for comparing. If they were stored, a Deployment's template
        // would seem to have changed.
        let mut merged = merge(object, config, form);
        if !previously_applied.is_empty() {
            merged = prune(&merged, &previously_applied, &owned, form);
        }
        let after = complete(&merged, form);
        let changes = compare(&before, &after, form);
        let others = || {
            self.0
                .iter()
                .filter(|entry| !entry.belongs_to(writer, true))
        };
        let conflicts = others().flat_map(|other| {
            let overwritten = other.fields.intersection(&changes.written).paths();
            overwritten.into_iter().map(|field| Conflict {
                owner: other.description(),
                field,
            })
        });
        let conflicts: Vec<Conflict> = conflicts.collect();
        if !force && !conflicts.is_empty() {
            return Err(conflicts);
        }
        for other in &mut self.0 {
            if !other.belongs_to(writer, true) {
                other.fields = other.fields.without(&changes.written);
                other.fields = other.fields.without(&changes.removed);
            }
        }
        self.set_owned_fields(
            writer,
            true,
            without_server_fields(config_fields),
            after != before,
        );
        Ok(merged)
    }

    /// Records the manager of the fields that were changed by a write other than apply.
    pub fn update(&mut self, before: &Value, object: &Value, form: Form<'_>, writer: Writer<'_>) {
        self.adapt_to_schema(form);
        let changes = compare_completed(before, object, form);
        let written = without_server_fields(changes.written);
        for entry in &mut self.0 {
            entry.fields = entry.fields.without(&changes.removed);
            if !entry.belongs_to(writer, false) {
                entry.fields = entry.fields.without(&written);
            }
        }
        if written.is_empty() {
            *self = std::mem::take(self).normalized();
            return;
        }
        let own = self.0.iter().find(|entry| entry.belongs_to(writer, false));
        let mut fields = own.map(|entry| entry.fields.clone()).unwrap_or_default();
        fields.add(&written);
        self.set_owned_fields(writer, false, fields, true);
    }

    /// Adapts the field sets to the schema of a custom resource, which may have changed since the last write.
    fn adapt_to_schema(&mut self, form: Form<'_>) {
        if matches!(form, Form::Custom(_)) && !form.is_atomic() {
            for entry in &mut self.0 {
                entry.fields.adapt_to_schema(form);
            }
        }
    }

    /// Sets the fields that a writer owns. The entry's time is updated only if the write changed the object.
    fn set_owned_fields(
        &mut self,
        writer: Writer<'_>,
        applied: bool,
        fields: Set,
        has_changed: bool,
    ) {
        let existing = self
            .0
            .iter()
            .position(|entry| entry.belongs_to(writer, applied));
        let existing = existing.map(|at| self.0.remove(at));
        let time = match existing {
            Some(existing) if !has_changed => existing.time,
            _ => time::text(writer.now),
        };
        self.0.push(Entry {
            manager: writer.manager.to_owned(),
            applied,
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
            time,
            fields,
        });
        *self = std::mem::take(self).normalized();
    }

    /// Removes managers without fields, sorts the others as Kubernetes does, and merges the oldest if there are too
    /// many.
    fn normalized(mut self) -> Self {
        self.0.retain(|entry| !entry.fields.is_empty());
        let order = |entry: &Entry| {
            (
                !entry.applied,
                entry.time.clone(),
                entry.manager.clone(),
                entry.subresource.clone(),
            )
        };
        self.0.sort_by_key(order);
        while self.0.iter().filter(|entry| !entry.applied).count() > UPDATERS_MAX {
            let Some(first) = self.0.iter().position(|entry| !entry.applied) else {
                break;
            };
            let oldest = self.0.remove(first);
            let next = &mut self.0[first];
            next.fields.add(&oldest.fields);
            ANCIENT_CHANGES_MANAGER.clone_into(&mut next.manager);
        }
        self
    }
}

impl Entry {
    fn belongs_to(&self, writer: Writer<'_>, applied: bool) -> bool {
        self.manager == writer.manager
            && self.applied == applied
            && self.subresource == writer.subresource
            && (applied || self.api_version == writer.api_version)
    }

    fn description(&self) -> String {
        let (manager, version) = (&self.manager, &self.api_version);
        let subresource = if self.subresource.is_empty() {
            String::new()
        } else {
            format!(" with subresource {:?}", self.subresource)
        };
        if self.applied {
            return format!("{manager:?}{subresource}");
        }
        format!("{manager:?}{subresource} using {version}")
    }
}

/// The fields that an update has changed.
fn compare_completed(before: &Value, now: &Value, form: Form<'_>) -> Comparison {
    compare(&complete(before, form), &complete(now, form), form)
}

/// A copy of an object with the fields that its type always has. Null stands for an object that does not exist yet.
fn complete(object: &Value, form: Form<'_>) -> Value {
    let mut object = if object.is_null() {
        Map::new().into()
    } else {
        object.clone()
    };
    form.complete(&mut object);
    object
}

/// Removes the fields that no manager owns: the type, the name, and the fields that only the server writes.
fn without_server_fields(mut fields: Set) -> Set {
    const SERVER_FIELDS: [&str; 10] = [
        "f:creationTimestamp",
        "f:deletionGracePeriodSeconds",
        "f:deletionTimestamp",
        "f:generation",
        "f:managedFields",
        "f:name",
        "f:namespace",
        "f:resourceVersion",
        "f:selfLink",
        "f:uid",
    ];
    fields.includes_self = false;
    fields.children.remove("f:apiVersion");
    fields.children.remove("f:kind");
    if let Some(metadata) = fields.children.get_mut("f:metadata") {
        metadata
            .children
            .retain(|step, _| !SERVER_FIELDS.contains(&step.as_str()));
        metadata.includes_self = false;
        if metadata.is_empty() {
            fields.children.remove("f:metadata");
        }
    }
    fields
}

/// The fields of the configuration that a client-side `kubectl apply` stored in an annotation.
pub fn last_applied(object: &Value, form: Form<'_>) -> Set {
    const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let text = object["metadata"]["annotations"][LAST_APPLIED_ANNOTATION].as_str();
    let config: Option<Map<String, Value>> = text.and_then(|text| serde_json::from_str(text).ok());
    config.map_or_else(Set::default, |config| {
        without_server_fields(fields_of(&config.into(), form))
    })
}
