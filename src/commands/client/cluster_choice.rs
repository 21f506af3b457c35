//! [`ClusterChoice`]: the flags that say which cluster a command talks to, and with which credentials.
//!
//! The rule is the same for all commands: a flag, else its variable, else the kubeconfig's current context. The commands
//! that stop nodes have one exception, [`ClusterChoice::or_local_node`].
//!
//! A node that a flag names must answer the first request itself. Only then does the client know other members.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use kagero_transport::tcp::Tcp;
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
use super::ssh;
use super::status;

pub use super::retired::ApiChoice;

const NO_CLUSTER_ADVICE: &str = "No kubeconfig was found, and no node runs here. Name a cluster with KUBECONFIG, \
    or start one: `kagero dev` on this machine, `kagero up` on servers";
const WRONG_SECRET_ADVICE: &str =
    "Check that the secret is this cluster's, and that the port is the API's (6443 by default)";
/// What shows that this machine is a node, also while that is stopped: the enabled service, and the node's record of who
/// it is. The settings' file does not, because the package brings it to a laptop too.
const NODE_TRACES: [&str; 3] = [
    "/etc/systemd/system/multi-user.target.wants/kagero.service",
    "/etc/kagero/node_identity.json",
    "/var/lib/kagero/node_identity.json",
];
/// How long a node on this machine may take to show itself. A longer silence counts as a node that hangs.
const LOCAL_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const PLAIN_SCHEME: &str = "http://";

/// `--server` or `--api`, `--kubeconfig`, `--context` and `--secret`.
#[derive(Clone, Debug, Default)]
pub struct ClusterChoice {
    /// A node's API: `HOST`, `HOST:PORT` or a URL. `http://` is for a node without a secret.
    pub server: Option<String>,
    /// The kubeconfig, in place of kubectl's.
    pub kubeconfig: Option<PathBuf>,
    /// The context, in place of the current one.
    pub context: Option<String>,
    /// The cluster's secret, in place of a kubeconfig.
    pub secret: Option<SecretSource>,
}

// As the user writes them. The node has two spellings. Only one has a variable: see `near_node_flag`.
#[derive(Args)]
struct ClusterFlags {
    /// Any node's API: HOST, HOST:PORT or https://HOST:PORT [default: the kubeconfig's, otherwise this machine's]
    #[arg(long, global = true, env = "KAGERO_SERVER", value_name = "URL")]
    server: Option<String>,
    /// Like --server; without credentials for that node, it uses plain HTTP
    #[arg(long, global = true, value_name = "HOST:PORT", value_parser = parse_api)]
    api: Option<String>,
    /// Kubeconfig to use [default: kubectl's]
    #[arg(long, global = true, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: its current context]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// File or vault with the cluster's secret, to authenticate as an administrator without a kubeconfig
    #[arg(long, global = true, env = "KAGERO_SECRET", value_name = "FILE")]
    secret: Option<SecretSource>,
}

impl Args for ClusterChoice {
    fn augment_args(command: Command) -> Command {
        ClusterFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ClusterFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for ClusterChoice {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = ClusterFlags::from_arg_matches(matches)?;
        Ok(Self {
            server: flags.server.or(flags.api),
            kubeconfig: flags.kubeconfig,
            context: flags.context,
            secret: flags.secret,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let new = Self::from_arg_matches(matches)?;
        *self = Self {
            server: new.server.or(self.server.take()),
            kubeconfig: new.kubeconfig.or(self.kubeconfig.take()),
            context: new.context.or(self.context.take()),
            secret: new.secret.or(self.secret.take()),
        };
        Ok(())
    }
}

impl ClusterChoice {
    /// Like [`Self::decide`], for the commands that scripts run on a node. `KAGERO_SECRET`, which the node itself reads,
    /// comes before `KAGERO_KUBECONFIG`.
    #[doc(hidden)]
    pub fn decide_near_node(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.prefer_secret(matches);
        self.decide(matches)
    }

    /// Drops the variables that compete with a flag, and refuses flags that contradict each other. Among variables, that of
    /// the node comes first, then `KAGERO_KUBECONFIG` and `KAGERO_SECRET`.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for rival in ["kubeconfig", "api"] {
            if is_flag(matches, "server") && is_flag(matches, rival) {
                let problem =
                    format!("--server and --{rival} each name a cluster: use only one of them");
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
            }
        }
        let given = || {
            ["server", "api"]
                .into_iter()
                .filter(|id| matches.contains_id(id))
        };
        let spelling = given().find(|id| is_flag(matches, id)).or(given().next());
        if let Some(id) = spelling {
            self.server = matches.get_one(id).cloned();
        }
        self.drop_variables(matches, spelling.is_some_and(|id| is_flag(matches, id)))?;
        if let Some(Err(error)) = self.server.as_deref().map(server_address) {
            let problem = format!("--server: {error:#}");
            return Err(clap::Error::raw(ErrorKind::ValueValidation, problem));
        }
        if spelling == Some("api") {
            self.allow_plain_http();
        }
        Ok(())
    }

    /// Lets the secret replace a kubeconfig that only a variable names.
    pub(crate) fn prefer_secret(&mut self, matches: &ArgMatches) {
        if self.secret.is_some() && !is_flag(matches, "kubeconfig") && self.context.is_none() {
            self.kubeconfig = None;
        }
    }

    /// Drops the variables that compete with a flag.
    pub(crate) fn drop_variables(
        &mut self,
        matches: &ArgMatches,
        is_node_a_flag: bool,
    ) -> Result<(), clap::Error> {
        if is_flag(matches, "kubeconfig") || is_flag(matches, "context") {
            if self.secret.is_some() && is_flag(matches, "secret") {
                let problem =
                    "--secret replaces a kubeconfig: use it without --kubeconfig and --context";
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, problem));
            }
            self.secret = None;
            self.server.take_if(|_| !is_node_a_flag);
        } else if self.server.is_some() {
            self.kubeconfig = None;
        }
        Ok(())
    }

    /// Takes the node at `server`, a `host:port`, for one without a secret if there are no credentials for it.
    pub(crate) fn allow_plain_http(&mut self) {
        let (Some(address), None) = (&self.server, &self.secret) else {
            return;
        };
        // An unrelated or unusable kubeconfig must not stand in the way to a node on this machine.
        let is_local = is_loopback(address) && !self.names_kubeconfig();
        let is_plain = match self.profile() {
            Ok(None) => true,
            Ok(Some(profile)) => is_local && profile.server.address != *address,
            Err(_) => is_local,
        };
        if is_plain {
            self.server = Some(format!("{PLAIN_SCHEME}{address}"));
        }
    }

    /// On a node, chooses that node unless a node or a kubeconfig is named. A script that stops it must not disrupt
    /// whichever cluster kubectl points to there.
    pub(crate) async fn or_local_node(mut self) -> Self {
        let names_nothing = self.server.is_none() && !self.names_kubeconfig();
        if names_nothing && (self.secret.is_some() || is_node().await) {
            self.server = Some(API_ADDRESS_DEFAULT.to_owned());
            self.allow_plain_http();
        }
        self
    }

    /// Like [`Self::client`], for a command that changes something: it first names the cluster.
    #[doc(hidden)]
    pub async fn client_for_change(&self) -> anyhow::Result<Client> {
        let client = self.client().await?;
        name_cluster(client.context(), client.address());
        Ok(client)
    }

    /// Logs in. The client goes on with another member when its own fails.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let node = self.node()?;
        let (server, node) = (self.server.as_deref().unwrap_or_default(), node.as_deref());
        let address = node.unwrap_or(API_ADDRESS_DEFAULT);
        if server.starts_with(PLAIN_SCHEME) {
            return Ok(plain_client(address));
        }
        if let Some(source) = self.secret_to_use() {
            return administrator_client(&source.read().await?, address);
        }
        match (self.profile()?, node) {
            (Some(profile), _) if profile.server.is_secure || !server.starts_with("https://") => {
                log_in(&profile, node).await
            }
            (None, None) => {
                let network = Advised::on(
                    Rc::new(Tcp),
                    io::ErrorKind::ConnectionRefused,
                    NO_CLUSTER_ADVICE,
                );
                Ok(Client::new(network, address).with_failover(Hints::default()))
            }
            _ => bail!("no credentials for {server}: {CREDENTIALS_HINT}"),
        }
    }

    /// The name of the chosen context, and the `host:port` of its server. `None` if there is no kubeconfig.
    #[doc(hidden)]
    pub fn chosen_context(&self) -> anyhow::Result<Option<(String, String)>> {
        Ok(self.profile()?.map(|it| (it.context, it.server.address)))
    }

    /// Whether the chosen context trusts an authority of this secret.
    #[doc(hidden)]
    pub fn trusts(&self, secret: &ClusterSecret) -> anyhow::Result<bool> {
        let own = Credentials::administrator(secret)?;
        let credentials = self.profile()?.map(|it| it.credentials()).transpose()?;
        Ok(credentials
            .flatten()
            .is_some_and(|it| own.has_root_among(&it.authorities)))
    }

    /// The `host:port` of the node that a flag or a variable names.
    #[doc(hidden)]
    pub fn node(&self) -> anyhow::Result<Option<String>> {
        let address = self.server.as_deref().map(server_address);
        address.transpose().context("--server")
    }

    fn names_kubeconfig(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }

    /// The secret, unless a kubeconfig was named to choose the server.
    fn secret_to_use(&self) -> Option<&SecretSource> {
        self.secret
            .as_ref()
            .filter(|_| self.server.is_some() || !self.names_kubeconfig())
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

/// Adapts a flag of the commands that scripts run on a node. They read the node's own `KAGERO_API`, and not `KAGERO_SERVER`.
/// No command reads both, so that a variable which is meant for one kind never sends the other to another cluster.
pub fn near_node_flag(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "server" => flag.env(None),
        "api" => flag.env("KAGERO_API"),
        _ => flag,
    }
}

/// Tells the user, on standard error, which cluster the command is about to change.
pub fn name_cluster(context: Option<&str>, server: &str) {
    match context {
        Some(context) => print_stderr(format_args!("cluster: {context} ({server})")),
        None => print_stderr(format_args!("cluster: {server}")),
    }
}

/// Whether this machine is set up as a node, or one answers at the default address.
async fn is_node() -> bool {
    if NODE_TRACES.iter().any(|path| Path::new(path).exists()) {
        return true;
    }
    let local = Client::new(Rc::new(Tcp), API_ADDRESS_DEFAULT).with_timeout(LOCAL_ANSWER_TIMEOUT);
    match local.get(status::PATH).await {
        Ok(_) | Err(ClientError::Timeout { .. }) => true,
        // A node with a secret refuses plain HTTP with a Status. Docker Desktop's Kubernetes, on this port, sends text.
        Err(ClientError::Refused { reason, .. }) => !reason.is_empty(),
        Err(_) => false,
    }
}

/// Adds the remedy to the error of a first request, if this machine's node does not answer.
pub(crate) fn explain(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(
            ClientError::Connect { address, .. }
            | ClientError::Timeout { address, .. }
            | ClientError::Broken { address, .. },
        ) if address == API_ADDRESS_DEFAULT => anyhow::anyhow!(
            "{error:#}; choose a cluster with --kubeconfig FILE, --context NAME or --server HOST"
        ),
        _ => error,
    }
}

/// Only `--server` also takes the URL of a node without a secret.
fn server_address(server: &str) -> anyhow::Result<String> {
    if server.starts_with(PLAIN_SCHEME) {
        return kubeconfig::host_and_port(server);
    }
    parse_api(server).map_err(anyhow::Error::msg)
}

/// Whether the option is on the command line, as opposed to the environment.
pub(crate) fn is_flag(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// A client with all rights, which begins with the node at `address`.
fn administrator_client(secret: &ClusterSecret, address: &str) -> anyhow::Result<Client> {
    administrator_client_among(&ssh::servers_with(secret)?, secret, address)
}

/// The same, where some `servers` need ssh.
pub(crate) fn administrator_client_among(
    servers: &[ssh::Server],
    secret: &ClusterSecret,
    address: &str,
) -> anyhow::Result<Client> {
    let network = ssh::network(servers, &Credentials::administrator(secret)?)?;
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
