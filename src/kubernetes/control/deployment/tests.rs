//! Tests of the Deployment controller, which runs together with the ReplicaSet controller.

mod replica_sets;
mod roll_out;
mod scaling;
mod surge;
mod trial;

use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::pods::is_ready;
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
