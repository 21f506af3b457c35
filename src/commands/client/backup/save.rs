//! `kagero backup save`: asks for a backup of each claim that has a schedule, and then of the state, and waits for the
//! answers. Both are annotations; the claim's node and the leader do the work.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backups::{Answer, BackupList, REQUEST, STATE_NAMESPACE};
use kagero_records::claim_backups::interval_of;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::storage::{folder_node, phase, volume_name};
use kagero_resource::request::names;
use kagero_transport::entropy::Entropy;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{LIST_PATH, decode};
use crate::client::{Client, Patch, TIMEOUT_DEFAULT};
use crate::status::items;
use crate::wait::{self, Deadline, not_yet};

/// Each request has a connection of its own.
const PARALLEL_REQUESTS_MAX: usize = 16;
/// The time for the state if the claims have used up all. One stuck claim must not cost the snapshot.
const LATE_STATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result for one claim, or for the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Saved {
    /// `state`, or a claim as `namespace/name`.
    pub what: String,
    /// The snapshot's id, or the name of the volume's backup; "" if there is none.
    pub backup: String,
    /// Why there is no backup; "" for a claim that has no data yet.
    pub error: String,
}

impl Saved {
    fn new(what: String, result: anyhow::Result<Answer>) -> Self {
        let Answer { backup, error, .. } = result.unwrap_or_else(|error| Answer {
            error: format!("{error:#}"),
            ..Answer::default()
        });
        Self {
            what,
            backup,
            error,
        }
    }
}

/// Backs up everything: first the claims, then the state. If `whole` has no limit, each of the two has its own.
pub async fn save(client: &Client, whole: Deadline) -> anyhow::Result<Vec<Saved>> {
    save_some(client, |_| true, whole).await
}

/// Like [`save`], with only the claims whose `namespace/name` is wanted.
pub async fn save_some(
    client: &Client,
    is_wanted: impl Fn(&str) -> bool,
    whole: Deadline,
) -> anyhow::Result<Vec<Saved>> {
    let deadline = whole.or_after(super::TIMEOUT_DEFAULT);
    // This fails at once if the object store is missing or down.
    let list = deadline.bound("the object store is not listed", client.get(LIST_PATH));
    decode::<BackupList>(client, list.await?)?;
    // The other requests do not reach the store, so a member that hangs is soon left.
    let client = &client.clone().with_timeout(TIMEOUT_DEFAULT);
    let claims = client.get("/api/v1/persistentvolumeclaims").await?;
    let mut requests = Vec::new();
    for claim in items(&claims) {
        let claim = PersistentVolumeClaim::deserialize(claim).context("not a kagero API")?;
        let meta = &claim.metadata;
        if interval_of(meta).is_none() || meta.deletion_timestamp.is_some() {
            continue;
        }
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|one| one.clone().unwrap_or_default());
        if !is_wanted(&format!("{namespace}/{name}")) {
            continue;
        }
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
        requests.push(async move {
            let asked = match volume_name(&claim) {
                Some(_) => Some(request(client, &path).await),
                None => None,
            };
            (format!("{namespace}/{name}"), path, asked)
        });
    }
    // Together, so that the claims of one pod are saved at one moment.
    let requested: Vec<_> = stream::iter(requests)
        .buffered(PARALLEL_REQUESTS_MAX)
        .collect()
        .await;
    let mut results = Vec::new();
    for (what, path, asked) in requested {
        let result = match asked {
            Some(Ok(())) => await_answer(client, &what, &path, deadline).await,
            Some(Err(error)) => Err(error),
            None => Ok(Answer::default()),
        };
        results.push(Saved::new(what, result));
    }
    let deadline = if whole.has_passed() {
        Deadline::after(LATE_STATE_TIMEOUT)
    } else {
        whole.or_after(super::TIMEOUT_DEFAULT)
    };
    results.push(save_state(client, deadline).await);
    Ok(results)
}

/// Backs up only the state.
pub async fn save_state(client: &Client, deadline: Deadline) -> Saved {
    let path = format!("/api/v1/namespaces/{STATE_NAMESPACE}");
    let state = async {
        let asked = deadline.bound("no answer came", request(client, &path));
        asked.await??;
        await_answer(client, "the state", &path, deadline).await
    };
    Saved::new("state".to_owned(), state.await)
}

async fn request(client: &Client, path: &str) -> anyhow::Result<()> {
    let token = names::uid(&mut Entropy::from_system());
    let patch = json!({"metadata": {"annotations": {REQUEST: token}}});
    client.patch(path, Patch::Merge, &patch).await?;
    Ok(())
}

/// Waits for the answer to the newest request. If somebody else has asked since, that backup is as good.
async fn await_answer(
    client: &Client,
    what: &str,
    path: &str,
    deadline: Deadline,
) -> anyhow::Result<Answer> {
    wait::until(deadline, async || match poll(client, path).await? {
        Some(answer) => Ok(answer),
        None => not_yet(format!(
            "no answer for {what}; its backup may still be running, or its node has an older version"
        )),
    })
    .await
}

/// Reads an object's answer. Fails if the object is a claim that no node will answer for.
async fn poll(client: &Client, path: &str) -> anyhow::Result<Option<Answer>> {
    let object = client.get(path).await?;
    let answer = Answer::of(&ObjectMeta::deserialize(&object["metadata"])?);
    if answer.is_some() || object["kind"] != "PersistentVolumeClaim" {
        return Ok(answer);
    }
    let claim = PersistentVolumeClaim::deserialize(&object)?;
    let (phase, name) = (phase(&claim), volume_name(&claim).unwrap_or_default());
    anyhow::ensure!(
        phase == "Bound",
        "it is {phase}: see `kubectl describe pvc`"
    );
    let volume = client
        .get(&format!("/api/v1/persistentvolumes/{name}"))
        .await?;
    if let Some(name) = folder_node(&PersistentVolume::deserialize(&volume)?) {
        let node = client.get(&format!("/api/v1/nodes/{name}")).await?;
        let is_ready = is_ready(&Node::deserialize(&node)?);
        anyhow::ensure!(is_ready, "its node {name} is not ready");
    }
    Ok(None)
}
