//! Estimates how much a write reads of other objects, such as quotas, PriorityClasses or its Namespace.

use super::COLLECTION_WORK_BYTES;
use super::admission::container_count;
use crate::resource::request::{Request, Verb};
use crate::resource::schema::json::non_empty_str;
use crate::store::View;

/// A write that reads this many bytes of other objects counts as expensive, even if a controller sends it. A controller
/// sends hundreds of writes at once, and each reads these bytes again.
const LONG_BYTES: usize = 64 << 10;

/// The bytes of other objects that planning the request reads.
pub(super) fn work_bytes(view: &View, request: &Request) -> usize {
    let Some(namespace) = &request.namespace else {
        return 0;
    };
    let one = |key: String| view.get(&key).map_or(0, |record| record.value.len());
    let in_namespace = |prefix: &str| total_bytes(view, &format!("{prefix}/{namespace}/"));
    let (ranges, subresource) = (in_namespace("limitranges"), request.subresource.as_deref());
    let mut bytes = ranges + in_namespace("resourcequotas");
    if subresource != Some("status") {
        bytes += one(format!("namespaces//{namespace}"));
    }
    bytes += match (&*request.resource.plural, &request.verb, subresource) {
        ("pods", Verb::Create(pod), None) => {
            let name = |field: &str| non_empty_str(&pod["spec"][field]);
            let account = name("serviceAccountName")
                .or(name("serviceAccount"))
                .unwrap_or("default");
            let class = name("runtimeClassName").unwrap_or_default();
            ranges * container_count(pod)
                + total_bytes(view, "priorityclasses.scheduling.k8s.io/")
                + one(format!("serviceaccounts/{namespace}/{account}"))
                + one(format!("runtimeclasses.node.k8s.io//{class}"))
        }
        ("pods", _, Some("resize")) if ranges > 0 => LONG_BYTES,
        ("pods", _, Some("eviction")) => in_namespace("poddisruptionbudgets.policy"),
        ("persistentvolumeclaims", _, None) => total_bytes(view, "storageclasses.storage.k8s.io/"),
        ("ingresses", _, None) => total_bytes(view, "ingressclasses.networking.k8s.io/"),
        _ => 0,
    };
    if bytes < LONG_BYTES {
        bytes
    } else {
        COLLECTION_WORK_BYTES
    }
}

/// The size of all objects whose keys begin with `prefix`. Counting stops at [`LONG_BYTES`].
fn total_bytes(view: &View, prefix: &str) -> usize {
    let mut bytes = 0;
    for (_, record) in view.range(prefix) {
        bytes += record.value.len();
        if bytes >= LONG_BYTES {
            break;
        }
    }
    bytes
}
