//! [`Watch`]: sees containers start and end. Also `kagero compose wait`.
//!
//! Polling would miss the exit code of a container whose pod is being removed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::client::WatchStream;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print;
use kagero_client::wait::{self, Deadline};
use serde_json::Value;

use crate::instances::Instance;
use crate::json::{is_terminating, name, text};
use crate::namespace::Namespace;
use crate::translate::SERVICE_LABEL;
use crate::{ExitedWith, Options, down};

/// Longer than an election.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// The machine behind a silent connection may be gone.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const REOPEN_PAUSE: Duration = Duration::from_millis(500);

pub struct Watch<'a> {
    namespace: &'a Namespace,
    stream: Option<WatchStream>,
}

impl<'a> Watch<'a> {
    pub fn new(namespace: &'a Namespace) -> Self {
        Self {
            namespace,
            stream: None,
        }
    }

    /// Each pod of a service as it is, and then at each change. A pod may repeat. Safe to cancel.
    pub async fn next(&mut self) -> anyhow::Result<Value> {
        let query = format!("pods?watch=true&labelSelector={SERVICE_LABEL}");
        let (client, path) = (
            &self.namespace.client,
            self.namespace.path("api/v1", &query),
        );
        loop {
            if let Some(stream) = &mut self.stream
                && let Ok(Some(mut event)) = stream.next(SILENCE_MAX).await
                && event["type"] != "ERROR"
            {
                return Ok(event["object"].take());
            }
            // A lasting fault shows when the watch is opened again, after a pause.
            let mut has_ended = self.stream.take().is_some();
            let open = async || {
                if std::mem::take(&mut has_ended) {
                    return wait::not_yet("the watch has ended");
                }
                Ok(client.watch(&path).await?)
            };
            let reopening = wait::Wait::new(Deadline::after(OUTAGE_MAX)).every(REOPEN_PAUSE);
            let opened = reopening.until(open).await;
            self.stream = Some(opened.context("watching the services' pods")?);
        }
    }
}

/// One start of a container.
#[derive(Debug, PartialEq)]
pub struct Run {
    pub id: String,
    pub code: Option<i64>,
    /// Whether a later run has begun.
    pub is_previous: bool,
}

/// The last two runs of a container with this status, the older first.
pub fn runs(status: &Value) -> Vec<Run> {
    let has_begun = ["running", "terminated"].map(|state| status["state"][state].is_object());
    let has_begun = has_begun.contains(&true);
    let last = &status["lastState"]["terminated"];
    let earlier = last.is_object().then(|| Run {
        id: text(&last["containerID"]).to_owned(),
        code: last["exitCode"].as_i64(),
        is_previous: has_begun,
    });
    let present = has_begun.then(|| Run {
        id: text(&status["containerID"]).to_owned(),
        code: status["state"]["terminated"]["exitCode"].as_i64(),
        is_previous: false,
    });
    // A container that has ended in an earlier pod has no id, and no run here.
    let both = earlier.into_iter().chain(present);
    both.filter(|run| !run.id.is_empty()).collect()
}

/// The ids of the runs that have ended.
pub fn ended(instances: &[Instance]) -> BTreeSet<String> {
    let all = instances.iter().flat_map(|it| runs(&it.status));
    all.filter_map(|run| run.code.map(|_| run.id)).collect()
}

#[derive(Args, Debug)]
pub struct WaitArgs {
    /// The services
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
    /// Then remove the project, as `down` does
    #[arg(long)]
    down_project: bool,
}

pub async fn wait(
    options: &Options,
    arguments: &WaitArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let namespace = options.namespace(cluster.client(), Deadline::NEVER).await?;
    let code = first_failure(&namespace, &arguments.services).await?;
    if arguments.down_project {
        down::execute(options, &down::DownArgs::default(), cluster).await?;
    }
    ExitedWith::result(code)
}

/// Waits for the next exit of each container that has not ended. Returns 0 if none has failed.
async fn first_failure(namespace: &Namespace, named: &[String]) -> anyhow::Result<i64> {
    namespace.workloads(named).await?;
    let pods = namespace.pods().await?;
    for key in named {
        ensure!(
            !Instance::of(&pods, std::slice::from_ref(key)).is_empty(),
            "{key} has no container to wait for; `kagero compose ps --all` says why"
        );
    }
    let mut awaited = Instance::of(&pods, named);
    let (past, mut watch, mut failure) = (ended(&awaited), Watch::new(namespace), 0);
    while !awaited.is_empty() {
        let pod = watch.next().await?;
        for now in Instance::of(&[pod], named) {
            let is_it =
                |it: &Instance| name(&it.pod) == name(&now.pod) && it.service() == now.service();
            let Some(index) = awaited.iter().position(is_it) else {
                continue;
            };
            let mut fresh = runs(&now.status).into_iter();
            let fresh = fresh.find(|run| run.code.is_some() && !past.contains(&run.id));
            if let Some(code) = fresh.and_then(|run| run.code).or(now.exit_code()) {
                print(format_args!("{} exited with code {code}\n", now.service()));
                failure = if failure == 0 { code } else { failure };
                awaited.swap_remove(index);
            } else if is_terminating(&now.pod) && now.status["state"]["running"].is_null() {
                bail!("{} was removed, and has no exit code", now.service());
            }
        }
    }
    Ok(failure)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_exit_keeps_its_id_while_the_container_restarts() {
        let exit = json!({"terminated": {"exitCode": 3, "containerID": "a"}});
        let run = |id: &str, code, is_previous| Run {
            id: id.to_owned(),
            code,
            is_previous,
        };
        for (status, expected) in [
            (json!({"state": {"waiting": {}}}), vec![]),
            (
                json!({"containerID": "a", "state": exit}),
                vec![run("a", Some(3), false)],
            ),
            (
                json!({"containerID": "a", "state": {"waiting": {}}, "lastState": exit}),
                vec![run("a", Some(3), false)],
            ),
            (
                json!({"containerID": "b", "state": {"running": {}}, "lastState": exit}),
                vec![run("a", Some(3), true), run("b", None, false)],
            ),
        ] {
            assert_eq!(runs(&status), expected, "{status}");
        }
    }
}
