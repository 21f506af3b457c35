//! Validation helpers for list fields and enum fields. They work for objects of any kind.

use std::fmt::Write as _;

use serde_json::Value;

use super::{Causes, check_name};
use crate::request::names::Rule;
use crate::schema::json::non_empty_str;

/// Returns the items of the list `object[field]`, each with its path for error messages, such as `spec.rules[0]`.
pub(super) fn items_with_paths<'a>(
    object: &'a Value,
    path: &str,
    field: &str,
) -> Vec<(String, &'a Value)> {
    let Some(items) = object[field].as_array() else {
        return Vec::new();
    };
    let with_path = |(index, item)| {
        let mut path = field_path(path, field);
        push_index(&mut path, index);
        (path, item)
    };
    items.iter().enumerate().map(with_path).collect()
}

/// Like [`items_with_paths`], for those of `fields` that `object` has.
pub(super) fn fields_with_paths<'a>(
    object: &'a Value,
    path: &str,
    fields: &[&str],
) -> Vec<(String, &'a Value)> {
    let with_path = |field: &&str| {
        object
            .get(field)
            .map(|value| (field_path(path, field), value))
    };
    fields.iter().filter_map(with_path).collect()
}

/// Appends `field` to `path`. The path of the top-level object is "", and the field "" is the object itself.
pub(super) fn field_path(path: &str, field: &str) -> String {
    let mut joined = String::with_capacity(path.len() + field.len() + ".[999]".len());
    joined.push_str(path);
    push_field(&mut joined, field);
    joined
}

/// Like [`field_path`], in place.
pub(super) fn push_field(path: &mut String, field: &str) {
    if !path.is_empty() && !field.is_empty() {
        path.push('.');
    }
    path.push_str(field);
}

/// Appends `[index]` to `path`.
pub(super) fn push_index(path: &mut String, index: usize) {
    // Most lists are short, and formatting takes longer than to check an item.
    if index < 10 {
        return path.extend(['[', char::from(b'0' + index as u8), ']']);
    }
    write!(path, "[{index}]").expect("a string can always be written to");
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

/// Adds an error if the text `object[field]` is not empty and breaks `rule`.
pub(super) fn check_text(object: &Value, path: &str, field: &str, rule: Rule, causes: &mut Causes) {
    if let Some(text) = non_empty_str(&object[field]) {
        check_name(causes, format_args!("{path}.{field}"), text, rule);
    }
}

/// Adds an error if the text `object[field]` is missing or empty.
pub(super) fn require_text(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    if non_empty_str(&object[field]).is_none() {
        causes.required(format!("{path}.{field}"), "");
    }
}
