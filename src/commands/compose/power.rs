//! Stops, resumes and renews workloads. Also `kagero compose stop`.

use anyhow::Context;
use clap::Args;
use kagero_client::client::Patch;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::wait::Timeout;
use kagero_resource::cache::endings::STOPPED;
use kagero_transport::clock::{Clock, SystemClock};
use serde_json::{Value, json};

use crate::file::LeaveOut;
use crate::json::{condition, containers, kind, service, text};
use crate::namespace::Namespace;
use crate::plan::WAIT_SECONDS;
use crate::removal::{self, Grace};
use crate::scope::Scope;
use crate::{Options, instances};

const RESTARTED: &str = "compose.kagero.dev/restarted-at";

#[derive(Args, Debug)]
pub struct StopArgs {
    /// The services [default: all of the file]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    grace: Grace,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
}

pub fn is_stopped(workload: &Value) -> bool {
    workload["metadata"]["annotations"][STOPPED].is_string()
}

pub fn replicas_before_stop(workload: &Value) -> u64 {
    let had = text(&workload["metadata"]["annotations"][STOPPED]);
    had.parse().unwrap_or(1)
}

/// Whether it is a Job that is over.
pub fn has_ended(workload: &Value) -> bool {
    let mut ends = ["Complete", "Failed"].into_iter();
    ends.any(|end| condition(workload, end, "True").is_some())
}

/// The named workloads, without the Jobs that have ended.
pub async fn chosen(scope: &Scope<'_>, named: &[String]) -> anyhow::Result<Vec<Value>> {
    let mut workloads = scope.workloads(named).await?;
    workloads.retain(|workload| {
        let has_ended = has_ended(workload);
        let names = containers(workload)
            .map(|it| text(&it["name"]))
            .collect::<Vec<_>>();
        if has_ended && !named.is_empty() {
            print_stderr(format_args!(
                "{}: has ended; `run` runs it again",
                service(workload)
            ));
        } else if names.len() > 1 && !named.is_empty() {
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
        "Job" | "CronJob" => json!({"suspend": !is_on}),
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

pub async fn stop(
    options: &Options,
    arguments: &StopArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (named, deadline) = (&arguments.services, arguments.timeout.deadline());
    let scope =
        Scope::of_services(options, (named, &LeaveOut::default()), cluster, deadline).await?;
    stop_within(
        &scope.namespace,
        &chosen(&scope, named).await?,
        arguments.grace,
    )
    .await
}

/// Returns when their pods have ended.
pub async fn stop_workloads(namespace: &Namespace, workloads: &[Value]) -> anyhow::Result<()> {
    stop_within(namespace, workloads, Grace::default()).await
}

async fn stop_within(
    namespace: &Namespace,
    workloads: &[Value],
    grace: Grace,
) -> anyhow::Result<()> {
    for workload in workloads.iter().filter(|it| !is_stopped(it)) {
        patch(namespace, workload, &switch(workload, None)).await?;
    }
    for cron_job in workloads.iter().filter(|it| kind(it) == "CronJob") {
        instances::end_runs(namespace, cron_job).await?;
    }
    removal::await_all(namespace, async || {
        let mut pods = namespace.pods().await?;
        pods.retain(|pod| {
            !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
                && workloads.iter().any(|it| service(it) == service(pod))
        });
        grace.shorten(namespace, &pods).await?;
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

/// Replaces the pods of a Deployment or a DaemonSet. Other workloads have no lasting ones.
pub async fn renew(namespace: &Namespace, workload: &Value) -> anyhow::Result<()> {
    if !matches!(kind(workload), "Deployment" | "DaemonSet") {
        return Ok(());
    }
    let now = SystemClock::new().wall_time().to_string();
    let change = json!({"spec": {"template": {"metadata": {"annotations": {RESTARTED: now}}}}});
    patch(namespace, workload, &change).await?;
    Ok(())
}
