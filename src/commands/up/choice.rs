//! [`HomeChoice`]: which cluster `up` and `remove` change. A flag names it, or else kubectl's current context.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::cluster_choice::name_cluster;
use kagero_client::kubeconfig;
use kagero_client::ssh::Server;

use crate::home::{CONTEXT_SUFFIX, Home, Record, host};

/// The name of a user's first cluster.
const FIRST_NAME: &str = "default";

#[derive(Args, Debug)]
pub struct HomeChoice {
    /// The cluster's name on this computer; a new name makes another cluster [default: the current context's]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Or the cluster's context, which is NAME.kagero
    #[arg(long, value_name = "NAME", value_parser = name_in, conflicts_with = "name")]
    context: Option<String>,
    /// Kubeconfig to use [default: kubectl's]
    #[arg(long, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// What this computer knows of a cluster that `kagero up` manages.
pub struct Managed {
    /// The file with the cluster's secret.
    pub secret: PathBuf,
    /// The ways to the machines' APIs.
    pub servers: Vec<Server>,
    /// The `host:port` of each machine's API, as `up` has recorded it.
    pub apis: Vec<String>,
    /// Each node's address, with what `ssh` takes for its machine.
    pub machines: Vec<(IpAddr, String)>,
}

/// The cluster of this context. `None` if `kagero up` does not manage it from here.
pub fn cluster_of(context: &str) -> anyhow::Result<Option<Managed>> {
    let Ok(name) = name_in(context) else {
        return Ok(None);
    };
    let home = Home::named(&name, None)?;
    if !home.secret_path().exists() {
        return Ok(None);
    }
    let machines = home.record()?.machines.into_iter();
    Ok(Some(Managed {
        secret: home.secret_path(),
        servers: kubeconfig::servers_of(&home.kubeconfig_path()?, &home.context())?,
        apis: machines.clone().map(|it| it.server.api).collect(),
        machines: machines.map(|it| (it.address, it.destination)).collect(),
    }))
}

impl HomeChoice {
    /// Chooses the cluster, and tells the user. `named` are the machines on the command line.
    pub fn home(&self, named: &[String]) -> anyhow::Result<Home> {
        let home = match self.name.as_ref().or(self.context.as_ref()) {
            Some(name) => self.named(name)?,
            None => self.by_current_context(named)?,
        };
        let record = home.record()?;
        let first = record.machines.first().map(|it| &it.destination);
        let first = first.or(named.first());
        name_cluster(Some(&home.context()), first.map_or("no machine", |it| it));
        Ok(home)
    }

    fn named(&self, name: &str) -> anyhow::Result<Home> {
        Home::named(name, self.kubeconfig.clone())
    }

    fn by_current_context(&self, named: &[String]) -> anyhow::Result<Home> {
        let first = self.named(FIRST_NAME)?;
        let doubt = match first.current_context()? {
            Some(context) => match name_in(&context) {
                Ok(name) => return self.named(&name),
                Err(_) => {
                    format!("the current context is `{context}`, which `kagero up` does not manage")
                }
            },
            None if first.is_the_only_one()? => return Ok(first),
            None => "there is no current context, and you have several clusters".to_owned(),
        };
        ensure!(
            first.secret()?.is_none() || is_meant(&first.record()?, named),
            "{doubt}. Choose a cluster with --name: `{FIRST_NAME}`, another of yours, or a new name"
        );
        Ok(first)
    }
}

/// Whether the command line names machines, and only such of this cluster.
fn is_meant(record: &Record, named: &[String]) -> bool {
    let is_known = |named: &String| {
        let mut machines = record.machines.iter();
        machines.any(|it| host(&it.destination) == host(named))
    };
    !named.is_empty() && named.iter().all(is_known)
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected letters, digits, - and _".to_owned())
}

/// The cluster's name in `NAME.kagero`, or in `NAME.kagero/2`, which is the context of its second machine.
fn name_in(context: &str) -> anyhow::Result<String> {
    let first = context.split('/').next().unwrap_or_default();
    let name = first.strip_suffix(CONTEXT_SUFFIX);
    name.and_then(|it| parse_name(it).ok())
        .context("expected a context that `kagero up` has made, such as default.kagero")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_contexts_of_up_name_a_cluster() {
        for context in ["staging.kagero", "staging.kagero/3"] {
            assert_eq!(name_in(context).unwrap(), "staging");
        }
        for context in ["work", "kagero-dev", ".kagero", "...kagero", "a/b.kagero"] {
            assert!(name_in(context).is_err(), "{context}");
        }
    }
}
