//! [`Scope`]: what a verb may change that creates no service. That is what its files declare, or with `-p` and no file
//! the whole project.

use std::collections::BTreeSet;

use anyhow::Context;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::wait::Deadline;
use serde_json::Value;

use crate::Options;
use crate::file::{File, LeaveOut};
use crate::json::{is_workload, runs_any, service, text};
use crate::namespace::Namespace;
use crate::origin::{self, Origin};
use crate::program::{self, Compose};
use crate::state::State;

pub struct Scope<'a> {
    pub namespace: Namespace,
    /// The namespace's objects before the command.
    pub contents: Vec<Value>,
    /// `None` for the whole project.
    pub source: Option<(Compose<'a>, File)>,
}

impl<'a> Scope<'a> {
    /// Fails if the project is another folder's.
    pub async fn open(
        options: &'a Options,
        cluster: &ClusterChoice,
        deadline: Deadline,
    ) -> anyhow::Result<Self> {
        Self::of_services(options, (&[], &LeaveOut::default()), cluster, deadline).await
    }

    /// Also fails if the file lacks one of the `named` services.
    pub async fn of_services(
        options: &'a Options,
        (named, leave_out): (&[String], &LeaveOut),
        cluster: &ClusterChoice,
        deadline: Deadline,
    ) -> anyhow::Result<Self> {
        let whole = options.project_name.as_ref();
        if let Some(name) = whole.filter(|_| program::named_files(options).is_empty()) {
            let namespace = Namespace::new(cluster.client_for_change().await?, name, deadline)?;
            return Ok(Self {
                contents: namespace.contents().await?,
                namespace,
                source: None,
            });
        }
        let (compose, file) = read(options, named, leave_out)
            .context("without -p NAME, the file says which project and which services are meant")?;
        let client = cluster.client_for_change().await?;
        let namespace = Namespace::new(client, text(&file.config["name"]), deadline)?;
        Ok(Self {
            contents: origin::admit(&namespace, options).await?,
            namespace,
            source: Some((compose, file)),
        })
    }

    /// The workloads that run the named services, or else all in the scope. Fails if there is none for a name.
    pub async fn workloads(&self, named: &[String]) -> anyhow::Result<Vec<Value>> {
        let mut workloads = self.namespace.workloads(named).await?;
        if let Some((_, file)) = &self.source {
            let keys = file.keys().cloned().collect::<Vec<_>>();
            workloads.retain(|it| !keys.is_empty() && runs_any(it, &keys));
            anyhow::ensure!(
                !workloads.is_empty(),
                "the cluster has none of the file's services; run `up`, choose a profile, or name all of the project with `-p {}` and no file",
                self.namespace.project
            );
        }
        Ok(workloads)
    }

    /// Fails if one of these services, which a command would change, comes from another file.
    pub fn ensure_has(&self, services: &BTreeSet<String>) -> anyhow::Result<()> {
        let Some((compose, file)) = &self.source else {
            return Ok(());
        };
        let (state, origin) = (State::read(&self.contents)?, Origin::of(compose.options())?);
        let workloads = self.contents.iter().filter(|it| is_workload(it));
        for name in workloads
            .filter(|it| file.keys_in(it).is_empty())
            .map(service)
        {
            if let Some(files) = state.origins.other_files(name, &origin)
                && services.contains(name)
            {
                anyhow::bail!(
                    "this would change {name}, which is a service of {files}. If you mean that, name its files too, or \
                     name all of the project with `-p {}` and no file",
                    self.namespace.project
                );
            }
        }
        Ok(())
    }
}

pub fn read<'a>(
    options: &'a Options,
    named: &[String],
    leave_out: &LeaveOut,
) -> anyhow::Result<(Compose<'a>, File)> {
    let mut compose = Compose::find(options)?;
    let file = File::read(&mut compose, named, leave_out)?;
    Ok((compose, file))
}
