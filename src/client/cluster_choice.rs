//! [`ClusterChoice`] and [`ApiChoice`]: the flags that say which cluster a command talks to, and with which credentials.
//!
//! A node that a flag names must answer the first request itself. Only then does the client know other members.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::{Context, anyhow, bail};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use kagero_io::tcp::Tcp;
use kagero_trust::ClusterSecret;

use super::access::{API_ADDRESS_DEFAULT, CREDENTIALS_HINT, Credentials};
use super::addresses::{is_loopback, parse_api};
use super::client::advice::Advised;
use super::client::failover::Hints;
use super::client::login::Login;
use super::client::proxy::Proxy;
use super::client::roster::cache_file;
use super::client::transport::Transport;
use super::client::{Client, ClientError};
use super::kubeconfig::profile::Profile;
use super::kubeconfig::{self};
use super::output::print_stderr;
use super::secret_source::SecretSource;

const NO_CLUSTER_ADVICE: &str = "No kubeconfig was found, and no node runs here. Name a cluster with KUBECONFIG, \
    or start one: `kagero dev` on this machine, `kagero up` on servers";
const WRONG_SECRET_ADVICE: &str =
    "Check that the secret is this cluster's, and that the port is the API's (6443 by default)";

/// `--server`, `--kubeconfig`, `--context` and `--secret`.
#[derive(Args, Debug, Default)]
pub struct ClusterChoice {
    /// Any node's API: HOST, HOST:PORT or https://HOST:PORT [default: the kubeconfig's, otherwise this machine's]
    #[arg(long, global = true, env = "KAGERO_SERVER", value_name = "URL")]
    pub server: Option<String>,
    /// Kubeconfig to use [default: kubectl's]
    #[arg(long, global = true, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: its current context]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, global = true, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

impl ClusterChoice {
    /// Decides whether `server` or `kubeconfig` selects the cluster. A flag takes precedence over an environment
    /// variable. If both come from the environment, `server` is used. Giving both as flags is an error.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        if is_flag(matches, "kubeconfig") && is_flag(matches, "server") {
            let problem = "--server and --kubeconfig each name a cluster: use only one of them";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
        }
        decide(
            matches,
            ("server", &mut self.server),
            &mut self.kubeconfig,
            &mut self.secret,
        )?;
        match self.server.as_deref().map(server_address) {
            Some(Err(error)) => {
                let problem = format!("--server: {error:#}");
                Err(clap::Error::raw(ErrorKind::ValueValidation, problem))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::client`], for a command that changes something: it first names the cluster.
    pub async fn client_for_change(&self) -> anyhow::Result<Client> {
        let client = self.client().await?;
        name_cluster(client.context(), client.address());
        Ok(client)
    }

    /// Logs in. The client goes on with another member when its own fails.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let mut choice = ApiChoice {
            api: None,
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            secret: self.secret.clone(),
        };
        let Some(server) = &self.server else {
            return choice.client().await;
        };
        let address = server_address(server).context("--server")?;
        if server.starts_with("http://") {
            return Ok(plain_client(&address));
        }
        choice.api = Some(address);
        if choice.secret_to_use().is_some() {
            return choice.client().await;
        }
        match choice.profile()? {
            Some(profile) if profile.server.is_secure => {
                log_in(&profile, choice.api.as_deref()).await
            }
            _ => bail!("no credentials for {server}: {CREDENTIALS_HINT}"),
        }
    }
}

/// Like [`ClusterChoice`], for the commands that name a node with `--api`.
#[derive(Args, Clone, Debug, Default)]
pub struct ApiChoice {
    /// API of any node [default: 127.0.0.1:6443; with --kubeconfig or --context, the kubeconfig's]
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", value_parser = parse_api)]
    pub api: Option<String>,
    /// Kubeconfig to use [default: kubectl's]
    #[arg(long, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: its current context]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

impl ApiChoice {
    /// Lets flags take precedence over environment variables, and the secret over the kubeconfig's variable.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        if self.secret.is_some() && !is_flag(matches, "kubeconfig") && self.context.is_none() {
            self.kubeconfig = None;
        }
        decide(
            matches,
            ("api", &mut self.api),
            &mut self.kubeconfig,
            &mut self.secret,
        )
    }

    /// Logs in. The client goes on with another member when its own fails.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let api = self.api.as_deref();
        let address = api.unwrap_or(API_ADDRESS_DEFAULT);
        if let Some(source) = self.secret_to_use() {
            return administrator_client(&source.read().await?, address);
        }
        let profile = if api.is_some_and(is_loopback) && !self.names_kubeconfig() {
            // A node on this machine may have no secret. An unrelated or unusable kubeconfig must not stand in the way.
            self.profile()
                .ok()
                .flatten()
                .filter(|profile| profile.server.address == address)
        } else {
            self.profile()?
        };
        match profile {
            Some(profile) => log_in(&profile, api).await,
            None if api.is_some() => Ok(plain_client(address)),
            None => {
                let network = Advised::on(
                    Rc::new(Tcp),
                    io::ErrorKind::ConnectionRefused,
                    NO_CLUSTER_ADVICE,
                );
                Ok(Client::new(network, address).with_failover(Hints::default()))
            }
        }
    }

    /// Chooses the node on this machine, unless a node or a kubeconfig is named. A script for that node must not
    /// disrupt whichever cluster kubectl points to.
    pub(crate) fn or_local_node(&self) -> Self {
        let mut choice = self.clone();
        if self.names_nothing() {
            choice.api = Some(API_ADDRESS_DEFAULT.to_owned());
        }
        choice
    }

    /// Adds the remedy to the error of a first request, if [`Self::or_local_node`] chose a node that does not answer.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        match error.downcast_ref() {
            Some(
                ClientError::Connect { .. }
                | ClientError::Timeout { .. }
                | ClientError::Broken { .. },
            ) if self.names_nothing() => anyhow!(
                "{error:#}; choose a cluster with --kubeconfig FILE, --context NAME or --api HOST:PORT"
            ),
            _ => error,
        }
    }

    fn names_nothing(&self) -> bool {
        self.api.is_none() && !self.names_kubeconfig()
    }

    fn names_kubeconfig(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }

    /// The secret, unless a kubeconfig was named to choose the server.
    fn secret_to_use(&self) -> Option<&SecretSource> {
        self.secret
            .as_ref()
            .filter(|_| self.api.is_some() || !self.names_kubeconfig())
    }

    /// `None` if there is no kubeconfig.
    fn profile(&self) -> anyhow::Result<Option<Profile>> {
        let context = self.context.as_deref();
        if let Some(path) = &self.kubeconfig {
            return Profile::load(std::slice::from_ref(path), context)
                .map(Some)
                .context("--kubeconfig");
        }
        match (&kubeconfig::default_paths()[..], context) {
            ([], None) => Ok(None),
            ([], Some(name)) => {
                bail!("--context {name}: there is no kubeconfig; use --kubeconfig FILE")
            }
            (paths, _) => Profile::load(paths, context).map(Some),
        }
    }
}

/// Tells the user, on standard error, which cluster the command is about to change.
pub fn name_cluster(context: Option<&str>, server: &str) {
    match context {
        Some(context) => print_stderr(format_args!("cluster: {context} ({server})")),
        None => print_stderr(format_args!("cluster: {server}")),
    }
}

/// Only `--server` also takes the URL of a node without a secret.
fn server_address(server: &str) -> anyhow::Result<String> {
    if server.starts_with("http://") {
        return kubeconfig::host_and_port(server);
    }
    parse_api(server).map_err(anyhow::Error::msg)
}

/// Whether the option is on the command line, as opposed to the environment.
pub(crate) fn is_flag(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Drops the variables that compete with a flag. Among variables, a node's address precedes a kubeconfig.
fn decide(
    matches: &ArgMatches,
    (node_id, node): (&str, &mut Option<String>),
    kubeconfig: &mut Option<PathBuf>,
    secret: &mut Option<SecretSource>,
) -> Result<(), clap::Error> {
    let has_secret_flag = secret.is_some() && is_flag(matches, "secret");
    if is_flag(matches, "kubeconfig") || is_flag(matches, "context") {
        if has_secret_flag {
            let problem =
                "--secret replaces a kubeconfig: use it without --kubeconfig and --context";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
        }
        *secret = None;
        node.take_if(|_| !is_flag(matches, node_id));
    } else if node.is_some() {
        *kubeconfig = None;
    }
    Ok(())
}

/// A client with all rights, which begins with the node at `address`.
pub(crate) fn administrator_client(
    secret: &ClusterSecret,
    address: &str,
) -> anyhow::Result<Client> {
    let network = Credentials::administrator(secret)?.network(address)?;
    let network = Advised::on(network, io::ErrorKind::InvalidData, WRONG_SECRET_ADVICE);
    Ok(Client::new(network, address).with_failover(Hints::default()))
}

fn plain_client(address: &str) -> Client {
    Client::new(Rc::new(Tcp), address).with_failover(Hints::default())
}

/// A client of the profile's user, which begins with `node`, or else with the profile's server.
async fn log_in(profile: &Profile, node: Option<&str>) -> anyhow::Result<Client> {
    let Profile { origin, server, .. } = profile;
    let address = node.unwrap_or(&server.address);
    let proxy = match node {
        Some(_) => Proxy::none(),
        None => Proxy::of(profile).context(origin.clone())?,
    };
    let transport = Transport::of(profile, proxy).context(origin.clone())?;
    // Only the cluster's own authority vouches for other addresses. A server with a path is a gateway, not a member.
    let may_ask_others =
        server.prefix.is_empty() && (transport.authority().is_some() || !server.is_secure);
    if address != server.address && !may_ask_others {
        bail!("{origin} cannot verify that {address} belongs to its cluster: {CREDENTIALS_HINT}");
    }
    let hints = match (node, transport.authority()) {
        (None, Some(authority)) => Hints {
            addresses: profile.siblings.clone(),
            cache_file: cache_file((address, authority, &profile.user_name)),
        },
        _ => Hints::default(),
    };
    let login = Login::of(profile, transport)
        .await
        .context(origin.clone())?;
    let client = Client::logged_in(login, address.to_owned(), profile.namespace.clone());
    let client = client.in_context(&profile.context);
    Ok(if may_ask_others {
        client.with_failover(hints)
    } else {
        client
    })
}
