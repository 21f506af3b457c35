//! Tests of preemption: it must evict the right pods, and it must terminate.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::{Cache, ObjectKey};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::tests::{cache, node, patched};
use crate::{Cluster, Plan, plan};

fn pod_object(name: &str, priority: i32, cpu: u64) -> Value {
    let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu.to_string()}}});
    json!({
        "metadata": {"name": name, "namespace": "default", "labels": {"app": name}},
        "spec": {"priority": priority, "containers": [container]},
    })
}

/// A pod that is bound to `node`, has this priority and requests `cpu` CPUs.
fn pod_on(node: &str, name: &str, priority: i32, cpu: u64) -> (&'static str, Value) {
    patched(
        ("pods", pod_object(name, priority, cpu)),
        json!({"spec": {"nodeName": node}}),
    )
}

fn make_plan(cache: &Cache, pending: &[Value]) -> Plan {
    let pods = pending.iter().map(|pod_object| {
        let name = pod_object["metadata"]["name"].as_str().unwrap();
        let pod: Pod = serde_json::from_value(pod_object.clone()).unwrap();
        (ObjectKey::new("default", name), Arc::new(pod))
    });
    let cluster = Cluster::of(cache).with_cache(cache);
    plan(
        &cluster,
        &pods.collect::<Vec<_>>(),
        &mut StdRng::seed_from_u64(1),
    )
}

/// Formats each preemption as `pod<node:victims`. For example, `high<n1:a,b` means that `high` evicts `a` and `b` from
/// `n1`.
fn preemptions_of(plan: &Plan) -> Vec<String> {
    let preemptions = plan.preemptions.iter();
    let victims = |keys: &[ObjectKey]| {
        let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
        names.join(",")
    };
    preemptions
        .map(|p| format!("{}<{}:{}", p.pod.name, p.node, victims(&p.victims)))
        .collect()
}

/// Conformance: `preemption-basic`.
#[test]
fn preemption_evicts_the_pod_with_the_lowest_priority() {
    // Both nodes are full. The pod with the lowest priority is evicted.
    let objects = [
        node("n1", "4", "8Gi"),
        node("n2", "4", "8Gi"),
        pod_on("n1", "low", 1, 3),
        pod_on("n2", "middle", 100, 3),
    ];
    let plan = make_plan(&cache(&objects), &[pod_object("high", 1_000, 3)]);
    assert_eq!(preemptions_of(&plan), ["high<n1:low"]);
    assert_eq!(
        plan.unschedulable[0].1,
        "0/2 nodes are available: 2 Insufficient cpu. Less important pods leave node n1 for it."
    );
    assert!(plan.bindings.is_empty());
}

/// Conformance: `preemption-replicasets`.
#[test]
fn preemption_evicts_only_as_many_pods_as_needed() {
    // Pods of priorities 1, 2 and 3 fill the node. The new pod evicts only the pods of priorities 1 and 2.
    let mut objects = vec![node("n1", "6", "8Gi")];
    for priority in 1..4 {
        for index in 0..2 {
            objects.push(pod_on("n1", &format!("p{priority}-{index}"), priority, 1));
        }
    }
    let plan = make_plan(&cache(&objects), &[pod_object("high", 4, 4)]);
    assert_eq!(preemptions_of(&plan), ["high<n1:p2-0,p2-1,p1-0,p1-1"]);
}

#[test]
fn only_the_needed_pods_of_lower_priority_are_evicted() {
    let objects = [
        node("n1", "4", "8Gi"),
        pod_on("n1", "a", 1, 1),
        pod_on("n1", "b", 2, 1),
        pod_on("n1", "c", 3, 1),
        pod_on("n1", "d", 9, 1),
    ];
    let cache = cache(&objects);
    assert_eq!(
        preemptions_of(&make_plan(&cache, &[pod_object("p", 9, 2)])),
        ["p<n1:b,a"]
    );
    assert_eq!(
        preemptions_of(&make_plan(&cache, &[pod_object("p", 9, 4)])),
        [""; 0]
    );
    assert_eq!(
        preemptions_of(&make_plan(&cache, &[pod_object("p", 1, 1)])),
        [""; 0]
    );
    let mut non_preempting_pod = pod_object("p", 9, 1);
    non_preempting_pod["spec"]["preemptionPolicy"] = json!("Never");
    assert_eq!(
        preemptions_of(&make_plan(&cache, &[non_preempting_pod])),
        [""; 0]
    );
}

#[test]
fn a_disruption_budget_is_respected_if_another_node_has_victims() {
    let budget = |disruptions_allowed: i32| {
        let object = json!({
            "metadata": {"name": "b", "namespace": "default"},
            "spec": {"selector": {"matchLabels": {"app": "a"}}},
            "status": {"disruptionsAllowed": disruptions_allowed, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1},
        });
        ("poddisruptionbudgets.policy", object)
    };
    let nodes = [node("n1", "2", "8Gi"), node("n2", "2", "8Gi")];
    let pods = [pod_on("n1", "a", 1, 2), pod_on("n2", "b", 5, 2)];
    let preemptions_with_budget = |disruptions_allowed| {
        let objects: Vec<_> = nodes
            .iter()
            .chain(&pods)
            .cloned()
            .chain([budget(disruptions_allowed)])
            .collect();
        preemptions_of(&make_plan(&cache(&objects), &[pod_object("p", 9, 2)]))
    };
    assert_eq!(preemptions_with_budget(1), ["p<n1:a"]);
    assert_eq!(
        preemptions_with_budget(0),
        ["p<n2:b"],
        "pod b should be evicted, because the budget protects pod a"
    );
    let single_node = [nodes[0].clone(), pods[0].clone(), budget(0)];
    assert_eq!(
        preemptions_of(&make_plan(&cache(&single_node), &[pod_object("p", 9, 2)])),
        ["p<n1:a"]
    );
}

#[test]
fn pods_count_as_protected_after_too_many_comparisons_with_budgets() {
    let budget = json!({
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "other"}}},
    });
    let cache = cache(&[("poddisruptionbudgets.policy", budget)]);
    let (key, pod) = (ObjectKey::new("default", "p"), Pod::default());
    let mut budgets = super::DisruptionBudgets::default();
    budgets
        .comparisons
        .borrow_mut()
        .insert("default".into(), super::BUDGET_COMPARISONS_MAX - 2);
    assert!(budgets.clone().spend(&cache, &key, &pod));
    assert!(!budgets.spend(&cache, &key, &pod));
}

#[test]
fn a_pod_evicts_a_lower_priority_pod_whose_anti_affinity_blocks_it() {
    let term = json!({"labelSelector": {"matchLabels": {"app": "p"}}, "topologyKey": "kubernetes.io/hostname"});
    let anti_affinity =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let avoiding_pod = patched(
        pod_on("n1", "loner", 1, 1),
        json!({"spec": {"affinity": anti_affinity}}),
    );
    let objects = [
        node("n1", "4", "8Gi"),
        avoiding_pod,
        pod_on("n1", "other", 1, 1),
    ];
    assert_eq!(
        preemptions_of(&make_plan(&cache(&objects), &[pod_object("p", 9, 1)])),
        ["p<n1:loner"]
    );
}

#[test]
fn a_nominated_pod_evicts_no_further_pods_and_keeps_its_reserved_capacity() {
    let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    let nominated = json!({"status": {"nominatedNodeName": "n1"}});
    let (_, high) = patched(("pods", pod_object("high", 9, 2)), nominated);
    let mut objects = vec![
        node("n1", "2", "8Gi"),
        node("n2", "2", "8Gi"),
        patched(pod_on("n1", "low", 1, 2), deleted),
        pod_on("n2", "low-2", 1, 2),
        ("pods", high.clone()),
    ];
    let plan = make_plan(&cache(&objects), std::slice::from_ref(&high));
    assert_eq!(preemptions_of(&plan), ["high<n1:"]);
    // Remove the victim `low`, which has stopped now.
    objects.remove(2);
    let plan = make_plan(&cache(&objects), &[pod_object("low-3", 1, 2)]);
    assert!(
        plan.bindings.is_empty(),
        "the node should be reserved for the nominated pod"
    );
    let plan = make_plan(&cache(&objects), &[high]);
    assert_eq!(plan.bindings[0].node, "n1");
}

/// Schedules pods of several priorities and random sizes on full nodes. Each victim becomes a pending pod again. After
/// a few rounds, the scheduler must stop binding and evicting pods.
#[test]
fn preemption_terminates() {
    let mut entropy = StdRng::seed_from_u64(5);
    let mut evictions = 0;
    for scenario in 0..50 {
        let nodes: Vec<_> = (0..entropy.random_range(1..6))
            .map(|n| node(&format!("n{n}"), "4", "8Gi"))
            .collect();
        let mut pods: BTreeMap<String, Value> = BTreeMap::new();
        // The pods of higher priority arrive later, when the nodes are full.
        let count = entropy.random_range(5..30);
        let mut arriving_pods = (0..count).map(|index| {
            let (name, priority) = (format!("p{index:02}"), index / 8);
            let pod = pod_object(&name, priority, entropy.random_range(1..4));
            (name, pod)
        });
        let mut has_settled = false;
        for _ in 0..100 {
            let count_before = pods.len();
            pods.extend(arriving_pods.by_ref().take(3));
            let have_all_arrived = pods.len() == count_before;
            let pod_objects = pods.values().map(|pod| ("pods", pod.clone()));
            let cache = cache(&nodes.iter().cloned().chain(pod_objects).collect::<Vec<_>>());
            let pending_pods = pods
                .values()
                .filter(|pod| pod["spec"]["nodeName"].is_null());
            let plan = make_plan(&cache, &pending_pods.cloned().collect::<Vec<_>>());
            for binding in &plan.bindings {
                pods.get_mut(&binding.pod.name).unwrap()["spec"]["nodeName"] = json!(binding.node);
            }
            for (key, _) in &plan.unschedulable {
                pods.get_mut(&key.name).unwrap()["status"] = Value::Null;
            }
            for preemption in &plan.preemptions {
                let preemptor = pods.get_mut(&preemption.pod.name).unwrap();
                preemptor["status"]["nominatedNodeName"] = json!(preemption.node);
                let priority = preemptor["spec"]["priority"].as_i64();
                for victim in &preemption.victims {
                    let victim = pods.get_mut(&victim.name).unwrap();
                    assert!(victim["spec"]["priority"].as_i64() < priority);
                    victim["spec"]["nodeName"] = Value::Null;
                    evictions += 1;
                }
            }
            let is_plan_empty = plan.bindings.is_empty() && plan.preemptions.is_empty();
            if have_all_arrived && is_plan_empty && plan.postponed.is_empty() {
                has_settled = true;
                break;
            }
        }
        assert!(
            has_settled,
            "preemption does not terminate in scenario {scenario}"
        );
    }
    assert!(evictions > 50, "only {evictions} pods were evicted");
}
