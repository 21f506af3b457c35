//! [`Change`]: a write as admission webhooks and admission policies see it.

use serde_json::Value;

/// A change of an object. `object` is the new version, and is null for a deletion. `before` is the old version, and is
/// null for a creation.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    /// `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
    pub operation: &'static str,
    /// The object's name.
    pub name: &'a str,
    pub object: &'a Value,
    pub before: &'a Value,
}

impl<'a> Change<'a> {
    pub(super) fn of(object: &'a Value, before: &'a Value) -> Self {
        let named_object = if object.is_null() { before } else { object };
        Self {
            operation: match (object.is_null(), before.is_null()) {
                (true, _) => "DELETE",
                (_, true) => "CREATE",
                _ => "UPDATE",
            },
            name: named_object["metadata"]["name"]
                .as_str()
                .unwrap_or_default(),
            object,
            before,
        }
    }
}
