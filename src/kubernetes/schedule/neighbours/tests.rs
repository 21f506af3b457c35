//! Tests affinity between pods and topology spread, on nodes that are in different zones.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::{Cache, ObjectKey};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::tests::{cache, node, patched};
use crate::{Cluster, Plan, plan};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const HOSTNAME_KEY: &str = "kubernetes.io/hostname";

fn node_in_zone(name: &str, zone: &str) -> (&'static str, Value) {
    patched(
        node(name, "64", "256Gi"),
        json!({"metadata": {"labels": {"zone": zone}}}),
    )
}

/// Creates the nodes n0, n1, …, one for each item of `zones`.
fn nodes_in_zones(zones: &[&str]) -> Vec<(&'static str, Value)> {
    zones
        .iter()
        .enumerate()
        .map(|(index, zone)| node_in_zone(&format!("n{index}"), zone))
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
fn bound_pod(name: &str, app: &str, node: &str, spec: &Value) -> (&'static str, Value) {
    let mut pod_object = pod_object(name, app, spec);
    pod_object["spec"]["nodeName"] = json!(node);
    ("pods", pod_object)
}

fn pending_pods(app: &str, count: usize, spec: &Value) -> Vec<(ObjectKey, Arc<Pod>)> {
    let replica = |index: usize| {
        let name = format!("{app}-{index}");
        let pod = serde_json::from_value(pod_object(&name, app, spec)).unwrap();
        (ObjectKey::new("default", name), Arc::new(pod))
    };
    (0..count).map(replica).collect()
}

fn make_plan(cache: &Cache, pods: &[(ObjectKey, Arc<Pod>)]) -> Plan {
    let cluster = Cluster::of(cache).with_cache(cache);
    plan(&cluster, pods, &mut StdRng::seed_from_u64(7))
}

/// The node of each binding, sorted by name.
fn chosen_nodes(plan: &Plan) -> Vec<&str> {
    let mut chosen_nodes: Vec<_> = plan.bindings.iter().map(|b| b.node.as_str()).collect();
    chosen_nodes.sort_unstable();
    chosen_nodes
}

fn term(app: &str, topology: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": topology})
}

/// A pod spec with one term. `kind` is `podAffinity` or `podAntiAffinity`. `strength` is [`REQUIRED`] or [`PREFERRED`].
fn affinity_spec(kind: &str, strength: &str, term: &Value) -> Value {
    json!({"affinity": {kind: {strength: [term]}}})
}

#[test]
fn pods_with_anti_affinity_to_each_other_get_different_nodes() {
    let cache = cache(&nodes_in_zones(&["a", "a", "b"]));
    let anti_affinity = affinity_spec("podAntiAffinity", REQUIRED, &term("db", HOSTNAME_KEY));
    let plan = make_plan(&cache, &pending_pods("db", 5, &anti_affinity));
    assert_eq!(chosen_nodes(&plan), ["n0", "n1", "n2"]);
    assert_eq!(plan.unschedulable.len(), 2);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules."
    );
}

#[test]
fn a_pod_respects_the_anti_affinity_of_bound_pods() {
    let anti_affinity = affinity_spec("podAntiAffinity", REQUIRED, &term("web", "zone"));
    let mut objects = nodes_in_zones(&["a", "a", "b"]);
    objects.push(bound_pod("db", "db", "n0", &anti_affinity));
    assert_eq!(
        chosen_nodes(&make_plan(
            &cache(&objects),
            &pending_pods("web", 2, &json!({}))
        )),
        ["n2", "n2"]
    );
    // Remove the bound pod and n2, the only node in zone b. Then add the bound pod again.
    objects.pop();
    objects.pop();
    objects.push(bound_pod("db", "db", "n0", &anti_affinity));
    let plan = make_plan(&cache(&objects), &pending_pods("web", 1, &json!({})));
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules."
    );
}

#[test]
fn pods_with_affinity_to_each_other_all_go_to_one_zone() {
    let affinity = affinity_spec("podAffinity", REQUIRED, &term("web", "zone"));
    let plan = make_plan(
        &cache(&nodes_in_zones(&["a", "a", "b", "b"])),
        &pending_pods("web", 8, &affinity),
    );
    let chosen = chosen_nodes(&plan);
    assert_eq!(chosen.len(), 8);
    let all_in_zone_a = chosen.iter().all(|node| ["n0", "n1"].contains(node));
    let all_in_zone_b = chosen.iter().all(|node| ["n2", "n3"].contains(node));
    assert!(all_in_zone_a || all_in_zone_b, "{chosen:?}");
}

#[test]
fn a_pod_with_affinity_is_unschedulable_until_a_selected_pod_is_bound() {
    let affinity = affinity_spec("podAffinity", REQUIRED, &term("cache", HOSTNAME_KEY));
    let mut objects = nodes_in_zones(&["a", "b"]);
    let plan = make_plan(&cache(&objects), &pending_pods("web", 1, &affinity));
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 node(s) didn't match pod affinity rules."
    );
    objects.push(bound_pod("cache", "cache", "n1", &json!({})));
    assert_eq!(
        chosen_nodes(&make_plan(
            &cache(&objects),
            &pending_pods("web", 2, &affinity)
        )),
        ["n1", "n1"]
    );
}

#[test]
fn an_affinity_term_selects_namespaces_by_name_or_label() {
    let mut objects = nodes_in_zones(&["a", "b"]);
    let mut other = bound_pod("cache", "cache", "n1", &json!({}));
    other.1["metadata"]["namespace"] = json!("shared");
    let namespace = json!({"metadata": {"name": "shared", "labels": {"team": "all"}}});
    objects.extend([other, ("namespaces", namespace)]);
    let cache = cache(&objects);
    let placed_count = |overrides: Value| {
        let mut term = term("cache", HOSTNAME_KEY);
        json_patch::merge(&mut term, &overrides);
        let affinity = affinity_spec("podAffinity", REQUIRED, &term);
        chosen_nodes(&make_plan(&cache, &pending_pods("web", 1, &affinity))).len()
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
    let mut objects = nodes_in_zones(&["a", "b"]);
    objects.push(bound_pod("cache", "cache", "n1", &json!({})));
    let cache = cache(&objects);
    let nodes_chosen_with = |kind| {
        let term = json!({"weight": 1, "podAffinityTerm": term("cache", "zone")});
        chosen_nodes(&make_plan(
            &cache,
            &pending_pods("web", 2, &affinity_spec(kind, PREFERRED, &term)),
        ))
        .join(" ")
    };
    assert_eq!(nodes_chosen_with("podAffinity"), "n1 n1");
    assert_eq!(nodes_chosen_with("podAntiAffinity"), "n0 n0");
}

#[test]
fn with_match_label_keys_only_pods_of_the_same_revision_are_counted() {
    let mut objects = nodes_in_zones(&["a", "b"]);
    for name in ["old-1", "old-2"] {
        let mut old = bound_pod(name, "web", "n0", &json!({}));
        old.1["metadata"]["labels"]["pod-template-hash"] = json!("1");
        objects.push(old);
    }
    let constraint = json!({"maxSkew": 1, "topologyKey": HOSTNAME_KEY, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}}, "matchLabelKeys": ["pod-template-hash"]});
    let mut pods = pending_pods(
        "web",
        2,
        &json!({"topologySpreadConstraints": [constraint]}),
    );
    for (_, pod) in &mut pods {
        let labels = Arc::make_mut(pod).metadata.labels.as_mut().unwrap();
        labels.insert("pod-template-hash".into(), "2".into());
    }
    assert_eq!(
        chosen_nodes(&make_plan(&cache(&objects), &pods)),
        ["n0", "n1"]
    );
}

#[test]
fn with_fewer_domains_than_min_domains_the_max_skew_limits_each_domain() {
    let constraint = json!({"maxSkew": 2, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "minDomains": 3, "labelSelector": {"matchLabels": {"app": "web"}}});
    let spread = json!({"topologySpreadConstraints": [constraint]});
    let mut objects = nodes_in_zones(&["a", "b"]);
    objects.push(node("without-zone", "64", "256Gi"));
    let plan = make_plan(&cache(&objects), &pending_pods("web", 5, &spread));
    assert_eq!(chosen_nodes(&plan), ["n0", "n0", "n1", "n1"]);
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
    let mut placed_count = 0;
    for round in 0..200 {
        let mut objects = Vec::new();
        let zone_count = entropy.random_range(1..5);
        let mut pods_per_zone = BTreeMap::new();
        let mut zone_of = BTreeMap::new();
        for index in 0..entropy.random_range(1..12) {
            let (name, zone) = (
                format!("n{index}"),
                format!("z{}", entropy.random_range(0..zone_count)),
            );
            let capacity = json!({"status": {"allocatable": {"pods": entropy.random_range(1..6).to_string()}}});
            objects.push(patched(node_in_zone(&name, &zone), capacity));
            pods_per_zone.entry(zone.clone()).or_insert(0);
            if entropy.random_bool(0.3) {
                objects.push(bound_pod(&format!("old-{index}"), "web", &name, &json!({})));
                *pods_per_zone.get_mut(&zone).unwrap() += 1;
            }
            zone_of.insert(name, zone);
        }
        let max_skew = entropy.random_range(1..4);
        let constraint = json!({"maxSkew": max_skew, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}}});
        let pods = pending_pods(
            "web",
            20,
            &json!({"topologySpreadConstraints": [constraint]}),
        );
        let plan = make_plan(&cache(&objects), &pods);
        assert!(plan.postponed.is_empty());
        for binding in &plan.bindings {
            let pods_in_zone = pods_per_zone.get_mut(&zone_of[&binding.node]).unwrap();
            *pods_in_zone += 1;
            let count = *pods_in_zone;
            let min_count = pods_per_zone.values().min().unwrap();
            assert!(
                count - min_count <= max_skew,
                "round {round}: {binding:?} {pods_per_zone:?}"
            );
            placed_count += 1;
        }
    }
    assert!(placed_count > 500, "only {placed_count} pods were placed");
}

#[test]
fn schedule_anyway_spreads_pods_evenly_and_blocks_no_pod() {
    let constraint = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}}});
    let spread = json!({"topologySpreadConstraints": [constraint]});
    let objects = nodes_in_zones(&["a", "a", "a", "b"]);
    let plan = make_plan(&cache(&objects), &pending_pods("web", 6, &spread));
    assert_eq!(chosen_nodes(&plan), ["n0", "n1", "n2", "n3", "n3", "n3"]);
    let cache_without_zones = cache(&[node("n0", "64", "256Gi")]);
    assert_eq!(
        make_plan(&cache_without_zones, &pending_pods("web", 3, &spread))
            .bindings
            .len(),
        3
    );
}
