//! Tells a Service whose next pod is on its way from one that is scaled to 0. Their endpoints look the same, and a node
//! without a replica sees nothing else.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::Cache;
use kagero_resource::cache::pods::{is_ready, is_terminated, is_terminating};

use super::{is_live, selects};

/// Whether no selected pod is ready, but one starts or a workload wants one. Only an Ingress cares.
///
/// A workload that starts or stops wanting a pod creates or deletes one, so it needs no watch.
pub(super) fn awaits_pod(
    cache: &Cache,
    namespace: &str,
    selector: &BTreeMap<String, String>,
) -> bool {
    if cache.in_namespace::<Ingress>(namespace).next().is_none() {
        return false;
    }
    let pods = cache.pods_matching(namespace, |pod| {
        pod.labels().is_some_and(|labels| selects(selector, labels))
    });
    let mut staying = pods
        .filter(|(_, pod)| !is_terminated(pod) && !is_terminating(pod))
        .peekable();
    if staying.peek().is_some() {
        return !staying.any(|(_, pod)| is_ready(pod));
    }
    let wants = |replicas: Option<i32>, template: &PodTemplateSpec| {
        let labels = template.metadata.as_ref().and_then(|it| it.labels.as_ref());
        replicas != Some(0) && labels.is_some_and(|labels| selects(selector, labels))
    };
    cache
        .in_namespace::<Deployment>(namespace)
        .any(|(_, it)| is_live(&**it) && it.spec.iter().any(|it| wants(it.replicas, &it.template)))
        || cache.in_namespace::<StatefulSet>(namespace).any(|(_, it)| {
            is_live(&**it) && it.spec.iter().any(|it| wants(it.replicas, &it.template))
        })
        || cache
            .in_namespace::<DaemonSet>(namespace)
            .any(|(_, it)| is_live(&**it) && it.spec.iter().any(|it| wants(None, &it.template)))
}
