//! `kagero compose stop`, `start` and `restart`.

use anyhow::Context;
use clap::Args;
use kagero_client::client::Patch;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, Timeout};
use kagero_io::clock::{Clock, SystemClock};
use serde_json::{Value, json};

use crate::json::{condition, containers, kind, service, text};
use crate::namespace::Namespace;
use crate::plan::WAIT_SECONDS;
use crate::removal;
use crate::rollout::Rollout;

/// On a stopped workload: the replicas that it had. A stopped DaemonSet also selects nodes by this label.
const STOPPED: &str = "compose.kagero.dev/stopped";
const RESTARTED: &str = "compose.kagero.dev/restarted-at";

#[derive(Args, Debug)]
pub struct PowerArgs {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
}

impl PowerArgs {
    pub fn deadline(&self) -> Deadline {
        self.timeout.deadline()
    }
}

pub fn is_stopped(workload: &Value) -> bool {
    workload["metadata"]["annotations"][STOPPED].is_string()
}

pub fn replicas_before_stop(workload: &Value) -> u64 {
    let had = text(&workload["metadata"]["annotations"][STOPPED]);
    had.parse().unwrap_or(1)
}

/// The named workloads, without the Jobs that have ended.
async fn chosen(namespace: &Namespace, arguments: &PowerArgs) -> anyhow::Result<Vec<Value>> {
    let mut workloads = namespace.workloads(&arguments.services).await?;
    workloads.retain(|workload| {
        let mut ends = ["Complete", "Failed"].into_iter();
        let has_ended = ends.any(|end| condition(workload, end, "True").is_some());
        let names = containers(workload)
            .map(|it| text(&it["name"]))
            .collect::<Vec<_>>();
        if has_ended && !arguments.services.is_empty() {
            print_stderr(format_args!(
                "{}: has ended; `run` runs it again",
                service(workload)
            ));
        } else if names.len() > 1 && !arguments.services.is_empty() {
            print_stderr(format_args!(
                "{} share a network, and so a pod",
                names.join(" and ")
            ));
        }
        !has_ended
    });
    Ok(workloads)
}

async fn patch(namespace: &Namespace, workload: &Value, patch: &Value) -> anyhow::Result<Value> {
    let path = namespace.path_of(workload);
    let patched = namespace.client.patch(&path, Patch::Merge, patch).await;
    patched.with_context(|| format!("changing {}", service(workload)))
}

/// A patch that stops a workload, or that starts it with these replicas.
pub fn switch(workload: &Value, start_with: Option<u64>) -> Value {
    let is_on = start_with.is_some();
    let spec = match kind(workload) {
        "Job" => json!({"suspend": !is_on}),
        "DaemonSet" => {
            json!({"template": {"spec": {"nodeSelector": {STOPPED: (!is_on).then_some("true")}}}})
        }
        _ => json!({"replicas": start_with.unwrap_or(0)}),
    };
    let had = workload["spec"]["replicas"]
        .as_u64()
        .unwrap_or(1)
        .to_string();
    json!({"metadata": {"annotations": {STOPPED: (!is_on).then_some(had)}}, "spec": spec})
}

pub async fn stop(namespace: &Namespace, arguments: &PowerArgs) -> anyhow::Result<()> {
    stop_workloads(namespace, &chosen(namespace, arguments).await?).await
}

/// Returns when their pods have ended.
pub async fn stop_workloads(namespace: &Namespace, workloads: &[Value]) -> anyhow::Result<()> {
    for workload in workloads.iter().filter(|it| !is_stopped(it)) {
        patch(namespace, workload, &switch(workload, None)).await?;
    }
    removal::await_all(namespace, async || {
        let mut pods = namespace.pods().await?;
        pods.retain(|pod| {
            !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
                && workloads.iter().any(|it| service(it) == service(pod))
        });
        Ok(pods)
    })
    .await?;
    for workload in workloads {
        print_stderr(format_args!("{}: stopped", service(workload)));
    }
    Ok(())
}

/// Starts a stopped workload with `replicas`, or else with those that it had.
pub async fn resume(
    namespace: &Namespace,
    workload: &Value,
    replicas: Option<u64>,
) -> anyhow::Result<()> {
    let replicas = replicas.unwrap_or_else(|| replicas_before_stop(workload));
    patch(namespace, workload, &switch(workload, Some(replicas))).await?;
    Ok(())
}

/// Replaces the pods of a Deployment or a DaemonSet.
pub async fn renew(namespace: &Namespace, workload: &Value) -> anyhow::Result<()> {
    let now = SystemClock::new().wall_time().to_string();
    let change = json!({"spec": {"template": {"metadata": {"annotations": {RESTARTED: now}}}}});
    patch(namespace, workload, &change).await?;
    Ok(())
}

/// With `renews`, services that run get new pods.
pub async fn start(
    namespace: &Namespace,
    arguments: &PowerArgs,
    renews: bool,
) -> anyhow::Result<()> {
    let workloads = chosen(namespace, arguments).await?;
    for workload in &workloads {
        if is_stopped(workload) {
            resume(namespace, workload, None).await?;
        } else if renews && kind(workload) == "Job" {
            print_stderr(format_args!(
                "{}: runs once, and goes on",
                service(workload)
            ));
        } else if renews {
            renew(namespace, workload).await?;
        }
    }
    let objects = Vec::from_iter(&workloads);
    let mut rollout = Rollout::new(namespace, namespace.deadline);
    rollout.await_all(&objects).await.map(drop)
}
