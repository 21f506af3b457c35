//! [`ApiService`] maintains the Service `default/kubernetes`, through which pods reach the API. The Service's endpoints
//! are the members: the nodes that store the cluster's state. The other nodes are called workers.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Namespace, Node, Service,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kagero_resource::cache::nodes::{api_address, is_ready, join_token, takes_visitors};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::plan::first_service_address;
use kagero_resource::{Cache, ObjectKey, ResourceName, Writer};
use rand::RngCore;
use serde_json::json;

use super::endpoints::{DesiredEndpoints, EndpointGroup, SliceOwner};
use super::patches::controller_reference;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:api-service-controller",
};
const NAME: &str = "kubernetes";
/// The value of its slices' label `managed-by`.
pub(crate) const SLICE_MANAGER: &str = "api-service-controller.kagero.dev";
/// The port at which every program in a pod expects the API.
const PORT: i32 = 443;
const PORT_NAME: &str = "https";
/// The default port of the API on a node.
const TARGET_PORT: i32 = 6_443;

/// The maximum number of nodes among the endpoints. An `Endpoints` object cannot hold more addresses. Leaving out nodes
/// does no harm, because a client needs only one node.
const NODES_MAX: usize = 1_000;

/// The controller of the Service `default/kubernetes`.
#[derive(Debug, Default)]
pub struct ApiService;

pub(crate) fn service_key() -> ObjectKey {
    ObjectKey::new("default", NAME)
}

impl Controller for ApiService {
    fn name(&self) -> &'static str {
        "api-service-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let is_api_service = || {
            change.key == service_key()
                || change
                    .owners
                    .iter()
                    .any(|o| o.kind == "Service" && o.name == NAME)
        };
        let is_relevant = match change.kind_prefix.as_str() {
            Node::KIND_PREFIX => may_affect_endpoints(cache, &change.key.name),
            Namespace::KIND_PREFIX => change.key.name == service_key().namespace,
            Service::KIND_PREFIX | Endpoints::KIND_PREFIX | EndpointSlice::KIND_PREFIX => {
                is_api_service()
            }
            _ => false,
        };
        is_relevant.then(service_key).into_iter().collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![service_key()]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        requested_key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let key = service_key();
        let namespace = cache.get::<Namespace>(&ObjectKey::new("", &key.namespace));
        if *requested_key != key
            || namespace.is_none_or(|n| n.metadata.deletion_timestamp.is_some())
        {
            return Ok(outcome);
        }
        let Some(service) = cache.get::<Service>(&key) else {
            create_service(cache, &key, &mut outcome);
            return Ok(outcome);
        };
        if service.metadata.deletion_timestamp.is_none() {
            // Use workers only if no member is available. A compromised worker must not receive the API traffic of
            // other nodes' pods. Also, a worker only forwards API connections.
            let mut nodes = api_addresses(cache, |node| !is_worker(node));
            if nodes.is_empty() {
                nodes = api_addresses(cache, is_worker);
            }
            sync_endpoints(cache, &key, service, &nodes, now, &mut outcome);
            sync_slices(cache, key, service, &nodes, &mut outcome);
        }
        Ok(outcome)
    }
}

fn create_service(cache: &Cache, key: &ObjectKey, outcome: &mut Outcome) {
    let ranges = cache.get::<ServiceCIDR>(&ObjectKey::new("", NAME));
    let ranges = ranges.and_then(|ranges| ranges.spec.as_ref()?.cidrs.as_ref());
    let first_range = ranges.and_then(|ranges| ranges.first());
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": key.name,
            "namespace": key.namespace,
            "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {
            "clusterIP": first_service_address(first_range.map(String::as_str)),
            "ports": [{"name": PORT_NAME, "port": PORT, "targetPort": TARGET_PORT}],
        },
    });
    outcome.write(WRITER.create(ResourceName::of::<Service>(), &key.namespace, service));
}

/// The name of a node, and the address and port of its API.
type NodeApi = (Option<String>, std::net::SocketAddr);

/// Whether the node is a worker. Only workers join with a token.
fn is_worker(node: &Node) -> bool {
    join_token(node).is_some()
}

/// Whether a change of this Node matters. A worker's does not while members serve, and a reconciliation reads all nodes.
fn may_affect_endpoints(cache: &Cache, node: &str) -> bool {
    let is_member = |name: &str| {
        let node = cache.get::<Node>(&ObjectKey::new("", name));
        node.is_some_and(|node| !is_worker(node))
    };
    let key = service_key();
    let uid = cache
        .get::<Service>(&key)
        .and_then(|service| service.metadata.uid.as_deref());
    let slices = cache.owned_by::<EndpointSlice>(&key.namespace, uid.unwrap_or_default());
    let endpoints = slices.flat_map(|(_, slice)| &slice.endpoints);
    let mut serving = endpoints.filter_map(|endpoint| endpoint.node_name.as_deref());
    is_member(node) || !serving.next().is_some_and(is_member) || serving.any(|name| name == node)
}

/// The API addresses of the ready nodes for which `is_selected` is true. Nodes with a termination notice are left
/// out, unless all have one.
fn api_addresses(cache: &Cache, is_selected: impl Fn(&Node) -> bool) -> Vec<NodeApi> {
    let list = |is_available: fn(&Node) -> bool| -> Vec<NodeApi> {
        let nodes = cache.list::<Node>().map(|(_, node)| node);
        nodes
            .filter(|node| is_available(node) && is_selected(node))
            .filter_map(|node| Some((node.metadata.name.clone(), api_address(node)?)))
            .take(NODES_MAX)
            .collect()
    };
    let staying = list(takes_visitors);
    if staying.is_empty() {
        list(is_ready)
    } else {
        staying
    }
}

fn sync_endpoints(
    cache: &Cache,
    key: &ObjectKey,
    service: &Service,
    nodes: &[NodeApi],
    now: Timestamp,
    outcome: &mut Outcome,
) {
    let mut by_port: BTreeMap<u16, Vec<EndpointAddress>> = BTreeMap::new();
    for (_, api) in nodes {
        by_port
            .entry(api.port())
            .or_default()
            .push(EndpointAddress {
                ip: api.ip().to_string(),
                ..EndpointAddress::default()
            });
    }
    let subset = |(port, addresses)| EndpointSubset {
        addresses: Some(addresses),
        ports: Some(vec![EndpointPort {
            name: Some(PORT_NAME.into()),
            port: i32::from(port),
            protocol: Some("TCP".into()),
            ..EndpointPort::default()
        }]),
        ..EndpointSubset::default()
    };
    // Turn off mirroring, which would copy these Endpoints into EndpointSlices. `sync_slices` writes the EndpointSlices
    // itself, and adds the nodes' names.
    let skip_mirror = (
        "endpointslice.kubernetes.io/skip-mirror".into(),
        "true".into(),
    );
    let desired = DesiredEndpoints {
        key,
        service,
        subsets: by_port.into_iter().map(subset).collect(),
        is_complete: true,
        labels: BTreeMap::from([skip_mirror]),
    };
    desired.write(cache, now, outcome);
}

fn sync_slices(
    cache: &Cache,
    key: ObjectKey,
    service: &Service,
    nodes: &[NodeApi],
    outcome: &mut Outcome,
) {
    let group_for_node = |(name, api): &NodeApi| {
        let family = if api.is_ipv4() { "IPv4" } else { "IPv6" };
        let mut group = empty_group(family, i32::from(api.port()));
        group.add(Endpoint {
            addresses: vec![api.ip().to_string()],
            conditions: Some(EndpointConditions {
                ready: Some(true),
                ..EndpointConditions::default()
            }),
            node_name: name.clone(),
            ..Endpoint::default()
        });
        group
    };
    let cluster_ip = service
        .spec
        .as_ref()
        .and_then(|spec| spec.cluster_ip.as_ref());
    let is_ipv6 = cluster_ip.is_some_and(|address| address.contains(':'));
    let family = if is_ipv6 { "IPv6" } else { "IPv4" };
    let owner = SliceOwner {
        writer: WRITER,
        manager: SLICE_MANAGER,
        service: key,
        reference: controller_reference("v1", "Service", &service.metadata),
        labels: BTreeMap::new(),
        families_needing_a_slice: vec![family],
    };
    let groups = nodes.iter().map(group_for_node).collect();
    owner.sync_with_named_slice(cache, groups, &empty_group(family, TARGET_PORT), outcome);
}

fn empty_group(family: &'static str, port: i32) -> EndpointGroup {
    let port = k8s_openapi::api::discovery::v1::EndpointPort {
        name: Some(PORT_NAME.into()),
        port: Some(port),
        protocol: Some("TCP".into()),
        ..Default::default()
    };
    EndpointGroup::new(family, vec![port])
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::nodes::{CONTACT, INCARNATION, TERMINATION_NOTICE};
    use serde_json::Value;

    use super::*;
    use crate::endpoints::EndpointsMirror;
    use crate::world::{Reconcile, World};
    use crate::{Bootstrap, GarbageCollector};

    /// Adds a ready node. `api` is the address on which its API listens, and `address` is its `InternalIP`.
    fn add_node(world: &mut World, name: &str, api: &str, address: &str) {
        let contact = json!({ "api": api }).to_string();
        let ready = json!({"type": "Ready", "status": "True"});
        world.create(
            "nodes",
            json!({
                "metadata": {"name": name, "annotations": {CONTACT: contact}},
                "status": {"conditions": [ready], "addresses": [{"type": "InternalIP", "address": address}]},
            }),
        );
    }

    /// The `[port, addresses]` of each EndpointSlice in the namespace `default`.
    fn addresses(world: &World) -> Value {
        let slices = world.cache.in_namespace::<EndpointSlice>("default");
        let slices = slices.map(|(_, slice)| {
            let addresses: Vec<_> = slice.endpoints.iter().flat_map(|e| &e.addresses).collect();
            let port = slice.ports.iter().flatten().next();
            json!([port.and_then(|port| port.port), addresses])
        });
        let mut slices: Vec<Value> = slices.collect();
        slices.sort_by_key(Value::to_string);
        slices.into()
    }

    #[test]
    fn a_member_with_a_notice_is_an_endpoint_only_if_all_have_one() {
        let mut world = World::new();
        add_node(&mut world, "n1", "0.0.0.0:6443", "192.0.2.1");
        add_node(&mut world, "n2", "0.0.0.0:6443", "192.0.2.2");
        let notice = json!({"incarnation": "0a", "since": world.now, "deadline": world.now});
        let notice = json!({INCARNATION: "0a", TERMINATION_NOTICE: notice.to_string()});
        for (node, expected) in [
            ("nodes//n1", json!(["192.0.2.2"])),
            ("nodes//n2", json!(["192.0.2.1", "192.0.2.2"])),
        ] {
            world.merge(node, json!({"metadata": {"annotations": notice}}));
            world.settle(&[&Bootstrap::default(), &ApiService]);
            let mut found = addresses(&world)[0][1].take();
            found.as_array_mut().unwrap().sort_by_key(Value::to_string);
            assert_eq!(found, expected);
        }
    }

    /// The Service exists, and is created again after a deletion. Its endpoints are the ready members whose API is not
    /// limited to loopback.
    ///
    /// Conformance: `apiserver-service`, `apiserver-endpoints`.
    #[test]
    fn the_kubernetes_service_points_at_the_ready_members() {
        let mut world = World::new();
        let slice_collector = GarbageCollector::<EndpointSlice>::default();
        let endpoints_collector = GarbageCollector::<Endpoints>::default();
        let bootstrap = Bootstrap::default();
        let controllers: [&dyn Controller; 5] = [
            &bootstrap,
            &ApiService,
            &EndpointsMirror,
            &slice_collector,
            &endpoints_collector,
        ];
        add_node(&mut world, "n1", "0.0.0.0:6443", "192.0.2.1");
        add_node(&mut world, "n2", "192.0.2.2:6443", "10.0.0.2");
        add_node(&mut world, "n3", "192.0.2.3:7443", "10.0.0.3");
        add_node(&mut world, "loopback", "127.0.0.1:6443", "192.0.2.9");
        add_node(&mut world, "worker", "192.0.2.8:6443", "192.0.2.8");
        let contact = json!({"api": "192.0.2.8:6443", "token": "spot"}).to_string();
        world.merge(
            "nodes//worker",
            json!({"metadata": {"annotations": {CONTACT: contact}}}),
        );
        world.settle(&controllers);
        let service = world.get("services/default/kubernetes").unwrap();
        assert_eq!(service["spec"]["clusterIP"], "10.43.0.1");
        assert_eq!(service["spec"]["ports"][0]["port"], 443);
        let default_port_slice = json!([6443, ["192.0.2.1", "192.0.2.2"]]);
        assert_eq!(
            addresses(&world),
            json!([default_port_slice, [7443, ["192.0.2.3"]]])
        );
        let subsets = world.get("endpoints/default/kubernetes").unwrap()["subsets"].clone();
        assert_eq!(
            subsets[0]["addresses"],
            json!([{"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}])
        );
        world.merge(
            "nodes//n2",
            json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
        );
        world.delete("services/default/kubernetes", "Background");
        world.remove("nodes//n3");
        world.settle(&controllers);
        assert!(world.get("services/default/kubernetes").is_some());
        let slices = addresses(&world);
        assert!(
            slices.to_string().contains(r#"[6443,["192.0.2.1"]]"#),
            "{slices}"
        );
        assert_eq!(world.names::<EndpointSlice>(), [NAME]);
    }

    #[test]
    fn another_clusters_slice_gives_way() {
        let mut world = World::new();
        add_node(&mut world, "n1", "0.0.0.0:6443", "192.0.2.1");
        let labels = json!({"kubernetes.io/service-name": NAME});
        let copy = json!({
            "metadata": {"name": NAME, "namespace": "default", "labels": labels},
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["192.0.2.99"]}],
        });
        world.create("endpointslices.discovery.k8s.io", copy);
        world.settle(&[&ApiService, &crate::endpoints::StraySlices]);
        assert_eq!(world.names::<EndpointSlice>(), [NAME]);
        assert_eq!(addresses(&world), json!([[6443, ["192.0.2.1"]]]));
    }

    #[test]
    fn the_named_slice_replaces_one_with_a_generated_name_and_follows_the_port() {
        const SLICES: &str = "endpointslices.discovery.k8s.io";
        let mut world = World::new();
        world.settle(&[&ApiService]);
        assert_eq!(addresses(&world), json!([[6443, []]]));
        add_node(&mut world, "n1", "0.0.0.0:7443", "192.0.2.1");
        world.settle(&[&ApiService]);
        let named_key = format!("{SLICES}/default/{NAME}");
        let mut generated = world.get(&named_key).unwrap();
        generated["metadata"]["name"] = json!("kubernetes-abcde");
        generated["metadata"]["resourceVersion"] = Value::Null;
        world.create(SLICES, generated);
        world.remove(&named_key);
        world.settle(&[&ApiService]);
        assert_eq!(world.names::<EndpointSlice>(), [NAME]);
        assert_eq!(addresses(&world), json!([[7443, ["192.0.2.1"]]]));
    }
}
