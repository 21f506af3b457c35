//! Estimates what a parsed [`Schema`] costs.

use serde_json::Value;

use super::structure::{Rules, Schema};

/// The memory of a JSON object with few members, in bytes. Its B-tree node always has room for eleven members.
const OBJECT_BYTES: usize = 640;

/// The memory that a schema takes, in bytes, without its texts, regular expressions and CEL rules. It can be a hundred
/// times the size of the schema's JSON.
pub(super) fn memory_bytes(schema: &Schema) -> usize {
    let properties = schema.properties.iter().map(|(_, property)| property);
    let children = properties
        .chain(schema.items.as_deref())
        .chain(schema.additional.as_deref());
    size_of::<Schema>()
        + children.map(memory_bytes).sum::<usize>()
        + schema.default.as_deref().map_or(0, value_bytes)
        + schema.rules.as_deref().map_or(0, rules_bytes)
}

fn rules_bytes(rules: &Rules) -> usize {
    let lists = [&rules.all_of, &rules.any_of, &rules.one_of];
    let subschemas = lists.into_iter().flatten().chain(&rules.not);
    size_of::<Rules>()
        + subschemas.map(memory_bytes).sum::<usize>()
        + rules.allowed.iter().map(value_bytes).sum::<usize>()
        + rules.required.len() * size_of::<String>()
}

fn value_bytes(value: &Value) -> usize {
    let content_bytes = match value {
        Value::Array(items) => items.iter().map(value_bytes).sum::<usize>(),
        Value::Object(members) => OBJECT_BYTES + members.values().map(value_bytes).sum::<usize>(),
        _ => 0,
    };
    size_of::<Value>() + content_bytes
}
