//! A Deployment gets another image while a follower's machine vanishes. The number of missing pods in the API may not
//! exceed `maxUnavailable` plus the pods of the lost machine. The number of extra pods may not exceed `maxSurge`.

use kagero::cli::client::{Client, Patch};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::steps::{
    DEPLOYMENTS, MAX_SURGE, MAX_UNAVAILABLE, REPLICA_SETS, all_running, deploy, is_ready, items,
    pods, wait_for_cluster,
};
use super::until;
use crate::world::{DriverAction, World};

const PODS: usize = 8;
const NEW_IMAGE: &str = "kagero.dev/web:2";
/// Time from the start of the rollout to the loss of the machine.
const LOSS_DELAY_MS: (u64, u64) = (0, 4_000);
const DOWNTIME_MS: (u64, u64) = (5_000, 40_000);
/// How often to check the pods.
const POLL_INTERVAL_MS: u64 = 200;

pub(super) async fn play(world: World) -> turmoil::Result {
    let leader = wait_for_cluster(&world).await;
    let api = world.client(&leader);
    deploy(&world, &api, PODS).await?;
    let followers = world.others(&leader);
    let chosen = world.random_range(0..=followers.len() as u64 - 1);
    let lost = &followers[usize::try_from(chosen).expect("the index is small")];
    // The rollout may place more pods on the machine before it vanishes. Their number is not known yet, so allow for
    // the most that can be there at once: the machine's current pods and the surge.
    let lost_pods_max = world.machine(lost).running_pods().len() + MAX_SURGE + MAX_UNAVAILABLE;

    world.change_workload();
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
    world.inflict(DriverAction::LoseMachine(lost.clone()));
    world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
    world.inflict(DriverAction::ReturnMachine(lost.clone()));
    until(&world, "all pods rolled", async || {
        all_running(&world, &api, PODS).await?;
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

/// Checks the number of pods until the scenario ends.
async fn check_pod_counts(world: World, api: Client, lost_pods_max: usize) {
    loop {
        if let Ok(pods) = pods(&api).await {
            let ready = pods.iter().filter(|pod| is_ready(pod)).count();
            if ready + MAX_UNAVAILABLE + lost_pods_max < PODS {
                world.report_broken(format!(
                    "only {ready} of {PODS} pods are ready in a rollout"
                ));
            }
        }
        if let Ok(sets) = items(&api, REPLICA_SETS).await {
            let desired_replicas =
                |set: &Value| set["spec"]["replicas"].as_u64().unwrap_or_default();
            let sum: u64 = sets.iter().map(desired_replicas).sum();
            if sum > (PODS + MAX_SURGE) as u64 {
                world.report_broken(format!(
                    "the ReplicaSets want {sum} pods; the limit is {PODS} + {MAX_SURGE}"
                ));
            }
        }
        world
            .sleep_random(POLL_INTERVAL_MS..=POLL_INTERVAL_MS)
            .await;
    }
}
