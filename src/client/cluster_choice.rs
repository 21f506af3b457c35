//! [`ClusterChoice`]: the flags that say which cluster a command talks to, and with which credentials.

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};

use super::access::{Access, CREDENTIALS_HINT};
use super::kubeconfig;
use super::secret_source::SecretSource;

/// `--server`, `--kubeconfig` and `--secret`.
#[derive(Args, Debug)]
pub struct ClusterChoice {
    /// Any node's API, https://HOST:PORT [default: the kubeconfig's, otherwise this machine's]
    #[arg(long, global = true, env = "KAGERO_SERVER", value_name = "URL")]
    pub server: Option<String>,
    /// Kubeconfig with the cluster as its current context [default: kubectl's]
    #[arg(long, global = true, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, global = true, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

impl ClusterChoice {
    /// Decides whether `server` or `kubeconfig` selects the cluster. A flag takes precedence over an environment
    /// variable. If both come from the environment, `server` is used. Giving both as flags is an error.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let is_flag_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_flag_given("kubeconfig") {
            if is_flag_given("server") {
                let problem = "--server and --kubeconfig each name a cluster: use only one of them";
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
            }
            self.server = None;
        }
        match self.server.as_deref().map(kubeconfig::host_and_port) {
            Some(Err(error)) => {
                let problem = format!("--server: {error:#}");
                Err(clap::Error::raw(ErrorKind::ValueValidation, problem))
            }
            _ => Ok(()),
        }
    }

    /// The chosen cluster's address, and the credentials for it.
    pub async fn access(&self) -> anyhow::Result<Access> {
        let secret = self.secret.as_ref();
        if let Some(server) = &self.server {
            let address = kubeconfig::host_and_port(server).context("--server")?;
            if server.starts_with("http://") {
                let credentials = None;
                return Ok(Access {
                    address,
                    credentials,
                });
            }
            let access = Access::for_address(&address, secret).await?;
            if access.credentials.is_none() {
                bail!("no credentials for {server}: {CREDENTIALS_HINT}");
            }
            return Ok(access);
        }
        if let Some(path) = &self.kubeconfig {
            return Access::from_kubeconfig(path).context("--kubeconfig");
        }
        Access::for_default_address(secret).await
    }
}
