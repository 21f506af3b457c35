//! `kagero compose create` and `up --no-start`: applies services as if `stop` had stopped them.

use anyhow::{bail, ensure};
use clap::Args;
use kagero_client::output::print_stderr;
use serde_json::Value;

use crate::json::{is_workload, kind, service};
use crate::namespace::Namespace;
use crate::plan::{Plan, PlanArgs};
use crate::{power, stages, up};

#[derive(Args, Debug)]
pub struct CreateArgs {
    /// Only these services, and those that they depend on [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub plan: PlanArgs,
}

/// It changes no service that exists, and no file that one may use. So there is nothing to back up or to go back to.
pub async fn carry_out(namespace: &Namespace, mut plan: Plan) -> anyhow::Result<()> {
    ensure!(
        !plan.given.leaves_folders,
        "--in-claims moves data; give it to `up`"
    );
    let exists = |workload: &&Value| {
        let mut live = plan.contents.iter().filter(|it| is_workload(it));
        live.any(|it| service(it) == service(workload))
    };
    let existing = plan.workloads().filter(exists).map(service);
    for name in existing.map(str::to_owned).collect::<Vec<_>>() {
        print_stderr(format_args!(
            "{name}: exists, and stays as it is; `up` applies the file"
        ));
        plan.untouched.insert(name);
    }
    let mut workloads = plan.project.workloads.iter();
    if let Some(held) =
        workloads.find(|it| !it.after.is_empty() && !plan.untouched.contains(&it.service))
    {
        bail!(
            "{} must wait until a dependency has completed, and only `up` sees to that; use `up`",
            held.service
        );
    }
    let claims = &plan.given.claims;
    plan.project
        .transfers
        .retain(|it| !claims.contains_key(&it.claim));
    up::move_in(namespace, &plan, async || Ok(())).await?;
    for workload in plan.project.objects.iter_mut().filter(|it| is_workload(it)) {
        let stop = power::switch(workload, None);
        json_patch::merge(workload, &stop);
    }
    let is_new = |it: &Value| kind(it) != "Namespace" && !plan.untouched.contains(service(it));
    let set = stages::set(namespace, &plan.project, is_new)?.sparing(|_| true);
    stages::print_changes(&kagero_apply::apply(&namespace.client, &set).await?);
    Ok(())
}
