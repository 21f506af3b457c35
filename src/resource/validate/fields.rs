//! Validation helpers for list fields and enum fields. They work for objects of any kind.

use serde_json::Value;

use super::Causes;

/// Returns the items of the list `object[field]`, each with its path for error messages, such as `spec.rules[0]`.
pub(super) fn items_with_paths<'a>(
    object: &'a Value,
    path: &str,
    field: &str,
) -> Vec<(String, &'a Value)> {
    let items = object[field].as_array().into_iter().flatten().enumerate();
    let path = field_path(path, field);
    items
        .map(|(index, item)| (format!("{path}[{index}]"), item))
        .collect()
}

/// Appends `field` to `path`. The path of the top-level object is "", and the field "" is the object itself.
pub(super) fn field_path(path: &str, field: &str) -> String {
    let dot = if path.is_empty() || field.is_empty() {
        ""
    } else {
        "."
    };
    format!("{path}{dot}{field}")
}

/// Whether a value is present, and is not an empty text, list or map.
pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

/// Adds an error if `object[field]` is set and its value is not in `allowed`.
pub(super) fn check_one_of(
    object: &Value,
    path: &str,
    field: &str,
    allowed: &[&str],
    causes: &mut Causes,
) {
    let value = &object[field];
    if !value.is_null() && !allowed.iter().any(|choice| value == choice) {
        causes.not_supported(field_path(path, field), value, allowed);
    }
}
