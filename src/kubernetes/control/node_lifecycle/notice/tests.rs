//! What happens to a node and its pods after a termination notice, which announces that the node's machine will soon be
//! stopped.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::{
    DRAIN_PERIOD_MAX, INCARNATION, TERMINATION_NOTICE, TerminationNotice,
};
use kagero_resource::cache::shutdown::{DRAINED, SHUTDOWN};
use serde_json::{Value, json};

use crate::world::{Reconcile, World, template};
use crate::{Controller, DisruptionBudgets, NodeLifecycle, ReplicaSets};

const CONTROLLERS: [&dyn Controller; 3] = [&DisruptionBudgets, &NodeLifecycle, &ReplicaSets];

/// A world with two ready nodes, and a ReplicaSet whose `replicas` pods run on the first node.
fn world(replicas: i32) -> World {
    let mut world = World::new();
    for node in ["n1", "n2"] {
        let meta = json!({"name": node, "annotations": {INCARNATION: format!("{node}-first")}});
        world.create("nodes", json!({"metadata": meta, "spec": {}}));
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": world.now});
        let status = json!({"status": {"conditions": [ready]}});
        world.merge(&format!("nodes//{node}"), status);
    }
    let spec = json!({
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template(&json!({"app": "web"}), "web:1"),
    });
    let set = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    world.create("replicasets.apps", set);
    world.settle(&CONTROLLERS);
    world.run_pods();
    world.settle(&CONTROLLERS);
    world
}

/// Gives the first node a termination notice whose deadline is in `seconds`.
fn add_notice(world: &mut World, seconds: u64) {
    let notice = TerminationNotice {
        incarnation: "n1-first".into(),
        since: world.now,
        deadline: world.now + Duration::from_secs(seconds),
    };
    let annotations = json!({TERMINATION_NOTICE: notice.encode()});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    world.settle(&CONTROLLERS);
}

fn withdraw_notice(world: &mut World) {
    let annotations = json!({TERMINATION_NOTICE: null});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    world.settle(&CONTROLLERS);
}

/// Keys of the first node's taints, and whether it is cordoned.
fn taints_and_cordon(world: &World) -> (Vec<String>, bool) {
    let spec = world.get("nodes//n1").unwrap()["spec"].clone();
    let taints = spec["taints"].as_array().cloned().unwrap_or_default();
    let key = |taint: &Value| taint["key"].as_str().unwrap().to_owned();
    (
        taints.iter().map(key).collect(),
        spec["unschedulable"] == true,
    )
}

/// The grace period with which the pod was deleted; `None` if the pod is not being deleted.
fn deletion_grace_period(world: &World, pod: &str) -> Option<i64> {
    let pod = world.get(&format!("pods/default/{pod}")).unwrap();
    pod["metadata"]["deletionGracePeriodSeconds"].as_i64()
}

#[test]
fn a_node_is_cordoned_and_tainted_until_its_notice_is_withdrawn() {
    let mut world = world(0);
    add_notice(&mut world, 30);
    let taint_keys = ["kagero.dev/evicting", "node.kubernetes.io/unschedulable"];
    assert_eq!(
        taints_and_cordon(&world),
        (taint_keys.map(str::to_owned).to_vec(), true)
    );
    let expected = "NodeEvicting The machine of node n1 will be terminated by 2026-01-01T00:00:30Z";
    assert!(
        world.events.contains(&expected.to_owned()),
        "{:?}",
        world.events
    );
    // If an operator removes the cordon, the controller does not cordon the node again.
    world.patch("nodes//n1", json!({"spec": {"unschedulable": null}}));
    world.settle(&CONTROLLERS);
    assert_eq!(
        taints_and_cordon(&world),
        (vec![taint_keys[0].to_owned()], false)
    );
    withdraw_notice(&mut world);
    assert_eq!(taints_and_cordon(&world), (vec![], false));
    let annotations = &world.get("nodes//n1").unwrap()["metadata"]["annotations"];
    assert_eq!(*annotations, json!({INCARNATION: "n1-first"}));
}

#[test]
fn a_notice_for_tomorrow_drains_tomorrow() {
    const DAY: Duration = Duration::from_hours(24);
    let mut world = world(1);
    let old_pods = world.names::<Pod>();
    add_notice(&mut world, DAY.as_secs());
    let node = ObjectKey::new("", "n1");
    let outcome = NodeLifecycle.reconcile(&world.cache, &node, world.now, &mut world.entropy);
    let wait = outcome.unwrap().requeue_after.unwrap();
    assert_eq!(wait + DRAIN_PERIOD_MAX, DAY);
    world.advance_clock(wait.saturating_sub(Duration::from_secs(1)));
    world.settle(&CONTROLLERS);
    assert_eq!(taints_and_cordon(&world), (vec![], false));
    assert_eq!(world.names::<Pod>(), old_pods);
    world.advance_clock(Duration::from_secs(1));
    world.settle(&CONTROLLERS);
    assert!(taints_and_cordon(&world).1, "the node should be cordoned");
    assert_eq!(world.names::<Pod>().len(), 2, "expected a replacement");
}

#[test]
fn a_postponed_termination_ends_the_drain_until_its_new_time() {
    let mut world = world(0);
    add_notice(&mut world, 30);
    add_notice(&mut world, 3_600);
    assert_eq!(taints_and_cordon(&world), (vec![], false));
    world.advance_clock(Duration::from_secs(3_590));
    world.settle(&CONTROLLERS);
    assert!(taints_and_cordon(&world).1, "the node should be cordoned");
}

#[test]
fn a_cordon_by_an_operator_stays_when_the_notice_is_withdrawn() {
    let mut world = world(0);
    world.patch("nodes//n1", json!({"spec": {"unschedulable": true}}));
    add_notice(&mut world, 30);
    withdraw_notice(&mut world);
    let unschedulable = "node.kubernetes.io/unschedulable".to_owned();
    assert_eq!(taints_and_cordon(&world), (vec![unschedulable], true));
}

/// An incarnation is one process of a node, from its start to its end.
#[test]
fn a_notice_does_not_apply_to_a_later_incarnation() {
    let mut world = world(0);
    add_notice(&mut world, 30);
    let annotations = json!({INCARNATION: "n1-second"});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    world.settle(&CONTROLLERS);
    assert_eq!(taints_and_cordon(&world), (vec![], false));
}

#[test]
fn a_pod_is_deleted_once_its_replacement_is_ready_and_must_end_before_the_deadline() {
    let mut world = world(2);
    let old_pods = world.names::<Pod>();
    add_notice(&mut world, 30);
    let all_pods = world.names::<Pod>();
    let new_pods: Vec<&String> = all_pods
        .iter()
        .filter(|name| !old_pods.contains(name))
        .collect();
    assert_eq!(new_pods.len(), 2, "each pod on n1 gets a replacement");
    let grace_periods = |world: &World| {
        let graces = old_pods
            .iter()
            .filter_map(|pod| deletion_grace_period(world, pod));
        graces.collect::<Vec<_>>()
    };
    assert_eq!(
        grace_periods(&world),
        Vec::<i64>::new(),
        "no pod should be deleted before a replacement is ready"
    );
    // Pods must end 2 s before the deadline. So a pod that is deleted after 3 s gets 30 - 2 - 3 = 25 s to end.
    world.advance_clock(Duration::from_secs(3));
    world.run_pod(new_pods[0], "n2");
    world.settle(&CONTROLLERS);
    assert_eq!(
        grace_periods(&world),
        [25],
        "one pod is deleted for each ready replacement"
    );
    world.run_pod(new_pods[1], "n2");
    world.settle(&CONTROLLERS);
    assert_eq!(grace_periods(&world), [25, 25]);
    world.remove_terminating_pods();
    world.settle(&CONTROLLERS);
    assert_eq!(world.names::<Pod>().len(), 2);
}

#[test]
fn pods_are_deleted_in_time_even_without_ready_replacements() {
    let mut world = world(1);
    let old_pods = world.names::<Pod>();
    let meta = json!({"name": "alone", "namespace": "default"});
    let spec =
        json!({"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 10});
    world.create("pods", json!({"metadata": meta, "spec": spec}));
    world.run_pod("alone", "n1");
    add_notice(&mut world, 30);
    let node = ObjectKey::new("", "n1");
    let requeue_after = |world: &mut World| {
        let outcome = NodeLifecycle.reconcile(&world.cache, &node, world.now, &mut world.entropy);
        outcome.unwrap().requeue_after
    };
    // Pods must end within 28 s. The ReplicaSet's pod is deleted after half of the notice. The pod `alone` is deleted
    // after 18 s, because its grace period is 10 s.
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(15)));
    world.advance_clock(Duration::from_secs(15));
    world.settle(&CONTROLLERS);
    assert_eq!(deletion_grace_period(&world, &old_pods[0]), Some(13));
    assert_eq!(deletion_grace_period(&world, "alone"), None);
    assert_eq!(requeue_after(&mut world), Some(Duration::from_secs(3)));
    world.advance_clock(Duration::from_secs(3));
    world.settle(&CONTROLLERS);
    assert_eq!(deletion_grace_period(&world, "alone"), Some(10));
}

fn shut_down(world: &mut World) {
    let annotations = json!({SHUTDOWN: world.now + Duration::from_secs(15)});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    add_notice(world, 15);
    world.advance_clock(Duration::from_secs(20));
    world.settle(&CONTROLLERS);
}

fn is_drained(world: &World) -> bool {
    world.get("nodes//n1").unwrap()["metadata"]["annotations"][DRAINED].is_string()
}

#[test]
fn a_shutdown_waits_for_the_replacement_and_shortens_no_grace_period() {
    let mut world = world(1);
    let old = world.names::<Pod>().remove(0);
    shut_down(&mut world);
    assert_eq!(
        (deletion_grace_period(&world, &old), is_drained(&world)),
        (None, false)
    );
    let new = world.names::<Pod>().into_iter().find(|name| *name != old);
    world.run_pod(&new.unwrap(), "n2");
    world.settle(&CONTROLLERS);
    assert_eq!(
        (deletion_grace_period(&world, &old), is_drained(&world)),
        (Some(30), true)
    );
}

#[test]
fn pods_that_cannot_move_stay_through_a_reboot_but_not_for_ever() {
    let mut world = world(1);
    let meta = json!({"name": "alone", "namespace": "default"});
    world.create(
        "pods",
        json!({"metadata": meta, "spec": {"containers": [{"name": "c", "image": "i"}]}}),
    );
    world.run_pod("alone", "n1");
    world.patch("nodes//n2", json!({"spec": {"unschedulable": true}}));
    world.settle(&CONTROLLERS);
    let pods = world.names::<Pod>();
    shut_down(&mut world);
    assert!(is_drained(&world));
    let silent = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": world.now});
    world.merge("nodes//n1", json!({"status": {"conditions": [silent]}}));
    world.advance_clock(Duration::from_mins(10));
    // The next process registers before it is ready.
    withdraw_notice(&mut world);
    assert_eq!(world.names::<Pod>(), pods);
    world.advance_clock(Duration::from_mins(10));
    world.settle(&[&NodeLifecycle]);
    assert!(world.pods().is_empty());
}

#[test]
fn a_clouds_notice_during_a_shutdown_shortens_the_grace_period() {
    let mut world = world(1);
    let old = world.names::<Pod>().remove(0);
    shut_down(&mut world);
    add_notice(&mut world, 2);
    assert_eq!(deletion_grace_period(&world, &old), Some(1));
}

/// Runs an operator's pod with a long grace period, as a database has.
fn run_database(world: &mut World, name: &str, node: &str, role: &str) {
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "db", "controller": true});
    let meta = json!({"name": name, "namespace": "default", "labels": {"role": role}, "ownerReferences": [owner]});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 1_800});
    world.create("pods", json!({"metadata": meta, "spec": spec}));
    world.run_pod(name, node);
}

fn add_budget(world: &mut World, name: &str, labels: Value, min_available: i32) {
    let spec = json!({"minAvailable": min_available, "selector": {"matchLabels": labels}});
    let budget = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
    world.create("poddisruptionbudgets.policy", budget);
    world.settle(&CONTROLLERS);
}

fn pass(world: &mut World, seconds: u64) {
    world.advance_clock(Duration::from_secs(seconds));
    world.settle(&CONTROLLERS);
}

#[test]
fn two_pods_of_one_budget_take_turns() {
    let mut world = world(0);
    for (name, node) in [("a", "n1"), ("b", "n1"), ("c", "n2")] {
        run_database(&mut world, name, node, "member");
    }
    add_budget(&mut world, "members", json!({"role": "member"}), 2);
    add_notice(&mut world, 120);
    let graces = |world: &World| ["a", "b"].map(|pod| deletion_grace_period(world, pod));
    assert_eq!(graces(&world), [Some(118), None]);
    pass(&mut world, 10);
    assert_eq!(graces(&world), [Some(118), None]);
    run_database(&mut world, "d", "n2", "member");
    pass(&mut world, 0);
    assert_eq!(graces(&world), [Some(118), Some(108)]);
}

#[test]
fn a_budget_holds_for_half_of_the_newest_notice_and_a_withdrawal_spares_the_pod() {
    let mut world = world(0);
    run_database(&mut world, "db", "n1", "primary");
    add_budget(&mut world, "primary", json!({"role": "primary"}), 1);
    add_notice(&mut world, 120);
    pass(&mut world, 59);
    withdraw_notice(&mut world);
    pass(&mut world, 600);
    add_notice(&mut world, 120);
    add_notice(&mut world, 40);
    pass(&mut world, 19);
    assert_eq!(deletion_grace_period(&world, "db"), None);
    pass(&mut world, 1);
    assert_eq!(deletion_grace_period(&world, "db"), Some(18));
}

#[test]
fn a_pod_with_two_budgets_is_held_as_the_eviction_api_holds_it() {
    let mut world = world(0);
    run_database(&mut world, "db", "n1", "primary");
    for name in ["one", "two"] {
        add_budget(&mut world, name, json!({"role": "primary"}), 0);
    }
    add_notice(&mut world, 30);
    assert_eq!(deletion_grace_period(&world, "db"), None);
    pass(&mut world, 15);
    assert_eq!(deletion_grace_period(&world, "db"), Some(13));
}

#[test]
fn a_replaced_pod_waits_for_its_budget() {
    let mut world = world(1);
    let old = world.names::<Pod>().remove(0);
    let label = |role| json!({"metadata": {"labels": {"role": role}}});
    world.patch(&format!("pods/default/{old}"), label("primary"));
    add_budget(&mut world, "primary", json!({"role": "primary"}), 1);
    add_notice(&mut world, 120);
    let new = world
        .names::<Pod>()
        .into_iter()
        .find(|name| *name != old)
        .unwrap();
    world.run_pod(&new, "n2");
    pass(&mut world, 8);
    assert_eq!(deletion_grace_period(&world, &old), None);
    world.patch(&format!("pods/default/{new}"), label("primary"));
    pass(&mut world, 0);
    assert_eq!(deletion_grace_period(&world, &old), Some(30));
}

#[test]
fn a_budget_delays_the_stop_of_a_pod_that_stays_through_a_shutdown() {
    let mut world = world(0);
    world.patch("nodes//n2", json!({"spec": {"unschedulable": true}}));
    run_database(&mut world, "db", "n1", "primary");
    add_budget(&mut world, "primary", json!({"role": "primary"}), 1);
    let annotations = json!({SHUTDOWN: world.now + Duration::from_secs(16)});
    world.patch(
        "nodes//n1",
        json!({"metadata": {"annotations": annotations}}),
    );
    add_notice(&mut world, 16);
    pass(&mut world, 7);
    assert!(!is_drained(&world));
    pass(&mut world, 1);
    assert!(is_drained(&world));
    assert_eq!(deletion_grace_period(&world, "db"), None);
}

#[test]
fn a_budget_does_not_hold_a_pod_that_its_node_has_halted() {
    let mut world = world(0);
    run_database(&mut world, "db", "n1", "primary");
    add_budget(&mut world, "primary", json!({"role": "primary"}), 1);
    add_notice(&mut world, 30);
    pass(&mut world, 7);
    assert_eq!(deletion_grace_period(&world, "db"), None);
    let status = json!({"conditions": [{"type": "Ready", "status": "False"}]});
    world.merge("pods/default/db", json!({ "status": status }));
    pass(&mut world, 0);
    assert_eq!(deletion_grace_period(&world, "db"), Some(21));
}

#[test]
fn a_pod_that_nothing_can_replace_runs_on_although_its_budget_lets_it_go() {
    for tie in [
        json!({"metadata": {"ownerReferences": null}}),
        json!({"spec": {"nodeSelector": {"disk": "only-on-n1"}}}),
    ] {
        let mut world = world(0);
        run_database(&mut world, "db", "n1", "primary");
        world.merge("pods/default/db", tie);
        add_budget(&mut world, "primary", json!({"role": "primary"}), 0);
        add_notice(&mut world, 120);
        pass(&mut world, 59);
        assert_eq!(deletion_grace_period(&world, "db"), None);
        pass(&mut world, 1);
        assert_eq!(deletion_grace_period(&world, "db"), Some(58));
    }
}
