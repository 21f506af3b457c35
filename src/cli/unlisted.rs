//! `kagero up`, `remove`, `diff`, `gate`, `notify` and `status --check` on the command line. They are no variants of
//! [`Command`](super::Command), which released code may match without an arm `_`.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use kagero_client::gate::{self, GateArgs};
use kagero_client::manifests::diff::{self, DiffArgs};
use kagero_client::notify::{self, NotifyArgs};
use kagero_client::status::{CHECK, StatusArgs};

use kagero_up::{RemoveArgs, UpArgs};

use super::{AlreadyReported, Cli, EXIT_FAILED, run_in_actix};

const DIFF: &str = "diff";
const GATE: &str = "gate";
const NOTIFY: &str = "notify";
const REMOVE: &str = "remove";
const STATUS: &str = "status";
const UP: &str = "up";

pub(super) fn commands() -> [Command; 5] {
    [
        UpArgs::augment_args(Command::new(UP))
            .about("Make servers a cluster over ssh; add machines, change settings or upgrade")
            .after_help(kagero_up::UP_EXAMPLES),
        RemoveArgs::augment_args(Command::new(REMOVE))
            .about("Take a machine out of a cluster that `kagero up` manages")
            .after_help(kagero_up::REMOVE_EXAMPLES),
        DiffArgs::augment_args(Command::new(DIFF))
            .about("Show what the cluster would create, change and prune if it followed a folder")
            .after_help(diff::EXAMPLES),
        GateArgs::augment_args(Command::new(GATE))
            .about("Ask whether the cluster can spare a node now")
            .after_help(gate::EXAMPLES),
        NotifyArgs::augment_args(Command::new(NOTIFY))
            .about("Let the cluster send a trial message and a heartbeat")
            .after_help(notify::EXAMPLES),
    ]
}

/// `None` for another command, and for `--help` or bad usage, which the caller reports as for any command.
pub(super) fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    let name = arguments.get(1)?.to_str()?;
    let run: fn(&ArgMatches) -> Result<ExitCode, clap::Error> = match name {
        DIFF => run_diff,
        GATE => run_gate,
        NOTIFY => run_notify,
        REMOVE => |matches| {
            Ok(run_in_actix(
                RemoveArgs::from_arg_matches(matches)?.execute(),
            ))
        },
        STATUS => run_check,
        UP => |matches| Ok(run_in_actix(UpArgs::from_arg_matches(matches)?.execute())),
        _ => return None,
    };
    let matches = Cli::command().try_get_matches_from(arguments).ok()?;
    let matches = matches.subcommand_matches(name)?;
    if name == STATUS && !matches.get_flag(CHECK) {
        return None;
    }
    Some(
        run(matches)
            .unwrap_or_else(|error| super::report_usage(&error.format(&mut Cli::command()))),
    )
}

fn run_diff(matches: &ArgMatches) -> Result<ExitCode, clap::Error> {
    let mut diff = DiffArgs::from_arg_matches(matches)?;
    diff.cluster.decide(matches)?;
    Ok(run_in_actix(diff.execute()))
}

fn run_gate(matches: &ArgMatches) -> Result<ExitCode, clap::Error> {
    let mut gate = GateArgs::from_arg_matches(matches)?;
    gate.cluster.decide(matches)?;
    Ok(run_in_actix(gate.execute()))
}

fn run_notify(matches: &ArgMatches) -> Result<ExitCode, clap::Error> {
    let mut notify = NotifyArgs::from_arg_matches(matches)?;
    notify.cluster.decide(matches)?;
    Ok(run_in_actix(notify.execute()))
}

fn run_check(matches: &ArgMatches) -> Result<ExitCode, clap::Error> {
    let mut status = StatusArgs::from_arg_matches(matches)?;
    status.choose_cluster(matches)?;
    Ok(run_in_actix(async {
        let is_well = status.check().await?;
        is_well
            .then_some(())
            .ok_or(AlreadyReported(EXIT_FAILED).into())
    }))
}
