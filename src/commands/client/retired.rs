//! The released arguments that cannot grow. Each converts to its successor, which does the work.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, Subcommand};

use crate::addresses::parse_api;
use crate::backup::{BackupAction, Backups, parse_id, parse_namespace};
use crate::client::Client;
use crate::cluster_choice::{ClusterChoice, is_flag};
use crate::duration;
use crate::evict::{EvictNode, parse_notice};
use crate::output::OutputFormat;
use crate::recover::RecoverCluster;
use crate::revoke::{Revocation, Revoke, Subject};
use crate::roll::Roll;
use crate::rotate::RotateSecret;
use crate::seal::Seal;
use crate::secret_source::{SecretChoice, SecretSource};
use crate::status::{self, ShowStatus};
use crate::wait::Timeout;

/// Like [`ClusterChoice`], with only `--api` for the node.
#[derive(Args, Clone, Debug, Default)]
pub struct ApiChoice {
    /// API of any node
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", value_parser = parse_api)]
    pub api: Option<String>,
    /// Kubeconfig to use
    #[arg(long, env = "KAGERO_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// File or vault with the cluster's secret
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: Option<SecretSource>,
}

impl ApiChoice {
    /// Lets flags take precedence over environment variables, and the secret over the kubeconfig's variable.
    pub fn decide(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut choice = self.as_written();
        choice.prefer_secret(matches);
        choice.drop_variables(matches, is_flag(matches, "api"))?;
        *self = Self {
            api: choice.server,
            kubeconfig: choice.kubeconfig,
            context: choice.context,
            secret: choice.secret,
        };
        Ok(())
    }

    /// See [`ClusterChoice::client`].
    pub async fn client(&self) -> anyhow::Result<Client> {
        self.successor().client().await
    }

    fn as_written(&self) -> ClusterChoice {
        ClusterChoice {
            server: self.api.clone(),
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            secret: self.secret.clone(),
        }
    }

    fn successor(&self) -> ClusterChoice {
        let mut choice = self.as_written();
        choice.allow_plain_http();
        choice
    }
}

/// Arguments of `kagero evict`.
#[derive(Args, Debug)]
pub struct EvictArgs {
    /// The node's name
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Time until the machine is removed
    #[arg(long = "in", value_name = "DURATION", default_value = "30s", value_parser = parse_notice)]
    pub within: Duration,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ApiChoice,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

impl EvictArgs {
    /// Sends the announcement.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = EvictNode {
            cluster: self.cluster.successor(),
            node: self.node,
            within: self.within,
            output: self.output,
        };
        successor.execute().await
    }
}

/// Arguments of `kagero recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ApiChoice,
    /// Nodes to treat as permanently lost
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub dead: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

impl RecoverArgs {
    /// Checks that the user can be asked for confirmation, if that is needed.
    pub fn check(&self) -> Result<(), String> {
        self.successor().check()
    }

    /// Shows the plan, asks for confirmation, and recovers the cluster.
    pub async fn execute(self) -> anyhow::Result<()> {
        self.successor().execute().await
    }

    fn successor(&self) -> RecoverCluster {
        RecoverCluster {
            cluster: self.cluster.successor(),
            dead: self.dead.clone(),
            yes: self.yes,
            dry_run: self.dry_run,
            timeout: Timeout::default(),
            output: self.output,
        }
    }
}

/// Arguments of `kagero revoke`.
#[derive(Args, Debug)]
pub struct RevokeArgs {
    /// user/NAME, token/NAME or node/NAME
    #[arg(value_name = "SUBJECT")]
    pub whose: Subject,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ApiChoice,
}

impl RevokeArgs {
    /// Revokes the name, as with `--force`, and prints the consequences.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = Revoke {
            cluster: self.cluster.successor(),
            revocation: Revocation {
                subject: self.whose,
                force: true,
            },
            timeout: Timeout::default(),
        };
        successor.execute().await
    }
}

/// Arguments of `kagero roll`.
#[derive(Args, Debug)]
pub struct RollArgs {
    /// Command to run with sh for each node
    #[arg(value_name = "COMMAND")]
    pub command: String,
    /// Only these nodes
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Move each node's pods to other nodes first
    #[arg(long)]
    pub drain: bool,
    /// Move no pods first
    #[arg(long, conflicts_with = "drain")]
    pub no_drain: bool,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ApiChoice,
}

impl RollArgs {
    /// Runs the command for one node after the other.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = Roll {
            cluster: self.cluster.successor(),
            command: self.command,
            nodes: self.nodes,
            drain: self.drain,
            no_drain: self.no_drain,
            timeout: Timeout::default(),
        };
        successor.execute(|_| Ok(Vec::new())).await
    }
}

/// Arguments of `kagero secret rotate`.
#[derive(Args, Debug)]
pub struct RotateArgs {
    /// File or vault with the cluster's secret; this command updates it
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: SecretSource,
    /// API of any node
    #[arg(long, env = "KAGERO_API", value_name = "HOST:PORT", default_value = "127.0.0.1:6443", value_parser = parse_api)]
    pub api: String,
    /// Remove the old secret
    #[arg(long)]
    pub finish: bool,
}

impl RotateArgs {
    /// Begins, continues or finishes a rotation.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = RotateSecret {
            cluster: ClusterChoice {
                server: Some(self.api),
                secret: Some(self.secret.clone()),
                ..ClusterChoice::default()
            },
            finish: self.finish,
            timeout: Timeout::default(),
        };
        successor.execute(self.secret, |_| Ok(Vec::new())).await
    }
}

/// Arguments of `kagero seal`.
#[derive(Args, Debug)]
pub struct SealArgs {
    /// File or vault with the cluster's secret
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    secret: SecretSource,
    /// Print the Secrets with their values
    #[arg(long)]
    open: bool,
    /// Replace the files instead of printing
    #[arg(long, requires = "files", conflicts_with = "open")]
    in_place: bool,
    /// Files with Secrets
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl SealArgs {
    /// Seals or opens all inputs.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = Seal {
            cluster: SecretChoice::default(),
            open: self.open,
            in_place: self.in_place,
            files: self.files,
        };
        successor.execute(self.secret).await
    }
}

/// Arguments of `kagero status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: OutputFormat,
    /// Show the cost of the cloud machines instead
    #[arg(long)]
    pub cost: bool,
}

impl StatusArgs {
    /// Gets the status and prints it.
    pub async fn execute(self) -> anyhow::Result<()> {
        let successor = ShowStatus {
            cluster: self.cluster,
            output: self.output,
            cost: self.cost,
            check: false,
        };
        successor.execute().await.map(drop)
    }

    /// See [`ClusterChoice::decide`].
    pub fn choose_cluster(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        status::choose_cluster(&mut self.cluster, matches)
    }
}

/// Arguments of `kagero backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: BackupCommand,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// How long to wait for the cluster
    #[arg(long, global = true, value_name = "DURATION", default_value = "30m", value_parser = duration::parse_positive)]
    pub timeout: Duration,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    pub output: OutputFormat,
}

/// The subcommands of `kagero backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up now
    Save,
    /// List the backups
    List,
    /// Show the objects in a snapshot
    Show {
        /// The snapshot
        #[arg(value_name = "ID", value_parser = parse_id)]
        snapshot: Option<String>,
        /// Only this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
    },
    /// Restore what is missing
    Restore {
        /// The snapshot
        #[arg(long, value_name = "ID", value_parser = parse_id)]
        from: Option<String>,
        /// Only this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
        /// Also restore claims that have no backup
        #[arg(long)]
        allow_empty_volumes: bool,
        /// Only say what would be restored
        #[arg(long)]
        dry_run: bool,
    },
}

impl BackupArgs {
    /// Runs the subcommand, and prints its result.
    pub async fn execute(self) -> anyhow::Result<()> {
        let command = match self.command {
            BackupCommand::Save => BackupAction::Save,
            BackupCommand::List => BackupAction::List,
            BackupCommand::Show {
                snapshot,
                namespace,
            } => BackupAction::Show {
                snapshot,
                namespace,
            },
            BackupCommand::Restore {
                from,
                namespace,
                allow_empty_volumes,
                dry_run,
            } => BackupAction::Restore {
                from,
                namespace,
                allow_empty_volumes,
                dry_run,
                claim: None,
                backup: None,
            },
        };
        let successor = Backups {
            command,
            cluster: self.cluster,
            timeout: Timeout::of(self.timeout),
            output: self.output,
        };
        successor.execute().await
    }
}

// Code for release 51897ac5 says `args.secret` for `args.cluster.secret`.
macro_rules! deref_to_cluster {
    ($($args:ty => $choice:ty,)*) => {$(
        impl Deref for $args {
            type Target = $choice;

            fn deref(&self) -> &$choice {
                &self.cluster
            }
        }

        impl DerefMut for $args {
            fn deref_mut(&mut self) -> &mut $choice {
                &mut self.cluster
            }
        }
    )*};
}

deref_to_cluster! {
    EvictArgs => ApiChoice,
    RecoverArgs => ApiChoice,
    RevokeArgs => ApiChoice,
    RollArgs => ApiChoice,
    StatusArgs => ClusterChoice,
}
