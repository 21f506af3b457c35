//! Tests of the Deployment controller, which runs together with the ReplicaSet controller.

use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::pods::{is_active, is_bound, is_ready, node_name};
use kagero_resource::cache::spreading::{Move, MovePhase};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::Deployments;
use crate::trial::TRIAL_END;
use crate::world::{Reconcile, World, key, template};
use crate::{Controller, ReplicaSets};

const CONTROLLERS: [&dyn Controller; 2] = [&Deployments, &ReplicaSets];
const DEPLOYMENT: &str = "deployments.apps/default/web";

/// A simulated cluster with the Deployment `web`. `spec` overrides parts of the Deployment's spec.
fn world(spec: &Value) -> World {
    let mut world = World::new();
    let mut object = json!({
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "replicas": 4,
            "selector": {"matchLabels": {"app": "web"}},
            "template": template(&json!({"app": "web"}), "web:1"),
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
            "progressDeadlineSeconds": 600,
        },
    });
    json_patch::merge(&mut object["spec"], spec);
    world.create("deployments.apps", object);
    world
}

/// Lets pods start and end, and controllers act, until nothing changes.
fn settle_all(world: &mut World) {
    for _ in 0..50 {
        world.settle(&CONTROLLERS);
        let before = world.cache.revision();
        world.run_pods();
        world.remove_terminating_pods();
        if world.cache.revision() == before {
            return;
        }
        world.advance_clock(TRIAL_END);
    }
    panic!("the world does not settle");
}

fn set_image(world: &mut World, image: &str) {
    let template = template(&json!({"app": "web"}), image);
    world.patch(DEPLOYMENT, json!({"spec": {"template": template}}));
}

/// The image and the replica count of every ReplicaSet, e.g. `web:1 4`, sorted by image.
fn replica_set_sizes(world: &World) -> Vec<String> {
    let sets = world.cache.list::<ReplicaSet>();
    let mut replica_set_sizes: Vec<_> = sets
        .map(|(_, set)| {
            let spec = set.spec.as_ref().unwrap();
            let pod = spec.template.as_ref().unwrap().spec.as_ref().unwrap();
            let image = pod.containers[0].image.as_deref().unwrap();
            format!("{image} {}", spec.replicas.unwrap())
        })
        .collect();
    replica_set_sizes.sort();
    replica_set_sizes
}

/// The status and the reason of one of the Deployment's conditions.
fn condition(world: &World, kind: &str) -> (String, String) {
    let status = world.get(DEPLOYMENT).unwrap()["status"].clone();
    let conditions = status["conditions"].as_array().unwrap();
    let found = conditions.iter().find(|c| c["type"] == kind).unwrap();
    let text = |name: &str| found[name].as_str().unwrap().to_owned();
    (text("status"), text("reason"))
}

fn revision(world: &World) -> Value {
    world.get(DEPLOYMENT).unwrap()["metadata"]["annotations"]["deployment.kubernetes.io/revision"]
        .clone()
}

#[test]
fn a_deployment_gets_its_pods_whatever_the_length_of_its_name() {
    for length in [1, 52, 53, 62, 63, 64, 120, 242, 243, 253] {
        let mut world = World::new();
        let name = "d".repeat(length);
        let object = json!({
            "metadata": {"name": name, "namespace": "default"},
            "spec": {
                "replicas": 3,
                "selector": {"matchLabels": {"app": "web"}},
                "template": template(&json!({"app": "web"}), "web:1"),
            },
        });
        world.create("deployments.apps", object);
        settle_all(&mut world);
        let pods = world.names::<Pod>();
        assert_eq!(pods.len(), 3, "{length}");
        assert!(pods.iter().all(|pod| pod.len() <= 63), "{pods:?}");
        let deployment = world.get(&format!("deployments.apps/default/{name}"));
        assert_eq!(deployment.unwrap()["status"]["readyReplicas"], 3);
    }
}

#[test]
fn the_first_roll_out_creates_one_replica_set_and_completes() {
    let mut world = world(&json!({}));
    world.settle(&CONTROLLERS);
    assert_eq!(
        condition(&world, "Available").1,
        "MinimumReplicasUnavailable"
    );
    assert_eq!(condition(&world, "Progressing").1, "ReplicaSetUpdated");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 4"]);
    assert_eq!(revision(&world), "1");
    let status = world.get(DEPLOYMENT).unwrap()["status"].clone();
    assert_eq!(status["replicas"], 4);
    assert_eq!(status["updatedReplicas"], 4);
    assert_eq!(status["terminatingReplicas"], 0);
    assert_eq!(status["availableReplicas"], 4);
    assert_eq!(status["unavailableReplicas"], Value::Null);
    assert_eq!(status["observedGeneration"], 1);
    assert_eq!(
        condition(&world, "Available"),
        ("True".into(), "MinimumReplicasAvailable".into())
    );
    assert_eq!(
        condition(&world, "Progressing"),
        ("True".into(), "NewReplicaSetAvailable".into())
    );
    let set = world.names::<ReplicaSet>().remove(0);
    assert_eq!(
        world.events[0],
        format!("ScalingReplicaSet Scaled up replica set {set} from 0 to 4")
    );
    let set = world
        .get(&format!("replicasets.apps/default/{set}"))
        .unwrap();
    let hash = &set["metadata"]["labels"]["pod-template-hash"];
    assert_eq!(
        set["metadata"]["name"],
        format!("web-{}", hash.as_str().unwrap())
    );
    assert_eq!(
        &set["spec"]["selector"]["matchLabels"]["pod-template-hash"],
        hash
    );
    assert_eq!(
        set["metadata"]["annotations"]["deployment.kubernetes.io/desired-replicas"],
        "4"
    );
    assert_eq!(
        set["metadata"]["annotations"]["deployment.kubernetes.io/max-replicas"],
        "5"
    );
}

#[test]
fn a_new_template_gets_a_new_replica_set_and_a_rollback_reuses_the_old_one() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "web:2");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 4"]);
    assert_eq!(revision(&world), "2");
    set_image(&mut world, "web:1");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 4", "web:2 0"]);
    assert_eq!(revision(&world), "3");
    let sets = world.cache.list::<ReplicaSet>();
    let histories: Vec<_> = sets
        .filter_map(|(_, set)| {
            let annotations = set.metadata.annotations.as_ref()?;
            annotations
                .get("deployment.kubernetes.io/revision-history")
                .cloned()
        })
        .collect();
    assert_eq!(histories, ["1"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}

#[test]
fn a_roll_out_whose_pods_never_become_ready_stalls_and_times_out() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    world.settle(&CONTROLLERS);
    world.remove_terminating_pods();
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 2", "web:1 3"]);
    let outcome = Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    assert_eq!(
        outcome.unwrap().requeue_after,
        Some(Duration::from_secs(601))
    );
    world.advance_clock(Duration::from_secs(601));
    world.settle(&CONTROLLERS);
    assert_eq!(
        condition(&world, "Progressing"),
        ("False".into(), "ProgressDeadlineExceeded".into())
    );
    assert_eq!(condition(&world, "Available").0, "True");
    set_image(&mut world, "web:1");
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["broken 0", "web:1 4"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}

/// Lets each pod with the image be ready for three seconds, and then crash.
fn start_and_crash(world: &mut World, image: &str) {
    let mut pods = world.pods();
    pods.retain(|(_, pod)| json!(pod.spec)["containers"][0]["image"] == image);
    for (key, _) in &pods {
        world.run_pod(&key.name, "n1");
    }
    world.settle(&CONTROLLERS);
    world.advance_clock(Duration::from_secs(3));
    world.settle(&CONTROLLERS);
    for (key, _) in &pods {
        let conditions = json!([{"type": "Ready", "status": "False"}]);
        world.merge(
            &format!("pods/{key}"),
            json!({"status": {"conditions": conditions}}),
        );
    }
    world.settle(&CONTROLLERS);
}

#[test]
fn a_crash_loop_replaces_no_pod_and_times_out() {
    let mut world = world(&json!({"replicas": 1}));
    settle_all(&mut world);
    set_image(&mut world, "crash:1");
    world.settle(&CONTROLLERS);
    for _ in 0..4 {
        start_and_crash(&mut world, "crash:1");
        world.advance_clock(Duration::from_secs(200));
    }
    assert_eq!(replica_set_sizes(&world), ["crash:1 1", "web:1 1"]);
    assert_eq!(
        condition(&world, "Progressing").1,
        "ProgressDeadlineExceeded"
    );
    world.patch(DEPLOYMENT, json!({"spec": {"paused": true}}));
    start_and_crash(&mut world, "crash:1");
    assert_eq!(replica_set_sizes(&world), ["crash:1 1", "web:1 1"]);
    // The next version arrives just when the crashing one is ready.
    for (key, pod) in world.pods().iter().filter(|(_, pod)| !is_ready(pod)) {
        world.run_pod(&key.name, node_name(pod).unwrap());
    }
    world.patch(DEPLOYMENT, json!({"spec": {"paused": false}}));
    set_image(&mut world, "crash:2");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world).last().unwrap(), "web:1 1");
}

#[test]
fn only_a_roll_out_waits_for_a_trial() {
    let mut world = world(&json!({"replicas": 1}));
    let start = |world: &mut World| {
        world.settle(&CONTROLLERS);
        world.run_pods();
        world.settle(&CONTROLLERS);
        let outcome =
            Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
        let available = world.get(DEPLOYMENT).unwrap()["status"]["availableReplicas"].clone();
        (available, outcome.unwrap().requeue_after)
    };
    assert_eq!(start(&mut world), (json!(1), None));
    set_image(&mut world, "web:2");
    assert_eq!(start(&mut world), (json!(2), Some(TRIAL_END)));
    world.advance_clock(TRIAL_END);
    assert_eq!(start(&mut world), (json!(1), None));
}

#[test]
fn a_move_whose_new_pod_never_starts_leaves_its_surge_to_a_roll_out() {
    let mut world = world(&json!({"replicas": 2}));
    settle_all(&mut world);
    let (key, pod) = world.pods().remove(0);
    let mark = Move {
        uid: pod.metadata.uid.clone().unwrap(),
        since: world.now,
        phase: MovePhase::Running,
    };
    world.patch(&format!("pods/default/{}", key.name), mark.patch());
    world.settle(&CONTROLLERS);
    assert_eq!(world.pods().len(), 3);
    set_image(&mut world, "web:2");
    // The change of a Deployment does not wake its ReplicaSets.
    world.settle(&[&Deployments]);
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["web:1 2", "web:2 1"]);
}

/// Conformance: `deployment-recreate`.
#[test]
fn recreate_starts_new_pods_after_the_last_old_pod_is_gone() {
    let mut world = world(&json!({"strategy": {"type": "Recreate", "rollingUpdate": null}}));
    settle_all(&mut world);
    set_image(&mut world, "web:2");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["web:1 0"]);
    assert_eq!(
        world.pods().len(),
        4,
        "the old pods should still be terminating"
    );
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 4"]);
}

#[test]
fn scaling_changes_the_only_replica_set_at_once() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 10}}));
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["web:1 10"]);
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 0}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0"]);
    assert_eq!(condition(&world, "Available").0, "True");
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 2}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 2"]);
}

/// Conformance: `deployment-proportional`.
#[test]
fn scaling_during_a_roll_out_keeps_the_ratio_of_the_replica_sets() {
    let bounds = json!({"maxSurge": 3, "maxUnavailable": 2});
    let mut world = world(&json!({"replicas": 10, "strategy": {"rollingUpdate": bounds}}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    for _ in 0..5 {
        world.settle(&CONTROLLERS);
        world.remove_terminating_pods();
    }
    assert_eq!(replica_set_sizes(&world), ["broken 5", "web:1 8"]);
    // This is the example "Proportional scaling" from Kubernetes' documentation. Scaling from 10 to 15 replicas grows
    // the ReplicaSets from 8 to 11 and from 5 to 7.
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 15}}));
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 7", "web:1 11"]);
}

#[test]
fn a_paused_deployment_scales_but_does_not_roll() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    world.patch(DEPLOYMENT, json!({"spec": {"paused": true}}));
    set_image(&mut world, "web:2");
    world.patch(DEPLOYMENT, json!({"spec": {"replicas": 5}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 5"]);
    assert_eq!(
        condition(&world, "Progressing"),
        ("Unknown".into(), "DeploymentPaused".into())
    );
    world.patch(DEPLOYMENT, json!({"spec": {"paused": false}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 5"]);
    assert_eq!(condition(&world, "Progressing").1, "NewReplicaSetAvailable");
}

/// Conformance: `deployment-history-limit`.
#[test]
fn old_replica_sets_beyond_the_history_limit_are_deleted() {
    let mut world = world(&json!({"revisionHistoryLimit": 2}));
    for image in ["web:1", "web:2", "web:3", "web:4", "web:5"] {
        set_image(&mut world, image);
        settle_all(&mut world);
    }
    assert_eq!(replica_set_sizes(&world), ["web:3 0", "web:4 0", "web:5 4"]);
    world.patch(DEPLOYMENT, json!({"spec": {"revisionHistoryLimit": 0}}));
    settle_all(&mut world);
    assert_eq!(replica_set_sizes(&world), ["web:5 4"]);
}

/// A settled cluster that began with the Deployment and with a matching ReplicaSet `stray` that had no owner.
fn world_with_orphan(image: &str) -> World {
    let mut world = world(&json!({}));
    let set = json!({
        "metadata": {"name": "stray", "namespace": "default", "labels": {"app": "web"}},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template(&json!({"app": "web"}), image)},
    });
    world.create("replicasets.apps", set);
    settle_all(&mut world);
    world
}

#[test]
fn matching_replica_sets_are_adopted() {
    let world = world_with_orphan("web:1");
    assert_eq!(world.names::<ReplicaSet>(), ["stray"]);
    assert_eq!(replica_set_sizes(&world), ["web:1 4"]);
}

/// A Deployment adopts a ReplicaSet that has a different template, and replaces the pods of that ReplicaSet.
///
/// Conformance: `deployment-rolling`.
#[test]
fn a_deployment_adopts_a_replica_set_and_replaces_its_pods() {
    let world = world_with_orphan("web:0");
    let stray = world.get("replicasets.apps/default/stray").unwrap();
    assert_eq!(
        stray["metadata"]["ownerReferences"][0]["kind"],
        "Deployment"
    );
    assert_eq!(replica_set_sizes(&world), ["web:0 0", "web:1 4"]);
    assert!(world.pods().iter().all(|(_, pod)| is_ready(pod)));
}

/// Conformance: `deployment-rollover`.
#[test]
fn a_new_template_during_a_roll_out_replaces_both_earlier_templates() {
    let mut world = world(&json!({}));
    settle_all(&mut world);
    set_image(&mut world, "broken");
    world.settle(&CONTROLLERS);
    assert_eq!(replica_set_sizes(&world), ["broken 2", "web:1 3"]);
    set_image(&mut world, "web:2");
    settle_all(&mut world);
    assert_eq!(
        replica_set_sizes(&world),
        ["broken 0", "web:1 0", "web:2 4"]
    );
}

/// Conformance: `deployment-lifecycle`.
#[test]
fn the_status_follows_each_change_of_a_deployment() {
    let mut world = world(&json!({}));
    let ready = |world: &World| world.get(DEPLOYMENT).unwrap()["status"]["readyReplicas"].clone();
    settle_all(&mut world);
    assert_eq!(ready(&world), 4);
    set_image(&mut world, "web:2");
    world.patch(
        DEPLOYMENT,
        json!({"spec": {"replicas": 2}, "metadata": {"labels": {"a": "b"}}}),
    );
    settle_all(&mut world);
    assert_eq!(ready(&world), 2);
    assert_eq!(replica_set_sizes(&world), ["web:1 0", "web:2 2"]);
    // A wrong status, which another client has written, is corrected.
    world.merge(DEPLOYMENT, json!({"status": {"readyReplicas": 9}}));
    settle_all(&mut world);
    assert_eq!(ready(&world), 2);
    world.delete(DEPLOYMENT, "Background");
    assert!(world.get(DEPLOYMENT).is_none());
}

#[test]
fn max_surge_and_max_unavailable_are_rounded_as_in_kubernetes() {
    // Each row: replicas, maxSurge, maxUnavailable, and the expected (surge, unavailable) as numbers of pods.
    let table = [
        (10, json!("25%"), json!("25%"), (3, 2)),
        (1, json!("25%"), json!("25%"), (1, 0)),
        (3, json!(0), json!("10%"), (0, 1)),
        (3, json!(5), json!(7), (5, 3)),
        (0, json!("25%"), json!("25%"), (0, 0)),
    ];
    for (replicas, surge, unavailable, expected) in table {
        let spec = json!({
            "selector": {}, "template": {},
            "strategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}},
        });
        let spec = serde_json::from_value(spec.clone()).unwrap();
        assert_eq!(
            super::max_surge_and_unavailable(&spec, replicas),
            expected,
            "{replicas} {surge} {unavailable}"
        );
    }
}

/// One step of a random test: a controller reconciles, a pod starts or ends, or the image changes. The number in a
/// variant selects the ReplicaSet, the pod or the image's version.
#[derive(Clone, Debug)]
enum Action {
    Deployment,
    ReplicaSet(usize),
    PodStarts(usize),
    PodEnds(usize),
    SetImage(u8),
    TrialsEnd,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        6 => Just(Action::Deployment),
        6 => (0_usize..8).prop_map(Action::ReplicaSet),
        6 => (0_usize..32).prop_map(Action::PodStarts),
        4 => (0_usize..32).prop_map(Action::PodEnds),
        4 => Just(Action::TrialsEnd),
        1 => (0_u8..3).prop_map(Action::SetImage),
    ]
}

fn apply_action(world: &mut World, action: &Action) {
    match action {
        Action::Deployment => {
            world.reconcile(&Deployments, &key("web"));
        }
        Action::ReplicaSet(index) => {
            let names = world.names::<ReplicaSet>();
            if let Some(name) = names.get(index % names.len().max(1)) {
                world.reconcile(&ReplicaSets, &key(name));
            }
        }
        Action::PodStarts(index) => {
            let pods = world.pods();
            let mut unbound = pods.iter().filter(|(_, pod)| !is_bound(pod));
            if let Some((key, _)) = unbound.nth(index % pods.len().max(1)) {
                world.run_pod(&key.name, "n1");
            }
        }
        Action::PodEnds(index) => {
            let pods = world.pods();
            let is_terminating = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
            let mut terminating = pods.iter().filter(|(_, pod)| is_terminating(pod));
            if let Some((key, _)) = terminating.nth(index % pods.len().max(1)) {
                world.remove(&format!("pods/default/{}", key.name));
            }
        }
        Action::TrialsEnd => world.advance_clock(TRIAL_END),
        Action::SetImage(version) => set_image(world, &format!("web:{version}")),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// The limits hold for any order of actions, even if one controller sees the other controller's writes late.
    #[test]
    fn a_rolling_update_respects_max_surge_and_max_unavailable(
        replicas in 1_usize..8,
        surge in 0_usize..4,
        unavailable in 0_usize..4,
        actions in proptest::collection::vec(action(), 1..150),
    ) {
        assert_within_bounds(replicas, surge, unavailable, &actions);
    }
}

/// Checks that there are never more than `replicas + surge` pods, that at least `replicas - unavailable` pods are
/// always available, and that the roll-out ends.
fn assert_within_bounds(replicas: usize, surge: usize, unavailable: usize, actions: &[Action]) {
    // Validation rejects a spec in which `maxSurge` and `maxUnavailable` are both 0.
    let unavailable = unavailable.max(usize::from(surge == 0));
    let bounds = json!({"maxSurge": surge, "maxUnavailable": unavailable});
    let mut world = world(&json!({"replicas": replicas, "strategy": {"rollingUpdate": bounds}}));
    settle_all(&mut world);
    for (index, action) in actions.iter().enumerate() {
        apply_action(&mut world, action);
        let pods = world.pods();
        let active = pods.iter().filter(|(_, pod)| is_active(pod)).count();
        let serving = pods
            .iter()
            .filter(|(_, pod)| is_active(pod) && is_ready(pod))
            .count();
        assert!(
            active <= replicas + surge,
            "too many pods ({active}) after action {index} of {actions:?}"
        );
        assert!(
            serving + unavailable >= replicas,
            "too few ready pods ({serving}) after action {index} of {actions:?}"
        );
    }
    world.advance_clock(TRIAL_END);
    settle_all(&mut world);
    let mut replica_set_sizes = replica_set_sizes(&world);
    replica_set_sizes.retain(|size| !size.ends_with(" 0"));
    assert_eq!(replica_set_sizes.len(), 1, "{replica_set_sizes:?}");
    assert_eq!(world.pods().len(), replicas);
}

/// Regression test. A ReplicaSet created a pod, and was scaled to 0 before its status counted the pod. The Deployment
/// then scaled up the next ReplicaSet too early.
#[test]
fn a_new_pod_counts_towards_the_surge_before_a_status_shows_it() {
    use Action::{Deployment, ReplicaSet, SetImage};
    let actions = [
        SetImage(0),
        Deployment,
        Deployment,
        ReplicaSet(1),
        ReplicaSet(5),
        SetImage(2),
        Deployment,
        ReplicaSet(2),
        SetImage(0),
        Deployment,
        Deployment,
        Deployment,
        ReplicaSet(0),
    ];
    let (replicas, surge, unavailable) = (1, 0, 0);
    assert_within_bounds(replicas, surge, unavailable, &actions);
}

/// No pod ever becomes ready, so no roll-out completes.
#[test]
fn the_number_of_revisions_is_limited_even_if_no_roll_out_completes() {
    let mut world = world(&json!({"revisionHistoryLimit": 2}));
    world.settle(&CONTROLLERS);
    for n in 2..40 {
        set_image(&mut world, &format!("web:{n}"));
        world.settle(&CONTROLLERS);
        world.remove_terminating_pods();
        world.settle(&CONTROLLERS);
    }
    let replica_set_sizes = replica_set_sizes(&world);
    // During a roll-out, the default limit of ten old ReplicaSets applies, instead of the lower limit in the spec.
    assert!(
        (2..=12).contains(&replica_set_sizes.len()),
        "{replica_set_sizes:?}"
    );
}

/// Validation rejects this selector, so the Deployment can only come from a snapshot of an earlier Kagero version.
#[test]
fn no_replica_set_is_created_for_a_selector_with_the_hash_label() {
    let mut world = world(&json!({"paused": true, "replicas": 0}));
    let labels = json!({"app": "web", "pod-template-hash": "x"});
    let spec = json!({
        "paused": null,
        "selector": {"matchLabels": labels},
        "template": template(&labels, "web:1"),
    });
    world.merge(DEPLOYMENT, json!({ "spec": spec }));
    let result = Deployments.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("pod-template-hash")
    );
}

#[test]
fn extreme_counts_that_a_client_wrote_do_not_overflow() {
    for count in [i32::MIN, i32::MAX] {
        let mut world = world(&json!({}));
        world.settle(&CONTROLLERS);
        let name = world.names::<ReplicaSet>().remove(0);
        let annotations = json!({"deployment.kubernetes.io/revision": i64::MAX.to_string()});
        let status = json!({"replicas": count, "availableReplicas": count, "readyReplicas": count});
        let patch = json!({"metadata": {"annotations": annotations}, "status": status});
        world.merge(&format!("replicasets.apps/default/{name}"), patch);
        let opposite_extreme = !count;
        let status = json!({"replicas": count, "updatedReplicas": opposite_extreme});
        world.merge(DEPLOYMENT, json!({ "status": status }));
        world.reconcile(&Deployments, &key("web"));
        set_image(&mut world, "web:2");
        for _ in 0..3 {
            world.reconcile(&Deployments, &key("web"));
        }
        assert_eq!(world.names::<ReplicaSet>().len(), 2);
    }
}
