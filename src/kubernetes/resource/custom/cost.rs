//! Estimates what a parsed [`Schema`] costs: its memory, and how much its defaults add to objects.

use serde_json::Value;

use super::structure::{Constraints, Schema};
use crate::schema::json::min_encoded_bytes;

/// The memory of a JSON object with few members, in bytes. The value is high because the object's B-tree always
/// allocates room for eleven members.
const OBJECT_BYTES: usize = 640;

/// The memory that a schema takes, in bytes, without its strings, regular expressions and CEL rules. The result can be
/// a hundred times the size of the schema's JSON.
pub(super) fn memory_bytes(schema: &Schema) -> usize {
    let properties = schema.properties.iter().map(|(_, property)| property);
    let children = properties
        .chain(schema.items.as_deref())
        .chain(schema.additional_properties.as_deref());
    size_of::<Schema>()
        + children.map(memory_bytes).sum::<usize>()
        + schema.default.as_deref().map_or(0, value_bytes)
        + schema.constraints.as_deref().map_or(0, constraints_bytes)
}

fn constraints_bytes(constraints: &Constraints) -> usize {
    let lists = [
        &constraints.all_of,
        &constraints.any_of,
        &constraints.one_of,
    ];
    let subschemas = lists.into_iter().flatten().chain(&constraints.not);
    size_of::<Constraints>()
        + subschemas.map(memory_bytes).sum::<usize>()
        + constraints.allowed.iter().map(value_bytes).sum::<usize>()
        + constraints.required.len() * size_of::<String>()
}

fn value_bytes(value: &Value) -> usize {
    let content_bytes = match value {
        Value::Array(items) => items.iter().map(value_bytes).sum::<usize>(),
        Value::Object(members) => OBJECT_BYTES + members.values().map(value_bytes).sum::<usize>(),
        _ => 0,
    };
    size_of::<Value>() + content_bytes
}

/// Sets `defaults_bytes` (the size of the defaults that an empty object gets) in a schema and in all schemas below it.
/// Returns the worst-case growth: the maximum number of bytes that defaults can add for each byte of a stored object.
pub(super) fn measure_defaults(schema: &mut Schema) -> usize {
    let properties = schema.properties.iter_mut().map(|(_, property)| property);
    let children = properties
        .chain(schema.items.as_deref_mut())
        .chain(schema.additional_properties.as_deref_mut());
    let child_growth = children.map(measure_defaults).max().unwrap_or(0);
    let default_sizes = schema.properties.iter().filter_map(|(name, property)| {
        let default = property.default.as_deref()?;
        // In JSON, a member also takes two quotes, a colon and a comma.
        let bytes = name.len() + r#""":,"#.len() + min_encoded_bytes(default);
        Some(bytes.saturating_add(added_bytes(default, property)))
    });
    schema.defaults_bytes = default_sizes.fold(0, usize::saturating_add);
    // In the worst case, the stored value is an empty object, which gets all defaults, or a null that becomes the default.
    let own_default = schema.default.as_deref().filter(|_| !schema.nullable);
    let own_bytes = own_default.map_or(0, |default| {
        min_encoded_bytes(default).saturating_add(added_bytes(default, schema))
    });
    child_growth
        .max(schema.defaults_bytes / "{}".len())
        .max(own_bytes / "null".len())
}

/// The maximum number of bytes that defaults can add to this value.
fn added_bytes(value: &Value, schema: &Schema) -> usize {
    match (value, schema.items.as_deref()) {
        (Value::Object(members), _) => members
            .iter()
            .filter_map(|(name, member)| Some(added_bytes(member, schema.member(name)?)))
            .fold(schema.defaults_bytes, usize::saturating_add),
        (Value::Array(items), Some(item_schema)) => items
            .iter()
            .map(|item| added_bytes(item, item_schema))
            .fold(0, usize::saturating_add),
        _ => 0,
    }
}
