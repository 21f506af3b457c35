//! The driver's attacher: it does what the VolumeAttachments say, as kubernetes-csi's external-attacher does.

use std::convert::Infallible;

use kagero_client::client::{Client, ClientError, Patch};
use serde_json::{Value, json};

use crate::run::scenarios::steps::list_items;
use crate::world::World;

const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const FINALIZER: &str = "external-attacher/disks";

pub(super) async fn run(world: &World) -> Infallible {
    loop {
        world.sleep_random(200..=1_000).await;
        // The state tells when a request is worth its cost.
        let Some(leader) = newest_leader(world).filter(|leader| has_work(world, leader)) else {
            continue;
        };
        if let Err(error) = serve(world, &world.client(&leader)).await {
            world.trace_line(&format!("the attacher tries again: {error}"));
        }
    }
}

/// A process that hangs may still take itself for the leader.
fn newest_leader(world: &World) -> Option<String> {
    let leaders = world
        .cluster_views()
        .into_iter()
        .filter(|(_, state)| state.soft_state.is_leading);
    Some(leaders.max_by_key(|(_, state)| state.view.revision())?.0)
}

fn is_deleted(attachment: &Value) -> bool {
    !attachment["metadata"]["deletionTimestamp"].is_null()
}

fn is_due(attachment: &Value) -> bool {
    is_deleted(attachment) || attachment["status"]["attached"] != true
}

fn has_work(world: &World, leader: &str) -> bool {
    world.cluster_views().get(leader).is_some_and(|state| {
        let mut records = state.view.range("volumeattachments.storage.k8s.io/");
        records.any(|(_, record)| serde_json::from_slice(&record.value).is_ok_and(|it| is_due(&it)))
    })
}

async fn serve(world: &World, api: &Client) -> Result<(), ClientError> {
    for attachment in list_items(api, ATTACHMENTS)
        .await?
        .into_iter()
        .filter(is_due)
    {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (meta, spec) = (&attachment["metadata"], &attachment["spec"]);
        let path = format!("{ATTACHMENTS}/{}", text(&meta["name"]));
        let (disk, machine) = (
            text(&spec["source"]["persistentVolumeName"]),
            text(&spec["nodeName"]),
        );
        let finalizers =
            |names: &[&str]| json!({"metadata": {"uid": meta["uid"], "finalizers": names}});
        if is_deleted(&attachment) {
            detach(world, &disk, &machine);
            world.sleep_random(100..=2_000).await;
            api.patch(&path, Patch::Merge, &finalizers(&[])).await?;
            continue;
        }
        api.patch(&path, Patch::Merge, &finalizers(&[FINALIZER]))
            .await?;
        world.sleep_random(100..=2_000).await;
        if let Some(holder) = world
            .disks()
            .machine_of(&disk)
            .filter(|holder| *holder != machine)
        {
            world.report_violation(format!(
                "the disk {disk} is attached to {machine}, while {holder} has it"
            ));
        }
        world.disks().give(&disk, Some(&machine));
        let attached = json!({"metadata": {"uid": meta["uid"]}, "status": {"attached": true}});
        api.patch(&format!("{path}/status"), Patch::Merge, &attached)
            .await?;
    }
    Ok(())
}

fn detach(world: &World, disk: &str, machine: &str) {
    if world.disks().machine_of(disk).as_deref() != Some(machine) {
        return;
    }
    if world
        .volume_writers()
        .iter()
        .any(|(on, writer)| *on == machine && writer.claim == disk)
    {
        world.report_violation(format!("the disk {disk} leaves {machine} under a writer"));
    }
    // A real mount is of no use once its device has been away.
    world.machine(machine).with(|contents| {
        let is_mounted = contents.mounts.values().any(|own| own == disk);
        world.count("disks: detached while mounted", u64::from(is_mounted));
        contents.mounts.retain(|_, own| own != disk);
    });
    world.disks().give(disk, None);
}
