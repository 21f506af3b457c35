//! Brings the objects of custom resources into their normal form: removes unknown fields (pruning) and nulls, and adds
//! defaults.

use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::structure::Schema;
use crate::limits::{BODY_BYTES_MAX, VALUES_MAX};
use crate::schema::json::without_zero_fraction;
use crate::schema::normalize::normalize_metadata;
use crate::schema::strict::ProblemKind;

/// The maximum number of unknown fields that are reported. Built-in kinds have the same limit. Further unknown fields
/// are removed without a message.
const MESSAGES_MAX: usize = 100;
/// The fields that every Kubernetes object has.
const COMMON_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Removes the fields that the schema does not have. Returns a message for each removed field.
pub(super) fn prune_root(object: &mut Value, schema: &Schema) -> Vec<String> {
    let mut pruner = Pruner::default();
    pruner.prune_members(
        object,
        Some(schema),
        schema.preserves_unknown_fields,
        Level::Root,
    );
    pruner.messages
}

/// Whether pruning would remove a field from a value. The metadata of embedded objects does not count.
pub(super) fn has_unknown_fields(value: &Value, schema: &Schema) -> bool {
    let mut pruner = Pruner::default();
    pruner.prune_value(&mut value.clone(), Some(schema), false);
    pruner
        .messages
        .iter()
        .any(|message| !message.contains("metadata."))
}

/// Where a JSON object is in a custom resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Nested,
}

#[derive(Default)]
struct Pruner {
    /// The path of the current value, such as `spec.ports[0]`.
    path: String,
    /// One message for each unknown field that was removed.
    messages: Vec<String>,
}

impl Pruner {
    /// Removes unknown fields from a value. Without a schema, all fields of an object are unknown.
    /// `is_in_preserving_array` is true for an item of an array that preserves unknown fields. As in Kubernetes, such
    /// an item keeps its unknown fields too.
    fn prune_value(
        &mut self,
        value: &mut Value,
        schema: Option<&Schema>,
        is_in_preserving_array: bool,
    ) {
        let keeps_unknown_fields =
            is_in_preserving_array || schema.is_some_and(|schema| schema.preserves_unknown_fields);
        match value {
            Value::Object(_) => {
                self.prune_members(value, schema, keeps_unknown_fields, Level::Nested);
            }
            Value::Array(items) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                for (at, item) in items.iter_mut().enumerate() {
                    if item.is_object() || item.is_array() {
                        let parent_len = self.path.len();
                        write!(self.path, "[{at}]").expect("a string can always be written to");
                        self.prune_value(item, schema, keeps_unknown_fields);
                        self.path.truncate(parent_len);
                    }
                }
            }
            _ => {}
        }
    }

    /// Removes unknown fields from a JSON object. The root and embedded Kubernetes objects keep [`COMMON_FIELDS`].
    fn prune_members(
        &mut self,
        object: &mut Value,
        schema: Option<&Schema>,
        keeps_unknown_fields: bool,
        level: Level,
    ) {
        let Value::Object(members) = object else {
            return;
        };
        let is_root = level == Level::Root;
        let is_embedded = !is_root && schema.is_some_and(|schema| schema.is_embedded_resource);
        members.retain(|name, value| {
            if (is_root || is_embedded) && COMMON_FIELDS.contains(&name.as_str()) {
                return true;
            }
            let member_schema = schema.and_then(|schema| schema.member(name));
            let parent_len = self.path.len();
            let dot = if parent_len == 0 { "" } else { "." };
            write!(self.path, "{dot}{name}").expect("a string can always be written to");
            if member_schema.is_some() {
                self.prune_value(value, member_schema, false);
            } else if !keeps_unknown_fields && self.messages.len() < MESSAGES_MAX {
                self.messages.push(format!("unknown field {:?}", self.path));
            }
            self.path.truncate(parent_len);
            member_schema.is_some() || keeps_unknown_fields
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
            if problem.kind == ProblemKind::Unknown && self.messages.len() < MESSAGES_MAX {
                let path = format!("{}.{}", self.path, problem.path);
                self.messages.push(format!("unknown field {path:?}"));
            }
        }
    }
}

/// Removes null fields, unless the schema allows null for the field or has a default for it. Also rewrites `2.0` as `2`,
/// because typed clients cannot read `2.0` as an integer.
pub(super) fn drop_nulls(value: &mut Value, schema: &Schema) {
    match value {
        Value::Number(_) => *value = without_zero_fraction(value),
        Value::Object(members) => members.retain(|name, value| {
            let Some(schema) = schema.member(name) else {
                return true;
            };
            drop_nulls(value, schema);
            !value.is_null() || schema.nullable || schema.default.is_some()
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

/// Adds the defaults of absent fields, and of nulls that the schema does not allow. Stops after adding [`VALUES_MAX`] values or [`BODY_BYTES_MAX`] bytes. Without
/// these limits, a list of thousands of empty objects could use all memory, because each of them may get a long
/// default. An object that reaches a limit is too large to be stored, so it is refused later.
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
        if let (Value::Null, Some(default)) = (&*value, &schema.default)
            && !schema.nullable
            && !self.is_exhausted()
        {
            self.charge("", default);
            *value = (**default).clone();
        }
        if !schema.has_defaults || self.is_exhausted() {
            return;
        }
        match value {
            Value::Object(members) => {
                for index in &schema.indexes_with_default {
                    let (name, property) = &schema.properties[*index];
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

/// The total length of all strings and field names in a value. This length needs its own limit, because [`VALUES_MAX`]
/// counts a long string as only one value.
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::schema_parser::SchemaParser;
    use super::*;

    #[test]
    fn array_items_keep_unknown_fields_if_the_array_preserves_unknown_fields() {
        let item_schema = json!({"type": "object", "properties": {"known": {"type": "object"}}});
        let schema = json!({"type": "object", "properties": {
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "open": {"type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": item_schema},
            "closed": {"type": "array", "items": item_schema},
        }});
        let schema = SchemaParser::default().parse_root(&schema, "");
        let items = json!([{"a": 1, "known": {"b": 2}}]);
        let mut object = json!({"any": [items], "open": items, "closed": items});
        prune_root(&mut object, &schema);
        let expected =
            json!({"any": [items], "open": [{"a": 1, "known": {}}], "closed": [{"known": {}}]});
        assert_eq!(object, expected);
    }
}
