//! Tests how the agent handles the pods that the leader sends: the node's limits for pods and containers, late
//! ConfigMaps, and the limit for rendering.
//!
//! To "render" a pod is to build its files, variables and arguments. The agent renders only a limited number of bytes between two ticks. If work remains, it requests another tick with `Action::StepAgain`.
//!
//! The first argument of `send_desired` says whether the message replaces all pods of the node.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume};
use kagero_resource::ObjectKey;
use kagero_resource::cache::reads::ReadTarget;

use super::*;

impl World {
    pub(super) fn desired_pod(&self, uid: &str) -> DesiredPod {
        let pod = serde_json::from_value(self.pods[uid].clone()).unwrap();
        DesiredPod::new(pod, self.never_ran)
    }

    pub(super) fn maps(&self) -> Vec<(ReadTarget, Option<Arc<Data>>)> {
        let maps = self.maps.iter().map(|(name, data)| {
            let map: ConfigMap = serde_json::from_value(json!({"data": data})).unwrap();
            let target = ReadTarget::ConfigMap(ObjectKey::new("default", name.as_str()));
            (target, Some(Arc::new(map.into())))
        });
        maps.collect()
    }
}

#[test]
fn a_pod_beyond_the_pod_limit_fails_and_the_other_pods_keep_running() {
    let mut world = World::new();
    world.agent = Agent::new(NodeInfo {
        pods_max: 2,
        ..node()
    });
    let spec = r#"{"containers":[{"name":"c","image":"i:1"}]}"#;
    for uid in ["a", "b", "c"] {
        world.pods.insert(uid.into(), pod_json(uid, spec).unwrap());
    }
    world.feed(world.inventory_input());
    world.send_desired(true, &["b", "c"], Vec::new());
    world.send_desired(false, &["a"], Vec::new());
    let phase = |world: &World, uid: &str| world.pods[uid]["status"]["phase"].clone();
    assert_eq!(phase(&world, "a"), "Failed");
    assert_eq!(world.pods["a"]["status"]["reason"], "OutOfpods");
    // A restarted agent gets all pods at once. The stored statuses tell the agent which pods were running before.
    world.agent = Agent::new(NodeInfo {
        pods_max: 2,
        ..node()
    });
    world.feed(world.inventory_input());
    world.pods.insert("0".into(), pod_json("0", spec).unwrap());
    world.send_desired(true, &["0", "a", "b", "c"], Vec::new());
    let phases = ["0", "a", "b", "c"].map(|uid| phase(&world, uid));
    assert_eq!(phases, ["Failed", "Failed", "Running", "Running"]);
    // When a pod is removed, a new pod may take its place.
    world.pods.insert("d".into(), pod_json("d", spec).unwrap());
    world.send_desired(false, &["d"], vec!["b".into()]);
    assert_eq!(phase(&world, "d"), "Running");
}

#[test]
fn a_waiting_pod_starts_when_its_config_map_arrives_without_a_pod_update() {
    let mut world = World::new();
    let env_from = r#"[{"configMapRef":{"name":"settings"}}]"#;
    let spec = format!(r#"{{"containers":[{{"name":"c","image":"i:1","envFrom":{env_from}}}]}}"#);
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    let waiting = "/status/containerStatuses/0/state/waiting/reason";
    let reason = world.pods["p"].pointer(waiting);
    assert_eq!(reason, Some(&json!("CreateContainerConfigError")));
    world
        .maps
        .insert("settings".into(), json!({"MODE": "fast"}));
    world.send_desired(false, &[], Vec::new());
    assert_eq!(world.pods["p"]["status"]["phase"], "Running");
}

#[test]
fn long_rendering_is_spread_over_steps() {
    const PODS: usize = 6;
    let mut world = World::new();
    let large = "x".repeat(bounds::BYTES_PER_TICK_MAX / 2);
    world.maps.insert("large".into(), json!({ "k": large }));
    let volumes = r#"[{"name":"v","configMap":{"name":"large"}}]"#;
    let spec = format!(r#"{{"containers":[{{"name":"c","image":"i:1"}}],"volumes":{volumes}}}"#);
    let uids: Vec<String> = (0..PODS).map(|n| format!("p{n}")).collect();
    for uid in &uids {
        world
            .pods
            .insert(uid.clone(), pod_json(uid, &spec).unwrap());
    }
    world.feed(world.inventory_input());
    let mut input = Input::Desired(Desired {
        leader_term: world.leader_term,
        full: true,
        maps: world.maps(),
        upsert: uids.iter().map(|uid| world.desired_pod(uid)).collect(),
        remove: Vec::new(),
        unreadable: Vec::new(),
    });
    let mut writes_per_step = Vec::new();
    loop {
        let actions = world.agent.step(input, world.now, world.wall_time());
        let writes = actions.iter().filter(|action| {
            matches!(action, Action::Perform { operation, .. } if operation.name() == "write-volumes")
        });
        writes_per_step.push(writes.count());
        if !actions.contains(&Action::StepAgain) {
            break;
        }
        input = Input::Tick;
    }
    assert_eq!(writes_per_step, [2, 2, 2]);
}

/// How many ticks the agent requests until it has nothing more to do for this input.
fn count_requested_ticks(world: &mut World, mut input: Input) -> usize {
    for ticks in 0.. {
        let actions = world.agent.step(input, world.now, world.wall_time());
        if !actions.contains(&Action::StepAgain) {
            return ticks;
        }
        input = Input::Tick;
    }
    unreachable!("the loop only ends by returning")
}

/// A message from the leader that only updates these pods.
fn pod_update(world: &World, uids: &[&str]) -> Input {
    Input::Desired(Desired {
        leader_term: world.leader_term,
        upsert: uids.iter().map(|uid| world.desired_pod(uid)).collect(),
        ..Desired::default()
    })
}

/// The variables of each container take half of the rendering limit for one step. Rendering then fails, because each
/// container also refers to a key that does not exist.
#[test]
fn long_rendering_that_fails_is_spread_over_steps() {
    const CONTAINERS: usize = 10;
    let mut world = World::new();
    let keys = bounds::BYTES_PER_TICK_MAX / 2 / bounds::STRING_WORK_BYTES;
    let data: serde_json::Map<String, Value> =
        (0..keys).map(|n| (format!("{n}"), json!(""))).collect();
    world.maps.insert("many".into(), json!(data));
    let reference = json!({"configMapKeyRef": {"name": "many", "key": "none"}});
    let container = |n| {
        json!({"name": format!("c{n}"), "image": "i:1", "envFrom": [{"configMapRef": {"name": "many"}}],
               "env": [{"name": "X", "valueFrom": reference}]})
    };
    let containers: Vec<Value> = (0..CONTAINERS).map(container).collect();
    let spec = json!({ "containers": containers }).to_string();
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    let waiting = "/status/containerStatuses/9/state/waiting/reason";
    let reason = world.pods["p"].pointer(waiting);
    assert_eq!(reason, Some(&json!("CreateContainerConfigError")));
    let unchanged = pod_update(&world, &["p"]);
    assert_eq!(
        count_requested_ticks(&mut world, unchanged),
        0,
        "an update with an unchanged definition should not cause any rendering"
    );
    world.pods.get_mut("p").unwrap()["metadata"]["annotations"] = json!({"n": "1"});
    let annotated = pod_update(&world, &["p"]);
    let ticks = count_requested_ticks(&mut world, annotated);
    assert!((CONTAINERS / 2 - 1..CONTAINERS).contains(&ticks), "{ticks}");
}

#[test]
fn rendering_of_unchanged_files_is_also_spread_over_steps() {
    let mut world = World::new();
    let large = "x".repeat(bounds::BYTES_PER_TICK_MAX / 2);
    world.maps.insert("large".into(), json!({ "k": large }));
    let volumes = r#"[{"name":"v","configMap":{"name":"large"}}]"#;
    let spec = format!(r#"{{"containers":[{{"name":"c","image":"i:1"}}],"volumes":{volumes}}}"#);
    let uids = ["a", "b", "c", "d", "e", "f"];
    for uid in uids {
        world.pods.insert(uid.into(), pod_json(uid, &spec).unwrap());
    }
    world.feed(world.inventory_input());
    world.send_desired(true, &uids, Vec::new());
    world.feed(Input::Tick);
    for uid in uids {
        assert_eq!(world.pods[uid]["status"]["phase"], "Running");
        world.pods.get_mut(uid).unwrap()["metadata"]["annotations"] = json!({"n": "1"});
    }
    let annotated = pod_update(&world, &uids);
    assert_eq!(count_requested_ticks(&mut world, annotated), 2);
}

/// Ten image pulls end without a tick between them. Rendering one container takes half of the rendering limit,
/// so only two containers may start.
#[test]
fn the_rendering_limit_is_reset_only_by_a_tick() {
    const CONTAINERS: usize = 10;
    let mut world = World::new();
    let args = vec!["x".repeat(bounds::STRING_BYTES_MAX / 2); 16];
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1", "args": args});
    let containers: Vec<Value> = (0..CONTAINERS).map(container).collect();
    let spec = json!({ "containers": containers }).to_string();
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.hanging_operation = Some("ensure-image".to_owned());
    world.send_desired(true, &["p"], Vec::new());
    assert_eq!(world.hanging_tickets.len(), CONTAINERS);
    world.feed(Input::Tick);
    let mut started = 0;
    for ticket in std::mem::take(&mut world.hanging_tickets) {
        let image_id = "sha256:i".to_owned();
        let performed = Input::Performed {
            ticket,
            uid: "p".to_owned(),
            outcome: Outcome::ImageReady { image_id },
        };
        let actions = world.agent.step(performed, world.now, world.wall_time());
        let is_start = |action: &&Action| matches!(action, Action::Perform { .. });
        started += actions.iter().filter(is_start).count();
    }
    assert_eq!(started, 2);
}

/// The image pulls of a pod with 256 containers end without a tick between them.
#[test]
fn when_many_pulls_end_at_once_most_containers_start_in_the_next_tick() {
    const CONTAINERS: usize = 256;
    let mut world = World::new();
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1"});
    let containers: Vec<Value> = (0..CONTAINERS).map(container).collect();
    let spec = json!({ "containers": containers }).to_string();
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.hanging_operation = Some("ensure-image".to_owned());
    world.send_desired(true, &["p"], Vec::new());
    world.feed(Input::Tick);
    let mut actions = Vec::new();
    for ticket in std::mem::take(&mut world.hanging_tickets) {
        let image_id = "sha256:i".to_owned();
        let performed = Input::Performed {
            ticket,
            uid: "p".to_owned(),
            outcome: Outcome::ImageReady { image_id },
        };
        actions.extend(world.agent.step(performed, world.now, world.wall_time()));
    }
    let count_starts = |actions: &[Action]| {
        let is_start = |action: &&Action| matches!(action, Action::Perform { .. });
        actions.iter().filter(is_start).count()
    };
    let started_at_once = bounds::CONTAINERS_PER_TICK_MAX as usize / CONTAINERS;
    assert_eq!(count_starts(&actions), started_at_once);
    assert_eq!(actions.last(), Some(&Action::StepAgain));
    let actions = world.agent.step(Input::Tick, world.now, world.wall_time());
    assert_eq!(count_starts(&actions), CONTAINERS - started_at_once);
}

/// Conformance: `pod-host-ip`, `generation-updates`.
#[test]
fn a_pods_status_has_the_host_ip_and_the_observed_generation() {
    let mut world = World::new();
    let spec = r#"{"containers":[{"name":"c","image":"i:1"}]}"#;
    world.pods.insert("p".into(), pod_json("p", spec).unwrap());
    world.feed(world.inventory_input());
    for generation in [1, 2] {
        world.pods.get_mut("p").unwrap()["metadata"]["generation"] = json!(generation);
        world.send_desired(generation == 1, &["p"], Vec::new());
        let status = &world.pods["p"]["status"];
        assert_eq!(status["hostIP"], "10.0.0.1");
        assert_eq!(status["observedGeneration"], generation);
    }
}

#[test]
fn a_pod_beyond_the_container_limit_fails_even_if_a_client_wrote_its_start_time() {
    // Each pod has just over half of the containers that the node accepts, so only the first pod fits.
    let mut world = World::new();
    world.agent = Agent::new(NodeInfo {
        pods_max: 10,
        ..node()
    });
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1"});
    let containers: Vec<Value> = (0..=bounds::NODE_CONTAINERS_MIN / 2)
        .map(container)
        .collect();
    let volume = json!({"name": "v", "configMap": {"name": "missing"}});
    let spec = json!({"containers": containers, "volumes": [volume]}).to_string();
    for uid in ["a", "b"] {
        world.pods.insert(uid.into(), pod_json(uid, &spec).unwrap());
    }
    world.pods.get_mut("b").unwrap()["status"] = json!({"startTime": "2026-01-01T00:00:00Z"});
    world.feed(world.inventory_input());
    world.send_desired(true, &["a"], Vec::new());
    world.send_desired(false, &["b"], Vec::new());
    assert_eq!(world.pods["a"]["status"]["phase"], "Pending");
    assert_eq!(world.pods["b"]["status"]["reason"], "OutOfcontainers");
}

/// A node on which the only container of the pod `p` has exited with 0.
fn world_with_ended_pod() -> World {
    let mut world = World::new();
    let spec = r#"{"restartPolicy":"Never","containers":[{"name":"c","image":"i:1"}]}"#;
    world.pods.insert("p".into(), pod_json("p", spec).unwrap());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    world.exit_containers(|_| true, 0);
    world.feed(world.inventory_input());
    world
}

#[test]
fn the_status_of_an_ended_pod_is_built_again_only_after_a_change() {
    let mut world = world_with_ended_pod();
    assert_eq!(world.pods["p"]["status"]["phase"], "Succeeded");
    let start_time = |world: &World| world.pods["p"]["status"]["startTime"].clone();
    let before = start_time(&world);
    let later = Timestamp::from_second(60).unwrap();
    // The agent does not notice this change. The new time appears only when the status is built again.
    world.agent.set_start_time("p", later);
    world.feed(Input::Tick);
    world.feed(world.inventory_input());
    assert_eq!(start_time(&world), before);
    world.send_desired(false, &["p"], Vec::new());
    assert_ne!(start_time(&world), before);
}

#[test]
fn ephemeral_containers_beyond_the_container_limit_are_not_started() {
    let mut world = World::new();
    world.agent = Agent::new(NodeInfo {
        pods_max: 10,
        ..node()
    });
    let container = |n: u64| json!({"name": format!("c{n}"), "image": "i:1"});
    // These containers leave room for only one more. `c0` to `c2` are added later as ephemeral containers.
    let containers: Vec<Value> = (3..bounds::NODE_CONTAINERS_MIN + 2)
        .map(container)
        .collect();
    let volume = json!({"name": "v", "configMap": {"name": "missing"}});
    let spec = json!({"containers": containers, "volumes": [volume]}).to_string();
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    let ephemeral: Value = (0..3).map(container).collect();
    world.pods.get_mut("p").unwrap()["spec"]["ephemeralContainers"] = ephemeral;
    world.send_desired(false, &["p"], Vec::new());
    let statuses = &world.pods["p"]["status"]["ephemeralContainerStatuses"];
    assert_eq!(statuses.as_array().unwrap().len(), 1);
    assert!(world.output.contains("are not started: 2"));
}

#[test]
fn the_definition_of_an_ended_pod_is_not_kept() {
    let mut world = world_with_ended_pod();
    let status = world.pods["p"]["status"].clone();
    world.output.clear();
    // The leader sends the pod with its final status, and later sends the same pod again.
    for _ in 0..2 {
        world.send_desired(false, &["p"], Vec::new());
        world.feed(world.inventory_input());
        assert_eq!(world.agent.definition("p", "c"), None);
    }
    assert_eq!(world.output, "", "nothing should be reported again");
    let id = world.agent.container_id("p", "c", false);
    assert!(id.is_some(), "the log should still be found");
    world.send_desired(true, &["p"], Vec::new());
    assert_ne!(world.output, "", "a new leader should get the status");
    assert_eq!(world.pods["p"]["status"], status);
    let metadata = &mut world.pods.get_mut("p").unwrap()["metadata"];
    metadata["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    world.send_desired(false, &["p"], Vec::new());
    assert!(world.inventory.containers.is_empty());
}

#[test]
fn a_pod_runs_if_the_sum_of_its_memory_limits_overflows() {
    let mut world = World::new();
    let resources = json!({"limits": {"memory": "9E"}, "requests": {"memory": "1"}});
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1", "resources": resources});
    let containers: Vec<Value> = (0..3).map(container).collect();
    let volume = json!({"name": "v", "emptyDir": {"medium": "Memory"}});
    let spec = json!({"containers": containers, "volumes": [volume]}).to_string();
    world.pods.insert("p".into(), pod_json("p", &spec).unwrap());
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    assert_eq!(world.pods["p"]["status"]["phase"], "Running");
}

#[test]
fn the_definition_of_a_deleted_pod_with_a_finalizer_is_not_kept() {
    let mut world = World::new();
    let spec = r#"{"containers":[{"name":"c","image":"i:1"}]}"#;
    let mut pod = pod_json("p", spec).unwrap();
    pod["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    world.pods.insert("p".into(), pod);
    world.feed(world.inventory_input());
    world.send_desired(true, &["p"], Vec::new());
    assert_eq!(world.agent.definition("p", "c"), None);
    world.output.clear();
    world.send_desired(false, &["p"], Vec::new());
    world.feed(Input::Tick);
    assert_eq!(world.agent.definition("p", "c"), None);
    assert_eq!(world.output, "", "nothing should start or be reported");
    world.send_desired(true, &["p"], Vec::new());
    assert_ne!(world.output, "", "a new leader should get the report");
}

#[test]
fn many_ended_pods_are_checked_over_several_steps() {
    const CONTAINERS: u64 = 256;
    let mut world = World::new();
    world.feed(world.inventory_input());
    world.send_desired(true, &[], Vec::new());
    let container = |n| json!({"name": format!("c{n}"), "image": "i:1"});
    let containers: Vec<Value> = (0..CONTAINERS).map(container).collect();
    let spec = json!({ "containers": containers }).to_string();
    let ended = json!({"name": "c0", "image": "", "imageID": "", "ready": false, "restartCount": 0, "containerID": "a://b"});
    let pod_count = 3 * bounds::ENDED_CONTAINERS_PER_STEP_MAX / CONTAINERS;
    let uids: Vec<String> = (0..pod_count).map(|n| format!("p{n}")).collect();
    for uid in &uids {
        let mut pod = pod_json(uid, &spec).unwrap();
        pod["status"] = json!({"phase": "Failed", "containerStatuses": [ended]});
        world.pods.insert(uid.clone(), pod);
    }
    let uids: Vec<&str> = uids.iter().map(String::as_str).collect();
    let update = pod_update(&world, &uids);
    assert_eq!(count_requested_ticks(&mut world, update), 2);
    assert!(uids.iter().all(|uid| world.agent.is_compact(uid)));
}

#[test]
fn a_pod_fails_if_the_node_has_no_room_for_its_definition() {
    let mut world = World::new();
    world.feed(world.inventory_input());
    world.send_desired(true, &[], Vec::new());
    let spec = r#"{"containers":[{"name":"c","image":"i:1"}]}"#;
    // Each brace counts as a decoded object, so each pod takes more than half of the room.
    let json = vec![b'{'; bounds::NODE_DEFINITION_BYTES_MIN as usize / 128];
    for uid in ["a", "b", "a"] {
        let pod = pod_json(uid, spec).unwrap();
        world.pods.entry(uid.into()).or_insert(pod);
        let pod = serde_json::from_value(world.pods[uid].clone()).unwrap();
        let mut room = world.agent.definition_room(&[uid.to_owned()], false);
        world.feed(Input::Desired(Desired {
            leader_term: world.leader_term,
            upsert: vec![room.admit(pod, &json, false)],
            ..Desired::default()
        }));
    }
    assert_eq!(world.pods["a"]["status"]["phase"], "Running");
    assert_eq!(world.pods["b"]["status"]["reason"], "OutOfdefinitions");
    assert_eq!(world.agent.definition("b", "c"), None);
}

#[test]
fn a_pod_without_its_definition_still_fails_after_its_deletion_is_undone() {
    let mut world = World::new();
    world.feed(world.inventory_input());
    world.send_desired(true, &[], Vec::new());
    let pod = pod_json("p", r#"{"containers":[{"name":"c","image":"i:1"}]}"#).unwrap();
    let mut deleted_pod = pod.clone();
    deleted_pod["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    let json = vec![b'{'; bounds::NODE_DEFINITION_BYTES_MIN as usize / 32];
    for pod in [deleted_pod, pod] {
        world.pods.insert("p".into(), pod.clone());
        let pod = serde_json::from_value(pod).unwrap();
        let mut room = world.agent.definition_room(&["p".to_owned()], false);
        world.feed(Input::Desired(Desired {
            leader_term: world.leader_term,
            upsert: vec![room.admit(pod, &json, false)],
            ..Desired::default()
        }));
    }
    assert_eq!(world.pods["p"]["status"]["reason"], "OutOfdefinitions");
}

#[test]
fn a_replacement_starts_on_a_folder_only_after_the_pod_before_it_has_ended() {
    for has_restarted in [false, true] {
        let mut world = World::new();
        let volumes = r#"[{"name":"v","persistentVolumeClaim":{"claimName":"data"}}]"#;
        let spec =
            format!(r#"{{"containers":[{{"name":"c","image":"i:1"}}],"volumes":{volumes}}}"#);
        let assign_only = |world: &mut World, uid: &str| {
            world.pods.insert(uid.into(), pod_json(uid, &spec).unwrap());
            let volume: PersistentVolume =
                serde_json::from_value(json!({"spec": {"local": {"path": "/v"}}})).unwrap();
            let target = ReadTarget::Claim(ObjectKey::new("default", "data"));
            world.feed(Input::Desired(Desired {
                leader_term: world.leader_term,
                full: true,
                maps: vec![(target, Some(Arc::new(volume.into())))],
                upsert: vec![world.desired_pod(uid)],
                ..Desired::default()
            }));
            world.feed(Input::Tick);
        };
        world.feed(world.inventory_input());
        assign_only(&mut world, "old");
        if has_restarted {
            world.agent = Agent::new(node());
            world.feed(world.inventory_input());
        }
        world.hanging_operation = Some("stop-container".to_owned());
        assign_only(&mut world, "new");
        let status = world.pods["new"]["status"].to_string();
        assert!(status.contains("waiting for pod old to end"), "{status}");
        world.hanging_operation = None;
        world.exit_containers(|_| true, 0);
        world.finish_hanging_operations("old");
        world.feed(Input::Tick);
        assert_eq!(world.pods["new"]["status"]["phase"], "Running");
    }
}
