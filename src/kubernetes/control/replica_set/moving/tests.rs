//! A pod of a ReplicaSet with two pods on `n1` gets a move. The test plays the scheduler and the nodes.

use serde_json::{Value, json};

use super::*;
use crate::world::{Reconcile, World, key, template};
use crate::{Controller, DisruptionBudgets, ReplicaSets};

const SET: &str = "replicasets.apps/default/web";

struct Scene {
    world: World,
    /// The pods at the start. The first has the move.
    first_pods: Vec<String>,
}

impl Scene {
    fn new() -> Self {
        let (mut world, labels) = (World::new(), json!({"app": "web"}));
        let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template(&labels, "web:1")});
        let meta = json!({"name": "web", "namespace": "default"});
        world.create("replicasets.apps", json!({"metadata": meta, "spec": spec}));
        world.settle(&[&ReplicaSets]);
        world.run_pods();
        let first_pods = world.names::<Pod>();
        let pod = world.cache.get::<Pod>(&key(&first_pods[0])).unwrap();
        let mark = Move {
            uid: pod.metadata.uid.clone().unwrap(),
            since: world.now,
            phase: MovePhase::Running,
        };
        world.submit(&WRITER.patch::<Pod>(&key(&first_pods[0]), mark.patch()));
        Self { world, first_pods }
    }

    /// Returns the active pods after so many seconds.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.world.advance_clock(Duration::from_secs(seconds));
        self.world.settle(&[&DisruptionBudgets, &ReplicaSets]);
        let pods = self.world.pods().into_iter();
        pods.filter(|(_, pod)| is_active(pod))
            .map(|(key, _)| key.name)
            .collect()
    }

    fn replacement(&mut self) -> String {
        let mut pods = self.after(0);
        pods.retain(|pod| !self.first_pods.contains(pod));
        assert_eq!(pods.len(), 1, "one pod at a time");
        pods.remove(0)
    }

    fn run_replacement_on(&mut self, node: &str) {
        let new = self.replacement();
        self.world.run_pod(&new, node);
    }

    fn add_budget(&mut self, min_available: i32) {
        let spec =
            json!({"minAvailable": min_available, "selector": {"matchLabels": {"app": "web"}}});
        let budget = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": spec});
        self.world.create("poddisruptionbudgets.policy", budget);
    }

    fn set_replacement_status(&mut self, status: Value) {
        let path = format!("pods/default/{}", self.replacement());
        self.world.merge(&path, json!({ "status": status }));
    }

    fn phase(&self) -> Option<MovePhase> {
        let pod = self.world.cache.get::<Pod>(&key(&self.first_pods[0]))?;
        Move::of(pod).map(|mark| mark.phase)
    }

    #[track_caller]
    fn expect_failure(&mut self, seconds: u64, why: &str) {
        assert_eq!(self.after(seconds), self.first_pods);
        assert_eq!(self.phase(), Some(MovePhase::Failed));
        let events = &self.world.events;
        assert!(events.iter().any(|it| it.ends_with(why)), "{events:?}");
        assert_eq!(self.after(86_400), self.first_pods);
    }
}

#[test]
fn the_old_pod_goes_only_after_the_new_one_has_proved_itself_elsewhere() {
    for has_budget in [false, true] {
        let mut scene = Scene::new();
        if has_budget {
            scene.add_budget(2);
        }
        assert_eq!(scene.after(0).len(), 3);
        assert_eq!(scene.after(60).len(), 3);
        scene.run_replacement_on("n2");
        assert_eq!(scene.after(5).len(), 3);
        let pods = scene.after(1);
        assert_eq!(pods.len(), 2);
        assert!(!pods.contains(&scene.first_pods[0]));
        assert!(pods.contains(&scene.first_pods[1]));
    }
}

#[test]
fn a_move_that_cannot_succeed_leaves_the_old_pods_and_is_not_repeated() {
    let mut scene = Scene::new();
    scene.run_replacement_on("n1");
    scene.expect_failure(0, "got no emptier machine");

    let mut scene = Scene::new();
    scene.replacement();
    scene.expect_failure(600, "did not get ready");

    let mut scene = Scene::new();
    scene.set_replacement_status(json!({"phase": "Failed"}));
    scene.expect_failure(0, "has ended");

    let mut scene = Scene::new();
    let no_room = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
    scene.set_replacement_status(json!({"conditions": [no_room]}));
    scene.expect_failure(0, "has room for its replacement");

    let mut scene = Scene::new();
    scene.add_budget(3);
    scene.run_replacement_on("n2");
    assert_eq!(scene.after(60).len(), 3);
    scene.expect_failure(600, "budget holds it");

    let mut scene = Scene::new();
    let quota = json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate"});
    scene
        .world
        .merge(SET, json!({"status": {"conditions": [quota]}}));
    scene.expect_failure(0, "cannot be created");
    assert!(scene.world.get(SET).unwrap()["status"]["conditions"].is_null());
}

#[test]
fn a_move_gives_way_to_the_workloads_owner() {
    let mut scene = Scene::new();
    scene.run_replacement_on("n2");
    let opt_out = json!({"metadata": {"annotations": {"kagero.dev/spread": "false"}}});
    scene.world.patch(SET, opt_out);
    assert_eq!(scene.after(60), scene.first_pods);
    assert_eq!(scene.phase(), None);

    for replicas in [0, 1, 3, 5] {
        let mut scene = Scene::new();
        scene.replacement();
        scene
            .world
            .patch(SET, json!({"spec": {"replicas": replicas}}));
        assert_eq!(scene.after(0).len(), replicas);
        assert_eq!(scene.phase(), None);
    }
}

#[test]
fn scaling_does_not_wait_until_the_end_of_a_move_is_written() {
    for replicas in [0, 1, 3, 5] {
        let mut scene = Scene::new();
        scene.replacement();
        let world = &mut scene.world;
        world.patch(SET, json!({"spec": {"replicas": replicas}}));
        for _ in 0..3 {
            let outcome =
                ReplicaSets.reconcile(&world.cache, &key("web"), world.now, &mut world.entropy);
            let mut outcome = outcome.unwrap();
            outcome.writes.retain(|it| !Move::is_all_of(&it.request));
            world.apply_outcome(&outcome);
            let pods = world.pods();
            let active = pods.iter().filter(|(_, pod)| is_active(pod));
            assert_eq!(active.count(), replicas);
        }
    }
}
