//! Gives the commands that need a secret that of the current cluster, if `kagero up` has made it.

use std::ffi::OsString;

use clap::CommandFactory;
use clap::error::ErrorKind;
use kagero_client::output::print_stderr;

use super::Cli;
use super::settings::{self, SettingsError};

/// Parses a command line again, with the flags that it lacks. Any other `error` stays.
pub(super) fn parse(arguments: &[OsString], error: SettingsError) -> Result<Cli, SettingsError> {
    let lacks_flag = matches!(&error, SettingsError::Usage(it) if it.kind() == ErrorKind::MissingRequiredArgument);
    match lacks_flag.then(|| completed(arguments)).flatten() {
        Some(arguments) => settings::parse(arguments),
        None => Err(error),
    }
}

fn completed(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let matches = Cli::command()
        .ignore_errors(true)
        .try_get_matches_from(arguments)
        .ok()?;
    let (command @ ("kubeconfig" | "token" | "seal"), matches) = matches.subcommand()? else {
        return None;
    };
    if matches.contains_id("secret") {
        return None;
    }
    let (secret, servers) = kagero_up::current_cluster()?;
    print_stderr(format_args!("using the secret in {}", secret.display()));
    let mut added: Vec<OsString> = vec!["--secret".into(), secret.into()];
    if command == "kubeconfig" && !matches.contains_id("server") {
        added.push(format!("--server={}", servers.join(",")).into());
    }
    Some([&arguments[..2], &added, &arguments[2..]].concat())
}
