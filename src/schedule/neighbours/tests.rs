//! Tests affinity between pods and topology spread, on nodes that are in different zones.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::resource::{Cache, ObjectKey};
use crate::schedule::tests::{cache, node, with};
use crate::schedule::{Cluster, Plan, plan};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const HOST: &str = "kubernetes.io/hostname";

fn in_zone(name: &str, zone: &str) -> (&'static str, Value) {
    with(
        node(name, "64", "256Gi"),
        json!({"metadata": {"labels": {"zone": zone}}}),
    )
}

/// Creates the nodes n0, n1, …, one for each item of `zones`.
fn zones(zones: &[&str]) -> Vec<(&'static str, Value)> {
    let nodes = zones.iter().enumerate();
    nodes
        .map(|(at, zone)| in_zone(&format!("n{at}"), zone))
        .collect()
}

fn pod_object(name: &str, app: &str, spec: &Value) -> Value {
    let mut pod_object = json!({
        "metadata": {"name": name, "namespace": "default", "labels": {"app": app}, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true}]},
        "spec": {"containers": [{"name": "c"}]},
    });
    json_patch::merge(&mut pod_object["spec"], spec);
    pod_object
}

/// A pod that is already bound to `node`.
fn bound(name: &str, app: &str, node: &str, spec: &Value) -> (&'static str, Value) {
    let mut pod_object = pod_object(name, app, spec);
    pod_object["spec"]["nodeName"] = json!(node);
    ("pods", pod_object)
}

fn pending(app: &str, count: usize, spec: &Value) -> Vec<(ObjectKey, Arc<Pod>)> {
    let replica = |at: usize| {
        let name = format!("{app}-{at}");
        let pod = serde_json::from_value(pod_object(&name, app, spec)).unwrap();
        (ObjectKey::new("default", name), Arc::new(pod))
    };
    (0..count).map(replica).collect()
}

fn run(cache: &Cache, pods: &[(ObjectKey, Arc<Pod>)]) -> Plan {
    let cluster = Cluster::of(cache).with_storage(cache);
    plan(&cluster, pods, &mut StdRng::seed_from_u64(7))
}

fn nodes(plan: &Plan) -> Vec<&str> {
    let mut nodes: Vec<_> = plan.bindings.iter().map(|b| b.node.as_str()).collect();
    nodes.sort_unstable();
    nodes
}

fn term(app: &str, topology: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": topology})
}

fn affinity_spec(kind: &str, strength: &str, term: &Value) -> Value {
    json!({"affinity": {kind: {strength: [term]}}})
}

#[test]
fn pods_that_avoid_each_other_get_a_node_each() {
    let cache = cache(&zones(&["a", "a", "b"]));
    let apart = affinity_spec("podAntiAffinity", REQUIRED, &term("db", HOST));
    let plan = run(&cache, &pending("db", 5, &apart));
    assert_eq!(nodes(&plan), ["n0", "n1", "n2"]);
    assert_eq!(plan.unschedulable.len(), 2);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules."
    );
}

#[test]
fn a_pod_respects_the_anti_affinity_of_bound_pods() {
    let apart = affinity_spec("podAntiAffinity", REQUIRED, &term("web", "zone"));
    let mut objects = zones(&["a", "a", "b"]);
    objects.push(bound("db", "db", "n0", &apart));
    assert_eq!(
        nodes(&run(&cache(&objects), &pending("web", 2, &json!({})))),
        ["n2", "n2"]
    );
    objects.pop();
    objects.pop();
    objects.push(bound("db", "db", "n0", &apart));
    let plan = run(&cache(&objects), &pending("web", 1, &json!({})));
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules."
    );
}

#[test]
fn pods_with_affinity_to_each_other_all_go_to_one_zone() {
    let near = affinity_spec("podAffinity", REQUIRED, &term("web", "zone"));
    let plan = run(
        &cache(&zones(&["a", "a", "b", "b"])),
        &pending("web", 8, &near),
    );
    let chosen = nodes(&plan);
    assert_eq!(chosen.len(), 8);
    let first_two = chosen.iter().all(|node| ["n0", "n1"].contains(node));
    let last_two = chosen.iter().all(|node| ["n2", "n3"].contains(node));
    assert!(first_two || last_two, "{chosen:?}");
}

#[test]
fn pod_with_affinity_waits_for_its_neighbours() {
    let near = affinity_spec("podAffinity", REQUIRED, &term("cache", HOST));
    let mut objects = zones(&["a", "b"]);
    let plan = run(&cache(&objects), &pending("web", 1, &near));
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 node(s) didn't match pod affinity rules."
    );
    objects.push(bound("cache", "cache", "n1", &json!({})));
    assert_eq!(
        nodes(&run(&cache(&objects), &pending("web", 2, &near))),
        ["n1", "n1"]
    );
}

#[test]
fn namespaces_are_chosen_by_name_or_label() {
    let mut objects = zones(&["a", "b"]);
    let mut other = bound("cache", "cache", "n1", &json!({}));
    other.1["metadata"]["namespace"] = json!("shared");
    let labels = json!({"metadata": {"name": "shared", "labels": {"team": "all"}}});
    objects.extend([other, ("namespaces", labels)]);
    let cache = cache(&objects);
    let placed_count = |overrides: Value| {
        let mut term = term("cache", HOST);
        json_patch::merge(&mut term, &overrides);
        let near = affinity_spec("podAffinity", REQUIRED, &term);
        nodes(&run(&cache, &pending("web", 1, &near))).len()
    };
    assert_eq!(placed_count(json!({})), 0);
    assert_eq!(placed_count(json!({"namespaces": ["shared"]})), 1);
    assert_eq!(placed_count(json!({"namespaceSelector": {}})), 1);
    assert_eq!(
        placed_count(json!({"namespaceSelector": {"matchLabels": {"team": "all"}}})),
        1
    );
    assert_eq!(
        placed_count(json!({"namespaceSelector": {"matchLabels": {"team": "one"}}})),
        0
    );
}

#[test]
fn preferred_affinity_decides_among_feasible_nodes() {
    let mut objects = zones(&["a", "b"]);
    objects.push(bound("cache", "cache", "n1", &json!({})));
    let cache = cache(&objects);
    let preferred = |kind| {
        let term = json!({"weight": 1, "podAffinityTerm": term("cache", "zone")});
        nodes(&run(
            &cache,
            &pending("web", 2, &affinity_spec(kind, PREFERRED, &term)),
        ))
        .join(" ")
    };
    assert_eq!(preferred("podAffinity"), "n1 n1");
    assert_eq!(preferred("podAntiAffinity"), "n0 n0");
}

#[test]
fn match_label_keys_spread_new_pods_without_counting_old_pods() {
    let mut objects = zones(&["a", "b"]);
    for name in ["old-1", "old-2"] {
        let mut old = bound(name, "web", "n0", &json!({}));
        old.1["metadata"]["labels"]["pod-template-hash"] = json!("1");
        objects.push(old);
    }
    let constraint = json!({"maxSkew": 1, "topologyKey": HOST, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}}, "matchLabelKeys": ["pod-template-hash"]});
    let mut pods = pending(
        "web",
        2,
        &json!({"topologySpreadConstraints": [constraint]}),
    );
    for (_, pod) in &mut pods {
        let labels = Arc::make_mut(pod).metadata.labels.as_mut().unwrap();
        labels.insert("pod-template-hash".into(), "2".into());
    }
    assert_eq!(nodes(&run(&cache(&objects), &pods)), ["n0", "n1"]);
}

#[test]
fn below_min_domains_each_domain_gets_at_most_max_skew_pods() {
    let constraint = json!({"maxSkew": 2, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "minDomains": 3, "labelSelector": {"matchLabels": {"app": "web"}}});
    let spread = json!({"topologySpreadConstraints": [constraint]});
    let mut objects = zones(&["a", "b"]);
    objects.push(node("bare", "64", "256Gi"));
    let plan = run(&cache(&objects), &pending("web", 5, &spread));
    assert_eq!(nodes(&plan), ["n0", "n0", "n1", "n1"]);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/3 nodes are available: 1 node(s) didn't match pod topology spread constraints (missing required label), \
         2 node(s) didn't match pod topology spread constraints."
    );
}

/// The nodes are in random zones, have capacity for only a few pods, and may already run a pod. After each placement in
/// the plan, the test computes the skew itself and compares the result with `maxSkew`.
#[test]
fn no_placement_exceeds_the_maximum_skew() {
    let mut entropy = StdRng::seed_from_u64(11);
    let mut placed = 0;
    for round in 0..200 {
        let mut objects = Vec::new();
        let zones = entropy.random_range(1..5);
        let mut counts = BTreeMap::new();
        let mut zone_of = BTreeMap::new();
        for at in 0..entropy.random_range(1..12) {
            let (name, zone) = (
                format!("n{at}"),
                format!("z{}", entropy.random_range(0..zones)),
            );
            let capacity = json!({"status": {"allocatable": {"pods": entropy.random_range(1..6).to_string()}}});
            objects.push(with(in_zone(&name, &zone), capacity));
            counts.entry(zone.clone()).or_insert(0);
            if entropy.random_bool(0.3) {
                objects.push(bound(&format!("old-{at}"), "web", &name, &json!({})));
                *counts.get_mut(&zone).unwrap() += 1;
            }
            zone_of.insert(name, zone);
        }
        let skew = entropy.random_range(1..4);
        let constraint = json!({"maxSkew": skew, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}}});
        let pods = pending(
            "web",
            20,
            &json!({"topologySpreadConstraints": [constraint]}),
        );
        let plan = run(&cache(&objects), &pods);
        assert!(plan.postponed.is_empty());
        for binding in &plan.bindings {
            let zone = counts.get_mut(&zone_of[&binding.node]).unwrap();
            *zone += 1;
            let count = *zone;
            let min_count = counts.values().min().unwrap();
            assert!(
                count - min_count <= skew,
                "round {round}: {binding:?} {counts:?}"
            );
            placed += 1;
        }
    }
    assert!(placed > 500, "only {placed} pods were placed");
}

#[test]
fn soft_spreading_is_even_and_blocks_no_pod() {
    let constraint = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}}});
    let spread = json!({"topologySpreadConstraints": [constraint]});
    let objects = zones(&["a", "a", "a", "b"]);
    let plan = run(&cache(&objects), &pending("web", 6, &spread));
    assert_eq!(nodes(&plan), ["n0", "n1", "n2", "n3", "n3", "n3"]);
    let bare = cache(&[node("n0", "64", "256Gi")]);
    assert_eq!(run(&bare, &pending("web", 3, &spread)).bindings.len(), 3);
}
