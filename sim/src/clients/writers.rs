//! Clients that write during the whole run. Each acknowledged write must be readable from any node at once, and must
//! still be there at the end.
//!
//! The clients never retry a write, because a write that got an error or no answer may still have happened.

use kagero_store::Revision;
use serde_json::json;
use tokio::task::JoinHandle;

use super::{CONFIG_MAPS, Environment, random_client};
use crate::history::epochs::epoch_of;

/// Number of writers. There are several, so that writes continue while one writer waits for a dead node.
const WRITERS: usize = 3;
/// Shortest and longest pause between two writes of one writer.
const WRITE_INTERVAL_MS: (u64, u64) = (50, 400);

/// Starts the writers; they stop when [`Environment::should_keep_writing`] becomes false.
pub(crate) fn start(world: &impl Environment) -> Vec<JoinHandle<()>> {
    (0..WRITERS)
        .map(|writer| tokio::task::spawn_local(run_writer(world.clone(), writer)))
        .collect()
}

async fn run_writer(world: impl Environment, writer: usize) {
    for number in 0_u64.. {
        if !world.should_keep_writing() {
            return;
        }
        let name = format!("ack-{writer}-{number}");
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": name, "labels": { "written-by": "writers" } },
            "data": { "number": number.to_string() },
        });
        let (client, _) = random_client(&world);
        if let Ok(written) = client.post(CONFIG_MAPS, &object).await {
            let revision = written["metadata"]["resourceVersion"]
                .as_str()
                .and_then(|revision| revision.parse().ok());
            if let Some(revision) = revision {
                world.measure_write(revision);
            }
            // Recording the write also checks it against the writes that were acknowledged earlier.
            let verdict = world.acknowledged().add(&name, revision);
            if let Err(error) = verdict {
                world.report_violation(error.to_string());
            }
            read_back(&world, &name, revision.unwrap_or_default()).await;
        }
        world
            .sleep_random(WRITE_INTERVAL_MS.0..=WRITE_INTERVAL_MS.1)
            .await;
    }
}

/// Reads an acknowledged write from a random node. Reports a violation if the node says that the object is missing.
async fn read_back(world: &impl Environment, name: &str, written: Revision) {
    let (client, _) = random_client(world);
    if let Err(error) = client.get(&format!("{CONFIG_MAPS}/{name}")).await
        && error.code() == Some(404)
    {
        // The read may have waited for a recovery. The check at the end judges whether that was allowed to lose the write.
        let path = format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3D{name}");
        let list = client.get(&path).await.unwrap_or_default();
        let revision = list["metadata"]["resourceVersion"].as_str();
        let epoch = revision.and_then(|it| it.parse().ok()).map(epoch_of);
        if list["items"] == json!([]) && epoch > Some(epoch_of(written)) {
            return;
        }
        let address = client.address();
        world.report_violation(format!(
            "stale read: {name} was acknowledged, and {address} says it does not exist"
        ));
    }
}
