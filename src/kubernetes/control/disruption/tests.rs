//! Tests of PodDisruptionBudgets and of the evictions that they limit.

use kagero_resource::{Plan, PlanInputs, PodSecurity, Request, ResourceName, Status, Verb, plan};

use super::*;
use crate::world::{Reconcile, World, key, template};
use crate::{Deployments, ReplicaSets};

const BUDGET: &str = "poddisruptionbudgets.policy/default/b";

/// A simulated cluster with three ready pods, and a budget that selects them. `spec` is added to the budget's spec.
fn world(spec: Value) -> World {
    let mut world = World::new();
    let labels = json!({"app": "web"});
    let set = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {
        "replicas": 3, "selector": {"matchLabels": labels}, "template": template(&labels, "web:1")}});
    world.create("replicasets.apps", set);
    let mut budget = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": {"selector": {"matchLabels": labels}}});
    json_patch::merge(&mut budget["spec"], &spec);
    world.create("poddisruptionbudgets.policy", budget);
    settle(&mut world);
    world.run_pods();
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    world.settle(&[&ReplicaSets, &DisruptionBudgets]);
}

fn disruptions_allowed(world: &World) -> Value {
    world.get(BUDGET).unwrap()["status"]["disruptionsAllowed"].clone()
}

/// Sets the budget's status as if evicting `pod` had used the last allowed disruption.
fn use_up_budget(world: &mut World, pod: &str) {
    let now = world.now;
    let status = json!({"disruptionsAllowed": 0, "disruptedPods": {pod: now}});
    world.merge(BUDGET, json!({ "status": status }));
}

fn eviction(pod: &str) -> Request {
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": "default"}});
    let writer = Writer { user: "somebody" };
    let resource = ResourceName::of::<Pod>();
    writer
        .request(resource, "default", Some(pod), Verb::Create(body))
        .on("eviction")
}

/// Computes the transactions for a request from the current state, without applying them.
fn plan_request(world: &World, request: &Request) -> Result<Plan, Status> {
    let mut inputs = PlanInputs {
        now: world.now,
        entropy: &mut world.entropy.clone(),
        pod_security: PodSecurity::default(),
    };
    plan(&world.view(), request, &mut inputs)
}

fn evict(world: &mut World, pod: &str) -> Result<(), Status> {
    let request = eviction(pod);
    plan_request(world, &request)?;
    world.submit(&request);
    Ok(())
}

/// The status shows the allowed disruptions and the desired healthy pods, for each form of budget.
///
/// Conformance: `pdb-status-computed`.
#[test]
fn the_status_shows_allowed_disruptions_for_each_form_of_budget() {
    // Each case: the budget's spec, the allowed disruptions, and the desired healthy pods.
    let cases = [
        (json!({"minAvailable": 2}), 1, 2),
        (json!({"minAvailable": "50%"}), 1, 2),
        (json!({"maxUnavailable": 2}), 2, 1),
        (json!({"maxUnavailable": "34%"}), 2, 1),
        (json!({"minAvailable": 3}), 0, 3),
    ];
    for (spec, allowed, desired) in cases {
        let world = world(spec.clone());
        let status = world.get(BUDGET).unwrap()["status"].clone();
        assert_eq!(status["disruptionsAllowed"], allowed, "{spec}");
        assert_eq!(status["desiredHealthy"], desired, "{spec}");
        assert_eq!(
            (&status["currentHealthy"], &status["expectedPods"]),
            (&json!(3), &json!(3))
        );
        let reason = &status["conditions"][0]["reason"];
        assert_eq!(reason == "SufficientPods", allowed > 0);
    }
}

/// Conformance: `pdb-blocks-eviction`.
#[test]
fn an_eviction_is_refused_while_the_budget_allows_no_disruption() {
    let mut world = world(json!({"minAvailable": 2}));
    let pods = world.names::<Pod>();
    evict(&mut world, &pods[0]).unwrap();
    assert_eq!(disruptions_allowed(&world), 0);
    let pod = world.get(&format!("pods/default/{}", pods[0])).unwrap();
    let conditions = pod["status"]["conditions"].as_array().unwrap();
    assert!(
        conditions
            .iter()
            .any(|c| c["type"] == "DisruptionTarget" && c["status"] == "True")
    );
    evict(&mut world, &pods[0]).expect("evicting the same pod again should not use the budget");
    let error = evict(&mut world, &pods[1]).unwrap_err();
    assert_eq!(error.code, 429);
    assert!(
        error
            .message
            .contains("The disruption budget b needs 2 healthy pods"),
        "{error}"
    );
    settle(&mut world);
    world.remove_terminating_pods();
    settle(&mut world);
    assert_eq!(
        evict(&mut world, &pods[1]).unwrap_err().code,
        429,
        "the eviction should be refused until the new pod is ready"
    );
    world.run_pods();
    settle(&mut world);
    evict(&mut world, &pods[1]).unwrap();
    assert_eq!(evict(&mut world, &pods[2]).unwrap_err().code, 429);
    world.delete(BUDGET, "Background");
    evict(&mut world, &pods[2]).unwrap();
}

#[test]
fn the_replicas_of_a_deployment_are_counted_once_during_a_roll_out() {
    let mut world = World::new();
    let labels = json!({"app": "web"});
    let deployment = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {
        "replicas": 4, "selector": {"matchLabels": labels}, "template": template(&labels, "web:1")}});
    world.create("deployments.apps", deployment);
    let spec = json!({"minAvailable": "50%", "selector": {"matchLabels": labels}});
    let meta = json!({"name": "b", "namespace": "default"});
    world.create(
        "poddisruptionbudgets.policy",
        json!({"metadata": meta, "spec": spec}),
    );
    let controllers: [&dyn Controller; 3] = [&Deployments, &ReplicaSets, &DisruptionBudgets];
    world.settle(&controllers);
    world.run_pods();
    world.settle(&controllers);
    let containers = json!([{"name": "c", "image": "web:2"}]);
    let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    world.patch("deployments.apps/default/web", patch);
    world.settle(&controllers);
    assert_eq!(world.names::<ReplicaSet>().len(), 2);
    let status = world.get(BUDGET).unwrap()["status"].clone();
    assert_eq!(
        (&status["expectedPods"], &status["desiredHealthy"]),
        (&json!(4), &json!(2))
    );
}

#[test]
fn with_always_allow_an_unready_pod_may_be_evicted() {
    let mut world =
        world(json!({"maxUnavailable": 0, "unhealthyPodEvictionPolicy": "AlwaysAllow"}));
    let pods = world.names::<Pod>();
    let conditions = json!([{"type": "Ready", "status": "False"}]);
    world.merge(
        &format!("pods/default/{}", pods[0]),
        json!({"status": {"conditions": conditions}}),
    );
    settle(&mut world);
    evict(&mut world, &pods[0]).unwrap();
    assert_eq!(evict(&mut world, &pods[1]).unwrap_err().code, 429);
}

#[test]
fn the_budget_is_restored_if_an_evicted_pod_is_never_deleted() {
    let mut world = world(json!({"minAvailable": 2}));
    let pods = world.names::<Pod>();
    use_up_budget(&mut world, &pods[0]);
    settle(&mut world);
    assert_eq!(disruptions_allowed(&world), 0);
    let outcome =
        DisruptionBudgets.reconcile(&world.cache, &key("b"), world.now, &mut world.entropy);
    assert_eq!(
        outcome.unwrap().requeue_after,
        Some(Duration::from_secs(120))
    );
    world.advance_clock(Duration::from_secs(120));
    settle(&mut world);
    assert_eq!(disruptions_allowed(&world), 1);
}

#[test]
fn only_one_of_two_concurrent_evictions_can_use_the_budget() {
    let world = world(json!({"minAvailable": 2}));
    for pod in world.names::<Pod>() {
        let eviction = plan_request(&world, &eviction(&pod)).unwrap();
        let [transaction] = &eviction.transactions[..] else {
            panic!("the pod and the budget must be written in one transaction");
        };
        // The transaction requires an unchanged budget, so it fails if another eviction commits first.
        let compared_keys = transaction.compare.iter();
        let compared_keys: Vec<&str> = compared_keys.map(|compare| compare.key.as_str()).collect();
        assert!(compared_keys.contains(&BUDGET), "{compared_keys:?}");
    }
}

#[test]
fn evicting_a_pod_needs_budget_even_if_an_earlier_pod_of_that_name_was_evicted() {
    let mut world = world(json!({"minAvailable": 2}));
    let pods = world.names::<Pod>();
    // An earlier pod of this name was evicted (as in a StatefulSet), and the controller has not updated the budget
    // since then.
    use_up_budget(&mut world, &pods[0]);
    assert_eq!(evict(&mut world, &pods[0]).unwrap_err().code, 429);
}

#[test]
fn a_status_computed_before_an_eviction_is_rejected_after_the_eviction() {
    let mut world = world(json!({"minAvailable": 1}));
    let pods = world.names::<Pod>();
    let conditions = json!([{"type": "Ready", "status": "False"}]);
    world.merge(
        &format!("pods/default/{}", pods[2]),
        json!({"status": {"conditions": conditions}}),
    );
    let stale_outcome = DisruptionBudgets
        .reconcile(&world.cache, &key("b"), world.now, &mut world.entropy)
        .unwrap();
    evict(&mut world, &pods[0]).unwrap();
    let error = plan_request(&world, &stale_outcome.writes[0].request).unwrap_err();
    assert_eq!(error.code, 409, "{error}");
}

#[test]
fn the_maximum_timestamp_in_disrupted_pods_causes_no_panic() {
    let mut world = world(json!({"minAvailable": 2}));
    let pod = world.names::<Pod>().remove(0);
    let status = json!({"disruptedPods": {pod: "9999-12-30T21:59:59Z"}});
    world.merge(BUDGET, json!({ "status": status }));
    settle(&mut world);
    assert_eq!(disruptions_allowed(&world), 0);
}
