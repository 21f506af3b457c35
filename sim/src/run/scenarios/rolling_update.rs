//! A Deployment is updated to a new image, and a follower's machine vanishes during the rollout. The number of pods
//! that are not ready may not exceed `maxUnavailable` plus the pods of the lost machine. The number of extra pods may
//! not exceed `maxSurge`.

use kagero_client::client::{Client, Patch};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::steps::{
    DEPLOYMENTS, MAX_SURGE, MAX_UNAVAILABLE, REPLICA_SETS, all_running, deploy, is_ready,
    list_items, pods, wait_for_cluster,
};
use super::wait_until;
use crate::world::{DriverAction, World};

const POD_COUNT: usize = 8;
const NEW_IMAGE: &str = "kagero.dev/web:2";
/// Time from the start of the rollout to the loss of the machine.
const LOSS_DELAY_MS: (u64, u64) = (0, 4_000);
/// How long the machine stays away.
const DOWNTIME_MS: (u64, u64) = (5_000, 40_000);
/// How often to check the pods.
const POLL_INTERVAL_MS: u64 = 200;

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    let api = world.client(&leader);
    deploy(&world, &api, POD_COUNT).await?;
    let followers = world.other_machines(&leader);
    let index = world
        .dice()
        .number("follower", 0..=followers.len() as u64 - 1);
    let lost_machine = &followers[usize::try_from(index).expect("the index is small")];
    // The rollout may place more pods on the machine before it vanishes. Their number is not known yet, so allow for
    // the machine's current pods plus all pods that a rollout can create at once (`maxSurge` + `maxUnavailable`).
    let lost_pods_max =
        world.machine(lost_machine).running_pods().len() + MAX_SURGE + MAX_UNAVAILABLE;

    world.allow_container_stops_everywhere();
    let image_patch = json!({ "spec": { "template": { "spec": {
        "containers": [{ "name": "web", "image": NEW_IMAGE }],
    } } } });
    api.patch(
        &format!("{DEPLOYMENTS}/web"),
        Patch::Strategic,
        &image_patch,
    )
    .await?;
    let checker: JoinHandle<()> =
        tokio::task::spawn_local(check_pod_counts(world.clone(), api.clone(), lost_pods_max));
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(lost_machine.clone()));
    wait_until(&world, "all pods with the new image", async || {
        all_running(&world, &api, POD_COUNT).await?;
        let pods = pods(&api).await.ok()?;
        pods.iter().all(has_new_image).then_some(())
    })
    .await;
    checker.abort();
    Ok(())
}

fn has_new_image(pod: &Value) -> bool {
    pod["spec"]["containers"][0]["image"] == NEW_IMAGE
}

/// Keeps checking that enough pods are ready and that the ReplicaSets do not want too many pods. Up to `lost_pods_max`
/// pods may be missing because their machine is lost.
async fn check_pod_counts(world: World, api: Client, lost_pods_max: usize) {
    loop {
        if let Ok(pods) = pods(&api).await {
            let ready_count = pods.iter().filter(|pod| is_ready(pod)).count();
            if ready_count + MAX_UNAVAILABLE + lost_pods_max < POD_COUNT {
                world.report_violation(format!(
                    "only {ready_count} of {POD_COUNT} pods are ready in a rollout"
                ));
            }
        }
        if let Ok(replica_sets) = list_items(&api, REPLICA_SETS).await {
            let desired_replicas =
                |set: &Value| set["spec"]["replicas"].as_u64().unwrap_or_default();
            let desired_total: u64 = replica_sets.iter().map(desired_replicas).sum();
            if desired_total > (POD_COUNT + MAX_SURGE) as u64 {
                world.report_violation(format!(
                    "the ReplicaSets want {desired_total} pods; the limit is {POD_COUNT} + {MAX_SURGE}"
                ));
            }
        }
        world
            .sleep_random(POLL_INTERVAL_MS..=POLL_INTERVAL_MS)
            .await;
    }
}
