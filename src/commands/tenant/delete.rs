//! `kagero tenant delete` and `forget`.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_client::recover::ask_confirmation;
use kagero_client::wait::{self, Deadline, Timeout, not_yet};
use kagero_resource::kept_tenants::{KEPT_DAYS, Marker};
use serde_json::Value;

use crate::kept::places::hold_found;
use crate::kept::{Shelf, date, uid};
use crate::objects::{NAMESPACES, Objects, TENANTS};
use crate::record::{Name, Tenant};
use crate::restore::{Return, choose};
use crate::{address, has_finalizer, is_deleted, name_of};

/// Twice the pods' grace period.
pub const WAIT_SECONDS: u64 = 90;

#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// The tenant
    name: Name,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Erase its disks and its secret at once, so that it cannot return
    #[arg(long)]
    forget: bool,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
}

#[derive(Args, Debug)]
pub struct ForgetArgs {
    /// The deleted tenant
    name: Name,
    /// Only this one: see `kagero tenant list --deleted` [default: all deleted tenants of this name]
    #[arg(long)]
    id: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

fn confirm(yes: bool, verb: &str, name: &Name, question: &str) -> anyhow::Result<()> {
    if yes {
        return Ok(());
    }
    ensure!(
        std::io::stdin().is_terminal(),
        "cannot ask for confirmation without a terminal: use --yes to {verb} {name}"
    );
    ensure!(
        ask_confirmation(question)?,
        "not confirmed; nothing was changed"
    );
    Ok(())
}

impl DeleteArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let name = &self.name;
        let (namespace, cluster) = (name.find(client).await?, Objects::of_cluster(client));
        let object = cluster.get(TENANTS, name.as_str()).await?;
        // A Tenant that waits for a decision has no namespace.
        let doomed = namespace.as_ref().or(object.as_ref());
        let is_new = !is_deleted(doomed.with_context(|| name.unknown())?);
        let (namespace, object) = (namespace.unwrap_or_default(), object.unwrap_or_default());
        let find = |shelf: &Shelf<'_>| {
            let mut all = shelf.markers.iter();
            let found = all.find(|it| !object.is_null() && it.1.tenant_uid == uid(&object));
            let found = shelf.of_namespace(&namespace).or(found);
            found.map(|(id, marker)| (id.clone(), marker.clone()))
        };
        if is_new {
            if !namespace.is_null() {
                Box::pin(self.say_what_follows(client, &namespace)).await;
            }
            let question = format!("Delete {name}, with all its objects");
            confirm(self.yes, "delete", name, &question)?;
        }
        remove(client, name, self.timeout.deadline()).await?;
        print(format_args!("deleted {name}\n"));
        match Shelf::read(client, name).await {
            Ok(mut shelf) => match find(&shelf) {
                Some((id, _)) if self.forget => shelf.forget(&id).await?,
                Some((id, marker)) if marker.deleted_at.is_some() && !marker.secrets.is_empty() => {
                    let until = date(marker.until());
                    let which = match shelf.deleted().len() {
                        1 => name.to_string(),
                        _ => format!("{name} --id {id}"),
                    };
                    print_stderr(
                        match Box::pin(Return::prepare(&shelf, id, marker, true)).await {
                            Ok(plan) => format!(
                                "Until {until}, `kagero tenant restore {which}` brings it back {}. `kagero tenant forget {which}` erases its disks and its secret",
                                plan.source()
                            ),
                            Err(error) => format!(
                                "warning: its secret is kept until {until}, but `restore` would fail: {error:#}"
                            ),
                        },
                    );
                }
                _ => {}
            },
            Err(error) if self.forget => return Err(error.context(format!("{name} is still kept"))),
            Err(error) => print_stderr(format_args!(
                "warning: cannot tell what is kept of {name}: {error:#}"
            )),
        }
        Ok(())
    }

    async fn say_what_follows(&self, client: &Client, namespace: &Value) {
        let name = &self.name;
        match Shelf::read(client, name).await {
            Ok(shelf) => {
                let marker = shelf.of_namespace(namespace).map(|it| it.1);
                print_stderr(prospect(marker.filter(|_| !self.forget)));
            }
            Err(error) => print_stderr(format_args!(
                "warning: cannot tell whether {name} could return: {error:#}"
            )),
        }
        if let Err(error) = say_what_stays(client, name).await {
            print_stderr(format_args!(
                "warning: cannot list the machines that have joined {name}: {error:#}"
            ));
        }
    }
}

/// Whether a tenant can return, and from what.
fn prospect(marker: Option<&Marker>) -> String {
    let kept = format!("The host keeps its disks and its secret for {KEPT_DAYS} days.");
    match marker.map(|it| &it.snapshots) {
        None => "The host keeps neither its disks nor its secret. Backups stay, but only a copy of the secret opens them.".to_owned(),
        Some(None) => format!("{kept} It has no backups, so it cannot return without those disks."),
        Some(Some(url)) => {
            format!("{kept} The backups in {url} stay, but afterwards only a copy of the secret opens them.")
        }
    }
}

impl ForgetArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let name = &self.name;
        let mut shelf = Shelf::read(client, name).await?;
        let mut ids: Vec<_> = shelf.deleted().iter().map(|it| it.0.clone()).collect();
        if ids.is_empty() || self.id.is_some() {
            ids = vec![choose(&shelf, self.id.as_deref())?.0];
        }
        let namespace = name.find(client).await?.unwrap_or_default();
        ensure!(
            shelf
                .of_namespace(&namespace)
                .is_none_or(|it| !ids.contains(it.0)),
            "{name} is being deleted or restored: use `kagero tenant delete {name} --forget`"
        );
        let question = format!(
            "Erase the disks and the secret of the deleted {name} ({}) for good",
            ids.join(", ")
        );
        confirm(self.yes, "forget", name, &question)?;
        for id in &ids {
            shelf.forget(id).await?;
            print(format_args!("forgot {name} ({id})\n"));
        }
        Ok(())
    }
}

/// Tells that `create` does not bring a deleted tenant back.
pub async fn warn_of_namesakes(client: &Client, name: &Name) {
    // Who may not read the markers may still create a tenant, and that takes nothing from them.
    let Ok(shelf) = Shelf::read(client, name).await else {
        return;
    };
    let deleted = shelf.deleted();
    if let Some((id, marker)) = deleted
        .last()
        .filter(|_| deleted.len() == shelf.markers.len())
    {
        print_stderr(format_args!(
            "warning: this is a new tenant. The deleted {name} is kept until {}; to get that one, delete this, and run `kagero tenant restore {name} --id {id}`",
            date(marker.until())
        ));
    }
}

async fn say_what_stays(client: &Client, name: &Name) -> anyhow::Result<()> {
    let tenant = Tenant::load(client, name).await?;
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

/// Deletes the Tenant, and waits until its name is free.
pub async fn remove(client: &Client, name: &Name, deadline: Deadline) -> anyhow::Result<()> {
    let cluster = Objects::of_cluster(client);
    let mut left = Vec::new();
    for (kind, own_name) in [(TENANTS, name.to_string()), (NAMESPACES, name.namespace())] {
        left.extend(cluster.get(kind, &own_name).await?.map(|it| (kind, it)));
    }
    for (kind, object) in &left {
        if *kind == NAMESPACES {
            hold_found(client, name, object).await?;
        }
        cluster.delete(*kind, object).await?;
        // The leader deletes the namespace, once it has the last copy.
        if has_finalizer(object) {
            break;
        }
    }
    wait::until(deadline, async || {
        for (kind, old) in &left {
            // A repository that still has the Tenant makes it anew.
            let object = cluster.get(*kind, name_of(old)).await?;
            if object.is_some_and(|it| uid(&it) == uid(old)) {
                return not_yet(format!(
                    "{name} is still being deleted: see `kagero tenant list` and `kubectl get pods -o wide -n {}`. Pods of a lost machine go when you delete its Node",
                    name.namespace()
                ));
            }
        }
        Ok(())
    })
    .await
}
