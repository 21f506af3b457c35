//! [`Invocation`]: all commands, and the one parser of the command line.

use std::ffi::OsString;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use kagero_client::cluster_choice::near_node_flag;
use kagero_client::manifests::diff;
use kagero_client::{backup, evict, gate, notify, recover, revoke, roll, rotate, seal, status};

use super::settings::{self, SettingsError};
#[cfg(target_os = "linux")]
use super::{demo, dev, doctor, folder, helper, reset, run, uninstall};
use super::{help, image, issue};

const EXAMPLES: &str = "Examples:
  kagero demo                      see a cluster lose its leader and carry on
  kagero dev                       a cluster on this machine, until Ctrl-C
  kagero up root@a root@b root@c   a cluster on three servers
  kagero run --name n1 --listen 127.0.0.1:7443 --api 127.0.0.1:6443 --init
  kagero status -o json
  kagero completion bash > /etc/bash_completion.d/kagero

Exit codes: 0 done, 1 failed, 2 bad usage or configuration.

Messages name pages of the folder `manual`. It is in the release's archive, and in /usr/share/doc/kagero with the Debian package.
In the sources, it is the folder `deploy`.";

/// Runs containers on short-lived machines, with the Kubernetes API and an in-memory control plane.
#[derive(Debug, Parser)]
#[command(name = "kagero", version, after_help = EXAMPLES)]
pub(super) enum Invocation {
    /// Make servers a cluster over ssh; add machines, change settings or upgrade
    #[command(after_help = kagero_up::UP_EXAMPLES)]
    Up(Box<kagero_up::UpArgs>),
    /// Take a machine out of a cluster that `kagero up` manages
    #[command(after_help = kagero_up::REMOVE_EXAMPLES)]
    Remove(kagero_up::RemoveArgs),
    /// Show what the cluster would create, change and prune if it followed a folder
    #[command(after_help = diff::EXAMPLES)]
    Diff(diff::DiffArgs),
    /// Ask whether the cluster can spare a node now
    #[command(after_help = gate::EXAMPLES, mut_args = near_node_flag)]
    Gate(gate::GateArgs),
    /// Let the cluster send a trial message and a heartbeat
    #[command(after_help = notify::EXAMPLES)]
    Notify(notify::NotifyArgs),
    /// Run one node
    #[cfg(target_os = "linux")]
    #[command(after_help = run::EXAMPLES)]
    Run(Box<run::Run>),
    /// Run a cluster of node processes on this machine, until Ctrl-C
    #[cfg(target_os = "linux")]
    #[command(after_help = dev::EXAMPLES)]
    Dev(dev::DevArgs),
    /// Start a cluster, run pods on it, kill its leader's machine and watch it heal
    #[cfg(target_os = "linux")]
    #[command(after_help = demo::EXAMPLES)]
    Demo(demo::DemoArgs),
    /// Generate a cluster secret
    #[command(after_help = issue::SECRET_EXAMPLES)]
    Secret {
        /// What to do with the secret instead.
        #[command(subcommand)]
        command: Option<SecretAction>,
    },
    /// Encrypt Secrets with the cluster secret, so that they can live in a repository
    #[command(after_help = seal::EXAMPLES)]
    Seal(seal::Seal),
    /// Generate a kubeconfig from the cluster secret
    #[command(after_help = issue::KUBECONFIG_EXAMPLES)]
    Kubeconfig(issue::IssueKubeconfig),
    /// Generate a token that lets machines join as workers without the cluster secret
    #[command(after_help = issue::TOKEN_EXAMPLES)]
    Token(issue::IssueToken),
    /// Revoke the access of a user, a join token or a worker
    #[command(after_help = revoke::EXAMPLES, mut_args = near_node_flag)]
    Revoke(revoke::Revoke),
    /// Show a cluster's problems, members, nodes and pods
    #[command(after_help = status::EXAMPLES)]
    Status(status::ShowStatus),
    /// Show a cluster live in the browser
    #[command(after_help = kagero_ui::EXAMPLES)]
    Ui(kagero_ui::UiArgs),
    /// Give each tenant a cluster of its own, whose control plane runs in pods of this one
    #[command(after_help = kagero_tenant::EXAMPLES)]
    Tenant(kagero_tenant::TenantArgs),
    /// Announce that a node's machine will be removed
    #[command(after_help = evict::EXAMPLES, mut_args = near_node_flag)]
    Evict(evict::EvictNode),
    /// Run a command, such as an upgrade, for one node at a time without losing quorum
    #[command(after_help = roll::EXAMPLES, mut_args = near_node_flag)]
    Roll(roll::Roll),
    /// Push an image to the cluster; import, pull, list and remove images of --runtime kagero on this machine
    #[command(after_help = image::EXAMPLES)]
    Image(image::ImageArgs),
    /// Recover a cluster that has permanently lost a majority of its voters
    #[command(after_help = recover::EXAMPLES, mut_args = near_node_flag)]
    Recover(recover::RecoverCluster),
    /// Save, list and verify backups, and restore deleted objects and lost volumes from them
    #[command(after_help = backup::EXAMPLES)]
    Backup(backup::Backups),
    /// Run a Compose or Swarm stack file on the cluster
    #[command(after_help = kagero_compose::EXAMPLES)]
    Compose(Box<kagero_compose::ComposeArgs>),
    /// Run a local program for many cases on the cluster, and compare the scores
    #[command(after_help = kagero_batch::EXAMPLES)]
    Batch(kagero_batch::BatchArgs),
    /// Check whether this machine can be a node, and print how to fix it; also takes all options of `run`
    #[cfg(target_os = "linux")]
    #[command(after_help = doctor::EXAMPLES, mut_args = doctor::hide_node_option)]
    Doctor(Box<doctor::DoctorArgs>),
    /// Set this machine's copies of the cluster's state aside, so that it starts empty
    #[cfg(target_os = "linux")]
    #[command(after_help = reset::EXAMPLES)]
    Reset(reset::ResetArgs),
    /// Remove a node and everything it created from this machine
    #[cfg(target_os = "linux")]
    #[command(after_help = uninstall::EXAMPLES)]
    Uninstall(uninstall::UninstallArgs),
    /// Print a shell's completion script: bash, zsh, fish, elvish or powershell
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Print the version, and the commit that the binary was built from
    Version,
    /// Open the way through ssh, and print the login (the `exec` of a kubeconfig that `up` has written)
    #[command(hide = true)]
    Tunnel(kagero_client::ssh::TunnelArgs),
    /// Print the settings and the nodes in the newest snapshot of --snapshots, as JSON (`up` asks that before it installs)
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Saved(Box<run::Run>),
    /// Send, receive or measure a volume's folder (`remove` moves volumes with that)
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Folder(folder::FolderArgs),
    /// Hold a pod's namespaces open (the entry point of its image)
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Pause,
    /// Run a user's `dev` or `demo` with the rights for the pods' network (the command of their helper container)
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Helper(helper::inside::HelperArgs),
    /// Run the demo's web server
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Web {
        /// Port to listen on; 0 picks a free one
        #[arg(long, env = "PORT", default_value_t = 8080)]
        port: u16,
    },
}

/// The subcommands of `kagero secret`.
#[derive(Debug, Subcommand)]
pub(super) enum SecretAction {
    /// Replace the secret of a running cluster without restarts
    #[command(after_help = rotate::EXAMPLES, mut_args = near_node_flag)]
    Rotate(rotate::RotateSecret),
}

/// Parses the command line, the `KAGERO_*` variables and the file of `--config`.
pub(super) fn parse(arguments: Vec<OsString>) -> Result<Invocation, SettingsError> {
    let matches = help::with_groups(Invocation::command()).try_get_matches_from(&arguments)?;
    let matches = settings::with_file(Invocation::command, arguments, matches)?;
    let mut invocation = Invocation::from_arg_matches(&matches)?;
    if let Some((_, matches)) = matches.subcommand() {
        let choice = invocation.choose_cluster(matches);
        choice.map_err(|error| error.format(&mut Invocation::command()))?;
    }
    Ok(invocation)
}

impl Invocation {
    /// Decides which of the flags and variables names the cluster. `matches` are the command's own.
    fn choose_cluster(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        match self {
            Self::Backup(it) => it.cluster.decide(matches),
            Self::Batch(it) => it.choose_cluster(matches),
            Self::Compose(it) => it.cluster.decide(matches),
            Self::Diff(it) => it.cluster.decide(matches),
            Self::Evict(it) => it.cluster.decide_near_node(matches),
            Self::Gate(it) => it.cluster.decide_near_node(matches),
            Self::Image(it) => it.choose_cluster(matches),
            Self::Kubeconfig(it) => it.cluster.decide(matches),
            Self::Notify(it) => it.cluster.decide(matches),
            Self::Recover(it) => it.cluster.decide_near_node(matches),
            Self::Revoke(it) => it.cluster.decide_near_node(matches),
            Self::Roll(it) => it.cluster.decide_near_node(matches),
            Self::Seal(it) => it.cluster.decide(matches),
            Self::Secret {
                command: Some(SecretAction::Rotate(it)),
            } => {
                let (_, matches) = matches.subcommand().expect("`rotate` was parsed");
                it.cluster.decide_near_node(matches)
            }
            Self::Status(it) => status::choose_cluster(&mut it.cluster, matches),
            Self::Tenant(it) => it.cluster.decide(matches),
            Self::Token(it) => it.cluster.decide(matches),
            Self::Ui(it) => it.cluster.decide(matches),
            _ => Ok(()),
        }
    }
}
