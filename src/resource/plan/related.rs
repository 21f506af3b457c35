//! Estimates the cost of a write. To check a write, the server reads related objects, such as quotas, PriorityClasses
//! and the Namespace. The estimate is the size of these objects in bytes.

use k8s_openapi::api::core::v1::{LimitRange, Namespace, ResourceQuota, ServiceAccount};
use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::StorageClass;
use kagero_store::View;

use super::EXPENSIVE_WORK_BYTES;
use super::admission::container_count;
use crate::cache::{Cached, Partial};
use crate::kinds::registry;
use crate::request::{Request, Verb};
use crate::schema::json::non_empty_str;

/// A write counts as expensive if its related objects have at least this many bytes. The threshold is low, because a
/// controller sends hundreds of writes at once, and each write reads these bytes again.
const EXPENSIVE_READ_BYTES: usize = 64 << 10;

/// The size of the request's related objects in bytes. If that size is at least [`EXPENSIVE_READ_BYTES`], the
/// result is [`EXPENSIVE_WORK_BYTES`], which marks the request as expensive. `is_stored` says whether the request
/// names an object that exists.
pub(super) fn work_bytes(view: &View, request: &Request, is_stored: bool) -> usize {
    let namespace = request.namespace.as_ref();
    let Some(namespace) = namespace.filter(|_| reads_related_objects(request, is_stored)) else {
        return 0;
    };
    let object_bytes = |key: String| view.get(&key).map_or(0, |record| record.value.len());
    let bytes_in_namespace = |prefix: &str| total_bytes(view, &format!("{prefix}/{namespace}/"));
    let bytes_in_cluster = |prefix: &str| total_bytes(view, &format!("{prefix}/"));
    let (limit_range_bytes, subresource) = (
        bytes_in_namespace(Partial::<LimitRange>::KIND_PREFIX),
        request.subresource.as_deref(),
    );
    let mut bytes = limit_range_bytes
        + bytes_in_namespace(ResourceQuota::KIND_PREFIX)
        + object_bytes(format!("{}//{namespace}", Namespace::KIND_PREFIX));
    bytes += match (&*request.resource.plural, &request.verb, subresource) {
        ("pods", Verb::Create(pod), None) => {
            let spec_field = |field: &str| non_empty_str(&pod["spec"][field]);
            let account = spec_field("serviceAccountName")
                .or(spec_field("serviceAccount"))
                .unwrap_or("default");
            let class = spec_field("runtimeClassName").unwrap_or_default();
            limit_range_bytes * container_count(pod)
                + bytes_in_cluster(PriorityClass::KIND_PREFIX)
                + object_bytes(format!(
                    "{}/{namespace}/{account}",
                    ServiceAccount::KIND_PREFIX
                ))
                + object_bytes(format!("runtimeclasses.node.k8s.io//{class}"))
        }
        ("pods", _, Some("resize")) if limit_range_bytes > 0 => EXPENSIVE_READ_BYTES,
        ("persistentvolumeclaims", _, None) => bytes_in_cluster(StorageClass::KIND_PREFIX),
        ("ingresses", _, None) => bytes_in_cluster(IngressClass::KIND_PREFIX),
        _ => 0,
    };
    if bytes < EXPENSIVE_READ_BYTES {
        bytes
    } else {
        EXPENSIVE_WORK_BYTES
    }
}

/// Whether planning may read related objects. Every creation does. A change does so only if it comes from a client,
/// and `admission.rs` checks its kind again.
fn reads_related_objects(request: &Request, is_stored: bool) -> bool {
    let is_deletion = matches!(request.verb, Verb::Delete(_));
    if is_deletion || request.subresource.as_deref() == Some("status") {
        return false;
    }
    if !is_stored {
        return true;
    }
    let resource = &request.resource;
    let kind = registry::find(&resource.group, &resource.version, &resource.plural);
    let is_checked_again = kind.is_some_and(|kind| kind.rules.pod_spec_pointer.is_some())
        || ["persistentvolumeclaims", "resourcequotas", "services"].contains(&&*resource.plural);
    is_checked_again && !request.is_internal()
}

/// The size of all objects whose keys begin with `prefix`. Counting stops at [`EXPENSIVE_READ_BYTES`].
fn total_bytes(view: &View, prefix: &str) -> usize {
    let mut bytes = 0;
    for (_, record) in view.range(prefix) {
        bytes += record.value.len();
        if bytes >= EXPENSIVE_READ_BYTES {
            break;
        }
    }
    bytes
}
