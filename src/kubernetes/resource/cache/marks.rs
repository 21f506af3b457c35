//! *Marks*: annotations that a controller keeps on a pod for the cluster's own use.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::{Request, ResourceName, Verb};

/// The merge patch that sets or removes the mark of the pod with this UID.
pub(super) fn patch(uid: &str, mark: &str, text: Option<&str>) -> Value {
    json!({"metadata": {"uid": uid, "annotations": {mark: text}}})
}

/// Whether the request changes this mark of a pod, and nothing else.
pub(super) fn is_all_of(request: &Request, mark: &str) -> bool {
    let Verb::Patch(_, given) = &request.verb else {
        return false;
    };
    let meta = &given["metadata"];
    let is_mark = |uid| *given == patch(uid, mark, meta["annotations"][mark].as_str());
    meta["uid"].as_str().is_some_and(is_mark) && request.resource == ResourceName::of::<Pod>()
}
