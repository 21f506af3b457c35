//! `kagero compose`: runs a Compose or stack file on a cluster.
//!
//! Compose's own `program` resolves the file and builds its `images`, and [`translate`] turns the result into objects.
//! `up` applies them to the project's `namespace`, prunes all but the `dormant` services, and follows the `rollout`.
//! `in_pod` has the programs of the init containers.

mod addresses;
mod dormant;
mod down;
#[cfg(feature = "in-pod")]
mod fill;
mod images;
#[cfg(feature = "in-pod")]
pub mod in_pod;
mod init_words;
mod json;
mod namespace;
mod program;
mod readiness;
mod removal;
mod rollout;
pub mod translate;
mod up;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kagero_client::cluster_choice::ClusterChoice;

/// The end of `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero compose up
  kagero compose -f compose.yaml -f production.yaml -p shop up
  kagero compose up --dry-run > objects.yaml
  kagero compose down
  kagero compose -p shop down --volumes";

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
    Up {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        arguments: up::UpArgs,
    },
    /// Remove the services, and keep their volumes
    Down {
        #[command(flatten)]
        options: Options,
        /// Also delete the named volumes, with their data. The data of bind mounts stays
        #[arg(short, long)]
        volumes: bool,
    },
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
    /// Change nothing: `up` prints the objects, `down` what it would delete
    #[arg(long)]
    dry_run: bool,
    /// Has no effect: services that left the file are always removed
    #[arg(long)]
    remove_orphans: bool,
}

impl Options {
    fn followed_by(mut self, later: Self) -> Self {
        self.files.extend(later.files);
        self.profiles.extend(later.profiles);
        self.env_files.extend(later.env_files);
        Self {
            project_name: later.project_name.or(self.project_name),
            project_directory: later.project_directory.or(self.project_directory),
            dry_run: self.dry_run || later.dry_run,
            ..self
        }
    }
}

impl ComposeArgs {
    /// Carries out the command.
    pub async fn execute(self) -> anyhow::Result<()> {
        match self.command {
            ComposeCommand::Up { options, arguments } => {
                up::execute(
                    &self.options.followed_by(options),
                    &arguments,
                    &self.cluster,
                )
                .await
            }
            ComposeCommand::Down { options, volumes } => {
                down::execute(&self.options.followed_by(options), volumes, &self.cluster).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;

    fn options(line: &str) -> Options {
        let command = ComposeArgs::augment_args(clap::Command::new("compose").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).unwrap();
        let parsed = ComposeArgs::from_arg_matches(&matches).unwrap();
        let (ComposeCommand::Up { options, .. } | ComposeCommand::Down { options, .. }) =
            parsed.command;
        parsed.options.followed_by(options)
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
