//! Shared steps for scenarios with unique pods (pods that must never run twice at the same time): a StatefulSet, and a
//! user who sometimes deletes one of its pods.

use serde_json::{Value, json};

use super::steps::{PODS, all_running, leader};
use super::wait_until;
use crate::clients::random_client;
use crate::world::World;

/// The number of replicas of the StatefulSet.
pub const UNIQUE_PODS: usize = 4;
const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";

/// Creates the StatefulSet `db`.
pub async fn create_stateful_set(world: &World) {
    wait_until(world, "a StatefulSet", async || {
        let (api, _) = random_client(world);
        // If an earlier response was lost, the StatefulSet already exists.
        let _ = api.post(STATEFUL_SETS, &stateful_set()).await;
        api.get(&format!("{STATEFUL_SETS}/db")).await.ok()
    })
    .await;
}

/// Waits until each unique pod runs exactly once, and exactly `ordinary_pods` ordinary pods run.
pub async fn wait_for_all_pods(world: &World, ordinary_pods: usize) {
    wait_until(world, "all pods running, each once", async || {
        let leader = leader(world)?;
        all_running(world, &world.client(&leader), UNIQUE_PODS + ordinary_pods).await
    })
    .await;
}

/// The name of a random unique pod.
pub fn random_pod_name(world: &World) -> String {
    format!("db-{}", world.random_range(0..=UNIQUE_PODS as u64 - 1))
}

/// Acts as the user: deletes a random unique pod through any node.
pub async fn delete_random_pod(world: &World) {
    let name = random_pod_name(world);
    let (api, _) = random_client(world);
    // Errors are ignored, because the pod may not exist at this moment.
    if api.delete(&format!("{PODS}/{name}")).await.is_ok() {
        world.trace_line(&format!("the user deletes {name}"));
        world.count("client: unique pod deleted", 1);
    }
}

/// A StatefulSet whose pods do not wait for each other, so that several can move to other nodes at the same time.
fn stateful_set() -> Value {
    let labels = json!({ "app": "db" });
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": { "name": "db" },
        "spec": {
            "replicas": UNIQUE_PODS,
            "podManagementPolicy": "Parallel",
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": "db", "image": "kagero.dev/web:1" }] },
            },
        },
    })
}
