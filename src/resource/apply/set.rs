//! [`Set`]: fields of an object, as a tree. Its JSON is Kubernetes' `FieldsV1`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::Form;
use super::form::List;
use crate::resource::limits::KEY_BYTES_MAX;

/// A set of fields below one position in an object.
///
/// The steps are those of `FieldsV1`: `f:<name>` for a field, `k:<keys as JSON>` for an object in a list, `v:<JSON>` for a
/// value in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set {
    /// Whether the position itself is in the set.
    pub(super) includes_self: bool,
    pub(super) children: BTreeMap<String, Set>,
}

impl Set {
    /// Whether it has no field.
    pub fn is_empty(&self) -> bool {
        !self.includes_self && self.children.is_empty()
    }

    /// Parses `fieldsV1`. Invalid parts are ignored.
    pub fn read(fields: &Value) -> Self {
        let members = fields.as_object();
        let children = members
            .into_iter()
            .flatten()
            .filter(|(step, _)| *step != ".");
        let children: BTreeMap<String, Self> = children
            .map(|(step, fields)| (step.clone(), Self::read(fields)))
            .collect();
        Self {
            includes_self: children.is_empty() || !fields["."].is_null(),
            children,
        }
    }

    /// The set as `fieldsV1`. It leaves out items whose key is longer than a member's name may be, because otherwise a client
    /// could not write the object back.
    pub fn to_json(&self) -> Value {
        let children = self
            .children
            .iter()
            .filter(|(step, _)| step.len() <= KEY_BYTES_MAX)
            .map(|(step, set)| (step.clone(), set.to_json()));
        let mut fields: Map<String, Value> = children.collect();
        if self.includes_self && !fields.is_empty() {
            fields.insert(".".to_owned(), json!({}));
        }
        fields.into()
    }

    /// Adds a set at a step, if it is not empty.
    pub(super) fn put(&mut self, step: String, set: Self) {
        if !set.is_empty() {
            self.children.insert(step, set);
        }
    }

    /// Adds all fields of another set.
    pub fn add(&mut self, other: &Self) {
        self.includes_self |= other.includes_self;
        for (step, other) in &other.children {
            self.children.entry(step.clone()).or_default().add(other);
        }
    }

    /// The fields that are not in the other set.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Self {
            includes_self: self.includes_self && !other.includes_self,
            children: BTreeMap::new(),
        };
        for (step, set) in &self.children {
            match other.children.get(step) {
                Some(other) => rest.put(step.clone(), set.without(other)),
                None => rest.put(step.clone(), set.clone()),
            }
        }
        rest
    }

    /// The fields that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut both = Self {
            includes_self: self.includes_self && other.includes_self,
            children: BTreeMap::new(),
        };
        for (step, set) in &self.children {
            if let Some(other) = other.children.get(step) {
                both.put(step.clone(), set.intersection(other));
            }
        }
        both
    }

    /// Adds the declared fields above each field of the set. For example, a set with `spec.replicas` also gets `spec`.
    pub(super) fn with_declared_parents(&self, form: Form<'_>) -> Self {
        let mut set = Self {
            includes_self: self.includes_self,
            children: BTreeMap::new(),
        };
        for (step, child) in &self.children {
            let name = step.strip_prefix("f:");
            let mut child = child.with_declared_parents(form.below(step));
            child.includes_self |= name.is_some_and(|name| form.declares(name));
            set.children.insert(step.clone(), child);
        }
        set
    }

    /// If a map or list has become atomic, the owner of a part of it now owns all of it. This happens when a
    /// CustomResourceDefinition changes.
    pub(super) fn adapt_to_schema(&mut self, form: Form<'_>) {
        let has_items = || self.children.keys().any(|step| !step.starts_with("f:"));
        if form.is_atomic() || matches!(form.list(), List::Atomic) && has_items() {
            self.includes_self = true;
            self.children.clear();
        }
        for (step, child) in &mut self.children {
            child.adapt_to_schema(form.below(step));
        }
    }

    /// The path of each field, as in Kubernetes' messages: `.spec.containers[name="web"].image`.
    pub fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.add_paths("", &mut paths);
        paths
    }

    fn add_paths(&self, path: &str, paths: &mut Vec<String>) {
        if self.includes_self {
            paths.push(path.to_owned());
        }
        for (step, set) in &self.children {
            set.add_paths(&format!("{path}{}", format_step(step)), paths);
        }
    }
}

/// Formats a step as in Kubernetes' messages.
pub(super) fn format_step(step: &str) -> String {
    match step.split_at_checked(2) {
        Some(("f:", name)) => format!(".{name}"),
        Some(("v:", value)) => format!("[={value}]"),
        Some(("k:", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys = keys.iter().map(|(name, value)| format!("{name}={value}"));
            format!("[{}]", keys.collect::<Vec<_>>().join(","))
        }
        _ => format!("[{step}]"),
    }
}
