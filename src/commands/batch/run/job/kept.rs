//! `--keep-runners`: a run leaves its Job with a label, and the next run that needs the same runners takes it over.
//!
//! To take a Job over is to remove that label from the version that was read, so two runs never share one.

use std::time::Duration;

use anyhow::Context;
use kagero_client::client::{Client, ClientError, Patch};
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::entropy::Entropy;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::{Job, LABEL, LEASE_SECONDS, Lease, PROGRESS_ANNOTATION, has_ended};
use crate::plan::short_hex;
use crate::prepare::Prepared;
use crate::run::{Run, items, text};

/// Its value is a digest of all that a runner cannot change between runs.
const IDLE_LABEL: &str = "kagero.dev/batch-idle";
/// By the clock of the command that created the Job, from which its deadline counts.
const CREATED_ANNOTATION: &str = "kagero.dev/batch-created";
/// A Job with less time left may end while it is taken over.
const MARGIN_SECONDS: i64 = 2;

pub struct Kept {
    digest: String,
    time: Duration,
}

impl Job {
    pub fn is_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Makes this a Job that is kept for `time` after the run, and continues an idle one if there is one.
    pub async fn take_over(
        &mut self,
        client: &Client,
        prepared: &Prepared,
        time: Duration,
    ) -> anyhow::Result<()> {
        let (plan, bundle) = (&prepared.plan, &prepared.bundle);
        let needs = json!([
            self.pod["spec"],
            self.shape.runners,
            bundle.digest,
            plan.build,
            plan.directory
        ]);
        let digest = short_hex(digest(&SHA256, needs.to_string().as_bytes()).as_ref());
        let path = format!("{}?labelSelector={IDLE_LABEL}%3D{digest}", self.jobs_path());
        self.kept = Some(Kept { digest, time });
        // Not the run's own id: to resume that run must not delete the runners of a later one.
        self.id = short_hex(&Entropy::from_system().bytes::<8>());
        let idle = client.get(&path).await;
        for job in items(&idle.context("--keep-runners: listing Jobs")?["items"]) {
            let (metadata, now) = (&job["metadata"], SystemClock::new().wall_time());
            let Ok(created_at) = text(&metadata["annotations"][CREATED_ANNOTATION]).parse() else {
                continue;
            };
            let lease = Lease {
                name: text(&metadata["name"]).to_owned(),
                created_at,
                renewed_at: now,
            };
            let deadline = job["spec"]["activeDeadlineSeconds"].as_i64();
            if has_ended(job) || deadline < Some(lease.deadline(now, MARGIN_SECONDS)) {
                continue;
            }
            let patch = json!({
                "metadata": {"resourceVersion": metadata["resourceVersion"], "labels": {IDLE_LABEL: null}},
                "spec": {"activeDeadlineSeconds": lease.deadline(now, LEASE_SECONDS)},
            });
            let path = format!("{}/{}", self.jobs_path(), lease.name);
            match client.patch(&path, Patch::Merge, &patch).await {
                Err(error) if matches!(error.code(), Some(404 | 409)) => continue,
                taken => taken.context("--keep-runners: taking the runners over")?,
            };
            text(&metadata["labels"][LABEL]).clone_into(&mut self.id);
            self.lease.replace(Some(lease));
            break;
        }
        self.pod["metadata"]["labels"][LABEL] = json!(self.id);
        Ok(())
    }

    /// Ends the namespace's idle runners, for a run that needs their CPUs.
    pub(super) async fn end_idle(&self, client: &Client) -> Result<(), ClientError> {
        let path = format!("{}?labelSelector={IDLE_LABEL}", self.jobs_path());
        for job in items(&client.get(&path).await?["items"]) {
            let metadata = &job["metadata"];
            let patch = json!({
                "metadata": {"resourceVersion": metadata["resourceVersion"], "labels": {IDLE_LABEL: null}},
                "spec": {"activeDeadlineSeconds": 1},
            });
            let path = format!("{}/{}", self.jobs_path(), text(&metadata["name"]));
            match client.patch(&path, Patch::Merge, &patch).await {
                Err(error) if matches!(error.code(), Some(404 | 409)) => {}
                ended => drop(ended?),
            }
        }
        Ok(())
    }

    /// Offers the runners to the next run. The cluster deletes them if none comes in time.
    pub async fn leave(&self, run: &Run) -> Result<(), ClientError> {
        let (Some(kept), Some(lease)) = (&self.kept, self.lease.take()) else {
            return self.delete(&run.client).await;
        };
        let (now, mut progress) = (SystemClock::new().wall_time(), run.progress());
        progress["updated"] = json!(now);
        let seconds = kept.time.as_secs().min(i32::MAX as u64) as i64 + MARGIN_SECONDS;
        let patch = json!({
            "metadata": {
                "labels": {IDLE_LABEL: kept.digest},
                "annotations": {CREATED_ANNOTATION: lease.created_at, PROGRESS_ANNOTATION: progress.to_string()},
            },
            "spec": {"activeDeadlineSeconds": lease.deadline(now, seconds)},
        });
        let path = format!("{}/{}", self.jobs_path(), lease.name);
        let patched = run.client.patch(&path, Patch::Merge, &patch).await;
        patched.map(drop)
    }
}
