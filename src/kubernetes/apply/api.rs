//! [`Api`]: what a pass needs from a cluster, and what the cluster's errors mean.

use async_trait::async_trait;
use kagero_resource::grounds::Ground;
use kagero_resource::{Deletion, Precondition, Request, ResourceName, Status, Verb, Writer};
use serde_json::Value;

/// Not one of Kagero's internal users, because their updates are not validated.
const WRITER: Writer = Writer {
    user: "kagero:manifests",
};

/// A cluster's API. The namespace "" stands for none, and in a list for all.
#[async_trait(?Send)]
pub trait Api {
    /// Reads an object. `None` if it is absent, or its resource is not served.
    async fn get(
        &self,
        resource: &ResourceName,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status>;

    /// Reads all objects of a resource.
    async fn list(&self, resource: &ResourceName, namespace: &str) -> Result<Vec<Value>, Status>;

    /// The served versions of a kind that is not built in.
    async fn find_kind(&self, group: &str, kind: &str) -> Result<Vec<Resource>, Status>;

    /// Creates, updates, patches or deletes one object. A client sends the request under its own login.
    async fn write(&self, request: Request) -> Result<Written, Status>;
}

/// Where the objects of a kind are served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The parts of its URL.
    pub name: ResourceName,
    /// Whether its objects have a namespace.
    pub is_namespaced: bool,
}

/// The answer to a write.
pub struct Written {
    /// The object as it is stored, or would be after a dry run.
    pub object: Value,
    /// The API's warnings.
    pub warnings: Vec<String>,
}

pub(crate) fn request(resource: &ResourceName, namespace: &str, name: &str, verb: Verb) -> Request {
    let name = (!matches!(verb, Verb::Create(_))).then_some(name);
    WRITER.request(resource.clone(), namespace, name, verb)
}

pub(crate) fn dry_run(mut request: Request) -> Request {
    request.options.dry_run = true;
    request
}

pub(crate) fn deletion(precondition: Precondition) -> Verb {
    Verb::Delete(Deletion {
        // By default, a Job would leave its pods behind.
        propagation_policy: Some("Background".to_owned()),
        precondition,
        ..Deletion::default()
    })
}

pub(crate) fn deletion_by_uid(uid: &str) -> Verb {
    deletion(Precondition {
        uid: Some(uid.to_owned()),
        resource_version: None,
    })
}

/// Whether an admission or conversion webhook gave no answer. That concerns only some objects.
pub(crate) fn is_webhook_down(status: &Status) -> bool {
    status.ground() == Some(Ground::WebhookFailed)
}

/// Whether requests for other objects would fail too.
pub(crate) fn is_outage(status: &Status) -> bool {
    (status.code == 429 || status.code >= 500) && !is_webhook_down(status)
}

/// Whether the same request may succeed later. A new cluster makes its own namespaces a moment after its start.
pub(crate) fn is_temporary(status: &Status) -> bool {
    matches!(status.code, 409 | 429 | 500..)
        || ["default", "kube-public", "kube-system"]
            .into_iter()
            .any(|name| status.lacks_namespace(name))
}

/// A text of an object, or "".
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A list of an object, which may be absent.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

pub(crate) fn take(object: &mut Value, field: &str) -> Option<Value> {
    object.as_object_mut()?.remove(field)
}

/// Sends a deletion. The object may have gone with its owner or its Namespace.
pub(crate) async fn delete(api: &dyn Api, request: Request) -> Result<(), Status> {
    match api.write(request).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}
