//! `maxSurge` and `maxUnavailable` hold in any order of events.

use kagero_resource::cache::pods::{is_active, is_bound};
use kagero_resource::cache::spreading::{Move, MovePhase};
use proptest::prelude::*;

use super::*;
use crate::deployment::max_surge_and_unavailable;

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
            max_surge_and_unavailable(&spec, replicas),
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
