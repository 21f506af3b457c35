//! Brings the objects of custom resources into their normal form: removes unknown fields (pruning) and nulls, and adds
//! defaults.

use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::structure::{Schema, Type};
use crate::resource::limits::{BODY_BYTES_MAX, VALUES_MAX};
use crate::resource::schema::json::without_zero_fraction;
use crate::resource::schema::normalize::normalize_metadata;
use crate::resource::schema::strict::ProblemKind;

/// The maximum number of unknown fields that are reported, as in strict decoding. Further unknown fields are removed
/// without a message.
const UNKNOWN_MAX: usize = 100;
/// The fields that every Kubernetes object has.
const COMMON_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Removes the fields that the schema does not have. Returns a message for each removed field.
pub(super) fn prune_root(object: &mut Value, schema: &Schema) -> Vec<String> {
    let mut pruning = Pruning::default();
    pruning.prune_members(object, Some(schema), true);
    pruning.unknown
}

#[derive(Default)]
struct Pruning {
    path: String,
    unknown: Vec<String>,
}

impl Pruning {
    /// Removes unknown fields from a value. Without a schema, all fields of an object are unknown.
    fn prune_value(&mut self, value: &mut Value, schema: Option<&Schema>) {
        match value {
            Value::Object(_) => self.prune_members(value, schema, false),
            Value::Array(items) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                for (at, item) in items.iter_mut().enumerate() {
                    if item.is_object() || item.is_array() {
                        let parent_len = self.path.len();
                        write!(self.path, "[{at}]").expect("a string can always be written to");
                        self.prune_value(item, schema);
                        self.path.truncate(parent_len);
                    }
                }
            }
            _ => {}
        }
    }

    fn prune_members(&mut self, object: &mut Value, schema: Option<&Schema>, is_root: bool) {
        let Value::Object(members) = object else {
            return;
        };
        let is_embedded = !is_root && schema.is_some_and(|schema| schema.embedded);
        members.retain(|name, value| {
            if (is_root || is_embedded) && COMMON_FIELDS.contains(&name.as_str()) {
                return true;
            }
            let member_schema = schema.and_then(|schema| schema.member(name));
            let parent_len = self.path.len();
            let dot = if parent_len == 0 { "" } else { "." };
            write!(self.path, "{dot}{name}").expect("a string can always be written to");
            let keeps_all = schema.is_some_and(|schema| schema.preserves_unknown);
            if member_schema.is_some() {
                self.prune_value(value, member_schema);
            } else if !keeps_all && self.unknown.len() < UNKNOWN_MAX {
                self.unknown.push(format!("unknown field {:?}", self.path));
            }
            self.path.truncate(parent_len);
            member_schema.is_some() || keeps_all
        });
        if is_embedded {
            self.prune_metadata(members);
        }
    }

    /// Normalises the metadata of an embedded object, which has the same fields as top-level metadata.
    fn prune_metadata(&mut self, members: &mut Map<String, Value>) {
        let Some(metadata) = members.get_mut("metadata") else {
            return;
        };
        for problem in normalize_metadata(metadata) {
            if problem.kind == ProblemKind::Unknown && self.unknown.len() < UNKNOWN_MAX {
                let path = format!("{}.{}", self.path, problem.path);
                self.unknown.push(format!("unknown field {path:?}"));
            }
        }
    }
}

/// Removes null fields, unless the schema allows null for the field. Also rewrites `2.0` as `2` in integer fields,
/// because typed clients cannot read `2.0` as an integer.
pub(super) fn drop_nulls(value: &mut Value, schema: &Schema) {
    match value {
        Value::Number(_) if schema.ty == Some(Type::Integer) => {
            *value = without_zero_fraction(value);
        }
        Value::Object(members) => members.retain(|name, value| {
            let Some(schema) = schema.member(name) else {
                return true;
            };
            drop_nulls(value, schema);
            !value.is_null() || schema.nullable || schema.preserves_unknown && schema.ty.is_none()
        }),
        Value::Array(items) => {
            if let Some(schema) = &schema.items {
                for item in items {
                    drop_nulls(item, schema);
                }
            }
        }
        _ => {}
    }
}

/// Adds the defaults of absent fields. Stops after adding [`VALUES_MAX`] values or [`BODY_BYTES_MAX`] bytes. Without
/// these limits, a list of thousands of empty objects that each get a long default could use all memory. An object that
/// reaches a limit is too large to be stored, so it is refused later.
pub(super) fn set_defaults(value: &mut Value, schema: &Schema) {
    let mut budget = Budget {
        values: VALUES_MAX + 1,
        bytes: BODY_BYTES_MAX + 1,
    };
    budget.add_defaults(value, schema);
}

/// The number of values and bytes that defaults may still add.
struct Budget {
    values: usize,
    bytes: usize,
}

impl Budget {
    fn is_exhausted(&self) -> bool {
        self.values == 0 || self.bytes == 0
    }

    fn charge(&mut self, name: &str, value: &Value) {
        self.values = self.values.saturating_sub(count_values(value));
        self.bytes = self.bytes.saturating_sub(name.len() + text_bytes(value));
    }

    fn add_defaults(&mut self, value: &mut Value, schema: &Schema) {
        if !schema.has_defaults || self.is_exhausted() {
            return;
        }
        match value {
            Value::Object(members) => {
                for (name, property) in schema.defaults.iter().map(|at| &schema.properties[*at]) {
                    if let Some(default) = &property.default
                        && !members.contains_key(&**name)
                        && !self.is_exhausted()
                    {
                        self.charge(name, default);
                        members.insert(name.to_string(), (**default).clone());
                    }
                }
                for (name, value) in members {
                    if let Some(schema) = schema.member(name) {
                        self.add_defaults(value, schema);
                    }
                }
            }
            Value::Array(items) => {
                if let Some(schema) = &schema.items {
                    for item in items {
                        self.add_defaults(item, schema);
                    }
                }
            }
            _ => {}
        }
    }
}

fn count_values(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count_values).sum::<usize>(),
        Value::Object(members) => members.values().map(count_values).sum(),
        _ => 0,
    }
}

/// The total length of all strings and field names in a value. This needs its own limit, because [`VALUES_MAX`] only
/// counts values.
fn text_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(text_bytes).sum(),
        Value::Object(members) => members
            .iter()
            .map(|(name, member)| name.len() + text_bytes(member))
            .sum(),
        _ => 0,
    }
}
