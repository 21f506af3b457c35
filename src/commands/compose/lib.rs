//! `kagero compose`: runs a Compose or stack file on a cluster.
//!
//! Compose's own `program` resolves the `file` and builds its `images`, and [`translate`] turns the result into objects.
//! A `plan` adds what the cluster knows: the `home`, the `level`, and the images after a `pull`. It is kept in the `state`.
//! `up` makes the `transfer` of large folders, applies the objects to the project's `namespace`, prunes all but the
//! `dormant` services and the `orphans`, and follows the `rollout`. A verb changes only its `scope`, and only from an
//! `origin` of the project. `in_pod` has the programs of the init containers and `helper` pods.

mod addresses;
mod anonymous;
mod archive;
mod attach;
mod certificates;
mod cp;
mod create;
mod dormant;
mod down;
mod download;
mod exec;
mod exits;
mod file;
#[cfg(feature = "in-pod")]
mod fill;
mod helper;
mod home;
mod images;
#[cfg(feature = "in-pod")]
pub mod in_pod;
mod init_words;
mod instances;
mod json;
mod level;
mod listings;
mod logins;
mod logs;
mod namespace;
mod one_off;
mod origin;
mod orphans;
mod own_folders;
mod passed;
mod plan;
mod power;
mod program;
mod pull;
mod question;
mod readiness;
mod removal;
mod rm;
mod rollback;
mod rollout;
mod run;
mod scale;
mod scope;
mod session;
mod settings;
mod stages;
mod start;
mod state;
mod transfer;
pub mod translate;
mod up;
mod versions;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use futures::FutureExt;
use kagero_client::client::Client;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::wait::Deadline;

use crate::namespace::Namespace;

/// The end of `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero compose up
  kagero compose -f compose.yaml -f production.yaml -p shop up
  kagero compose up --dry-run > objects.yaml
  kagero compose pull && kagero compose up
  kagero compose logs -f web
  kagero compose exec db sh
  kagero compose rollback --with-data
  kagero compose down
  kagero compose -p shop down --volumes";

/// For the verbs whose `--timeout` is the grace period in Docker.
const GRACE_HINT: &str = "Unlike Docker's, this --timeout only limits the wait, and kills nothing. \
A service's time to stop is its `stop_grace_period`, or -t. With -p and without -f, all of the project is meant.";
const START_HINT: &str = "As in Docker, the services keep their settings and images; `up` changes those. \
Unlike Docker's, this --timeout only limits the wait. With -p and without -f, all of the project is meant.";

/// The error of `exec` and `run` for a command that has ended with this code, and has said why.
#[derive(Debug, thiserror::Error)]
#[error("the command has exited with code {0}")]
pub struct ExitedWith(pub u8);

impl ExitedWith {
    fn result(code: i64) -> anyhow::Result<()> {
        match code {
            0 => Ok(()),
            code => Err(Self(u8::try_from(code).unwrap_or(u8::MAX)).into()),
        }
    }
}

/// The arguments of `kagero compose`.
#[derive(Args, Debug)]
pub struct ComposeArgs {
    #[command(flatten)]
    options: Options,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Build the images, create or update the services, and wait until they are ready
    Up(With<up::UpArgs>),
    /// Remove the file's services, and keep their volumes
    #[command(after_help = GRACE_HINT)]
    Down(With<down::DownArgs>),
    /// Return to an earlier version, also with its data
    Rollback(With<rollback::RollbackArgs>),
    /// List the last five versions, and the backups of their data
    Versions(With<versions::VersionsArgs>),
    /// Have the nodes pull the newest images, which the next `up` runs
    Pull(With<pull::PullArgs>),
    /// List the services' containers, their states and their addresses
    Ps(With<instances::PsArgs>),
    /// Print the services' logs
    Logs(logs::LogsArgs),
    /// Run a command in a service's container
    Exec(With<exec::ExecArgs>),
    /// Run a command in a new pod with a service's settings and volumes
    Run(With<run::RunArgs>),
    /// Copy files between this machine and a service's container, which needs `tar`
    Cp(With<cp::CpArgs>),
    /// Give services new pods with your edited files, and wait until they are ready
    #[command(after_help = START_HINT)]
    Restart(With<start::StartArgs>),
    /// End the pods of services until `start` or `up`
    #[command(after_help = GRACE_HINT)]
    Stop(With<power::StopArgs>),
    /// Start stopped or ended services and their dependencies, and wait until they are ready
    #[command(after_help = START_HINT)]
    Start(With<start::StartArgs>),
    /// Remove the services that are stopped or have ended, and keep their named volumes
    Rm(rm::RmArgs),
    /// Create the services that are missing, for `start`
    Create(With<create::CreateArgs>),
    /// Like `up --scale` for these services
    Scale(With<scale::ScaleArgs>),
    /// Wait until the containers of services have ended, and exit with the first code that is not 0
    Wait(With<exits::WaitArgs>),
    /// List the cluster's projects
    Ls(listings::LsArgs),
    /// List the images that the services run
    Images(With<listings::Named>),
    /// List the processes in the services' containers, which need `sh`
    Top(With<listings::Named>),
    /// Print where a service's port is published
    Port(With<listings::PortArgs>),
    /// Have Docker's Compose build the images for the nodes' platform. `up` pushes them
    Build(passed::PassedArgs),
    /// Have Docker's Compose check and print the file
    Config(passed::PassedArgs),
    /// Print the version of Docker's Compose
    Version(passed::PassedArgs),
}

// A verb's own arguments, with the options that follow the verb. `logs` and `rm` have none, since they have a `-f` of their own.
#[derive(Args, Debug)]
struct With<T: Args> {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    own: T,
}

impl ComposeCommand {
    fn take_options(&mut self) -> Options {
        std::mem::take(match self {
            Self::Logs(_)
            | Self::Ls(_)
            | Self::Rm(_)
            | Self::Build(_)
            | Self::Config(_)
            | Self::Version(_) => {
                return Options::default();
            }
            Self::Up(With { options, .. })
            | Self::Down(With { options, .. })
            | Self::Rollback(With { options, .. })
            | Self::Versions(With { options, .. })
            | Self::Pull(With { options, .. })
            | Self::Ps(With { options, .. })
            | Self::Exec(With { options, .. })
            | Self::Run(With { options, .. })
            | Self::Cp(With { options, .. })
            | Self::Restart(With { options, .. })
            | Self::Stop(With { options, .. })
            | Self::Scale(With { options, .. })
            | Self::Create(With { options, .. })
            | Self::Wait(With { options, .. })
            | Self::Images(With { options, .. })
            | Self::Top(With { options, .. })
            | Self::Port(With { options, .. })
            | Self::Start(With { options, .. }) => options,
        })
    }
}

// These flags may stand before and after the verb. They are not `global`, because clap would drop the first file of
// `-f a up -f b`.
#[derive(Args, Debug, Default, PartialEq)]
struct Options {
    /// Compose or stack file; may be repeated; `-` is standard input [default: the one that Compose finds]
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project and its namespace [default: the file's `name`, or its folder's]
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Profile to enable; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// File with variables; may be repeated [default: .env]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Folder at which relative paths begin [default: that of the first file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Whether Docker's Compose prints colours; this program prints none
    #[arg(long, value_name = "WHEN", value_parser = ["never", "always", "auto"])]
    ansi: Option<String>,
    /// Change nothing: `up` prints the objects, `down` what it would delete
    #[arg(long)]
    dry_run: bool,
    /// With `up`, `run` and `down`: remove the project's services that the file does not declare
    #[arg(long)]
    remove_orphans: bool,
    /// Record that the cluster's project of this name is also this folder's: on a second laptop, after a move, or in CI
    #[arg(long)]
    same_project: bool,
}

impl Options {
    fn followed_by(mut self, later: Self) -> Self {
        self.files.extend(later.files);
        self.profiles.extend(later.profiles);
        self.env_files.extend(later.env_files);
        Self {
            project_name: later.project_name.or(self.project_name),
            project_directory: later.project_directory.or(self.project_directory),
            ansi: later.ansi.or(self.ansi),
            dry_run: self.dry_run || later.dry_run,
            remove_orphans: self.remove_orphans || later.remove_orphans,
            same_project: self.same_project || later.same_project,
            ..self
        }
    }

    /// With `-p`, this needs neither the file nor Compose.
    async fn namespace(
        &self,
        client: impl Future<Output = anyhow::Result<Client>>,
        deadline: Deadline,
    ) -> anyhow::Result<Namespace> {
        let project = if let Some(name) = &self.project_name {
            name.clone()
        } else {
            let config = program::Compose::find(self).and_then(|compose| compose.config());
            let config = config.context("without -p NAME, the file must name the project")?;
            json::text(&config["name"]).to_owned()
        };
        Namespace::new(client.await?, &project, deadline)
    }
}

impl ComposeArgs {
    /// Carries out the command.
    pub async fn execute(mut self) -> anyhow::Result<()> {
        use ComposeCommand::{
            Build, Config, Cp, Create, Down, Exec, Images, Logs, Ls, Port, Ps, Pull, Restart, Rm,
            Run, Scale, Start, Stop, Top, Up, Version, Wait,
        };
        let options = &self.options.followed_by(self.command.take_options());
        let cluster = &self.cluster;
        ensure!(
            !options.dry_run || matches!(self.command, Up(_) | Down(_)),
            "only `up` and `down` have --dry-run"
        );
        let namespace = async || options.namespace(cluster.client(), Deadline::NEVER).await;
        let to_change = async |deadline| scope::Scope::open(options, cluster, deadline).await;
        // Boxed, or each caller's future would hold those of all verbs.
        let verb = match &self.command {
            Up(it) => up::execute(options, &it.own, cluster).boxed_local(),
            Down(it) => down::execute(options, &it.own, cluster).boxed_local(),
            ComposeCommand::Rollback(it) => {
                async { rollback::execute(&to_change(it.own.deadline()).await?, &it.own).await }
                    .boxed_local()
            }
            ComposeCommand::Versions(it) => {
                async { versions::list(&namespace().await?, &it.own).await }.boxed_local()
            }
            Pull(it) => pull::execute(options, &it.own, cluster).boxed_local(),
            Run(it) => run::execute(options, &it.own, cluster).boxed_local(),
            Ps(it) => async { instances::ps(&namespace().await?, &it.own).await }.boxed_local(),
            Logs(it) => async { logs::execute(&namespace().await?, it).await }.boxed_local(),
            Exec(it) => {
                async { exec::execute(options, &namespace().await?, &it.own).await }.boxed_local()
            }
            Scale(it) => {
                async { up::execute(options, &up::UpArgs::scaling(&it.own), cluster).await }
                    .boxed_local()
            }
            Rm(it) => rm::execute(options, it, cluster).boxed_local(),
            Create(it) => {
                async { up::execute(options, &up::UpArgs::creating(&it.own), cluster).await }
                    .boxed_local()
            }
            Wait(it) => exits::wait(options, &it.own, cluster).boxed_local(),
            Ls(it) => async { listings::ls(&cluster.client().await?, it).await }.boxed_local(),
            Images(it) => {
                async { listings::images(&namespace().await?, &it.own).await }.boxed_local()
            }
            Top(it) => async { listings::top(&namespace().await?, &it.own).await }.boxed_local(),
            Port(it) => async { listings::port(&namespace().await?, &it.own).await }.boxed_local(),
            Build(it) => passed::build(options, it, cluster).boxed_local(),
            Config(it) => return passed::execute(options, "config", it),
            Version(it) => return passed::execute(options, "version", it),
            Cp(it) if it.own.is_upload() => {
                async { cp::execute(&to_change(Deadline::NEVER).await?.namespace, &it.own).await }
                    .boxed_local()
            }
            Cp(it) => async { cp::execute(&namespace().await?, &it.own).await }.boxed_local(),
            Stop(it) => power::stop(options, &it.own, cluster).boxed_local(),
            Start(it) => {
                start::execute(options, &it.own, start::Verb::Start, cluster).boxed_local()
            }
            Restart(it) => {
                start::execute(options, &it.own, start::Verb::Restart, cluster).boxed_local()
            }
        };
        verb.await
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn options(line: &str) -> Options {
        let command = ComposeArgs::augment_args(clap::Command::new("compose").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).unwrap();
        let mut parsed = ComposeArgs::from_arg_matches(&matches).unwrap();
        parsed.options.followed_by(parsed.command.take_options())
    }

    #[test]
    fn flags_count_on_both_sides_of_the_verb() {
        let expected = Options {
            files: vec!["a".into(), "b".into()],
            project_name: Some("shop".into()),
            dry_run: true,
            ..Options::default()
        };
        for line in [
            "-f a -f b -p shop --dry-run up -d --build --wait",
            "up -f a --file=b -p shop --dry-run",
            "-f a -p other --dry-run down -v -f b -p shop",
        ] {
            assert_eq!(options(line), expected, "{line}");
        }
    }
}
