//! Tests of the controller. The first candidate of each address plays its holder.

use kagero_resource::cache::addresses::{ADDRESS, FORMER_ADDRESS, OFFER, has_range, has_range_in};
use kagero_resource::cache::ingresses::SERVES_OWN_ADDRESSES;
use kagero_resource::cache::nodes::{CONTACT, INCARNATION, NO_RUNTIME, TERMINATION_NOTICE};
use kagero_resource::cache::ports::{EXCLUDED_LABEL, POOL_LABEL};
use serde_json::Value;

use super::*;
use crate::endpoints::EndpointSlices;
use crate::world::{Reconcile, World};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const FIRST: &str = "10.0.0.10";
const API: &str = "10.0.0.9";

struct Cluster(World);

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self(World::new());
        for name in [NAMESPACE, "other"] {
            if cluster.0.get(&format!("namespaces//{name}")).is_none() {
                let namespace = json!({"metadata": {"name": name}});
                cluster.0.create("namespaces", namespace);
            }
        }
        for name in NODES {
            let address = json!({"type": "InternalIP", "address": name.replace('n', "10.0.0.")});
            let ready = json!({"type": "Ready", "status": "True"});
            let status = json!({"conditions": [ready], "addresses": [address]});
            let node = json!({"metadata": {"name": name}, "status": status});
            cluster.0.create("nodes", node);
            cluster.annotate(name, json!({INCARNATION: "1", SERVES_OWN_ADDRESSES: "1"}));
            let settings = json!({"ranges": ["10.0.0.10-10.0.0.12", "fd00::/120"], "api": [API]});
            cluster.offer(name, &json!({"incarnation": "1", "settings": settings}));
        }
        cluster.settle();
        cluster
    }

    fn annotate(&mut self, node: &str, annotations: Value) {
        let patch = json!({"metadata": {"annotations": annotations}});
        self.0.merge(&format!("nodes//{node}"), patch);
    }

    fn offer(&mut self, node: &str, patch: &Value) {
        let object = self.0.cache.get::<Node>(&ObjectKey::new("", node)).unwrap();
        let mut offer = json!(Offer::of(&object.metadata));
        json_patch::merge(&mut offer, patch);
        self.annotate(node, json!({OFFER: offer.to_string()}));
    }

    fn settle(&mut self) {
        self.0.settle(&[&EndpointSlices, &Addresses]);
        let cache = self.0.cache.clone();
        for (_, lease) in cache.list::<Lease>() {
            let vacant = record_of::<Assignment>(lease).filter(|_| holder_of(lease).is_none());
            if let Some(it) = vacant.filter(|it| !it.candidates.is_empty()) {
                let report = json!({"taken": {it.address.to_string(): it.version}});
                self.offer(&it.candidates[0], &report);
            }
        }
        self.0.settle(&[&Addresses]);
    }

    fn create_service(&mut self, name: &str, mut spec: Value) {
        let base = json!({"type": "LoadBalancer", "selector": {"a": "b"}, "ports": [{"port": 80}]});
        json_patch::merge(&mut spec, &base);
        let service = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
        self.0.create("services", service);
    }

    fn service(&mut self, name: &str, spec: Value) -> String {
        self.create_service(name, spec);
        self.settle();
        self.shown(&format!("services/default/{name}"))
    }

    fn ingress(&mut self, namespace: &str, name: &str, address: &str) -> String {
        let meta = json!({"name": name, "namespace": namespace, "annotations": {ADDRESS: address}});
        let spec = json!({"defaultBackend": {"service": {"name": "a", "port": {"number": 80}}}});
        let ingress = json!({"metadata": meta, "spec": spec});
        self.0.create(Ingress::KIND_PREFIX, ingress);
        self.settle();
        self.shown(&format!("{}/{namespace}/{name}", Ingress::KIND_PREFIX))
    }

    /// An object's addresses, and then its problem.
    fn shown(&self, key: &str) -> String {
        let object = self.0.get(key).unwrap();
        let entries = object["status"]["loadBalancer"]["ingress"].as_array();
        let values = entries.into_iter().flatten().map(|entry| &entry["ip"]);
        let values = values.chain([&object["metadata"]["annotations"][PROBLEM]]);
        values
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn assignment(&self, address: &str) -> Assignment {
        let key = lease_key(address.parse().unwrap());
        record_of(self.0.cache.get::<Lease>(&key).unwrap()).unwrap()
    }
}

#[track_caller]
fn assert_starts(text: &str, start: &str) {
    assert!(text.starts_with(start), "{text}");
}

#[test]
fn each_service_gets_its_own_address_or_a_reason() {
    let mut cluster = Cluster::new();
    let named = |address: &str| json!({ "loadBalancerIP": address });
    assert_eq!(cluster.service("z", json!({})), FIRST);
    assert_eq!(cluster.service("y", named("10.0.0.12")), "10.0.0.12");
    assert_eq!(cluster.service("x", json!({})), "10.0.0.11");
    let foreign = json!({"loadBalancerClass": "example.com/x"});
    assert_eq!(cluster.service("foreign", foreign), "");
    for (name, spec, start) in [
        ("a", json!({}), "load-balancer-range is used up"),
        ("b", named(FIRST), "10.0.0.10 belongs to the Service z"),
        ("c", named(API), "10.0.0.9 belongs to the API"),
        ("d", named("10.0.0.2"), "10.0.0.2 belongs to a node"),
        ("e", named("10.0.1.1"), "10.0.1.1 is not in"),
        ("f", named("fd00::1"), "the family of the address"),
    ] {
        assert_starts(&cluster.service(name, spec), start);
        let events = cluster.0.events.iter();
        assert_eq!(events.filter(|event| event.contains(start)).count(), 1);
    }
    cluster.0.delete("services/default/x", "Background");
    cluster.settle();
    assert_eq!(cluster.shown("services/default/a"), "10.0.0.11");
}

#[test]
fn a_service_moves_to_the_address_that_another_tools_annotation_names() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.service("a", json!({})), FIRST);
    let patch = json!({"metadata": {"annotations": {"metallb.io/loadBalancerIPs": "10.0.0.12"}}});
    cluster.0.merge("services/default/a", patch);
    cluster.settle();
    assert_eq!(cluster.shown("services/default/a"), "10.0.0.12");
}

#[test]
fn a_service_that_names_a_wrong_address_keeps_its_own() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.service("a", json!({})), FIRST);
    for wrong in ["10.0.0.10/32", "10.0.1.1", API] {
        let patch = json!({"metadata": {"annotations": {ADDRESS: wrong}}});
        cluster.0.merge("services/default/a", patch);
        cluster.settle();
        let shown = cluster.shown("services/default/a");
        assert_starts(&shown, "10.0.0.10 ");
        assert!(shown.contains(wrong), "{shown}");
    }
}

#[test]
fn only_ingresses_of_one_namespace_share_an_address() {
    let mut cluster = Cluster::new();
    let both = cluster.ingress("default", "a", "auto\n");
    assert_eq!(both, "10.0.0.10 fd00::");
    assert_eq!(cluster.ingress("default", "b", FIRST), FIRST);
    let foreign = cluster.ingress("other", "a", FIRST);
    assert_starts(&foreign, "10.0.0.10 belongs to another namespace");
    assert_starts(&cluster.ingress("other", "b", "yes"), "\"yes\" is not");
    cluster.0.remove("ingresses.networking.k8s.io/default/a");
    cluster.settle();
    assert_eq!(cluster.assignment(FIRST).name, "b");
}

#[test]
fn an_address_outlasts_its_lease_and_a_restart_but_not_its_setting() {
    let mut cluster = Cluster::new();
    cluster.service("a", json!({}));
    cluster.service("b", json!({}));
    cluster.0.remove("services/default/a");
    let lease = "leases.coordination.k8s.io/kube-system/kagero-address-10.0.0.11";
    cluster.0.remove(lease);
    for node in NODES {
        cluster.annotate(node, json!({INCARNATION: "2"}));
    }
    cluster.settle();
    assert_eq!(cluster.shown("services/default/b"), "10.0.0.11");
    assert!(has_range(&cluster.0.cache) && has_range_in(&cluster.0.view()));
    cluster.0.advance_clock(SETTINGS_GRACE);
    cluster.settle();
    assert_eq!(cluster.0.cache.list::<Lease>().count(), 0);
    let pending = cluster.ingress("default", "a", "auto");
    assert_starts(&pending, "no node has load-balancer-range");
    let named = cluster.service("c", json!({"loadBalancerIP": FIRST}));
    assert_starts(&named, NO_RANGE);
}

#[test]
fn a_restored_service_gets_its_former_address_if_that_is_free() {
    let mut cluster = Cluster::new();
    for (name, expected) in [("b", "10.0.0.12"), ("a", FIRST)] {
        cluster.create_service(name, json!({}));
        let key = format!("services/default/{name}");
        let patch = json!({"metadata": {"annotations": {FORMER_ADDRESS: "10.0.0.12"}}});
        cluster.0.merge(&key, patch);
        cluster.settle();
        assert_eq!(cluster.shown(&key), expected);
    }
}

#[test]
fn a_node_with_a_notice_is_no_candidate_and_comes_back_last() {
    let mut cluster = Cluster::new();
    let mut candidates = cluster.assignment(API).candidates;
    let (first, now) = (candidates.remove(0), cluster.0.now);
    let notice = json!({"incarnation": "1", "since": now, "deadline": now});
    cluster.annotate(&first, json!({TERMINATION_NOTICE: notice.to_string()}));
    cluster.settle();
    let noticed = cluster.assignment(API);
    assert_eq!(noticed.candidates, candidates);
    cluster.offer(&candidates[0], &json!({"taken": {API: noticed.version}}));
    cluster.annotate(&first, json!({TERMINATION_NOTICE: null}));
    cluster.settle();
    candidates.push(first);
    assert_eq!(cluster.assignment(API).candidates, candidates);
}

#[test]
fn labels_and_the_policy_local_choose_the_candidates() {
    let mut cluster = Cluster::new();
    cluster.service("a", json!({}));
    for (key, label) in [
        ("services/default/a", POOL_LABEL),
        ("nodes//n1", POOL_LABEL),
        ("nodes//n2", POOL_LABEL),
        ("nodes//n2", EXCLUDED_LABEL),
    ] {
        let patch = json!({"metadata": {"labels": {label: "edge"}}});
        cluster.0.merge(key, patch);
    }
    let local = json!({"externalTrafficPolicy": "Local"});
    assert_eq!(cluster.service("local", local), "");
    assert_eq!(cluster.assignment(FIRST).candidates, ["n1"]);
    cluster.0.advance_clock(PATIENCE);
    cluster.settle();
    assert_starts(&cluster.shown("services/default/local"), "no node is fit");
    let meta = json!({"name": "p", "namespace": "default", "labels": {"a": "b"}});
    let pod = json!({"metadata": meta, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    cluster.0.create("pods", pod);
    cluster.0.run_pod("p", "n3");
    let address = json!({"status": {"podIP": "10.42.0.2"}});
    cluster.0.merge("pods/default/p", address);
    cluster.settle();
    assert_eq!(cluster.shown("services/default/local"), "10.0.0.11");
    assert_eq!(cluster.assignment("10.0.0.11").candidates, ["n3"]);
}

#[test]
fn an_address_that_a_stranger_answers_is_passed_over_or_stays_pending() {
    let mut cluster = Cluster::new();
    cluster.create_service("a", json!({}));
    cluster.offer("n1", &json!({"strangers": {FIRST: [2, 0, 0, 0, 0, 255]}}));
    cluster.0.settle(&[&Addresses]);
    let expected = "another machine (02:00:00:00:00:ff) answers at 10.0.0.10";
    assert!(cluster.0.events.iter().any(|it| it.contains(expected)));
    let version = cluster.assignment("10.0.0.11").version;
    cluster.offer("n1", &json!({"taken": {"10.0.0.11": version}}));
    cluster.create_service("b", json!({"loadBalancerIP": FIRST}));
    cluster.0.settle(&[&Addresses]);
    assert_eq!(cluster.shown("services/default/a"), "10.0.0.11");
    assert_starts(&cluster.shown("services/default/b"), expected);
}

#[test]
fn settings_that_differ_or_overlap_a_node_are_reported_and_a_worker_adds_none() {
    let mut cluster = Cluster::new();
    cluster.offer("n1", &json!({"settings": {"ranges": ["10.0.0.2"]}}));
    cluster.offer("n3", &json!({"settings": {"ranges": ["10.0.0.5"]}}));
    cluster.annotate("n3", json!({CONTACT: r#"{"api": "", "token": "t"}"#}));
    assert_eq!(cluster.service("a", json!({})), FIRST);
    assert_eq!(cluster.assignment(FIRST).candidates, ["n2"]);
    assert_eq!(cluster.assignment(API).candidates.len(), 2);
    assert!(cluster.shown("nodes//n1").contains("differs"));
    assert!(cluster.shown("nodes//n2").contains("overlaps 10.0.0.2"));
    let event_count = cluster.0.events.len();
    for member in ["n1", "n2"] {
        cluster.annotate(member, json!({INCARNATION: "2"}));
    }
    cluster.settle();
    assert_eq!(cluster.0.events.len(), event_count, "a restart is no news");
}

#[test]
fn a_member_without_a_runtime_holds_no_address() {
    let mut cluster = Cluster::new();
    for key in ["nodes//n1", "nodes//n2"] {
        cluster
            .0
            .merge(key, json!({"metadata": {"labels": {NO_RUNTIME: "none"}}}));
    }
    assert_eq!(cluster.service("a", json!({})), FIRST);
    assert_eq!(cluster.assignment(FIRST).candidates, ["n3"]);
}

#[test]
fn the_address_of_a_deleted_tenant_is_given_away_last() {
    use kagero_resource::kept_tenants::{LABEL, NAMESPACE};
    let mut cluster = Cluster::new();
    let namespace = json!({"metadata": {"name": NAMESPACE}});
    cluster.0.create("namespaces", namespace);
    let marker = json!({"deletedAt": 1, "address": format!("{FIRST}:6443")}).to_string();
    let metadata = json!({"name": "shop", "namespace": NAMESPACE, "labels": {LABEL: "shop"}});
    let markers = json!({"metadata": metadata, "data": {"1": marker}});
    cluster.0.create("configmaps", markers);
    let given = ["a", "b", "c"].map(|name| cluster.service(name, json!({})));
    assert_eq!(given, ["10.0.0.11", "10.0.0.12", FIRST]);
}
