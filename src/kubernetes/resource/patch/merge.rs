//! Merge patch (RFC 7386): objects are merged, `null` deletes a field, and any other value replaces the old value.

use serde_json::Value;

use super::PatchError;

/// Applies a merge patch. As in Kubernetes, the patch must be an object, although the RFC allows any value.
pub(super) fn apply(mut patched: Value, patch: &Value) -> Result<Value, PatchError> {
    if !patch.is_object() {
        return Err(PatchError::Malformed(
            "a merge patch is an object".to_owned(),
        ));
    }
    json_patch::merge(&mut patched, patch);
    Ok(patched)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_are_merged_nulls_delete_fields_and_lists_are_replaced() {
        let current = json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "list": [1, 2]});
        let patch =
            json!({"metadata": {"labels": {"a": null, "c": "3"}}, "list": [3], "absent": null});
        let expected = json!({"metadata": {"labels": {"b": "2", "c": "3"}}, "list": [3]});
        assert_eq!(apply(current.clone(), &patch), Ok(expected));
    }

    #[test]
    fn a_patch_that_is_not_an_object_is_refused() {
        let error = apply(json!({}), &json!([1])).unwrap_err();
        assert_eq!(error.code(), 400);
    }
}
