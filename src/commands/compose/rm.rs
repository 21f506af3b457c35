//! `kagero compose rm`: `down` for the services that do not run.

use anyhow::ensure;
use clap::Args;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::wait::Deadline;
use serde_json::Value;

use crate::down::{self, DownArgs};
use crate::file::LeaveOut;
use crate::instances::Instance;
use crate::json::{containers, is_workload, kind, name, runs_any, service, text};
use crate::scope::Scope;
use crate::translate::object_name;
use crate::{Options, anonymous, power, question, stages};

#[derive(Args, Debug)]
pub struct RmArgs {
    /// The services [default: all of the file]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Ask no question
    #[arg(short, long)]
    force: bool,
    /// Also remove the services that run
    #[arg(short, long)]
    stop: bool,
    /// Also delete their anonymous volumes, with the data. Named ones stay
    #[arg(short, long)]
    volumes: bool,
}

pub async fn execute(
    options: &Options,
    arguments: &RmArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let chosen = (&arguments.services[..], &LeaveOut::default());
    let scope = Scope::of_services(options, chosen, cluster, Deadline::NEVER).await?;
    let keys = choose(&scope, arguments).await?;
    if keys.is_empty() {
        print_stderr("no service is stopped or has ended; --stop also removes those that run");
        return Ok(());
    }
    if !arguments.force {
        let what = match (keys.join(", "), arguments.volumes) {
            (names, true) => format!("{names}, with the data of their anonymous volumes"),
            (names, false) => names,
        };
        ensure!(question::can_ask(), "to remove {what}, add --force");
        let agrees = question::ask(format!("Remove {what}")).await?;
        ensure!(agrees, "nothing is removed");
    }
    down::execute(options, &DownArgs::of(&keys), cluster).await?;
    if !arguments.volumes {
        return Ok(());
    }
    let own = scope.contents.iter().filter(|it| scope.namespace.owns(it));
    let names = keys.iter().map(|key| object_name(key)).collect::<Vec<_>>();
    for (claim, users) in anonymous::with_users(&own.collect::<Vec<_>>(), &names) {
        match users.iter().find(|it| !runs_any(it, &keys)) {
            Some(user) => print_stderr(format_args!(
                "the volume {} stays, because {} uses it",
                name(claim),
                service(user)
            )),
            None => stages::delete(&scope.namespace, claim).await?,
        }
    }
    Ok(())
}

/// As in Docker, a service of the file need not exist.
async fn choose(scope: &Scope<'_>, arguments: &RmArgs) -> anyhow::Result<Vec<String>> {
    let (namespace, named) = (&scope.namespace, &arguments.services);
    if scope.source.is_none() {
        namespace.workloads(named).await?;
    }
    let instances = Instance::of(&namespace.pods().await?, &[]);
    let is_over = |workload: &Value| {
        let own = instances
            .iter()
            .filter(|it| service(&it.pod) == service(workload));
        let codes: Vec<_> = own.map(Instance::exit_code).collect();
        let has_exited =
            kind(workload) == "Deployment" && !codes.is_empty() && !codes.contains(&None);
        has_exited || power::is_stopped(workload) || power::has_ended(workload)
    };
    let workloads = scope.contents.iter().filter(|it| {
        is_workload(it)
            && namespace.owns(it)
            && runs_any(it, named)
            && (arguments.stop || is_over(it))
    });
    let keys = workloads.flat_map(|workload| match &scope.source {
        Some((_, file)) => file.keys_in(workload),
        None => containers(workload)
            .map(|it| text(&it["name"]).to_owned())
            .collect(),
    });
    Ok(keys.collect())
}
