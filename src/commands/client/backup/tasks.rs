//! Lets a member carry out a task of `kagero backup`, and prints its progress and its result.

use std::time::Duration;

use anyhow::ensure;
use kagero_records::backup_tasks::{TASKS_PATH, Task, TaskCall, TaskNews};
use kagero_records::backups::{BackupList, Outcome, RestoreReport, RestoreRequest};
use kagero_records::claim_backups::{Access, Backup, Verified};
use kagero_records::problems::Risk;
use kagero_resource::request::names;
use kagero_transport::entropy::Entropy;
use serde_json::{Value, from_value, json};
use tokio::time::Instant;

use super::{LIST_PATH, RESTORE_PATH, decode, render, restored, show};
use crate::client::{Client, ClientError};
use crate::output::{OutputFormat, print_stderr};
use crate::status::risks::warn_of_unsaved;
use crate::wait::{Deadline, Unmet, Wait, not_yet};

/// A member answers each call within seconds. Only one of release 617c2f7c restores all objects first.
const CALL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// How long calls may miss the member that has the task, as behind a load balancer.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause between calls is short, because the member holds each until it has news.
const CALL_INTERVAL: Duration = Duration::from_millis(100);
const UNDER_WAY: &str =
    "the cluster is still at work, and goes on; `kagero status` shows what waits";

/// Waits for a task, and returns its result. Prints its progress on standard error.
pub async fn run(client: &Client, task: Task, deadline: Deadline) -> anyhow::Result<Value> {
    let client = client.clone().with_timeout(CALL_TIMEOUT);
    let mut call = TaskCall {
        id: names::uid(&mut Entropy::from_system()),
        start: Some(task),
    };
    let mut last_news = Instant::now();
    let wait = Wait::new(deadline).every(CALL_INTERVAL).quietly();
    wait.until(async || {
        let answer = client.post(TASKS_PATH, &json!(call)).await;
        let is_astray = answer
            .as_ref()
            .is_err_and(|error| matches!(error.code(), None | Some(410 | 503)));
        if is_astray && call.start.is_none() && last_news.elapsed() < SEARCH_TIME_MAX {
            return not_yet("the member that has the task does not answer");
        }
        last_news = Instant::now();
        let is_unknown =
            matches!(&answer, Err(ClientError::Refused { reason, .. }) if reason == "NotFound");
        if let Some(Task::Restore(request)) = call.start.take()
            && is_unknown
        {
            let report = restore_by_older_member(&client, &request).await;
            return Ok(json!(report.map_err(Unmet::Failed)?));
        }
        // A task that may have begun is not begun again.
        let news: TaskNews = decode(&client, answer).map_err(Unmet::Failed)?;
        for line in news.progress {
            print_stderr(line.replace(char::is_control, " "));
        }
        news.result.map_or_else(|| not_yet(UNDER_WAY), Ok)
    })
    .await
}

async fn restore_by_older_member(
    client: &Client,
    request: &RestoreRequest,
) -> anyhow::Result<RestoreReport> {
    let list: BackupList = decode(client, client.get(LIST_PATH).await)?;
    let mut report: RestoreReport =
        decode(client, client.post(RESTORE_PATH, &json!(request)).await)?;
    let is_chosen = |name: &String| {
        request
            .namespace
            .as_ref()
            .is_none_or(|chosen| chosen == name)
    };
    if !request.dry_run
        && list
            .volumes
            .iter()
            .any(|backup| is_chosen(&backup.namespace))
    {
        let note = "this node's version neither refills lost volumes nor waits for data. See `kubectl describe pvc`, or \
                    upgrade the nodes";
        report.failed.push(Outcome {
            object: "the data of claims".to_owned(),
            note: note.to_owned(),
        });
    }
    Ok(report)
}

pub(super) async fn execute(
    client: &Client,
    task: Task,
    deadline: Deadline,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let result = run(client, task.clone(), deadline).await?;
    match &task {
        Task::Restore(request) | Task::Refill { request, .. } => {
            let mut report: RestoreReport = from_value(result)?;
            show(output, &report, render::report(&report, request.dry_run))?;
            if request.dry_run {
                restored::failures(&report).finish()?;
            } else {
                if matches!(task, Task::Restore(_)) && report.failed.is_empty() {
                    let earlier = restored::earlier(client, request.namespace.as_deref(), deadline);
                    report.restored.extend(earlier.await?);
                }
                restored::outcome(client, &report, deadline)
                    .await
                    .finish()?;
            }
        }
        Task::Discard { namespace, .. } => {
            let discarded: Vec<Backup> = from_value(result)?;
            ensure!(
                !discarded.is_empty(),
                "no such backups in the namespace {namespace} wait for a decision; see `kagero status`"
            );
            show(output, &discarded, render::discarded(&discarded))?;
        }
        Task::Verify { backup, namespace } => {
            let results: Vec<Verified> = from_value(result)?;
            show(output, &results, render::verified(&results))?;
            if backup.is_none() {
                let is_chosen =
                    |risk: &Risk| namespace.iter().all(|it| *it == risk.object.namespace);
                warn_of_unsaved(client, &is_chosen).await;
            }
            let count = results.iter().filter(|one| one.problem.is_some()).count();
            ensure!(
                count == 0,
                "{count} of {} cannot be restored",
                results.len()
            );
        }
        Task::Key(_) => {
            let access: Access = from_value(result)?;
            show(output, &access, render::access(&access))?;
        }
    }
    Ok(())
}
