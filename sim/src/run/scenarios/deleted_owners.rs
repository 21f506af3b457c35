//! Two Deployments are deleted during a minute of all kinds of faults, one in the background and one in the foreground,
//! each shortly after a rollout has begun. At the end their ReplicaSets, pods and containers must be gone. A third
//! Deployment stays: it must keep its ReplicaSet, and all its pods must run.

use kagero::cli::client::{Client, Patch};
use serde_json::{Value, json};

use super::steps::{
    DEPLOYMENTS, PODS, REPLICA_SETS, all_running, deployment, items, leader, wait_for_cluster,
};
use super::until;
use crate::clients::random_machine;
use crate::run::settle::wait_until_complete;
use crate::world::{Storm, World};

/// The number of pods of each Deployment.
const REPLICAS: usize = 4;
/// The Deployment that stays.
const KEPT: &str = "kept";
/// Time from the start of the faults to a rollout. The last fault begins about a minute after their start.
const ROLLOUT_DELAY_MS: (u64, u64) = (1_000, 45_000);
/// Time from the start of a rollout to the deletion.
const DELETION_DELAY_MS: (u64, u64) = (0, 3_000);

const DELETED_IN_BACKGROUND: &str = "client: Deployment deleted in the storm, in the background";
const DELETED_IN_FOREGROUND: &str = "client: Deployment deleted in the storm, in the foreground";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: pause",
    "raft: election_won",
    DELETED_IN_BACKGROUND,
    DELETED_IN_FOREGROUND,
];

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.change_workload();
    let api = world.client(&first_leader);
    let names = [KEPT, "background", "foreground"];
    for name in names {
        api.post(DEPLOYMENTS, &named_deployment(name)).await?;
    }
    let before = until(&world, "all pods running", async || {
        all_running(&world, &api, names.len() * REPLICAS).await?;
        kept_replica_sets(&api).await
    })
    .await;

    world.start_faults();
    tokio::join!(
        roll_and_delete(&world, "Background", DELETED_IN_BACKGROUND),
        roll_and_delete(&world, "Foreground", DELETED_IN_FOREGROUND)
    );
    until(&world, "the storm's end", async || {
        (world.storm() == Storm::Over).then_some(())
    })
    .await;
    wait_until_complete(&world).await;
    let after = until(&world, "only the kept Deployment", async || {
        let api = world.client(&leader(&world)?);
        let remaining = leftovers(&api).await?;
        if !remaining.is_empty() {
            world.wait_for(&format!("the removal of {}", remaining.join(" ")));
            return None;
        }
        world.wait_for("the kept pods running, and no other containers");
        all_running(&world, &api, REPLICAS).await?;
        kept_replica_sets(&api).await
    })
    .await;
    if after != before {
        return Err(format!("the kept ReplicaSets were {before:?}, and are {after:?}").into());
    }
    Ok(())
}

/// Begins a rollout of the Deployment that is named after this propagation policy, and then deletes it. The rollout
/// gives it a second ReplicaSet, and makes its controllers create pods while it is deleted.
async fn roll_and_delete(world: &World, policy: &str, counter: &str) {
    let path = format!("{DEPLOYMENTS}/{}", policy.to_lowercase());
    let containers = json!([{ "name": "web", "image": "kagero.dev/web:2" }]);
    let rollout = json!({ "spec": { "template": { "spec": { "containers": containers } } } });
    world
        .sleep_random(ROLLOUT_DELAY_MS.0..=ROLLOUT_DELAY_MS.1)
        .await;
    until(world, &format!("a rollout of {path}"), async || {
        let (api, _) = random_machine(world);
        api.patch(&path, Patch::Strategic, &rollout).await.ok()
    })
    .await;
    world
        .sleep_random(DELETION_DELAY_MS.0..=DELETION_DELAY_MS.1)
        .await;
    let deletion = format!("{path}?propagationPolicy={policy}");
    until(world, &format!("the deletion of {path}"), async || {
        let (api, _) = random_machine(world);
        match api.delete(&deletion).await {
            Ok(_) => Some(()),
            // If an earlier response was lost, the Deployment is already gone.
            Err(error) => (error.code() == Some(404)).then_some(()),
        }
    })
    .await;
    world.count(counter, u64::from(world.storm() == Storm::Active));
}

/// The names of the Deployments, ReplicaSets and pods that do not belong to the kept Deployment.
async fn leftovers(api: &Client) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for path in [DEPLOYMENTS, REPLICA_SETS, PODS] {
        let objects = items(api, path).await.ok()?;
        let others = objects.iter().filter(|object| !is_kept(object));
        names.extend(others.map(|object| object["metadata"]["name"].to_string()));
    }
    Some(names)
}

/// The UIDs of the kept Deployment's ReplicaSets.
async fn kept_replica_sets(api: &Client) -> Option<Vec<String>> {
    let sets = items(api, REPLICA_SETS).await.ok()?;
    let kept = sets.iter().filter(|set| is_kept(set));
    Some(kept.map(|set| set["metadata"]["uid"].to_string()).collect())
}

/// Whether this is the kept Deployment or one of its dependents, whose names begin with its name.
fn is_kept(object: &Value) -> bool {
    let name = object["metadata"]["name"].as_str();
    name.is_some_and(|name| name.starts_with(KEPT))
}

fn named_deployment(name: &str) -> Value {
    let mut object = deployment(REPLICAS);
    object["metadata"]["name"] = json!(name);
    object["spec"]["selector"]["matchLabels"]["app"] = json!(name);
    object["spec"]["template"]["metadata"]["labels"]["app"] = json!(name);
    object
}
