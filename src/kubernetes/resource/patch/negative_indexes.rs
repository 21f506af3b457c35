//! Negative indexes in JSON patches: in Kubernetes, `-1` is a list's last element, and `-2` is the element before it.
//!
//! RFC 6902 has no negative indexes, and the crate `json_patch` does not support them. So this module replaces each
//! negative index by a positive index before the operation is applied.

use json_patch::PatchOperation;
use json_patch::jsonptr::{Pointer, PointerBuf, Token};
use serde_json::Value;

/// Replaces the negative indexes in the operation's paths, using the lengths of the lists in `document`.
pub(super) fn resolve(document: &Value, operation: &mut PatchOperation) {
    let resolve_path = |path: &mut PointerBuf, is_insert: bool| {
        if path.as_str().contains("/-") {
            *path = with_positive_indexes(document, path, is_insert);
        }
    };
    // The second argument of `resolve_path` is true for a path at which an element is inserted.
    match operation {
        PatchOperation::Add(add) => resolve_path(&mut add.path, true),
        PatchOperation::Copy(copy) => {
            resolve_path(&mut copy.from, false);
            resolve_path(&mut copy.path, true);
        }
        PatchOperation::Move(r#move) => {
            // In a move within one list, the element is removed before it is inserted. So the list does not grow.
            let is_same_list = r#move.from.parent() == r#move.path.parent();
            resolve_path(&mut r#move.from, false);
            resolve_path(&mut r#move.path, !is_same_list);
        }
        PatchOperation::Remove(remove) => resolve_path(&mut remove.path, false),
        PatchOperation::Replace(replace) => resolve_path(&mut replace.path, false),
        PatchOperation::Test(test) => resolve_path(&mut test.path, false),
    }
}

/// Returns `path` with each negative index replaced by the equivalent positive index.
///
/// `is_insert` is true if a new element will be inserted at the path. In that case, `-1` at the end of the path
/// means "after the last element". An index outside the list is left unchanged, so that the error shows the path that
/// the client sent.
fn with_positive_indexes(document: &Value, path: &Pointer, is_insert: bool) -> PointerBuf {
    let last_position = path.count() - 1;
    let mut value = Some(document);
    let mut tokens = Vec::new();
    for (position, token) in path.tokens().enumerate() {
        let mut segment = token.decoded().into_owned();
        if let Some(list) = value.and_then(Value::as_array) {
            let distance_from_end = segment
                .strip_prefix('-')
                .and_then(|digits| digits.parse().ok());
            let length = list.len() + usize::from(is_insert && position == last_position);
            let index = distance_from_end
                .filter(|distance_from_end| *distance_from_end > 0)
                .and_then(|distance_from_end| length.checked_sub(distance_from_end));
            if let Some(index) = index {
                segment = index.to_string();
            }
        }
        value = value.and_then(|value| match value {
            Value::Array(items) => items.get(segment.parse::<usize>().ok()?),
            other => other.get(&segment),
        });
        tokens.push(Token::new(segment));
    }
    PointerBuf::from_tokens(tokens)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::json::apply;

    #[test]
    fn negative_indexes_count_from_the_end() {
        let current = json!({"a": [{"n": 1}, {"n": 2}, {"n": 3}], "-1": {"b": 0}});
        let cases = [
            (
                json!({"op": "replace", "path": "/a/-1/n", "value": 9}),
                json!([1, 2, 9]),
            ),
            (json!({"op": "remove", "path": "/a/-3"}), json!([2, 3])),
            (
                json!({"op": "add", "path": "/a/-1", "value": {"n": 4}}),
                json!([1, 2, 3, 4]),
            ),
            (
                json!({"op": "add", "path": "/a/-2", "value": {"n": 4}}),
                json!([1, 2, 4, 3]),
            ),
            (
                json!({"op": "add", "path": "/a/-", "value": {"n": 4}}),
                json!([1, 2, 3, 4]),
            ),
            (
                json!({"op": "copy", "from": "/a/-1", "path": "/a/0"}),
                json!([3, 1, 2, 3]),
            ),
            (
                json!({"op": "move", "from": "/a/0", "path": "/a/-1"}),
                json!([2, 3, 1]),
            ),
            (
                json!({"op": "test", "path": "/a/-2/n", "value": 2}),
                json!([1, 2, 3]),
            ),
            (json!({"op": "remove", "path": "/-1/b"}), json!([1, 2, 3])),
        ];
        for (operation, expected) in cases {
            let patched = apply(current.clone(), &json!([operation])).unwrap();
            let numbers = patched["a"].as_array().unwrap().iter();
            let numbers: Vec<_> = numbers.map(|item| item["n"].clone()).collect();
            assert_eq!(json!(numbers), expected, "{operation}");
        }
    }

    #[test]
    fn an_invalid_negative_index_is_refused_and_the_error_names_the_path() {
        for path in ["/a/-4", "/a/-0", "/a/-x", "/a/-99999999999999999999"] {
            let patch = json!([{"op": "replace", "path": path, "value": 1}]);
            let error = apply(json!({"a": [1, 2, 3]}), &patch).unwrap_err();
            assert_eq!(error.code(), 422);
            assert!(error.to_string().contains(path), "{error}");
        }
    }
}
