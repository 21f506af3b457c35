//! Applies a JSON patch (RFC 6902), and limits the work that the patch may cause.
//!
//! Each operation is checked against the limits before it is applied. Checking afterwards would be too late: if a
//! document is nested too deeply, even dropping the document overflows the stack.

use json_patch::jsonptr::Pointer;
use json_patch::{AddOperation, Patch, PatchErrorKind, PatchOperation};
use serde_json::Value;

use super::super::limits::{
    DEPTH_MAX, PATCH_COPIED_BYTES_MAX, PATCH_OPERATIONS_MAX, PATCH_SHIFTED_ELEMENTS_MAX,
    PATCH_WRITTEN_VALUES_MAX, VALUES_MAX, truncated,
};
use super::{PatchError, negative_indexes};

/// Applies a JSON patch, completely or not at all.
pub(super) fn apply(mut patched: Value, patch: &Value) -> Result<Value, PatchError> {
    let count = patch.as_array().map_or(0, Vec::len);
    if count > PATCH_OPERATIONS_MAX {
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {PATCH_OPERATIONS_MAX}, got {count}"
        )));
    }
    let mut patch: Patch = serde_json::from_value(patch.clone())
        .map_err(|error| PatchError::Malformed(truncated(&error.to_string())))?;
    let mut work = Work::default();
    for (index, operation) in patch.0.iter_mut().enumerate() {
        negative_indexes::resolve(&patched, operation);
        rewrite_if_field_is_missing(&patched, operation);
        work.add(&patched, operation).map_err(|why| {
            let path = truncated(operation.path().as_str());
            PatchError::TooLarge(format!("operation {index}: {path}: {why}"))
        })?;
        // `patch_unsafe` does not undo its changes after a failure. That is fine here, because `patched` is only a
        // copy.
        json_patch::patch_unsafe(&mut patched, std::slice::from_ref(operation))
            .map_err(|error| rejection_error(index, operation, &error.kind))?;
    }
    Ok(patched)
}

/// Rewrites two kinds of operations into `add`: a `replace` of a missing field, and a `copy` from a missing field
/// (which copies `null`). RFC 6902 forbids both operations, but Kubernetes allows them and users' patches rely on them.
fn rewrite_if_field_is_missing(document: &Value, operation: &mut PatchOperation) {
    let is_missing = |path: &Pointer| {
        let parent = path.parent();
        let parent = parent.and_then(|parent| parent.resolve(document).ok());
        parent.is_some_and(Value::is_object) && path.resolve(document).is_err()
    };
    let (path, value) = match operation {
        PatchOperation::Replace(replace) if is_missing(&replace.path) => {
            (&replace.path, replace.value.take())
        }
        PatchOperation::Copy(copy) if is_missing(&copy.from) => (&copy.path, Value::Null),
        _ => return,
    };
    let path = path.clone();
    *operation = PatchOperation::Add(AddOperation { path, value });
}

/// The work that the operations of one patch have caused so far.
#[derive(Default)]
struct Work {
    copied_bytes: usize,
    copied_values: usize,
    shifted_elements: usize,
    written_values: usize,
}

impl Work {
    /// Adds the work of applying `operation` to `document`. If a limit is exceeded, returns a message that names it.
    fn add(&mut self, document: &Value, operation: &PatchOperation) -> Result<(), String> {
        let written_value = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Move(r#move) => r#move.from.resolve(document).ok(),
            PatchOperation::Copy(copy) => copy.from.resolve(document).ok(),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        let size = written_value.map_or_default(Size::of);
        self.written_values += size.values;
        self.shifted_elements += shifted_elements(document, operation);
        if matches!(operation, PatchOperation::Copy(_)) {
            self.copied_bytes += size.bytes;
            self.copied_values += size.values;
        }
        if written_value.is_some() && operation.path().count() + size.depth > DEPTH_MAX {
            return Err(format!(
                "Too deep: may be in at most {DEPTH_MAX} lists and objects"
            ));
        }
        for (used, limit, limit_description) in [
            (
                self.copied_bytes,
                PATCH_COPIED_BYTES_MAX,
                "copy in all, in bytes",
            ),
            (self.copied_values, VALUES_MAX, "copy in all, in values"),
            (
                self.shifted_elements,
                PATCH_SHIFTED_ELEMENTS_MAX,
                "move in lists, in elements",
            ),
            (
                self.written_values,
                PATCH_WRITTEN_VALUES_MAX,
                "add, move and copy in all, in values",
            ),
        ] {
            if used > limit {
                return Err(format!(
                    "Too much: a JSON patch may {limit_description}: {limit}"
                ));
            }
        }
        Ok(())
    }
}

/// An upper bound on the number of list elements whose position the operation changes.
fn shifted_elements(document: &Value, operation: &PatchOperation) -> usize {
    let parent_list_len = |path: &Pointer| {
        let parent = path
            .parent()
            .and_then(|parent| parent.resolve(document).ok());
        parent.and_then(Value::as_array).map_or(0, Vec::len)
    };
    match operation {
        // The index `-` appends to the list, so no element moves.
        PatchOperation::Add(add) if add.path.as_str().ends_with("/-") => 0,
        PatchOperation::Add(add) => parent_list_len(&add.path),
        PatchOperation::Remove(remove) => parent_list_len(&remove.path),
        PatchOperation::Move(r#move) => {
            parent_list_len(&r#move.from) + parent_list_len(&r#move.path)
        }
        PatchOperation::Copy(copy) => parent_list_len(&copy.path),
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
    }
}

fn rejection_error(index: usize, operation: &PatchOperation, kind: &PatchErrorKind) -> PatchError {
    let path = truncated(operation.path().as_str());
    let reason = match kind {
        PatchErrorKind::TestFailed => format!("testing value {path} failed"),
        PatchErrorKind::InvalidPointer => format!("path {path} does not exist"),
        other => format!("{other} (path {path})"),
    };
    PatchError::Rejected(format!("operation {index}: {reason}"))
}

/// The size of a value.
#[derive(Clone, Copy, Default)]
struct Size {
    /// Estimated size as JSON.
    bytes: usize,
    /// The number of values, including all nested values.
    values: usize,
    /// Levels of lists and objects around the innermost value.
    depth: usize,
}

impl Size {
    fn of(value: &Value) -> Self {
        /// The estimated bytes of a number, a boolean or `null`, or of the quotes and separators of another value.
        const OVERHEAD_BYTES: usize = 8;
        let mut size = Self {
            bytes: OVERHEAD_BYTES,
            values: 1,
            depth: 0,
        };
        match value {
            Value::String(text) => size.bytes += text.len(),
            Value::Array(items) => items.iter().for_each(|item| size.add_child(Self::of(item))),
            Value::Object(members) => members.iter().for_each(|(key, member)| {
                size.bytes += key.len();
                size.add_child(Self::of(member));
            }),
            _ => {}
        }
        size
    }

    fn add_child(&mut self, child: Self) {
        self.bytes += child.bytes;
        self.values += child.values;
        self.depth = self.depth.max(child.depth + 1);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kubectl_rollout_undo_replaces_the_template() {
        let current =
            json!({"metadata": {"annotations": {"a/b": "1"}}, "spec": {"template": {"x": 1}}});
        let patch = json!([
            {"op": "replace", "path": "/spec/template", "value": {"x": 2}},
            {"op": "replace", "path": "/metadata/annotations", "value": {"a/b": "2"}},
            {"op": "test", "path": "/metadata/annotations/a~1b", "value": "2"},
        ]);
        let expected =
            json!({"metadata": {"annotations": {"a/b": "2"}}, "spec": {"template": {"x": 2}}});
        assert_eq!(apply(current.clone(), &patch), Ok(expected));
    }

    #[test]
    fn a_failed_test_operation_rejects_the_whole_patch() {
        let patch = json!([{"op": "add", "path": "/b", "value": 1}, {"op": "test", "path": "/a", "value": 2}]);
        let error = apply(json!({"a": 1}), &patch).unwrap_err();
        assert_eq!(
            error,
            PatchError::Rejected("operation 1: testing value /a failed".to_owned())
        );
        assert_eq!(error.code(), 422);
    }

    #[test]
    fn replace_and_copy_allow_a_missing_field_but_not_a_missing_parent() {
        let replace = |path: &str| json!([{"op": "replace", "path": path, "value": 1}]);
        let current = json!({"a": {}, "b": []});
        let patched = apply(current.clone(), &replace("/a/new")).unwrap();
        assert_eq!(patched, json!({"a": {"new": 1}, "b": []}));
        for missing_path in ["/c/new", "/b/0"] {
            assert!(
                apply(current.clone(), &replace(missing_path)).is_err(),
                "{missing_path}"
            );
        }
        let copy = |from: &str| json!([{"op": "copy", "from": from, "path": "/a"}]);
        let patched = apply(current.clone(), &copy("/a/none"));
        assert_eq!(patched, Ok(json!({"a": null, "b": []})));
        assert!(apply(current.clone(), &copy("/b/0")).is_err());
    }

    #[test]
    fn the_error_names_a_missing_path() {
        let patch = json!([{"op": "remove", "path": "/spec/none"}]);
        let error = apply(json!({"spec": {}}), &patch).unwrap_err();
        assert_eq!(
            error,
            PatchError::Rejected("operation 0: path /spec/none does not exist".to_owned())
        );
    }

    #[test]
    fn a_malformed_patch_is_refused_with_400() {
        for malformed_patch in [
            json!({"op": "add"}),
            json!([{"op": "frob", "path": "/a"}]),
            json!([{"op": "add", "path": "/a"}]),
        ] {
            assert_eq!(
                apply(json!({}), &malformed_patch).unwrap_err().code(),
                400,
                "{malformed_patch}"
            );
        }
    }

    #[test]
    fn too_many_operations_are_refused() {
        let operation = json!({"op": "test", "path": "/a", "value": 1});
        let patch = Value::Array(vec![operation; PATCH_OPERATIONS_MAX + 1]);
        assert_eq!(apply(json!({"a": 1}), &patch).unwrap_err().code(), 413);
    }

    #[test]
    fn a_patch_that_shifts_too_many_list_elements_is_refused() {
        let current = json!({"a": vec![1; 1_000_000]});
        let prepend = json!({"op": "add", "path": "/a/0", "value": 1});
        let patch = Value::Array(vec![prepend; 11]);
        assert_eq!(apply(current.clone(), &patch).unwrap_err().code(), 413);
        let swap = json!({"op": "move", "from": "/a/0", "path": "/a/1"});
        let patch = Value::Array(vec![swap; 6]);
        assert_eq!(apply(current.clone(), &patch).unwrap_err().code(), 413);
        let append = json!({"op": "add", "path": "/a/-", "value": 1});
        let patch = Value::Array(vec![append; PATCH_OPERATIONS_MAX]);
        let patched = apply(current.clone(), &patch).unwrap();
        assert_eq!(patched["a"].as_array().unwrap().len(), 1_010_000);
    }

    fn copies(count: usize) -> Value {
        vec![json!({"op": "copy", "from": "/a", "path": "/b"}); count].into()
    }

    /// A small map has 8 bytes as text, but takes 640 bytes of memory.
    #[test]
    fn a_patch_that_copies_too_many_values_is_refused() {
        let current = json!({"a": vec![0; VALUES_MAX / 2 - 1]});
        assert!(apply(current.clone(), &copies(2)).is_ok());
        assert_eq!(apply(current.clone(), &copies(3)).unwrap_err().code(), 413);
    }

    #[test]
    fn a_patch_that_copies_too_many_bytes_is_refused() {
        let current = json!({"a": "x".repeat(PATCH_COPIED_BYTES_MAX * 2 / 5)});
        assert!(apply(current.clone(), &copies(2)).is_ok());
        assert_eq!(apply(current.clone(), &copies(3)).unwrap_err().code(), 413);
    }
}
