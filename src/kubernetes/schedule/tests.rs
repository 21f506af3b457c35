//! Tests the scheduler's choice of nodes, and the messages for pods that fit on no node.

mod drivers;
mod oracle;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::{Cache, ObjectKey};
use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{Cluster, Plan, Retry, plan};

/// Builds a cache from pairs of (key prefix, object), such as `("pods", pod)`.
pub(super) fn cache(objects: &[(&str, Value)]) -> Cache {
    let mut store = Store::new();
    let operations = objects.iter().map(|(kind_prefix, object)| {
        let meta = &object["metadata"];
        let namespace = meta["namespace"].as_str().unwrap_or_default();
        let name = meta["name"].as_str().unwrap();
        Operation::Put {
            key: format!("{kind_prefix}/{namespace}/{name}"),
            value: Bytes::from(object.to_string()),
        }
    });
    let command = Command {
        id: ProposalId {
            origin: 1,
            sequence: 1,
        },
        time_ms: 0,
        transaction: Transaction {
            compare: Vec::new(),
            operations: operations.collect(),
        },
    };
    store.apply(&command);
    let (cache, unreadable) = Cache::fill(&store.view());
    assert!(unreadable.is_empty(), "{unreadable:?}");
    cache
}

pub(super) fn node(name: &str, cpu: &str, memory: &str) -> (&'static str, Value) {
    let object = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {
            "allocatable": {"cpu": cpu, "memory": memory, "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    });
    ("nodes", object)
}

/// Applies a JSON merge patch to the object in a pair of (key prefix, object).
pub(super) fn patched(mut object: (&'static str, Value), patch: Value) -> (&'static str, Value) {
    json_patch::merge(&mut object.1, &patch);
    object
}

pub(super) fn pod(name: &str, spec: Value) -> (ObjectKey, Arc<Pod>) {
    let mut object = json!({
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"containers": [{"name": "c"}]},
    });
    json_patch::merge(&mut object["spec"], &spec);
    (
        ObjectKey::new("default", name),
        Arc::new(serde_json::from_value(object).unwrap()),
    )
}

pub(super) fn replicas(owner: &str, count: usize, spec: &Value) -> Vec<(ObjectKey, Arc<Pod>)> {
    let reference = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
    let replica = |index| {
        let (key, pod) = pod(&format!("{owner}-{index:04}"), spec.clone());
        let mut pod = Arc::unwrap_or_clone(pod);
        pod.metadata.owner_references = Some(serde_json::from_value(reference.clone()).unwrap());
        (key, Arc::new(pod))
    };
    (0..count).map(replica).collect()
}

/// A pod spec with one container that requests these resources.
fn spec_with_requests(cpu: &str, memory: &str) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}}]})
}

fn make_plan(cache: &Cache, pods: &[(ObjectKey, Arc<Pod>)]) -> Plan {
    plan(&Cluster::of(cache), pods, &mut StdRng::seed_from_u64(3))
}

/// The number of pods that the plan binds to each node, in ascending order. Nodes without pods are left out.
fn pods_per_node(plan: &Plan) -> Vec<usize> {
    let mut pods_per_node = BTreeMap::<&str, usize>::new();
    for binding in &plan.bindings {
        *pods_per_node.entry(&binding.node).or_default() += 1;
    }
    let mut pods_per_node: Vec<_> = pods_per_node.into_values().collect();
    pods_per_node.sort_unstable();
    pods_per_node
}

fn failure_message(cache: &Cache, spec: Value) -> String {
    let plan = make_plan(cache, &[pod("p", spec)]);
    assert!(plan.bindings.is_empty(), "{plan:?}");
    plan.unschedulable[0].1.clone()
}

#[test]
fn a_hundred_equal_pods_spread_evenly_over_three_nodes() {
    let cache = cache(&["n1", "n2", "n3"].map(|n| node(n, "64", "256Gi")));
    for seed in 0..20 {
        let pods = replicas("web", 100, &json!({}));
        let plan = plan(
            &Cluster::of(&cache),
            &pods,
            &mut StdRng::seed_from_u64(seed),
        );
        assert_eq!(pods_per_node(&plan), [33, 33, 34]);
    }
}

#[test]
fn pods_spread_evenly_over_unequal_nodes_even_when_planned_in_batches() {
    let cache = cache(&[
        node("n1", "64", "256Gi"),
        node("n2", "4", "8Gi"),
        node("n3", "2", "4Gi"),
    ]);
    let mut cluster = Cluster::of(&cache);
    let mut entropy = StdRng::seed_from_u64(5);
    let mut counts_by_node = BTreeMap::<String, usize>::new();
    for batch in replicas("web", 99, &json!({})).chunks(10) {
        for binding in plan(&cluster, batch, &mut entropy).bindings {
            let pod = batch.iter().find(|(key, _)| *key == binding.pod).unwrap();
            cluster.assume(binding.pod, &pod.1, &binding.node);
            *counts_by_node.entry(binding.node).or_default() += 1;
        }
    }
    assert_eq!(
        counts_by_node.into_values().collect::<Vec<_>>(),
        [33, 33, 33]
    );
}

#[test]
fn a_pod_without_a_controller_goes_to_the_least_loaded_node() {
    let busy_pod = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": {"nodeName": "n1", "containers": spec_with_requests("2", "1Gi")["containers"]}});
    let cache = cache(&[
        node("n1", "4", "8Gi"),
        node("n2", "4", "8Gi"),
        ("pods", busy_pod),
    ]);
    assert_eq!(
        make_plan(&cache, &[pod("p", json!({}))]).bindings[0].node,
        "n2"
    );
}

/// Node n2 has the image, because a finished pod used the image there.
#[test]
fn a_pod_prefers_the_node_with_its_image_if_the_load_is_similar() {
    let nodes = ["n1", "n2", "n3"].map(|name| node(name, "4", "8Gi"));
    let container = |image: &str, cpu: &str| json!({"containers": [{"name": "c", "image": image, "resources": {"requests": {"cpu": cpu}}}]});
    let mut finished_pod = container("backup:1", "3");
    finished_pod["nodeName"] = json!("n2");
    let finished_pod = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": finished_pod, "status": {"phase": "Succeeded"}});
    let mut busy_pod = container("other", "2");
    busy_pod["nodeName"] = json!("n2");
    let busy_pod = json!({"metadata": {"name": "c", "namespace": "default"}, "spec": busy_pod});
    let mut objects: Vec<_> = nodes.into_iter().chain([("pods", finished_pod)]).collect();
    let next_pods = || [pod("p", container("backup:1", "100m"))];
    for seed in 0..9 {
        let cluster = Cluster::of(&cache(&objects));
        let plan = plan(&cluster, &next_pods(), &mut StdRng::seed_from_u64(seed));
        assert_eq!(plan.bindings[0].node, "n2");
    }
    objects.push(("pods", busy_pod));
    assert_ne!(
        make_plan(&cache(&objects), &next_pods()).bindings[0].node,
        "n2"
    );
}

#[test]
fn an_unschedulable_pod_gets_the_same_message_as_in_kubernetes() {
    let taint =
        json!({"spec": {"taints": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]}});
    let nodes = cache(&[
        node("n1", "1", "8Gi"),
        patched(node("n2", "8", "8Gi"), taint.clone()),
        patched(node("n3", "8", "8Gi"), taint),
    ]);
    assert_eq!(
        failure_message(&nodes, spec_with_requests("2", "1Gi")),
        "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {gpu: yes}."
    );
    assert_eq!(
        failure_message(
            &nodes,
            json!({"nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}]})
        ),
        "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector."
    );
    assert_eq!(
        failure_message(&cache(&[]), json!({})),
        "no nodes available to schedule pods"
    );
    let taint = |n| json!({"key": format!("k{n}"), "value": "v", "effect": "NoSchedule"});
    let tainted_node = |n| {
        let taints = json!({"spec": {"taints": [taint(n)]}});
        patched(node(&format!("n{n}"), "8", "8Gi"), taints)
    };
    let nodes: Vec<_> = (0..30).map(tainted_node).collect();
    let message = failure_message(&cache(&nodes), json!({}));
    assert!(message.ends_with("and 20 other reasons."), "{message}");
    let cordoned_node = patched(
        node("n1", "1", "1Gi"),
        json!({"spec": {"unschedulable": true}}),
    );
    assert_eq!(
        failure_message(&cache(&[cordoned_node]), json!({})),
        "0/1 nodes are available: 1 node(s) were unschedulable."
    );
    let unknown_status =
        json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    assert_eq!(
        failure_message(
            &cache(&[patched(node("n1", "1", "1Gi"), unknown_status)]),
            json!({})
        ),
        "0/1 nodes are available: 1 node(s) had untolerated taint {node.kubernetes.io/not-ready: }."
    );
    let full_node = patched(
        node("n1", "1", "1Gi"),
        json!({"status": {"allocatable": {"pods": "0"}}}),
    );
    assert_eq!(
        failure_message(&cache(&[full_node]), spec_with_requests("2", "2Gi")),
        "0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory, 1 Too many pods."
    );
}

/// The pods tolerate all taints, so only the `termination_notice` filter can reject the node.
#[test]
fn a_pod_with_a_controller_avoids_a_node_with_a_termination_notice() {
    let notice = json!({"incarnation": "0a", "since": "2026-01-01T00:00:00Z", "deadline": "2026-01-01T00:00:30Z"});
    let notice = notice.to_string();
    let annotations =
        json!({"kagero.dev/incarnation": "0a", "kagero.dev/eviction": notice.as_str()});
    let taint = json!({"key": "kagero.dev/evicting", "effect": "NoSchedule"});
    let notice_patch = json!({
        "metadata": {"annotations": annotations},
        "spec": {"unschedulable": true, "taints": [taint]},
    });
    let tolerate_all = json!({"tolerations": [{"operator": "Exists"}]});
    let node_with_notice = || patched(node("n1", "64", "64Gi"), notice_patch.clone());
    let single_node = cache(&[node_with_notice()]);
    let plan = make_plan(&single_node, &replicas("web", 1, &tolerate_all));
    assert_eq!(
        plan.unschedulable[0].1,
        "0/1 nodes are available: 1 node(s) had a termination notice."
    );
    let two_nodes = cache(&[node_with_notice(), node("n2", "1", "1Gi")]);
    let plan = make_plan(&two_nodes, &replicas("web", 3, &tolerate_all));
    assert!(plan.bindings.iter().all(|b| b.node == "n2"), "{plan:?}");
    assert_eq!(plan.bindings.len(), 3);
    // A pod without a controller is not replaced, so it may use the node.
    assert_eq!(
        make_plan(&single_node, &[pod("p", tolerate_all)]).bindings[0].node,
        "n1"
    );
}

#[test]
fn a_batch_never_exceeds_the_capacity_of_nodes() {
    let cache = cache(&[node("n1", "2", "8Gi"), node("n2", "1500m", "8Gi")]);
    let plan = make_plan(
        &cache,
        &replicas("web", 10, &spec_with_requests("500m", "1Mi")),
    );
    assert_eq!(pods_per_node(&plan), [3, 4]);
    assert_eq!(plan.unschedulable.len(), 3);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 Insufficient cpu."
    );
}

/// Conformance: `schedule-by-cpu`.
#[test]
fn a_pod_is_unschedulable_if_other_pods_have_requested_all_cpu() {
    let cache = cache(&[node("n1", "2", "8Gi"), node("n2", "2", "8Gi")]);
    let plan = make_plan(
        &cache,
        &replicas("filler", 5, &spec_with_requests("1", "1Mi")),
    );
    assert_eq!(pods_per_node(&plan), [2, 2]);
    let why = "0/2 nodes are available: 2 Insufficient cpu.";
    assert_eq!(plan.unschedulable[0].1, why);
}

/// A pod runs on the node that matches its `nodeSelector`. The pod is unschedulable if no node matches.
///
/// Conformance: `schedule-selector-match`, `schedule-selector-no-match`.
#[test]
fn a_pod_runs_only_on_a_node_that_matches_its_node_selector() {
    let label_patch = json!({"metadata": {"labels": {"example.com/e2e": "42"}}});
    let cache = cache(&[
        node("n1", "2", "8Gi"),
        patched(node("n2", "2", "8Gi"), label_patch),
    ]);
    let plan_with_selector = |value: &str| {
        let spec = json!({"nodeSelector": {"example.com/e2e": value}});
        make_plan(&cache, &[pod("p", spec)])
    };
    assert_eq!(plan_with_selector("42").bindings[0].node, "n2");
    let message = &plan_with_selector("nonempty").unschedulable[0].1;
    assert!(message.ends_with("2 node(s) didn't match Pod's node affinity/selector."));
}

/// Conformance: `schedule-hostport-conflict`.
#[test]
fn a_host_port_on_all_addresses_conflicts_with_the_same_port_on_one_address() {
    let pod_with_port = |name, address| {
        let port =
            json!({"containerPort": 80, "hostPort": 54322, "hostIP": address, "protocol": "TCP"});
        pod(
            name,
            json!({"containers": [{"name": "c", "ports": [port]}]}),
        )
    };
    let single_node = cache(&[node("n1", "4", "8Gi")]);
    let plan = make_plan(
        &single_node,
        &[
            pod_with_port("a", "0.0.0.0"),
            pod_with_port("b", "127.0.0.1"),
        ],
    );
    assert_eq!((plan.bindings.len(), plan.unschedulable.len()), (1, 1));
}

#[test]
fn a_host_port_is_assigned_once_per_node() {
    let cache = cache(&[node("n1", "4", "8Gi"), node("n2", "4", "8Gi")]);
    let port =
        json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
    let plan = make_plan(&cache, &replicas("web", 3, &port));
    assert_eq!(pods_per_node(&plan), [1, 1]);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 node(s) didn't have free ports for the requested pod ports."
    );
}

#[test]
fn a_sidecar_holds_its_host_port_and_an_init_container_does_not() {
    let cache = cache(&[node("n1", "4", "8Gi")]);
    for (policy, pod_count) in [(json!("Always"), 1), (json!(null), 2)] {
        let ports = json!([{"containerPort": 80, "hostPort": 80}]);
        let init = json!({"name": "i", "ports": ports, "restartPolicy": policy});
        let spec = json!({"containers": [{"name": "c"}], "initContainers": [init]});
        let plan = make_plan(&cache, &replicas("web", 2, &spec));
        assert_eq!(plan.bindings.len(), pod_count);
    }
}

/// Conformance: `hostport-no-conflict`.
#[test]
fn pods_can_share_a_host_port_if_address_or_protocol_differ() {
    let pod_with_port = |name, address, protocol| {
        let port =
            json!({"containerPort": 80, "hostPort": 80, "hostIP": address, "protocol": protocol});
        pod(
            name,
            json!({"containers": [{"name": "c", "ports": [port]}]}),
        )
    };
    let pods = [
        pod_with_port("a", "127.0.0.1", "TCP"),
        pod_with_port("b", "10.0.0.1", "TCP"),
        pod_with_port("c", "10.0.0.1", "UDP"),
    ];
    let single_node = cache(&[node("n1", "4", "8Gi")]);
    assert_eq!(make_plan(&single_node, &pods).bindings.len(), 3);
}

#[test]
fn soft_taints_and_preferences_decide_among_feasible_nodes() {
    let soft_taint = json!({"spec": {"taints": [{"key": "a", "effect": "PreferNoSchedule"}]}});
    let nodes = cache(&[
        node("n1", "1", "1Gi"),
        patched(node("n2", "64", "64Gi"), soft_taint),
    ]);
    assert_eq!(
        make_plan(&nodes, &[pod("p", json!({}))]).bindings[0].node,
        "n1"
    );
    let term = json!({"weight": 1, "preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]}]}});
    let affinity = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}}});
    let nodes = cache(&[node("n1", "1", "1Gi"), node("n2", "64", "64Gi")]);
    assert_eq!(
        make_plan(&nodes, &[pod("p", affinity)]).bindings[0].node,
        "n1"
    );
}

#[test]
fn the_pod_with_the_higher_priority_is_placed_first() {
    let cache = cache(&[node("n1", "1", "1Gi")]);
    let mut high_priority_spec = spec_with_requests("1", "1Mi");
    high_priority_spec["priority"] = json!(10);
    let plan = make_plan(
        &cache,
        &[
            pod("a", spec_with_requests("1", "1Mi")),
            pod("b", high_priority_spec),
        ],
    );
    assert_eq!(plan.bindings[0].pod.name, "b");
    assert_eq!(plan.unschedulable[0].0.name, "a");
}

#[test]
fn deleting_a_pod_frees_capacity_and_assuming_a_pod_takes_it() {
    let bound_pod = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": {"nodeName": "n1", "containers": spec_with_requests("1", "1Mi")["containers"]}});
    let cache_with_pod = cache(&[node("n1", "1", "1Gi"), ("pods", bound_pod)]);
    let cache_without_pod = cache(&[node("n1", "1", "1Gi")]);
    let mut cluster = Cluster::of(&cache_with_pod);
    let pending = [pod("p", spec_with_requests("1", "1Mi"))];
    let mut entropy = StdRng::seed_from_u64(1);
    assert!(plan(&cluster, &pending, &mut entropy).bindings.is_empty());
    let change = kagero_resource::cache::Change {
        kind_prefix: "pods".into(),
        key: ObjectKey::new("default", "b"),
        uid: String::new(),
        owners: Vec::new(),
        is_deleted_or_deleting: true,
        deletion_progressed: true,
        labels_before: None,
    };
    assert_eq!(
        cluster.apply_change(&change, &cache_without_pod),
        Retry::All,
        "all pods should be retried after a pod has left"
    );
    assert_eq!(plan(&cluster, &pending, &mut entropy).bindings.len(), 1);
    cluster.assume(pending[0].0.clone(), &pending[0].1, "n1");
    assert!(
        plan(
            &cluster,
            &[pod("q", spec_with_requests("1", "1Mi"))],
            &mut entropy
        )
        .bindings
        .is_empty()
    );
    cluster.end_assumption(&cache_without_pod, &pending[0].0);
    assert_eq!(plan(&cluster, &pending, &mut entropy).bindings.len(), 1);
}

#[test]
fn devices_are_limited_to_what_a_node_reports() {
    let node_without_gpu = node("n1", "8", "32Gi");
    let spec =
        json!({"containers": [{"name": "c", "resources": {"requests": {"nvidia.com/gpu": "1"}}}]});
    assert_eq!(
        failure_message(
            &cache(std::slice::from_ref(&node_without_gpu)),
            spec.clone()
        ),
        "0/1 nodes are available: 1 Insufficient nvidia.com/gpu. No node offers nvidia.com/gpu: its device plug-in is missing, or has not registered."
    );
    let allocatable = json!({"status": {"allocatable": {"nvidia.com/gpu": "2"}}});
    let cache = cache(&[
        node_without_gpu,
        patched(node("n2", "8", "32Gi"), allocatable),
    ]);
    let plan = make_plan(&cache, &replicas("web", 3, &spec));
    let nodes: Vec<&str> = plan.bindings.iter().map(|b| b.node.as_str()).collect();
    assert_eq!(nodes, ["n2", "n2"]);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 Insufficient nvidia.com/gpu."
    );
}

/// Node n2 does not report its disk size, so it has no limit.
#[test]
fn the_disk_of_a_node_is_not_overcommitted() {
    let disk = json!({"status": {"allocatable": {"ephemeral-storage": "10Gi"}}});
    let node_with_disk = patched(node("n1", "8", "32Gi"), disk);
    let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"ephemeral-storage": "4Gi"}}}]});
    let plan = make_plan(
        &cache(std::slice::from_ref(&node_with_disk)),
        &replicas("web", 3, &spec),
    );
    assert_eq!(plan.bindings.len(), 2);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/1 nodes are available: 1 Insufficient ephemeral-storage."
    );
    let two_nodes = cache(&[node_with_disk, node("n2", "8", "32Gi")]);
    assert_eq!(
        make_plan(&two_nodes, &replicas("web", 5, &spec))
            .bindings
            .len(),
        5
    );
}

#[test]
fn with_thousands_of_nodes_one_plan_places_only_some_distinct_pods() {
    let nodes: Vec<_> = (0..7_000)
        .map(|n| node(&format!("n{n}"), "4", "8Gi"))
        .collect();
    let cache = cache(&nodes);
    let constraint = json!({"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"});
    let spread = json!({"topologySpreadConstraints": [constraint]});
    let distinct_pods: Vec<_> = (0..100)
        .map(|n| pod(&format!("p{n}"), spread.clone()))
        .collect();
    let plan = make_plan(&cache, &distinct_pods);
    let (placed, postponed) = (plan.bindings.len(), plan.postponed.len());
    assert!(
        placed > 20 && postponed > 20 && placed + postponed == 100,
        "{placed}"
    );
    let identical_pods = replicas("web", 100, &json!({}));
    assert_eq!(make_plan(&cache, &identical_pods).bindings.len(), 100);
}

/// A class is a set of pods that the scheduler treats as equal.
#[test]
fn pods_of_one_controller_form_one_class_even_if_their_env_differs() {
    let cache = cache(&["n1", "n2", "n3"].map(|n| node(n, "64", "256Gi")));
    let pod_with_env = |n: usize| {
        let env = json!([{"name": "N", "value": n.to_string()}]);
        replicas(
            "web",
            1,
            &json!({"containers": [{"name": "c", "env": env}]}),
        )
        .remove(0)
        .1
    };
    let pods: Vec<_> = (0..30)
        .map(|n| {
            (
                ObjectKey::new("default", format!("web-{n:04}")),
                pod_with_env(n),
            )
        })
        .collect();
    let has_single_pod_rules = false;
    let classes = super::classes::classes(&pods, has_single_pod_rules, &mut Vec::new());
    assert_eq!(classes.len(), 1);
    assert_eq!(pods_per_node(&make_plan(&cache, &pods)), [10, 10, 10]);
}

/// One plan reads only a limited number of requirements, and each port counts as one. Each pod here has 20,000 ports,
/// so the plan places a few pods and postpones the rest.
#[test]
fn pods_with_very_many_requirements_are_planned_in_small_batches() {
    let cache = cache(&[node("n1", "64", "256Gi")]);
    let pods: Vec<_> = (0..50_usize)
        .map(|n| {
            let ports: Vec<_> = (0..20_000)
                .map(|port| json!({"containerPort": port + n}))
                .collect();
            pod(
                &format!("p{n:02}"),
                json!({"containers": [{"name": "c", "ports": ports}]}),
            )
        })
        .collect();
    let plan = make_plan(&cache, &pods);
    assert_eq!((plan.bindings.len(), plan.postponed.len()), (3, 47));
}
