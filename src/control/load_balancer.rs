//! [`LoadBalancers`] assigns node addresses to Services of type LoadBalancer. Every node accepts traffic on the ports
//! of these Services.
//!
//! A Service with a `loadBalancerClass` is left to other controllers. [`LoadBalancers`] never creates a load balancer
//! in a cloud.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kagero_resource::cache::nodes::{is_ready, outside_addresses};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::claim::owners;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:load-balancer-controller",
};
/// As in Kubernetes, a node with this label gets no traffic from outside the cluster.
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// A Service with this label gets only the addresses of nodes that have the same label with the same value.
const POOL_LABEL: &str = "kagero.dev/load-balancer-pool";
/// The maximum number of addresses of a Service. A longer list would be wasteful: clients try only a few addresses, and
/// the status is sent to every watcher of Services.
const ADDRESSES_MAX: usize = 100;

/// The controller that writes the status of LoadBalancer Services. The keys that it reconciles are those of Services.
#[derive(Debug, Default)]
pub struct LoadBalancers;

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "load-balancer-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Service::KIND_PREFIX => vec![change.key.clone()],
            Node::KIND_PREFIX => {
                let services = cache.list::<Service>();
                let managed = services.filter(|(_, service)| is_managed_load_balancer(service));
                managed.map(|(key, _)| key.clone()).collect()
            }
            EndpointSlice::KIND_PREFIX => owners::<Service>(change),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let service = cache.get::<Service>(key);
        let Some(service) = service.filter(|service| is_managed_load_balancer(service)) else {
            return Ok(outcome);
        };
        let status = service.status.as_ref();
        let current_ips = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        let current_ips = current_ips.into_iter().flatten();
        let current_ips: Vec<_> = current_ips
            .map(|ingress| ingress.ip.clone().unwrap_or_default())
            .collect();
        let desired_ips = desired_addresses(cache, service);
        if current_ips != desired_ips {
            let ingress = desired_ips
                .iter()
                .map(|ip| json!({"ip": ip, "ipMode": "VIP"}));
            let ingress: Vec<_> = ingress.collect();
            let status = json!({"loadBalancer": {"ingress": ingress}});
            outcome.write(WRITER.patch_status::<Service>(key, status));
        }
        Ok(outcome)
    }
}

fn is_managed_load_balancer(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
    }) && service.metadata.deletion_timestamp.is_none()
}

/// The node addresses that the Service's status should list, in sorted order.
fn desired_addresses(cache: &Cache, service: &Service) -> Vec<String> {
    let spec = service.spec.as_ref();
    let is_local = spec.and_then(|s| s.external_traffic_policy.as_deref()) == Some("Local");
    // With the policy `Local`, only nodes that have a ready endpoint are listed. Other nodes would drop the traffic.
    let endpoint_nodes = is_local.then(|| nodes_with_ready_endpoints(cache, service));
    let pool = service
        .metadata
        .labels
        .as_ref()
        .and_then(|l| l.get(POOL_LABEL));
    let families = spec.and_then(|spec| spec.ip_families.as_deref());
    let families = families.unwrap_or_default();
    let has_allowed_family = |address: &IpAddr| {
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        families.is_empty() || families.iter().any(|allowed| allowed == family)
    };
    let mut node_ips = BTreeSet::new();
    for (key, node) in cache.list::<Node>() {
        let labels = node.metadata.labels.as_ref();
        let label = |name| labels.and_then(|labels| labels.get(name));
        let is_eligible = is_ready(node)
            && label(EXCLUDED_LABEL).is_none()
            && pool.is_none_or(|pool| label(POOL_LABEL) == Some(pool))
            && endpoint_nodes
                .as_ref()
                .is_none_or(|endpoint_nodes| endpoint_nodes.contains(&key.name));
        if is_eligible {
            let addresses = outside_addresses(node).filter_map(|text| text.parse().ok());
            node_ips.extend(addresses.filter(has_allowed_family));
        }
    }
    let node_ips = node_ips.into_iter().take(ADDRESSES_MAX);
    node_ips.map(|address| address.to_string()).collect()
}

fn nodes_with_ready_endpoints(cache: &Cache, service: &Service) -> BTreeSet<String> {
    let uid = service.metadata.uid.as_deref().unwrap_or_default();
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let slices = cache.owned_by::<EndpointSlice>(namespace, uid);
    let endpoints = slices.flat_map(|(_, slice)| slice.endpoints.clone());
    let ready = endpoints.filter(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        conditions.and_then(|conditions| conditions.ready) != Some(false)
    });
    ready.filter_map(|endpoint| endpoint.node_name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::endpoints::EndpointSlices;
    use crate::world::{Reconcile, World};

    fn create_node(world: &mut World, name: &str, addresses: Value, labels: Value) {
        let ready = json!({"type": "Ready", "status": "True"});
        let status = json!({"conditions": [ready], "addresses": addresses});
        let meta = json!({"name": name, "labels": labels});
        world.create("nodes", json!({"metadata": meta, "status": status}));
    }

    fn create_service(world: &mut World, name: &str, spec: Value, labels: Value) {
        let mut merged_spec =
            json!({"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]});
        json_patch::merge(&mut merged_spec, &spec);
        let meta = json!({"name": name, "namespace": "default", "labels": labels});
        world.create("services", json!({"metadata": meta, "spec": merged_spec}));
    }

    fn ingress_ips(world: &World, name: &str) -> Vec<String> {
        let service = world.get(&format!("services/default/{name}")).unwrap();
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
        let ingress = ingress.into_iter().flatten();
        ingress
            .map(|entry| entry["ip"].as_str().unwrap().to_owned())
            .collect()
    }

    #[test]
    fn a_load_balancer_has_the_addresses_of_eligible_nodes() {
        let mut world = World::new();
        let internal_ip = |address: &str| json!({"type": "InternalIP", "address": address});
        let external_ip = json!({"type": "ExternalIP", "address": "192.0.2.1"});
        create_node(
            &mut world,
            "n1",
            json!([internal_ip("10.0.0.1"), external_ip]),
            json!({}),
        );
        create_node(
            &mut world,
            "n2",
            json!([internal_ip("10.0.0.2")]),
            json!({POOL_LABEL: "edge"}),
        );
        create_node(
            &mut world,
            "n3",
            json!([internal_ip("10.0.0.3")]),
            json!({EXCLUDED_LABEL: ""}),
        );
        create_service(&mut world, "all", json!({}), json!({}));
        create_service(&mut world, "edge", json!({}), json!({POOL_LABEL: "edge"}));
        create_service(
            &mut world,
            "other",
            json!({"loadBalancerClass": "example.com/cloud"}),
            json!({}),
        );
        create_service(
            &mut world,
            "local",
            json!({"externalTrafficPolicy": "Local"}),
            json!({}),
        );
        let controllers: [&dyn Controller; 2] = [&EndpointSlices, &LoadBalancers];
        world.settle(&controllers);
        assert_eq!(ingress_ips(&world, "all"), ["10.0.0.2", "192.0.2.1"]);
        assert_eq!(ingress_ips(&world, "edge"), ["10.0.0.2"]);
        assert_eq!(ingress_ips(&world, "other"), [""; 0]);
        assert_eq!(
            ingress_ips(&world, "local"),
            [""; 0],
            "a Service without pods should have no address"
        );
        let pod = json!({"metadata": {"name": "p", "namespace": "default", "labels": {"app": "local"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]}});
        world.create("pods", pod);
        world.run_pod("p", "n2");
        world.merge("pods/default/p", json!({"status": {"podIP": "10.42.0.2"}}));
        world.settle(&controllers);
        assert_eq!(ingress_ips(&world, "local"), ["10.0.0.2"]);
        world.merge("nodes//n2", json!({"status": {"conditions": []}}));
        world.settle(&controllers);
        assert_eq!(ingress_ips(&world, "all"), ["192.0.2.1"]);
    }
}
