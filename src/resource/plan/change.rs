//! [`Change`]: a write as admission webhooks and admission policies see it.

use serde_json::Value;

/// A change of an object. `object` is null for a deletion, and `before` is null for a creation.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub operation: &'static str,
    pub name: &'a str,
    pub object: &'a Value,
    pub before: &'a Value,
}

impl<'a> Change<'a> {
    pub(super) fn of(object: &'a Value, before: &'a Value) -> Self {
        let subject = if object.is_null() { before } else { object };
        Self {
            operation: match (object.is_null(), before.is_null()) {
                (true, _) => "DELETE",
                (_, true) => "CREATE",
                _ => "UPDATE",
            },
            name: subject["metadata"]["name"].as_str().unwrap_or_default(),
            object,
            before,
        }
    }
}
