//! The programs that run in pods: `kagero compose-wait NAME…`, `compose-fill …` and `compose-files …`.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, Unmet, until};
use tokio::signal::unix::{SignalKind, signal};

use crate::init_words::{FILES_SUBCOMMAND, FILL_SUBCOMMAND, WAIT_SUBCOMMAND};

/// Runs one of the programs; `None` if the process was started for something else.
pub fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    let [_, subcommand, rest @ ..] = arguments else {
        return None;
    };
    let outcome = match subcommand.to_str()? {
        WAIT_SUBCOMMAND => wait(rest),
        FILL_SUBCOMMAND => crate::fill::run(rest),
        FILES_SUBCOMMAND => crate::fill::streamed::run(rest),
        _ => return None,
    };
    let Err(error) = outcome else {
        return Some(ExitCode::SUCCESS);
    };
    print_stderr(format_args!("error: {error:#}"));
    Some(ExitCode::FAILURE)
}

/// Waits until each name has resolved. That of a headless Service does once it has a pod, so no token is needed.
fn wait(names: &[OsString]) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(async {
        // A container's first process gets only the signals that it handles.
        let mut stop = signal(SignalKind::terminate()).context("handling SIGTERM")?;
        for name in names.iter().map(|name| name.to_string_lossy()) {
            tokio::select! {
                resolved = resolve(&name) => resolved?,
                _ = stop.recv() => return Err(anyhow!("stopped while waiting for {name}")),
            }
        }
        Ok(())
    });
    // A lookup cannot be cancelled.
    runtime.shutdown_background();
    outcome
}

async fn resolve(name: &str) -> anyhow::Result<()> {
    until(Deadline::NEVER, async || {
        let found = tokio::net::lookup_host((name, 0)).await.map(drop);
        found.map_err(|error| Unmet::NotYet(format!("{name} has no address ({error})")))
    })
    .await
}
