//! A ConfigMap and a Secret reach a pod as environment variables and files. A change is pushed to the running pod, also
//! when the leader vanishes right after the change.

use kagero_agent::{File, VolumeContent};
use kagero_client::client::{Client, Patch};
use serde_json::{Value, json};

use super::steps::{PODS, is_running, leader, wait_for_cluster};
use super::wait_until;
use crate::clients::CONFIG_MAPS;
use crate::world::{DriverAction, World};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// Time from the ConfigMap's last change to the loss of the leader. The leader may be lost before or after it has
/// pushed the change.
const LOSS_DELAY_MS: (u64, u64) = (0, 300);
/// How long the leader's machine stays away.
const AWAY_MS: (u64, u64) = (100, 20_000);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    let api = world.client(&first_leader);
    let followers = world.other_machines(&first_leader);
    let pod_node = &followers[usize::from(world.dice().coin("second-follower"))];
    create_objects(&api, pod_node).await?;
    wait_until(
        &world,
        "the pod running with its files and variables",
        async || {
            let pod = api.get(&format!("{PODS}/reader")).await.ok()?;
            let has_files = read_volume_file(&world, pod_node, "colour")? == "red"
                && read_volume_file(&world, pod_node, "key")? == "hidden";
            let environments = world
                .machine(pod_node)
                .with(|contents| contents.environments.clone());
            let has_colour = |environment: &Vec<(String, String)>| {
                let colour = ("COLOUR".to_owned(), "red".to_owned());
                environment.contains(&colour)
            };
            (is_running(&pod) && has_files && environments.values().any(has_colour)).then_some(())
        },
    )
    .await;
    let containers_before = world.machine(pod_node).running_containers();

    set_colour(&api, "green").await?;
    wait_until(&world, "the change in the pod", async || {
        (read_volume_file(&world, pod_node, "colour")? == "green").then_some(())
    })
    .await;

    set_colour(&api, "blue").await?;
    world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
    world.ask_driver(DriverAction::LoseMachine(first_leader.clone()));
    wait_until(&world, "the last change in the pod", async || {
        leader(&world).filter(|leader| *leader != first_leader)?;
        (read_volume_file(&world, pod_node, "colour")? == "blue").then_some(())
    })
    .await;
    world.sleep_random(AWAY_MS.0..=AWAY_MS.1).await;
    world.ask_driver(DriverAction::ReturnMachine(first_leader));
    if world.machine(pod_node).running_containers() != containers_before {
        return Err("the pod's containers did not keep running".into());
    }
    Ok(())
}

async fn create_objects(api: &Client, node: &str) -> turmoil::Result {
    let colours = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": "colours" }, "data": { "colour": "red" },
    });
    let keys = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": "keys" }, "stringData": { "key": "hidden" },
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "reader" },
        "spec": {
            "nodeSelector": { "kubernetes.io/hostname": node },
            "containers": [{
                "name": "reader", "image": "kagero.dev/web:1",
                "env": [{
                    "name": "COLOUR",
                    "valueFrom": { "configMapKeyRef": { "name": "colours", "key": "colour" } },
                }],
                "volumeMounts": [
                    { "name": "colours", "mountPath": "/colours" },
                    { "name": "keys", "mountPath": "/keys" },
                ],
            }],
            "volumes": [
                { "name": "colours", "configMap": { "name": "colours" } },
                { "name": "keys", "secret": { "secretName": "keys" } },
            ],
        },
    });
    api.post(CONFIG_MAPS, &colours).await?;
    api.post(SECRETS, &keys).await?;
    api.post(PODS, &pod).await?;
    Ok(())
}

async fn set_colour(api: &Client, colour: &str) -> Result<Value, Box<dyn std::error::Error>> {
    let path = format!("{CONFIG_MAPS}/colours");
    let change = json!({ "data": { "colour": colour } });
    Ok(api.patch(&path, Patch::Merge, &change).await?)
}

/// The content of the file `path` in any volume on `machine`. Assumes that only one pod there has volumes.
fn read_volume_file(world: &World, machine: &str, path: &str) -> Option<String> {
    let volumes = world
        .machine(machine)
        .with(|contents| contents.volumes.clone());
    let files_of = |content: VolumeContent| match content {
        VolumeContent::Files(files) => files,
        _ => Vec::new(),
    };
    let all_volumes = volumes.into_values().flatten();
    let has_path = |file: &File| file.path == path;
    let file = all_volumes
        .flat_map(|volume| files_of(volume.content))
        .find(has_path)?;
    String::from_utf8(file.content.to_vec()).ok()
}
