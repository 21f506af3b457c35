//! `kagero doctor`: checks whether this machine can be a node, and prints a line for each check. It changes no setting.
//!
//! The checks run at the same time, each with a time limit. All output passes [`Redactor`].

mod clocks;
mod cloud;
mod files;
mod firewall;
mod forwarding;
mod kernel;
mod mtu;
mod peers;
mod ping;
mod ports;
mod redact;
mod report;
mod restarts;
mod service;
mod settings;
mod store;
mod visitors;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, Args, CommandFactory, FromArgMatches};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use kagero_client::output::{OutputFormat, print, print_stderr};
use redact::Redactor;
use report::{Finding, Report};
use tokio::time::timeout;

use super::invocation::Invocation;
use super::run::Run;
use super::run::preview::Preview;
use super::settings::SettingsError;
use super::{EXIT_FAILED, EXIT_USAGE};

pub(super) const EXAMPLES: &str = "Examples:
  sudo kagero doctor                  with the settings of the installed service, if there is one
  sudo kagero doctor --seeds 10.0.0.1:7443,10.0.0.2:7443 --snapshots s3://BUCKET/PATH
  sudo kagero doctor --config config.yaml
  sudo kagero doctor -o json          for a bug report

It takes the flags, variables and configuration file of `kagero run`. It changes no setting, and prints no secret.

Exit codes: 0 no fault was found, 1 a fault, 2 bad usage.";

/// How long the object store, the cloud, a vault or Docker may take. A longer silence is a fault.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
/// The limit for a whole check, in case a program of the machine hangs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Arguments of `kagero doctor`.
#[derive(Args, Debug)]
pub struct DoctorArgs {
    /// Output format
    #[arg(
        short,
        long,
        value_name = "FORMAT",
        value_enum,
        default_value = "table"
    )]
    output: OutputFormat,
    /// Do not take the settings of the installed service
    #[arg(long)]
    ignore_service: bool,
    #[command(flatten)]
    node: Run,
}

/// Leaves the options of `kagero run` out of the help.
pub(super) fn hide_node_option(option: Arg) -> Arg {
    let is_own = ["output", "ignore_service", "help"].contains(&option.get_id().as_str());
    option.hide(!is_own).help_heading(None)
}

impl DoctorArgs {
    /// `arguments` is the whole command line.
    pub(super) fn execute(self, arguments: &[OsString]) -> ExitCode {
        let redactor = Redactor::new(Some(&self.node));
        let adopted = if self.ignore_service {
            Ok(())
        } else {
            service::adopt_settings(arguments, self.node.config.as_deref())
        };
        let node = adopted.and_then(|()| Preview::new(self.node));
        examine_and_exit(node, self.output, redactor)
    }
}

/// For a command whose settings could not be parsed. A mistake in a file or a variable is a finding like any other.
pub(super) fn execute_without_settings(arguments: &[OsString], error: SettingsError) -> ExitCode {
    let redactor = Redactor::new(None);
    let only_flags = Invocation::command().mut_subcommand("doctor", |doctor| {
        doctor.mut_args(|option| option.env(None))
    });
    let parsed = only_flags
        .try_get_matches_from(arguments)
        .and_then(|matches| {
            let (_, matches) = matches.subcommand().expect("a subcommand is required");
            DoctorArgs::from_arg_matches(matches)
        });
    match parsed {
        Ok(doctor) => examine_and_exit(Err(error.into()), doctor.output, redactor),
        Err(usage) if usage.use_stderr() => {
            print_stderr(redactor.redact(usage.to_string().trim_end()));
            EXIT_USAGE.into()
        }
        Err(help) => {
            print(help);
            ExitCode::SUCCESS
        }
    }
}

fn examine_and_exit(
    node: anyhow::Result<Preview>,
    format: OutputFormat,
    redactor: Redactor,
) -> ExitCode {
    super::run_in_actix(async move {
        let report = Report::new(examine(&node).await, &redactor);
        print(report.render(format));
        // Returning would wait for the threads of name lookups that have timed out.
        std::process::exit(if report.has_fault() {
            EXIT_FAILED.into()
        } else {
            0
        })
    })
}

type Check<'a> = LocalBoxFuture<'a, Vec<Finding>>;

async fn examine(settings: &anyhow::Result<Preview>) -> Vec<(&'static str, Vec<Finding>)> {
    let node = settings.as_ref().ok();
    let peers = match node {
        Some(node) => peers::find(node).await,
        None => peers::Peers::default(),
    };
    let known = &peers.known;
    let checks = [
        ("settings", settings::check(settings).boxed_local()),
        ("kernel", kernel::check(node, known).boxed_local()),
        (
            "cgroups",
            async { vec![kernel::check_cgroups(node)] }.boxed_local(),
        ),
        (
            "forwarding",
            with(node, |node| async { forwarding::check(node) }),
        ),
        ("firewall", with(node, |node| firewall::check(node, known))),
        ("visitors", with(node, visitors::check)),
        ("ports", with(node, |node| ports::check(node, &peers))),
        ("mtu", with(node, |node| mtu::check(node, &peers))),
        ("clocks", clocks::check(&peers).boxed_local()),
        ("store", with(node, store::check)),
        ("cloud", with(node, cloud::check)),
        ("restarts", restarts::check().boxed_local()),
    ];
    let limited = checks.map(|(name, check)| async move {
        let late = |_| {
            vec![Finding::unchecked(format!(
                "no result within {CHECK_TIMEOUT:?}"
            ))]
        };
        (
            name,
            timeout(CHECK_TIMEOUT, check).await.unwrap_or_else(late),
        )
    });
    join_all(limited).await
}

/// A check that needs the node's settings.
fn with<'a, F>(node: Option<&'a Preview>, check: impl FnOnce(&'a Preview) -> F) -> Check<'a>
where
    F: Future<Output = Vec<Finding>> + 'a,
{
    match node {
        Some(node) => check(node).boxed_local(),
        None => async { vec![Finding::unchecked("the settings are not known")] }.boxed_local(),
    }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The output of one of the machine's programs.
async fn output_of(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::new(program);
    let output = command.args(arguments).kill_on_drop(true).output().await;
    let output = output.map_err(|error| anyhow::anyhow!("{program}: {error}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{program}: {errors}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
