//! Builds endpoints from the pods behind a Service. The rules are those of Kubernetes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, ObjectReference, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Group, selects};
use crate::resource::cache::pods::{is_ready, is_terminated, is_terminating, node_name};
use crate::resource::{Cache, ObjectKey};

const ZONE: &str = "topology.kubernetes.io/zone";

/// The pods that match the selector, have not terminated, and have an address. They are sorted by name.
pub(super) fn pods<'a>(
    cache: &'a Cache,
    namespace: &'a str,
    selector: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = &'a Arc<Pod>> {
    let pods = cache.pods_matching(namespace, |pod| {
        pod.labels().is_some_and(|labels| selects(selector, labels))
    });
    let pods = pods.map(|(_, pod)| pod);
    pods.filter(|pod| !is_terminated(pod) && addresses(pod).next().is_some())
}

/// The pod's addresses, the preferred one first.
pub(super) fn addresses(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.as_ref();
    let listed = status.into_iter().flat_map(|s| s.pod_ips.iter().flatten());
    let listed = listed.map(|address| address.ip.as_str());
    let primary = status.and_then(|status| status.pod_ip.as_deref());
    let is_secondary = move |address: &&str| primary != Some(*address);
    let all = primary.into_iter().chain(listed.filter(is_secondary));
    all.filter(|address| !address.is_empty())
}

/// A Service's endpoints of one IP family, grouped by the pods' ports. There can be several groups, because a named
/// target port may have a different number in each pod.
pub(super) fn groups(
    cache: &Cache,
    service: &Service,
    pods: &[&Arc<Pod>],
    family: &'static str,
) -> Vec<Group> {
    let mut groups: BTreeMap<Vec<(String, i32)>, Group> = BTreeMap::new();
    for pod in pods {
        let is_ipv6 = family == "IPv6";
        let pod_addresses = addresses(pod).filter(|address| address.contains(':') == is_ipv6);
        let pod_addresses: Vec<String> = pod_addresses.take(1).map(str::to_owned).collect();
        if pod_addresses.is_empty() {
            continue;
        }
        let ports = ports(service, pod);
        let name = |port: &EndpointPort| port.name.clone().unwrap_or_default();
        let key = ports
            .iter()
            .map(|port| (name(port), port.port.unwrap_or(0)));
        let group = groups
            .entry(key.collect())
            .or_insert_with(|| Group::new(family, ports));
        group.add(endpoint(cache, service, pod, pod_addresses));
    }
    groups.into_values().collect()
}

/// The Service's ports, each with its target port number in this pod. A named port that the pod lacks is left out.
pub(super) fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let spec = service.spec.as_ref();
    let ports = spec
        .into_iter()
        .flat_map(|spec| spec.ports.iter().flatten());
    let resolved = ports.filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(resolve_target_port(port, pod)?),
            protocol: port.protocol.clone(),
            app_protocol: port.app_protocol.clone(),
        })
    });
    resolved.collect()
}

fn resolve_target_port(port: &ServicePort, pod: &Pod) -> Option<i32> {
    let port_name = match &port.target_port {
        None => return Some(port.port),
        Some(IntOrString::Int(number)) => return Some(*number),
        Some(IntOrString::String(name)) => name,
    };
    let spec = pod.spec.as_ref()?;
    let init = spec.init_containers.iter().flatten();
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let containers = spec.containers.iter().chain(sidecars);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    let protocol = |protocol: &Option<String>| protocol.clone().unwrap_or_else(|| "TCP".into());
    let matching = ports.find(|declared| {
        declared.name.as_ref() == Some(port_name)
            && protocol(&declared.protocol) == protocol(&port.protocol)
    });
    matching.map(|declared| declared.container_port)
}

fn endpoint(cache: &Cache, service: &Service, pod: &Pod, addresses: Vec<String>) -> Endpoint {
    let (serving, terminating) = (is_ready(pod), is_terminating(pod));
    let node = node_name(pod);
    let node_object = node.and_then(|name| cache.get::<Node>(&ObjectKey::new("", name)));
    let zone = node_object.and_then(|node| node.metadata.labels.as_ref()?.get(ZONE).cloned());
    Endpoint {
        addresses,
        conditions: Some(EndpointConditions {
            ready: Some(publishes_not_ready(service) || serving && !terminating),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: hostname(service, pod),
        node_name: node.map(str::to_owned),
        target_ref: Some(reference(pod)),
        zone,
        ..Endpoint::default()
    }
}

/// Whether the Service lists unready pods as ready. Pods need this, e.g., to find each other while they start.
pub(super) fn publishes_not_ready(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.publish_not_ready_addresses) == Some(true)
}

/// The pod's DNS host name below the Service's name. A pod has one only if its `subdomain` is the Service's name.
pub(super) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let name = spec.hostname.clone().filter(|name| !name.is_empty());
    name.filter(|_| spec.subdomain.is_some() && spec.subdomain == service.metadata.name)
}

pub(super) fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".into()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}
