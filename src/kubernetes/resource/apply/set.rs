//! [`FieldSet`]: a set of an object's fields, stored as a tree. Its JSON form is Kubernetes' `FieldsV1`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::ValueType;
use super::value_type::ListType;
use crate::limits::{CAUSE_BYTES_MAX, KEY_BYTES_MAX, without_middle};

/// A node in a tree of fields.
///
/// Each child is stored under a *step*, written as in `FieldsV1`: `f:<name>` selects a field, `k:<keys as JSON>` selects
/// an object in a list, and `v:<JSON>` selects a value in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Whether the field at this node is in the set, regardless of its children.
    pub(super) includes_self: bool,
    pub(super) children: BTreeMap<String, FieldSet>,
}

impl FieldSet {
    /// Whether the set has no fields.
    pub fn is_empty(&self) -> bool {
        !self.includes_self && self.children.is_empty()
    }

    /// Parses `fieldsV1`, in which the key `.` stands for the field itself. Invalid parts are ignored.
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

    /// Converts the set to `fieldsV1`. Steps longer than [`KEY_BYTES_MAX`] are left out. Each step becomes a JSON key,
    /// and the server would refuse an object with such a long key when a client writes it back.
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

    /// Inserts `set` as the child at `step`, unless `set` is empty.
    pub(super) fn insert_child(&mut self, step: String, set: Self) {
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

    /// The fields of this set that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut difference = Self {
            includes_self: self.includes_self && !other.includes_self,
            children: BTreeMap::new(),
        };
        for (step, set) in &self.children {
            match other.children.get(step) {
                Some(other) => difference.insert_child(step.clone(), set.without(other)),
                None => difference.insert_child(step.clone(), set.clone()),
            }
        }
        difference
    }

    /// The fields that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut intersection = Self {
            includes_self: self.includes_self && other.includes_self,
            children: BTreeMap::new(),
        };
        for (step, set) in &self.children {
            if let Some(other) = other.children.get(step) {
                intersection.insert_child(step.clone(), set.intersection(other));
            }
        }
        intersection
    }

    /// Returns a copy that also includes the parents of each field. Only parents that the schema declares are added,
    /// not map keys or list items. For example, a set with `spec.replicas` also gets `spec`.
    pub(super) fn with_declared_parents(&self, value_type: ValueType<'_>) -> Self {
        let mut set = Self {
            includes_self: self.includes_self,
            children: BTreeMap::new(),
        };
        for (step, child) in &self.children {
            let name = step.strip_prefix("f:");
            let mut child = child.with_declared_parents(value_type.at_step(step));
            child.includes_self |= name.is_some_and(|name| value_type.declares(name));
            set.children.insert(step.clone(), child);
        }
        set
    }

    /// Handles maps and lists that have become atomic (owned only as a whole) because a CustomResourceDefinition
    /// changed. A manager that owned a part of such a value now owns the whole value.
    pub(super) fn adapt_to_schema(&mut self, value_type: ValueType<'_>) {
        let has_items = || self.children.keys().any(|step| !step.starts_with("f:"));
        if value_type.is_atomic() || matches!(value_type.list(), ListType::Atomic) && has_items() {
            self.includes_self = true;
            self.children.clear();
        }
        for (step, child) in &mut self.children {
            child.adapt_to_schema(value_type.at_step(step));
        }
    }

    /// The paths of the first `count_max` fields, as in Kubernetes' messages: `.spec.containers[name="web"].image`.
    /// Long paths are shortened.
    pub fn paths(&self, count_max: usize) -> Vec<String> {
        let mut paths = Vec::new();
        self.add_paths("", count_max, &mut paths);
        paths
    }

    fn add_paths(&self, path: &str, count_max: usize, paths: &mut Vec<String>) {
        if self.includes_self && paths.len() < count_max {
            paths.push(without_middle(path.to_owned(), CAUSE_BYTES_MAX));
        }
        for (step, set) in &self.children {
            if paths.len() == count_max {
                return;
            }
            set.add_paths(&format!("{path}{}", format_step(step)), count_max, paths);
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
