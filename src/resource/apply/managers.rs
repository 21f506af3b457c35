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
const ANCIENT: &str = "ancient-changes";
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
            let known = !text("operation").is_empty() && entry["fieldsV1"].is_object();
            known.then(|| Entry {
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
    pub fn before(
        object: &Value,
        created: Option<&Value>,
        except: &Set,
        form: Form<'_>,
        api_version: &str,
    ) -> Self {
        let time = object["metadata"]["creationTimestamp"].as_str();
        let entry = |subresource: &str, fields: &Set| Entry {
            manager: super::BEFORE.to_owned(),
            applied: false,
            api_version: api_version.to_owned(),
            subresource: subresource.to_owned(),
            time: time.unwrap_or_default().to_owned(),
            fields: fields.without(except),
        };
        let mut fields = stripped(changed(&Value::Null, object, form).written);
        let mut entries = Vec::new();
        if let Some(created) = created {
            fields.below.remove("f:status");
            let mut status = changed(created, object, form).written;
            status.below.retain(|step, _| step == "f:status");
            entries.push(entry("status", &status));
        }
        entries.push(entry("", &fields));
        Self(entries).tidy()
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
        self.fit(form);
        let before = complete(object, form);
        let wanted = fields_of(config, form);
        let mut last = Set::default();
        let mut owned = wanted.clone();
        for entry in &self.0 {
            if entry.is_of(writer, true) {
                last = entry.fields.clone();
            } else {
                owned.add(&entry.fields);
            }
        }
        // The fields that `complete` adds are used only for comparing. If they were stored, a Deployment's template
        // would seem to have changed.
        let mut merged = merge(object, config, form);
        if !last.is_empty() {
            merged = prune(&merged, &last, &owned, form);
        }
        let after = complete(&merged, form);
        let changes = compare(&before, &after, form);
        let others = || self.0.iter().filter(|entry| !entry.is_of(writer, true));
        let conflicts = others().flat_map(|other| {
            let taken = other.fields.common(&changes.written).paths();
            taken.into_iter().map(|field| Conflict {
                owner: other.named(),
                field,
            })
        });
        let conflicts: Vec<Conflict> = conflicts.collect();
        if !force && !conflicts.is_empty() {
            return Err(conflicts);
        }
        for other in &mut self.0 {
            if !other.is_of(writer, true) {
                other.fields = other.fields.without(&changes.written);
                other.fields = other.fields.without(&changes.removed);
            }
        }
        self.note(writer, true, stripped(wanted), after != before);
        Ok(merged)
    }

    /// Records the manager of the fields that were changed by a write other than apply.
    pub fn update(&mut self, before: &Value, object: &Value, form: Form<'_>, writer: Writer<'_>) {
        self.fit(form);
        let changes = changed(before, object, form);
        let written = stripped(changes.written);
        for entry in &mut self.0 {
            entry.fields = entry.fields.without(&changes.removed);
            if !entry.is_of(writer, false) {
                entry.fields = entry.fields.without(&written);
            }
        }
        if written.is_empty() {
            *self = std::mem::take(self).tidy();
            return;
        }
        let own = self.0.iter().find(|entry| entry.is_of(writer, false));
        let mut fields = own.map(|entry| entry.fields.clone()).unwrap_or_default();
        fields.add(&written);
        self.note(writer, false, fields, true);
    }

    /// Adapts the field sets to the schema of a custom resource, which may have changed since the last write.
    fn fit(&mut self, form: Form<'_>) {
        if matches!(form, Form::Custom(_)) && !form.is_atomic() {
            for entry in &mut self.0 {
                entry.fields.fit(form);
            }
        }
    }

    /// Sets the fields that a writer owns. The entry's time is updated only if the write changed the object.
    fn note(&mut self, writer: Writer<'_>, applied: bool, fields: Set, has_changed: bool) {
        let known = self.0.iter().position(|entry| entry.is_of(writer, applied));
        let known = known.map(|at| self.0.remove(at));
        let time = match known {
            Some(known) if !has_changed => known.time,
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
        *self = std::mem::take(self).tidy();
    }

    /// Removes managers without fields, sorts the others as Kubernetes does, and merges the oldest if there are too
    /// many.
    fn tidy(mut self) -> Self {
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
            ANCIENT.clone_into(&mut next.manager);
        }
        self
    }
}

impl Entry {
    fn is_of(&self, writer: Writer<'_>, applied: bool) -> bool {
        self.manager == writer.manager
            && self.applied == applied
            && self.subresource == writer.subresource
            && (applied || self.api_version == writer.api_version)
    }

    fn named(&self) -> String {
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
fn changed(before: &Value, now: &Value, form: Form<'_>) -> Comparison {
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
fn stripped(mut fields: Set) -> Set {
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
    fields.whole = false;
    fields.below.remove("f:apiVersion");
    fields.below.remove("f:kind");
    if let Some(metadata) = fields.below.get_mut("f:metadata") {
        metadata
            .below
            .retain(|step, _| !SERVER_FIELDS.contains(&step.as_str()));
        metadata.whole = false;
        if metadata.is_empty() {
            fields.below.remove("f:metadata");
        }
    }
    fields
}

/// The fields of the configuration that a client-side `kubectl apply` stored in an annotation.
pub fn last_applied(object: &Value, form: Form<'_>) -> Set {
    const LAST: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let text = object["metadata"]["annotations"][LAST].as_str();
    let config: Option<Map<String, Value>> = text.and_then(|text| serde_json::from_str(text).ok());
    config.map_or_else(Set::default, |config| {
        stripped(fields_of(&config.into(), form))
    })
}
