//! The endpoints of Services: which pods are behind each Service, at which ports, and whether the pods may get traffic.
//!
//! [`EndpointSlices`] writes the EndpointSlices, which Kagero's own network reads. [`WholeEndpoints`] writes one
//! `Endpoints` object per Service, for programs that still use this older kind. [`EndpointsMirror`] copies hand-written
//! `Endpoints` into EndpointSlices.

mod awaited_pod;
mod members;
mod mirror;
mod packing;
mod slices;
mod strays;
#[cfg(test)]
mod tests;
mod whole;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;

pub use mirror::EndpointsMirror;
pub(super) use packing::{EndpointGroup, SliceOwner};
pub use slices::EndpointSlices;
pub(super) use strays::StraySlices;
pub(super) use whole::DesiredEndpoints;
pub use whole::{LeftoverEndpoints, WholeEndpoints};

use kagero_resource::cache::{Cached, Change, SERVICE_NAME_LABEL};
use kagero_resource::{Cache, ObjectKey};

/// The label that names the controller that writes an EndpointSlice.
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// This label marks the slices and Endpoints of a headless Service, which is a Service without a cluster IP.
const HEADLESS: &str = "service.kubernetes.io/headless";

/// The Service's selector. `None` if the endpoint controllers do not write this Service's endpoints: the Service has no
/// selector, or its type is `ExternalName`.
fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref()?;
    let selector = spec.selector.as_ref()?;
    (spec.type_.as_deref() != Some("ExternalName") && !selector.is_empty()).then_some(selector)
}

fn selects(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    selector
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value))
}

/// The Services whose selector matches a changed pod now, or matched the pod before the change.
fn services_selecting_pod(change: &Change, cache: &Cache) -> Vec<ObjectKey> {
    let pod = cache.get::<Pod>(&change.key);
    let current = pod.and_then(|pod| pod.metadata.labels.as_ref());
    let label_maps: Vec<_> = current.into_iter().chain(&change.labels_before).collect();
    let selects_pod = |service: &Service| {
        let selector = selector(service);
        selector.is_some_and(|selector| label_maps.iter().any(|labels| selects(selector, labels)))
    };
    let services = cache.in_namespace::<Service>(&change.key.namespace);
    let services = services.filter(|(_, service)| selects_pod(service));
    services.map(|(key, _)| key.clone()).collect()
}

/// The Services that a changed slice names now, or named before the change.
pub(super) fn services_of_slice(change: &Change, cache: &Cache) -> Vec<ObjectKey> {
    let slice = cache.get::<EndpointSlice>(&change.key);
    let current = slice.and_then(|slice| slice.metadata.labels.as_ref());
    let label_maps = current.into_iter().chain(&change.labels_before);
    let names = label_maps.filter_map(|labels| labels.get(SERVICE_NAME_LABEL));
    let keys = names.map(|name| ObjectKey::new(&change.key.namespace, name));
    keys.collect()
}

/// The labels for a Service's slices and Endpoints: the Service's labels, plus [`HEADLESS`] if it has no cluster IP.
fn endpoint_labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    let cluster_ip = service
        .spec
        .as_ref()
        .and_then(|spec| spec.cluster_ip.as_deref());
    labels.remove(HEADLESS);
    if matches!(cluster_ip, None | Some("" | "None")) {
        labels.insert(HEADLESS.into(), String::new());
    }
    labels
}

/// An object is live until its deletion begins. The controllers update only live objects, and write endpoints only for
/// live Services.
fn is_live<T: Cached>(object: &T) -> bool {
    object.meta().deletion_timestamp.is_none()
}

/// The merge patch that turns the map `current` into `wanted`; `None` if the two maps are already equal.
fn merge_patch_for_map(
    current: Option<&BTreeMap<String, String>>,
    wanted: &BTreeMap<String, String>,
) -> Option<serde_json::Value> {
    let empty = BTreeMap::new();
    let current = current.unwrap_or(&empty);
    let removed = current.keys().filter(|key| !wanted.contains_key(*key));
    let removed = removed.map(|key| (key.clone(), serde_json::Value::Null));
    let updated = wanted
        .iter()
        .filter(|(key, value)| current.get(*key) != Some(value));
    let updated = updated.map(|(key, value)| (key.clone(), value.as_str().into()));
    let changes: serde_json::Map<_, _> = removed.chain(updated).collect();
    (!changes.is_empty()).then(|| changes.into())
}
