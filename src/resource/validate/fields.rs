//! Helpers for the rules of all kinds: iterate over a list field, and check an enum field.

use serde_json::Value;

use super::Causes;

/// The items of a list, with their paths.
pub(super) fn each<'a>(object: &'a Value, path: &str, field: &str) -> Vec<(String, &'a Value)> {
    let items = object[field].as_array().into_iter().flatten().enumerate();
    let path = field_path(path, field);
    items
        .map(|(index, item)| (format!("{path}[{index}]"), item))
        .collect()
}

/// The path of a member; the object itself has the path "".
fn field_path(path: &str, field: &str) -> String {
    let dot = if path.is_empty() { "" } else { "." };
    format!("{path}{dot}{field}")
}

/// Adds an error if the field is set to any other value than these.
pub(super) fn one_of(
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
