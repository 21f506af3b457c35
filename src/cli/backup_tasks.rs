//! The subcommands of `kagero backup` that a member carries out. [`Command`](super::Command) cannot hold them all.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use kagero_client::backup::command_line::{execute, task_of};
use kagero_client::cluster_choice::ClusterChoice;

use super::{Cli, report_usage, run_in_actix};

/// `None` for another command, and for `--help` or bad usage, which the caller reports as for any command.
pub(super) fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    arguments.get(1).filter(|command| *command == "backup")?;
    let (_, matches) = Cli::command()
        .try_get_matches_from(arguments)
        .ok()?
        .remove_subcommand()?;
    let task = task_of(&matches)?;
    let cluster = ClusterChoice::from_arg_matches(&matches);
    let cluster = cluster.and_then(|mut cluster| cluster.decide(&matches).map(|()| cluster));
    Some(match cluster {
        Ok(cluster) => run_in_actix(execute(cluster, task, matches)),
        Err(error) => report_usage(&error.format(&mut Cli::command())),
    })
}
