//! Applies a PATCH request to the current object.
//!
//! There are three patch formats, with one submodule each: JSON patch, merge patch and strategic merge patch.
//! Server-side apply, the fourth format, is in `apply.rs`. The patched object is validated later, like any other object
//! that is written.

mod json;
mod merge;
mod negative_indexes;
mod strategic;

use serde_json::Value;

use super::limits::truncated;
use super::request::PatchType;
use super::schema::Type;
use super::schema::document;

/// Why a patch cannot be applied. [`PatchError::code`] is the HTTP status that Kubernetes uses for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is not valid in the format that its content type declares.
    #[error("error decoding patch: {0}")]
    Malformed(String),
    /// An object in a patched list lacks the key by which the list is merged.
    #[error("map: {element} does not contain declared merge key: {key}")]
    NoMergeKey {
        /// The object from the patch, as JSON.
        element: String,
        /// The missing field.
        key: &'static str,
    },
    /// A patch directive has an invalid value.
    #[error("invalid patch directive at {path:?}: {reason}")]
    BadDirective {
        /// The path of the directive, e.g. `spec.template`. The path is "" at the top level.
        path: String,
        /// What is wrong with the directive.
        reason: String,
    },
    /// The patch is valid but does not fit the current object: a `test` failed, or a path does not exist.
    /// The odd message ("our request") is Kubernetes' own wording.
    #[error("the server rejected our request due to an error in our request: {0}")]
    Rejected(String),
    /// The patch needs more work than one request may use.
    #[error("{0}")]
    TooLarge(String),
    /// The object's kind does not support the patch format.
    #[error(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    )]
    Unsupported {
        /// The supported content types.
        accepted: &'static str,
    },
}

impl PatchError {
    /// The HTTP status code that Kubernetes returns.
    pub fn code(&self) -> u16 {
        match self {
            Self::Malformed(_) | Self::BadDirective { .. } => 400,
            Self::TooLarge(_) => 413,
            Self::Unsupported { .. } => 415,
            Self::Rejected(_) | Self::NoMergeKey { .. } => 422,
        }
    }
}

/// Applies a patch to `current` and returns the new object.
///
/// `ty` is the object's type in the built-in schema. Custom resources have no such type, so their `ty` is `None`. As in
/// Kubernetes, custom resources do not support strategic merge patches.
pub fn apply(
    ty: Option<&Type>,
    current: &Value,
    patch_type: PatchType,
    patch: &Value,
) -> Result<Value, PatchError> {
    apply_owned(ty, current.clone(), patch_type, patch)
}

/// Like [`apply`], without copying `current`.
pub(super) fn apply_owned(
    ty: Option<&Type>,
    current: Value,
    patch_type: PatchType,
    patch: &Value,
) -> Result<Value, PatchError> {
    let patched = apply_without_size_limits(ty, current, patch_type, patch)?;
    document::check(&patched).map_err(|exceeded| PatchError::TooLarge(exceeded.to_string()))?;
    Ok(patched)
}

/// Like [`apply`], but for patches from Kagero's own components. The result may exceed the limits for a client's
/// document, for example when a status is added to a pod that already has the maximum number of fields.
pub(super) fn apply_without_size_limits(
    ty: Option<&Type>,
    current: Value,
    patch_type: PatchType,
    patch: &Value,
) -> Result<Value, PatchError> {
    let patched = match (patch_type, ty) {
        (PatchType::Json, _) => json::apply(current, patch)?,
        (PatchType::Merge, _) => merge::apply(current, patch)?,
        (PatchType::StrategicMerge, Some(ty)) => strategic::apply(ty, current, patch)?,
        (PatchType::StrategicMerge, None) | (PatchType::Apply, _) => {
            return Err(PatchError::Unsupported {
                accepted: "application/json-patch+json, application/merge-patch+json",
            });
        }
    };
    if !patched.is_object() {
        return Err(PatchError::Rejected(
            "the result is not an object".to_owned(),
        ));
    }
    Ok(patched)
}

/// The beginning of a value's JSON, for error messages.
fn excerpt(value: &Value) -> String {
    truncated(&value.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema;

    #[test]
    fn kinds_without_a_built_in_schema_reject_strategic_merge_patches() {
        let object = json!({"spec": {"a": 1}});
        let error = apply(None, &object, PatchType::StrategicMerge, &object).unwrap_err();
        assert_eq!(error.code(), 415);
        assert_eq!(
            apply(None, &object, PatchType::Merge, &json!({"spec": {"a": 2}})).unwrap()["spec"]["a"],
            2
        );
    }

    #[test]
    fn a_patch_whose_result_is_not_an_object_is_refused() {
        let patch = json!([{"op": "replace", "path": "", "value": 1}]);
        let pod_type = schema::root("v1", "Pod");
        assert_eq!(
            apply(pod_type, &json!({}), PatchType::Json, &patch)
                .unwrap_err()
                .code(),
            422
        );
    }

    #[test]
    fn messages_show_the_beginning_of_long_values() {
        let current = json!({"spec": {"containers": []}});
        let patch = json!({"spec": {"containers": [{"image": "é".repeat(1000)}]}});
        let error = apply(
            schema::root("v1", "Pod"),
            &current,
            PatchType::StrategicMerge,
            &patch,
        )
        .unwrap_err();
        assert!(error.to_string().len() < 400);
    }
}
