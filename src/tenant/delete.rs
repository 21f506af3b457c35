//! `kagero tenant delete`.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_client::recover::ask_confirmation;
use kagero_client::wait::{self, Deadline, Timeout, not_yet};

use crate::objects::{NAMESPACES, Objects, TENANTS};
use crate::record::{Name, Tenant};
use crate::{address, is_deleted};

/// Twice the pods' grace period.
pub const WAIT_SECONDS: u64 = 90;

#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// The tenant
    name: Name,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
}

impl DeleteArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let name = &self.name;
        let namespace = name.find(client).await?.with_context(|| name.unknown())?;
        if !is_deleted(&namespace) {
            if let Err(error) = say_what_stays(client, name).await {
                print_stderr(format_args!(
                    "warning: cannot list the machines that have joined {name}: {error:#}"
                ));
            }
            if !self.yes {
                ensure!(
                    std::io::stdin().is_terminal(),
                    "cannot ask for confirmation without a terminal: use --yes to delete {name}"
                );
                let question = format!("Delete {name}, with all its objects and its secret");
                ensure!(
                    ask_confirmation(&question)?,
                    "not confirmed; nothing was changed"
                );
            }
        }
        remove(client, name, self.timeout.deadline()).await?;
        print(format_args!("deleted {name}\n"));
        Ok(())
    }
}

async fn say_what_stays(client: &Client, name: &Name) -> anyhow::Result<()> {
    let tenant = Tenant::load(client, name).await?;
    if let Some(url) = &tenant.record.snapshots {
        print_stderr(format_args!(
            "The backups in {url} stay, but only a copy of the tenant's secret opens them."
        ));
    }
    let (server, answer) = address::reach(client, &tenant, Deadline::after(Duration::ZERO)).await?;
    answer?;
    let joined = address::joined_machines(&tenant, &server).await?;
    if !joined.is_empty() {
        print_stderr(format_args!(
            "These machines have joined {name}, and keep running until you stop them or run `kagero uninstall` there: {}",
            joined.join(", ")
        ));
    }
    Ok(())
}

/// Deletes the tenant's namespace and its Tenant, and waits until its name is free.
pub async fn remove(client: &Client, name: &Name, deadline: Deadline) -> anyhow::Result<()> {
    let cluster = Objects::of_cluster(client);
    let mut left = Vec::new();
    for (kind, own_name) in [(TENANTS, name.to_string()), (NAMESPACES, name.namespace())] {
        if let Some(object) = cluster.get(kind, &own_name).await? {
            cluster.delete(kind, &object).await?;
            left.push((kind, own_name, object["metadata"]["uid"].clone()));
        }
    }
    wait::until(deadline, async || {
        for (kind, own_name, uid) in &left {
            // A repository that still has the Tenant makes it anew.
            let object = cluster.get(*kind, own_name).await?;
            if object.is_some_and(|it| it["metadata"]["uid"] == *uid) {
                return not_yet(format!(
                    "{name} is still being deleted: see `kubectl get pods -o wide -n {}`. Pods of a lost machine go when you delete its Node",
                    name.namespace()
                ));
            }
        }
        Ok(())
    })
    .await
}
