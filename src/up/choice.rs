//! [`HomeChoice`]: which cluster `up` and `remove` change. A flag names it, or else kubectl's current context.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::cluster_choice::name_cluster;
use kagero_client::kubeconfig;
use kagero_client::ssh::Server;

use crate::home::{CONTEXT_SUFFIX, Home, Record, host, kubeconfig_path};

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
}

/// What this computer knows of a cluster that `kagero up` manages.
pub struct Managed {
    /// The file with the cluster's secret.
    pub secret: PathBuf,
    /// The ways to the machines' APIs.
    pub servers: Vec<Server>,
    /// Each node's address, with what `ssh` takes for its machine.
    pub machines: Vec<(IpAddr, String)>,
}

/// The cluster of this context, or else of the current one. `None` if `kagero up` does not manage it from here.
pub fn cluster_of(context: Option<&str>) -> anyhow::Result<Option<Managed>> {
    let context = match context {
        Some(context) => Some(context.to_owned()),
        None => current_context()?,
    };
    let Some(Ok(name)) = context.as_deref().map(name_in) else {
        return Ok(None);
    };
    let home = Home::named(&name)?;
    if !home.secret_path().exists() {
        return Ok(None);
    }
    let machines = home.record()?.machines.into_iter();
    Ok(Some(Managed {
        secret: home.secret_path(),
        servers: kubeconfig::servers_of(&kubeconfig_path()?, &home.context())?,
        machines: machines.map(|it| (it.address, it.destination)).collect(),
    }))
}

pub fn current_context() -> anyhow::Result<Option<String>> {
    kubeconfig::default_path().map_or(Ok(None), |path| kubeconfig::current_name(&path))
}

impl HomeChoice {
    /// Chooses the cluster, and tells the user. `named` are the machines on the command line.
    pub fn home(&self, named: &[String]) -> anyhow::Result<Home> {
        let home = match self.name.as_ref().or(self.context.as_ref()) {
            Some(name) => Home::named(name)?,
            None => by_current_context(named)?,
        };
        let record = home.record()?;
        let first = record.machines.first().map(|it| &it.destination);
        let first = first.or(named.first());
        name_cluster(Some(&home.context()), first.map_or("no machine", |it| it));
        Ok(home)
    }
}

fn by_current_context(named: &[String]) -> anyhow::Result<Home> {
    let Some(context) = current_context()? else {
        return Home::named(FIRST_NAME);
    };
    if let Ok(name) = name_in(&context) {
        return Home::named(&name);
    }
    let home = Home::named(FIRST_NAME)?;
    ensure!(
        home.secret()?.is_none() || is_meant(&home.record()?, named),
        "the current context is `{context}`, which `kagero up` does not manage. Choose a cluster with --name: \
         `{FIRST_NAME}`, another of yours, or a new name"
    );
    Ok(home)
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
