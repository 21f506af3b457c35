//! Builds endpoints from the pods behind a Service. The rules are those of Kubernetes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, ObjectReference, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_resource::cache::endings::PUBLISH_STARTED;
use kagero_resource::cache::pods::{is_ready, is_terminated, is_terminating, node_name, phase};
use kagero_resource::cache::storage::annotation;
use kagero_resource::{Cache, ObjectKey};

use super::{EndpointGroup, selects};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// A Service's endpoints are grouped by their port numbers, and each group repeats all ports of the Service. This is
/// the maximum number of ports in all groups together. A pod is left out if it needs a new group that would exceed this
/// limit.
const GROUP_PORTS_MAX: usize = 20_000;

/// For each port of a Service, the number of its target port in one pod. `None` if the pod lacks the named port.
pub(super) type TargetPorts = Vec<Option<i32>>;

/// The pods that match the selector, have not terminated, and have an address. They are sorted by name.
pub(super) fn selected_pods<'a>(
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

/// The pod's addresses. Its primary address (`podIP`) comes first.
pub(super) fn addresses(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.as_ref();
    let all_ips = status.into_iter().flat_map(|s| s.pod_ips.iter().flatten());
    let all_ips = all_ips.map(|address| address.ip.as_str());
    let primary = status.and_then(|status| status.pod_ip.as_deref());
    let is_secondary = move |address: &&str| primary != Some(*address);
    let all = primary.into_iter().chain(all_ips.filter(is_secondary));
    all.filter(|address| !address.is_empty())
}

/// A Service's endpoints of one IP family, grouped by the pods' ports. There can be several groups, because a named
/// target port may have a different number in each pod.
pub(super) fn endpoint_groups(
    cache: &Cache,
    service: &Service,
    pods: &[&Arc<Pod>],
    family: &'static str,
) -> Vec<EndpointGroup> {
    let mut groups: BTreeMap<TargetPorts, EndpointGroup> = BTreeMap::new();
    for pod in pods {
        let is_ipv6 = family == "IPv6";
        let pod_addresses = addresses(pod).filter(|address| address.contains(':') == is_ipv6);
        let pod_addresses: Vec<String> = pod_addresses.take(1).map(str::to_owned).collect();
        if pod_addresses.is_empty() {
            continue;
        }
        let targets = target_ports(service, pod);
        if !can_add_to_group(&groups, &targets) {
            continue;
        }
        let group = groups.entry(targets).or_insert_with_key(|targets| {
            EndpointGroup::new(family, endpoint_ports(service, targets))
        });
        group.add(endpoint(cache, service, pod, pod_addresses));
    }
    groups.into_values().collect()
}

/// Whether the group for these target ports exists, or can be added without exceeding [`GROUP_PORTS_MAX`].
pub(super) fn can_add_to_group<T>(
    groups: &BTreeMap<TargetPorts, T>,
    targets: &[Option<i32>],
) -> bool {
    (groups.len() + 1) * targets.len() <= GROUP_PORTS_MAX || groups.contains_key(targets)
}

fn service_ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    let spec = service.spec.iter();
    spec.flat_map(|spec| spec.ports.iter().flatten())
}

/// The Service's ports, each with its number from `targets`. A port without a number is left out.
pub(super) fn endpoint_ports(service: &Service, targets: &[Option<i32>]) -> Vec<EndpointPort> {
    let resolved = service_ports(service)
        .zip(targets)
        .filter_map(|(port, target)| {
            Some(EndpointPort {
                name: Some(port.name.clone().unwrap_or_default()),
                port: Some((*target)?),
                protocol: port.protocol.clone(),
                app_protocol: port.app_protocol.clone(),
            })
        });
    resolved.collect()
}

/// Finds the Service's target ports in a pod.
pub(super) fn target_ports(service: &Service, pod: &Pod) -> TargetPorts {
    let ports_by_name = named_ports(pod);
    let resolve = |port: &ServicePort| match &port.target_port {
        None => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) => {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            ports_by_name.get(&(name.as_str(), protocol)).copied()
        }
    };
    service_ports(service).map(resolve).collect()
}

/// The numbers of a pod's ports, by name and protocol. If several containers use a name, the first container wins.
fn named_ports(pod: &Pod) -> BTreeMap<(&str, &str), i32> {
    let mut ports_by_name = BTreeMap::new();
    let Some(spec) = &pod.spec else {
        return ports_by_name;
    };
    let init = spec.init_containers.iter().flatten();
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let containers = spec.containers.iter().chain(sidecars);
    for port in containers.flat_map(|container| container.ports.iter().flatten()) {
        if let Some(name) = port.name.as_deref() {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            ports_by_name
                .entry((name, protocol))
                .or_insert(port.container_port);
        }
    }
    ports_by_name
}

fn endpoint(cache: &Cache, service: &Service, pod: &Pod, addresses: Vec<String>) -> Endpoint {
    let (serving, terminating) = (is_ready(pod), is_terminating(pod));
    let has_started =
        annotation(&service.metadata, PUBLISH_STARTED) == Some("true") && phase(pod) == "Running";
    let node = node_name(pod);
    let node_object = node.and_then(|name| cache.get::<Node>(&ObjectKey::new("", name)));
    let zone = node_object.and_then(|node| node.metadata.labels.as_ref()?.get(ZONE_LABEL).cloned());
    Endpoint {
        addresses,
        conditions: Some(EndpointConditions {
            ready: Some(publishes_not_ready(service) || (serving || has_started) && !terminating),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: hostname(service, pod),
        node_name: node.map(str::to_owned),
        target_ref: Some(pod_reference(pod)),
        zone,
        ..Endpoint::default()
    }
}

/// Whether the Service lists unready pods as ready. Pods need this, for example, to find each other while they start.
pub(super) fn publishes_not_ready(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.publish_not_ready_addresses) == Some(true)
}

/// The `<hostname>` in the pod's DNS name `<hostname>.<service>`. A pod has such a DNS name only if its `subdomain` is
/// the Service's name.
pub(super) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let name = spec.hostname.clone().filter(|name| !name.is_empty());
    name.filter(|_| spec.subdomain.is_some() && spec.subdomain == service.metadata.name)
}

pub(super) fn pod_reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".into()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}
