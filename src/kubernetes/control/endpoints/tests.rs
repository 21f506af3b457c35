//! Tests of the endpoints of Services while pods are created, changed and deleted.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kagero_resource::cache::pods::is_ready;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::world::{Reconcile, World, key};
use crate::{Controller, GarbageCollector};

/// Creates a Service with port 80 that selects `app=web`. `spec` overrides parts of the Service's spec.
fn create_service(world: &mut World, name: &str, spec: Value) {
    let mut full_spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    json_patch::merge(&mut full_spec, &spec);
    let meta = json!({"name": name, "namespace": "default", "labels": {"team": "a"}});
    world.create("services", json!({"metadata": meta, "spec": full_spec}));
}

/// Creates a running pod with this address and a port 8080 named `http`. `spec` overrides parts of the pod's spec.
fn create_pod(world: &mut World, name: &str, address: &str, spec: Value) {
    let port = json!({"name": "http", "containerPort": 8080});
    let mut full_spec = json!({"containers": [{"name": "c", "image": "i", "ports": [port]}]});
    json_patch::merge(&mut full_spec, &spec);
    let meta = json!({"name": name, "namespace": "default", "labels": {"app": "web"}});
    world.create("pods", json!({"metadata": meta, "spec": full_spec}));
    world.run_pod(name, "n1");
    let addresses = json!({"podIP": address, "podIPs": [{"ip": address}]});
    world.merge(
        &format!("pods/default/{name}"),
        json!({"status": addresses}),
    );
}

fn set_ready(world: &mut World, name: &str, is_ready: bool) {
    let status = if is_ready { "True" } else { "False" };
    let condition = json!({"type": "Ready", "status": status});
    let path = format!("pods/default/{name}");
    world.merge(&path, json!({"status": {"conditions": [condition]}}));
}

fn controllers() -> [Box<dyn Controller>; 6] {
    [
        Box::new(EndpointSlices),
        Box::new(WholeEndpoints),
        Box::new(EndpointsMirror),
        Box::new(GarbageCollector::<EndpointSlice>::default()),
        Box::new(LeftoverEndpoints),
        Box::new(StraySlices),
    ]
}

fn settle(world: &mut World) {
    let all = controllers();
    let all: Vec<&dyn Controller> = all.iter().map(|controller| &**controller).collect();
    world.settle(&all);
}

fn slices(world: &World) -> Vec<EndpointSlice> {
    let slices = world.cache.in_namespace::<EndpointSlice>("default");
    slices.map(|(_, slice)| (**slice).clone()).collect()
}

/// The `address:port` of every ready endpoint in all EndpointSlices, sorted.
fn ready_endpoints(world: &World) -> Vec<String> {
    let mut endpoints = Vec::new();
    for slice in slices(world) {
        let ports: Vec<_> = slice
            .ports
            .iter()
            .flatten()
            .filter_map(|p| p.port)
            .collect();
        let is_ready = |e: &&Endpoint| e.conditions.as_ref().unwrap().ready == Some(true);
        for endpoint in slice.endpoints.iter().filter(is_ready) {
            let address = &endpoint.addresses[0];
            endpoints.extend(ports.iter().map(|port| format!("{address}:{port}")));
        }
    }
    endpoints.sort();
    endpoints
}

/// A Service's slices and Endpoints hold its pods' addresses and ports, and are deleted with the Service.
///
/// Conformance: `endpointslice-for-pods`, `endpoints-for-pods`.
#[test]
fn slices_and_endpoints_list_the_pods_of_a_service() {
    let mut world = World::new();
    let ports = json!([{"name": "a", "port": 80, "targetPort": "http"}, {"name": "b", "port": 81, "targetPort": 81}]);
    create_service(&mut world, "web", json!({ "ports": ports }));
    create_pod(&mut world, "p1", "10.42.0.1", json!({}));
    let containers =
        json!([{"name": "c", "image": "i", "ports": [{"name": "http", "containerPort": 9090}]}]);
    create_pod(
        &mut world,
        "p2",
        "10.42.0.2",
        json!({"containers": containers, "hostname": "h", "subdomain": "web"}),
    );
    settle(&mut world);
    let expected = [
        "10.42.0.1:8080",
        "10.42.0.1:81",
        "10.42.0.2:81",
        "10.42.0.2:9090",
    ];
    assert_eq!(ready_endpoints(&world), expected);
    let all = slices(&world);
    assert_eq!(
        all.len(),
        2,
        "pods with different ports need separate slices"
    );
    let labels = all[0].metadata.labels.as_ref().unwrap();
    assert_eq!(labels[SERVICE_NAME_LABEL], "web");
    assert_eq!(labels["team"], "a");
    let mut endpoints = all.iter().flat_map(|slice| &slice.endpoints);
    let second = endpoints.find(|e| e.addresses == ["10.42.0.2"]).unwrap();
    assert_eq!(second.hostname.as_deref(), Some("h"));
    assert_eq!(second.node_name.as_deref(), Some("n1"));
    assert_eq!(
        second.target_ref.as_ref().unwrap().name.as_deref(),
        Some("p2")
    );
    let subsets = world.get("endpoints/default/web").unwrap()["subsets"].clone();
    assert_eq!(subsets[0]["addresses"][0]["ip"], "10.42.0.1");
    assert_eq!(
        subsets[0]["ports"][0],
        json!({"name": "a", "port": 8080, "protocol": "TCP"})
    );
    world.delete("services/default/web", "Background");
    settle(&mut world);
    assert!(slices(&world).is_empty());
    assert!(world.get("endpoints/default/web").is_none());
}

/// A Service without pods has one empty slice and empty Endpoints. Both are deleted with the Service.
///
/// Conformance: `endpointslice-no-pods`, `endpoints-no-pods`.
#[test]
fn a_service_without_pods_has_an_empty_slice_and_empty_endpoints() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    settle(&mut world);
    let all = slices(&world);
    assert_eq!((all.len(), all[0].endpoints.len()), (1, 0));
    let endpoints = world.get("endpoints/default/web").unwrap();
    assert!(endpoints["subsets"].is_null());
    let annotations = json!({"endpoints.kubernetes.io/last-change-trigger-time": world.now});
    assert_eq!(endpoints["metadata"]["annotations"], annotations);
    world.delete("services/default/web", "Background");
    settle(&mut world);
    assert!(slices(&world).is_empty());
    assert!(world.get("endpoints/default/web").is_none());
}

#[test]
fn service_endpoints_follow_pods() {
    let mut world = World::new();
    create_service(
        &mut world,
        "web",
        json!({"ports": [{"port": 80, "targetPort": "http"}]}),
    );
    let mut endpoints_after_each_step = vec![ready_endpoints(&world)];
    for (name, address) in [("a", "10.42.0.1"), ("b", "10.42.0.2")] {
        create_pod(&mut world, name, address, json!({}));
        settle(&mut world);
        endpoints_after_each_step.push(ready_endpoints(&world));
    }
    for name in ["a", "b"] {
        world.remove(&format!("pods/default/{name}"));
        settle(&mut world);
        endpoints_after_each_step.push(ready_endpoints(&world));
    }
    let [a, b] = ["10.42.0.1:8080", "10.42.0.2:8080"];
    let expected: [&[&str]; 5] = [&[], &[a], &[a, b], &[b], &[]];
    assert_eq!(endpoints_after_each_step, expected);
}

/// Conformance: `service-multiport`.
#[test]
fn a_pod_is_an_endpoint_only_for_the_ports_that_it_has() {
    let mut world = World::new();
    let ports = json!([{"name": "one", "port": 80, "targetPort": "one"}, {"name": "two", "port": 81, "targetPort": "two"}]);
    create_service(&mut world, "web", json!({ "ports": ports }));
    for (name, address, port) in [("one", "10.42.0.1", 100), ("two", "10.42.0.2", 101)] {
        let ports = json!([{"name": name, "containerPort": port}]);
        let containers = json!([{"name": "c", "image": "i", "ports": ports}]);
        create_pod(
            &mut world,
            name,
            address,
            json!({ "containers": containers }),
        );
    }
    settle(&mut world);
    assert_eq!(ready_endpoints(&world), ["10.42.0.1:100", "10.42.0.2:101"]);
    world.remove("pods/default/one");
    settle(&mut world);
    assert_eq!(ready_endpoints(&world), ["10.42.0.2:101"]);
}

#[test]
fn the_conditions_of_an_endpoint_follow_the_state_of_its_pod() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    create_pod(&mut world, "p", "10.42.0.1", json!({}));
    // Returns `(ready, serving, terminating)` of the only endpoint.
    let conditions = |world: &World| {
        let all = slices(world);
        let endpoint = all.iter().flat_map(|slice| slice.endpoints.clone()).next();
        endpoint.map(|endpoint| {
            let c = endpoint.conditions.unwrap();
            (c.ready.unwrap(), c.serving.unwrap(), c.terminating.unwrap())
        })
    };
    settle(&mut world);
    assert_eq!(conditions(&world), Some((true, true, false)));
    set_ready(&mut world, "p", false);
    settle(&mut world);
    assert_eq!(conditions(&world), Some((false, false, false)));
    let subsets = world.get("endpoints/default/web").unwrap()["subsets"].clone();
    assert_eq!(subsets[0]["notReadyAddresses"][0]["ip"], "10.42.0.1");
    world.patch(
        "services/default/web",
        json!({"spec": {"publishNotReadyAddresses": true}}),
    );
    settle(&mut world);
    assert_eq!(conditions(&world), Some((true, false, false)));
    world.patch(
        "services/default/web",
        json!({"spec": {"publishNotReadyAddresses": false}}),
    );
    set_ready(&mut world, "p", true);
    world.delete("pods/default/p", "Background");
    settle(&mut world);
    assert_eq!(conditions(&world), Some((false, true, true)));
    world.remove_terminating_pods();
    settle(&mut world);
    assert_eq!(conditions(&world), None);
}

/// Hand-written Endpoints of a Service without a selector are copied into a slice, which follows their changes.
///
/// Conformance: `endpointslice-mirroring`.
#[test]
fn hand_written_endpoints_are_mirrored_into_a_slice() {
    let mut world = World::new();
    create_service(&mut world, "db", json!({"selector": null}));
    let subset =
        |address: &str| json!([{"addresses": [{"ip": address}], "ports": [{"port": 5432}]}]);
    let meta = json!({"name": "db", "namespace": "default"});
    world.create(
        "endpoints",
        json!({"metadata": meta, "subsets": subset("192.0.2.1")}),
    );
    settle(&mut world);
    assert_eq!(ready_endpoints(&world), ["192.0.2.1:5432"]);
    let labels = slices(&world)[0].metadata.labels.clone().unwrap();
    assert_eq!(labels[SERVICE_NAME_LABEL], "db");
    world.patch(
        "endpoints/default/db",
        json!({"subsets": subset("192.0.2.2")}),
    );
    settle(&mut world);
    assert_eq!(ready_endpoints(&world), ["192.0.2.2:5432"]);
    world.delete("endpoints/default/db", "Background");
    settle(&mut world);
    assert!(slices(&world).is_empty());
    world.create(
        "endpoints",
        json!({"metadata": meta, "subsets": subset("192.0.2.1")}),
    );
    settle(&mut world);
    let stored = world.get("endpoints/default/db").unwrap();
    assert_eq!(stored["metadata"]["ownerReferences"], Value::Null);
    world.delete("services/default/db", "Background");
    settle(&mut world);
    assert!(
        world.get("endpoints/default/db").is_none(),
        "the Endpoints should be deleted with their Service"
    );
}

#[test]
fn endpoints_without_a_service_are_deleted_only_if_the_controller_wrote_them() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    let meta = json!({"name": "early", "namespace": "default"});
    world.create("endpoints", json!({ "metadata": meta }));
    settle(&mut world);
    let stored = world.get("endpoints/default/web").unwrap();
    assert_eq!(stored["metadata"]["ownerReferences"], Value::Null);
    world.remove("services/default/web");
    settle(&mut world);
    assert!(world.get("endpoints/default/web").is_some());
    world.advance_clock(std::time::Duration::from_secs(60));
    settle(&mut world);
    assert!(world.get("endpoints/default/web").is_none());
    assert!(world.get("endpoints/default/early").is_some());
}

#[test]
fn slices_with_many_ports_are_created_in_several_reconciliations() {
    let mut world = World::new();
    create_service(&mut world, "db", json!({"selector": null}));
    let addresses: Value = (0..1_000)
        .map(|n| json!({"ip": format!("10.0.{}.{}", n / 100, n % 100)}))
        .collect();
    let ports: Value = (1..=1_000)
        .map(|port| json!({"name": format!("p{port}"), "port": port}))
        .collect();
    let subsets = json!([{"addresses": addresses, "ports": ports}]);
    let meta = json!({"name": "db", "namespace": "default"});
    world.create("endpoints", json!({"metadata": meta, "subsets": subsets}));
    world.reconcile(&EndpointsMirror, &key("db"));
    assert_eq!(slices(&world).len(), 8);
    settle(&mut world);
    assert_eq!(slices(&world).len(), 10);
}

#[test]
fn a_pod_change_affects_the_services_that_select_the_old_or_new_labels() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    create_pod(&mut world, "p", "10.42.0.1", json!({}));
    let change = |labels_before: Option<BTreeMap<String, String>>, name: &str| Change {
        kind_prefix: Pod::KIND_PREFIX.into(),
        key: key(name),
        uid: String::new(),
        owners: Vec::new(),
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before,
    };
    let labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
    for (change, expected) in [
        (change(None, "p"), vec![key("web")]),
        (change(Some(labels), "gone"), vec![key("web")]),
        (change(None, "other"), Vec::new()),
    ] {
        assert_eq!(EndpointSlices.keys_for(&change, &world.cache), expected);
    }
}

/// The 1,000 pods of a Service are replaced, ten pods at a time. Each step writes only the slice of its ten pods.
#[test]
fn a_rollout_writes_few_slices() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    let name = |n: usize| format!("p-{n:04}");
    let address = |n: usize| format!("10.42.{}.{}", n / 250, n % 250 + 1);
    for n in 0..1_000 {
        create_pod(&mut world, &name(n), &address(n), json!({}));
    }
    world.settle(&[&EndpointSlices]);
    assert_eq!(slices(&world).len(), 10, "each slice should be full");
    let mut writes = 0;
    for step in 0..100 {
        for n in step * 10..step * 10 + 10 {
            create_pod(&mut world, &name(n + 1_000), &address(n + 1_000), json!({}));
            world.remove(&format!("pods/default/{}", name(n)));
        }
        let outcome =
            EndpointSlices.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
        let outcome = outcome.unwrap();
        writes += outcome.writes.len();
        world.apply_outcome(&outcome);
    }
    assert_eq!(ready_endpoints(&world).len(), 1_000);
    assert_eq!(writes, 100, "each step should write only one slice");
}

#[test]
fn large_endpoints_are_written_less_often() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({}));
    for n in 0..200 {
        create_pod(
            &mut world,
            &format!("p-{n}"),
            &format!("10.42.0.{n}"),
            json!({}),
        );
    }
    world.reconcile(&WholeEndpoints, &key("web"));
    set_ready(&mut world, "p-1", false);
    let outcome =
        WholeEndpoints.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    let outcome = outcome.unwrap();
    assert!(outcome.writes.is_empty());
    world.advance_clock(outcome.requeue_after.unwrap());
    assert!(world.reconcile(&WholeEndpoints, &key("web")));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    /// After any sequence of pod changes, the ready endpoints are exactly the ready pods that match the selector. Each
    /// step is an action (see the `match` below) and the number of a pod.
    #[test]
    fn the_ready_endpoints_are_exactly_the_ready_pods_that_match(
        steps in prop::collection::vec((0..6_u8, 0..8_usize), 1..40),
    ) {
        let mut world = World::new();
        create_service(&mut world, "web", json!({}));
        for (action, n) in steps {
            let name = format!("p{n}");
            let path = format!("pods/default/{name}");
            let exists = world.get(&path).is_some();
            match action {
                0 if !exists => create_pod(&mut world, &name, &format!("10.42.0.{}", n + 1), json!({})),
                1 if exists => set_ready(&mut world, &name, false),
                2 if exists => set_ready(&mut world, &name, true),
                3 if exists => world.merge(&path, json!({"metadata": {"labels": {"app": "other"}}})),
                4 if exists => world.delete(&path, "Background"),
                5 if exists => world.remove(&path),
                _ => {}
            }
            world.settle(&[&EndpointSlices]);
            let pods = world.pods();
            let expected: BTreeSet<String> = pods
                .iter()
                .filter(|(_, pod)| is_ready(pod) && pod.metadata.deletion_timestamp.is_none())
                .filter(|(_, pod)| pod.metadata.labels.as_ref().unwrap()["app"] == "web")
                .map(|(_, pod)| format!("{}:80", pod.status.as_ref().unwrap().pod_ip.as_ref().unwrap()))
                .collect();
            prop_assert_eq!(ready_endpoints(&world), expected.into_iter().collect::<Vec<_>>());
        }
    }
}

#[test]
fn the_labels_of_a_service_are_not_copied_to_its_slices_if_there_are_too_many() {
    let mut world = World::new();
    create_service(&mut world, "web", json!({"clusterIP": "None"}));
    let labels = (0..packing::COPIED_LABELS_MAX).map(|n| (format!("l{n}"), "v"));
    let labels: BTreeMap<_, _> = labels.collect();
    world.patch(
        "services/default/web",
        json!({"metadata": {"labels": labels}}),
    );
    settle(&mut world);
    let labels = slices(&world)[0].metadata.labels.clone().unwrap();
    // Only `SERVICE_NAME_LABEL`, `MANAGED_BY` and `HEADLESS` remain.
    assert_eq!(labels.len(), 3, "{labels:?}");
    assert!(labels.contains_key(HEADLESS));
}

#[test]
fn the_total_number_of_ports_in_the_slices_of_a_service_is_limited() {
    let mut world = World::new();
    let port = |n: u16| json!({"name": format!("p{n}"), "port": n, "targetPort": "http"});
    let ports: Vec<Value> = (1..=1_000).map(port).collect();
    create_service(&mut world, "web", json!({ "ports": ports }));
    for n in 1..=30 {
        let ports = json!([{"name": "http", "containerPort": n}]);
        let spec = json!({"containers": [{"name": "c", "image": "i", "ports": ports}]});
        create_pod(&mut world, &format!("p{n}"), &format!("10.42.0.{n}"), spec);
    }
    world.settle(&[&EndpointSlices]);
    // Each pod has a different target port, so it needs its own slice with 1,000 ports. The limit is 20,000 ports.
    assert_eq!(slices(&world).len(), 20);
}

#[test]
fn a_service_with_the_maximum_number_of_ports_gets_a_slice() {
    let mut world = World::new();
    let port = |n: usize| json!({"name": format!("p{n}"), "port": n});
    let ports: Vec<Value> = (1..=1_024).map(port).collect();
    create_service(&mut world, "web", json!({ "ports": ports }));
    create_pod(&mut world, "a", "10.42.0.2", json!({}));
    settle(&mut world);
    assert_eq!(slices(&world)[0].ports.as_ref().unwrap().len(), 1_024);
}

#[test]
fn slices_tell_an_ingress_whether_a_pod_is_on_its_way() {
    let mut world = World::new();
    let awaits_pod = |world: &mut World| {
        settle(world);
        let labels = slices(world)[0].metadata.labels.clone().unwrap();
        labels.contains_key(kagero_resource::cache::ingresses::AWAITS_POD)
    };
    create_service(&mut world, "web", json!({}));
    let (meta, labels) = (
        json!({"name": "web", "namespace": "default"}),
        json!({"app": "web"}),
    );
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": pod});
    world.create("deployments.apps", json!({"metadata": meta, "spec": spec}));
    assert!(!awaits_pod(&mut world));
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    world.create(
        "ingresses.networking.k8s.io",
        json!({"metadata": meta, "spec": spec}),
    );
    assert!(awaits_pod(&mut world));
    world.merge(
        "deployments.apps/default/web",
        json!({"spec": {"replicas": 0}}),
    );
    assert!(!awaits_pod(&mut world));
    create_pod(&mut world, "p1", "10.42.0.1", json!({}));
    assert!(!awaits_pod(&mut world));
    set_ready(&mut world, "p1", false);
    assert!(awaits_pod(&mut world));
}

#[test]
fn a_copy_of_a_controllers_slice_goes_and_a_users_slice_stays() {
    let mut world = World::new();
    for (name, service, manager) in [
        ("copy", "web", super::slices::MANAGER),
        ("mirrored", "plain", mirror::MANAGER),
        ("users", "web", "example.com"),
        ("without-selector", "plain", super::slices::MANAGER),
    ] {
        let labels = json!({SERVICE_NAME_LABEL: service, MANAGED_BY: manager});
        let meta = json!({"name": name, "namespace": "default", "labels": labels});
        let slice = json!({"metadata": meta, "addressType": "IPv4", "endpoints": []});
        world.create("endpointslices.discovery.k8s.io", slice);
    }
    settle(&mut world);
    let names = |world: &World| world.names::<EndpointSlice>();
    assert_eq!(names(&world), ["copy", "users", "without-selector"]);

    // Backup tools restore Services after their slices.
    create_service(&mut world, "web", json!({}));
    create_service(&mut world, "plain", json!({"selector": null}));
    let change = Change {
        kind_prefix: Service::KIND_PREFIX.into(),
        key: key("web"),
        uid: String::new(),
        owners: Vec::new(),
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before: None,
    };
    assert_eq!(StraySlices.keys_for(&change, &world.cache), [key("copy")]);
    world.settle(&[&StraySlices]);
    assert_eq!(names(&world), ["users", "without-selector"]);
}
