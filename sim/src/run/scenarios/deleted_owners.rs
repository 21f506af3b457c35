//! Two Deployments are deleted during a storm (a minute of random faults), one with the propagation policy `Background`
//! and one with `Foreground`. Each is deleted shortly after its rollout has begun. At the end their ReplicaSets, pods
//! and containers must be gone. A third Deployment stays: it must keep its ReplicaSet, and all its pods must run.

use kagero_client::client::{Client, Patch};
use serde_json::{Value, json};

use super::steps::{
    DEPLOYMENTS, PODS, REPLICA_SETS, all_running, deployment, leader, list_items, wait_for_cluster,
};
use super::wait_until;
use crate::clients::random_client;
use crate::run::settle::wait_for_all_members;
use crate::world::{StormPhase, World};

/// The number of pods of each Deployment.
const REPLICAS: usize = 4;
/// The Deployment that stays.
const KEPT_DEPLOYMENT: &str = "kept";
/// Time from the start of the faults to a rollout. The storm injects new faults for about a minute.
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
    world.allow_container_stops_everywhere();
    let api = world.client(&first_leader);
    let names = [KEPT_DEPLOYMENT, "background", "foreground"];
    for name in names {
        api.post(DEPLOYMENTS, &named_deployment(name)).await?;
    }
    let replica_sets_before = wait_until(&world, "all pods running", async || {
        all_running(&world, &api, names.len() * REPLICAS).await?;
        kept_replica_set_uids(&api).await
    })
    .await;

    world.start_faults();
    tokio::join!(
        start_rollout_and_delete(&world, "Background", DELETED_IN_BACKGROUND),
        start_rollout_and_delete(&world, "Foreground", DELETED_IN_FOREGROUND)
    );
    wait_until(&world, "the storm's end", async || {
        (world.storm_phase() == StormPhase::Over).then_some(())
    })
    .await;
    wait_for_all_members(&world).await;
    let replica_sets_after = wait_until(&world, "only the kept Deployment", async || {
        let api = world.client(&leader(&world)?);
        let remaining = leftover_names(&api).await?;
        if !remaining.is_empty() {
            world.set_waiting_for(&format!("the removal of {}", remaining.join(" ")));
            return None;
        }
        world.set_waiting_for("the kept pods running, and no other containers");
        all_running(&world, &api, REPLICAS).await?;
        kept_replica_set_uids(&api).await
    })
    .await;
    if replica_sets_after != replica_sets_before {
        return Err(format!(
            "the kept ReplicaSets were {replica_sets_before:?}, and are {replica_sets_after:?}"
        )
        .into());
    }
    Ok(())
}

/// Begins a rollout of a Deployment, and then deletes the Deployment with the propagation policy `policy`. The
/// Deployment's name is `policy` in lower case. Because of the rollout, the Deployment has a second ReplicaSet, and
/// controllers create pods during the deletion. Increments the coverage counter `counter` if the deletion happens
/// during the storm.
async fn start_rollout_and_delete(world: &World, policy: &str, counter: &str) {
    let path = format!("{DEPLOYMENTS}/{}", policy.to_lowercase());
    let containers = json!([{ "name": "web", "image": "kagero.dev/web:2" }]);
    let rollout = json!({ "spec": { "template": { "spec": { "containers": containers } } } });
    world
        .sleep_random(ROLLOUT_DELAY_MS.0..=ROLLOUT_DELAY_MS.1)
        .await;
    wait_until(world, &format!("a rollout of {path}"), async || {
        let (api, _) = random_client(world);
        api.patch(&path, Patch::Strategic, &rollout).await.ok()
    })
    .await;
    world
        .sleep_random(DELETION_DELAY_MS.0..=DELETION_DELAY_MS.1)
        .await;
    let deletion = format!("{path}?propagationPolicy={policy}");
    wait_until(world, &format!("the deletion of {path}"), async || {
        let (api, _) = random_client(world);
        match api.delete(&deletion).await {
            Ok(_) => Some(()),
            // If an earlier response was lost, the Deployment is already gone.
            Err(error) => (error.code() == Some(404)).then_some(()),
        }
    })
    .await;
    let is_during_storm = world.storm_phase() == StormPhase::Active;
    world.count(counter, u64::from(is_during_storm));
}

/// The names of the Deployments, ReplicaSets and pods that do not belong to the kept Deployment.
async fn leftover_names(api: &Client) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for path in [DEPLOYMENTS, REPLICA_SETS, PODS] {
        let objects = list_items(api, path).await.ok()?;
        let others = objects.iter().filter(|object| !is_kept(object));
        names.extend(others.map(|object| object["metadata"]["name"].to_string()));
    }
    Some(names)
}

/// The UIDs of the kept Deployment's ReplicaSets.
async fn kept_replica_set_uids(api: &Client) -> Option<Vec<String>> {
    let replica_sets = list_items(api, REPLICA_SETS).await.ok()?;
    let kept_sets = replica_sets.iter().filter(|set| is_kept(set));
    Some(
        kept_sets
            .map(|set| set["metadata"]["uid"].to_string())
            .collect(),
    )
}

/// Whether `object` is the kept Deployment or one of its dependents. A dependent's name begins with the Deployment's
/// name.
fn is_kept(object: &Value) -> bool {
    let name = object["metadata"]["name"].as_str();
    name.is_some_and(|name| name.starts_with(KEPT_DEPLOYMENT))
}

fn named_deployment(name: &str) -> Value {
    let mut object = deployment(REPLICAS);
    object["metadata"]["name"] = json!(name);
    object["spec"]["selector"]["matchLabels"]["app"] = json!(name);
    object["spec"]["template"]["metadata"]["labels"]["app"] = json!(name);
    object
}
