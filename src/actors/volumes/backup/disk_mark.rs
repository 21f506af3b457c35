//! Tells a machine that has kept its disk from one that was wiped, although both have the same ids. The leader asks only
//! the nodes that have host paths with data, and they answer with a random id that they keep beside their volumes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_cluster::replica::Replica;
use kagero_cluster::task_budget::spend;
use kagero_env::repositories::Failure;
use kagero_env::volumes::FolderDisk;
use kagero_raft::PeerId;
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::cache::storage::annotation;
use kagero_resource::{ObjectKey, Request, Status};
use kagero_store::View;
use rand::RngCore;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::arrival::POLL_INTERVAL;
use super::depot::MemberDepot;
use super::{Reporter, WRITER, metadata_of};

/// Annotation of a Node: its [`INCARNATION`], a space, and its disk's id. Any other value asks for that.
pub const DISK: &str = "kagero.dev/disk";
/// The longest value of [`DISK`].
pub const DISK_BYTES_MAX: usize = 33;
/// The id's name among the records of the folders.
const RECORD: &str = "disk-id";
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// How long a restore waits for the answers of nodes that have just started.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// The id of the disk, if the node's present process has told it.
pub(super) fn disk_of(node: &ObjectMeta) -> Option<&str> {
    let (incarnation, id) = annotation(node, DISK)?.split_once(' ')?;
    (annotation(node, INCARNATION) == Some(incarnation)).then_some(id)
}

fn owes_answer(node: &ObjectMeta) -> bool {
    annotation(node, DISK).is_some() && disk_of(node).is_none()
}

/// The request that asks a node, unless it was asked.
pub(super) fn question(node: &ObjectMeta) -> Option<Request> {
    let patch = json!({"metadata": {"annotations": {DISK: "?"}}});
    let key = ObjectKey::new("", node.name.as_deref()?);
    (annotation(node, DISK).is_none()).then(|| WRITER.patch::<Node>(&key, patch))
}

/// Returns the state once no node owes its answer, or the time for that is over.
pub(super) async fn await_answers(depot: &MemberDepot, mut view: View) -> Result<View, Failure> {
    let end = Instant::now() + ANSWER_TIME_MAX;
    loop {
        let mut is_owed = false;
        for (_, stored) in view.range("nodes//") {
            spend(stored.value.len()).await;
            is_owed |= metadata_of(stored).is_some_and(|node| owes_answer(&node));
        }
        if !is_owed || Instant::now() >= end {
            return Ok(view);
        }
        sleep(POLL_INTERVAL).await;
        view = depot.view().await?;
    }
}

/// Answers for the process `id`, until the node stops.
pub fn answer(
    mut replica: Replica,
    id: PeerId,
    disk: Arc<dyn FolderDisk>,
    reporter: Reporter,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        let (key, mut seen) = (format!("nodes//{}", reporter.node), None);
        while let Some(update) = replica.next().await {
            let stored = update.view.get(&key);
            let changed =
                stored.filter(|it| seen.replace(it.mod_revision) != Some(it.mod_revision));
            let is_asked = changed.and_then(metadata_of).is_some_and(|node| {
                owes_answer(&node) && annotation(&node, INCARNATION) == Some(&id.to_string())
            });
            drop(update);
            while is_asked && let Err(error) = tell(id, &*disk, &reporter).await {
                tracing::warn!(%error, "cannot tell the cluster which disk has this node's host paths");
                sleep(RETRY_DELAY).await;
            }
        }
    })
}

async fn tell(id: PeerId, disk: &dyn FolderDisk, reporter: &Reporter) -> Result<(), String> {
    let disk = read_or_make(disk, reporter).await;
    let value = format!("{id} {:016x}", disk.map_err(|error| error.to_string())?);
    let patch = json!({"metadata": {"annotations": {DISK: value}}});
    let request = WRITER.patch::<Node>(&ObjectKey::new("", &reporter.node), patch);
    match reporter.write(request).await {
        Ok(_) | Err(Status { code: 404, .. }) => Ok(()),
        Err(status) => Err(status.message),
    }
}

async fn read_or_make(disk: &dyn FolderDisk, reporter: &Reporter) -> io::Result<u64> {
    let stored = disk.records().await?.remove(RECORD);
    if let Some(id) = stored.and_then(|text| serde_json::from_slice(&text).ok()) {
        return Ok(id);
    }
    let id = reporter.entropy.clone().next_u64();
    let text = id.to_string().into_bytes();
    disk.write_record(RECORD, Some(text)).await?;
    Ok(id)
}
