//! `kagero gate` on the command line. It is no variant of [`Command`](super::Command), which released code may match
//! without an arm `_`.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Command, CommandFactory, FromArgMatches};
use kagero_client::gate::{EXAMPLES, GateArgs};

use super::{Cli, run_in_actix};

const NAME: &str = "gate";

pub(super) fn command() -> Command {
    GateArgs::augment_args(Command::new(NAME))
        .about("Ask whether the cluster can spare a node now")
        .after_help(EXAMPLES)
}

/// `None` for another command, and for `--help` or bad usage, which the caller reports as for any command.
pub(super) fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    arguments.get(1).filter(|command| *command == NAME)?;
    let matches = Cli::command().try_get_matches_from(arguments).ok()?;
    let matches = matches.subcommand_matches(NAME)?;
    let parsed = GateArgs::from_arg_matches(matches)
        .and_then(|mut gate| gate.cluster.decide(matches).map(|()| gate));
    Some(match parsed {
        Ok(gate) => run_in_actix(gate.execute()),
        Err(error) => super::report_usage(&error.format(&mut Cli::command())),
    })
}
