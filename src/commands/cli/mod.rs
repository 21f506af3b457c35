//! The command line. [`invocation`] lists the commands, and [`main`] runs them.
//!
//! `run` starts a node in this process. Most other commands start `kagero run` as child processes, or send HTTP
//! requests to a node like any other client. `kubeconfig`, `token`, `image` and `secret` (except `image push` and `secret rotate`)
//! contact no node. On other systems than Linux, the commands that run a node or work on its machine are left out.

#[cfg(target_os = "linux")]
mod change_reporter;
#[cfg(target_os = "linux")]
mod cluster;
#[cfg(target_os = "linux")]
mod demo;
#[cfg(target_os = "linux")]
mod dev;
#[cfg(target_os = "linux")]
mod directory;
#[cfg(target_os = "linux")]
mod doctor;
#[cfg(target_os = "linux")]
mod folder;
mod help;
#[cfg(target_os = "linux")]
mod helper;
#[cfg(target_os = "linux")]
mod identity;
mod image;
mod invocation;
mod issue;
#[cfg(target_os = "linux")]
mod leftovers;
#[cfg(target_os = "linux")]
mod machine;
#[cfg(target_os = "linux")]
mod manifests;
#[cfg(target_os = "linux")]
mod mounts;
mod own_cluster;
#[cfg(target_os = "linux")]
pub mod pause;
#[cfg(target_os = "linux")]
mod progress;
#[cfg(target_os = "linux")]
mod real_env;
#[cfg(target_os = "linux")]
mod reset;
mod retired;
#[cfg(target_os = "linux")]
pub mod run;
#[cfg(target_os = "linux")]
mod saved;
mod settings;
#[cfg(target_os = "linux")]
mod signals;
mod tenant;
#[cfg(target_os = "linux")]
mod uninstall;
#[cfg(target_os = "linux")]
pub mod web;

use std::ffi::OsString;
use std::fmt::Display;
use std::future::Future;
#[cfg(target_os = "linux")]
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::CommandFactory;
use futures::future::LocalBoxFuture;
use invocation::{Invocation, SecretAction};
use kagero_batch::BatchError;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::{print, print_stderr};
use kagero_client::secret_source::SecretSource;
use kagero_transport::timers;

pub use kagero_settings::choices::RuntimeChoice;

pub use self::retired::{Cli, Command, SecretCommand};
pub use crate::offered::cli::{access, client, secret_source};

/// Exit code of a command that failed.
const EXIT_FAILED: u8 = 1;
/// Exit code after an invalid command line or configuration.
const EXIT_USAGE: u8 = 2;

/// Parses the command line, runs the command and returns its exit code.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    #[cfg(not(target_os = "linux"))]
    if arguments
        .get(1)
        .is_some_and(|it| help::LINUX_ONLY.iter().any(|name| it == name))
    {
        print_stderr(
            "error: this command runs nodes, and so needs Linux: use it on a server or in a virtual machine. `kagero up` makes servers a cluster from here",
        );
        return EXIT_USAGE.into();
    }
    let invocation = match invocation::parse(arguments.clone()) {
        Ok(invocation) => invocation,
        #[cfg(target_os = "linux")]
        Err(error) if arguments.get(1).is_some_and(|command| command == "doctor") => {
            return doctor::execute_without_settings(&arguments, error);
        }
        Err(settings::SettingsError::Usage(error)) => return report_usage(&error),
        Err(error) => return refuse(error),
    };
    match invocation {
        #[cfg(target_os = "linux")]
        Invocation::Run(run) => run.execute(),
        #[cfg(target_os = "linux")]
        Invocation::Dev(arguments) => run_in_actix(arguments.execute()),
        #[cfg(target_os = "linux")]
        Invocation::Demo(arguments) => run_if_usable(arguments.check(), arguments.execute()),
        Invocation::Secret { command: None } => {
            issue::print_new_secret();
            ExitCode::SUCCESS
        }
        Invocation::Secret {
            command: Some(SecretAction::Rotate(arguments)),
        } => with_secret(&arguments.cluster.clone(), |secret| {
            arguments.execute(secret, own_cluster::destinations_of)
        }),
        Invocation::Seal(arguments) => with_secret(&arguments.cluster.choice(), |secret| {
            arguments.execute(secret)
        }),
        Invocation::Kubeconfig(arguments) => {
            match own_cluster::secret_of(&arguments.cluster.choice()) {
                Ok((secret, servers)) => match arguments.server.clone().or(servers) {
                    Some(servers) => run_in_actix(arguments.execute(secret, servers)),
                    None => refuse("with --secret, name the cluster's API with --server HOST"),
                },
                Err(error) => refuse(error),
            }
        }
        Invocation::Token(arguments) => with_secret(&arguments.cluster.choice(), |secret| {
            arguments.execute(secret)
        }),
        Invocation::Revoke(arguments) => run_in_actix(arguments.execute()),
        Invocation::Status(arguments) => run_in_actix(async {
            let is_well = arguments.execute().await?;
            is_well
                .then_some(())
                .ok_or(AlreadyReported(EXIT_FAILED).into())
        }),
        Invocation::Up(arguments) => run_in_actix(arguments.execute()),
        Invocation::Remove(arguments) => run_in_actix(arguments.execute()),
        Invocation::Diff(arguments) => run_in_actix(arguments.execute()),
        Invocation::Gate(arguments) => run_in_actix(arguments.execute()),
        Invocation::Notify(arguments) => run_in_actix(arguments.execute()),
        Invocation::Ui(arguments) => run_in_actix(arguments.execute()),
        Invocation::Tenant(arguments) => run_in_actix(arguments.execute(&tenant::ThisProgram)),
        Invocation::Evict(arguments) => run_in_actix(arguments.execute()),
        Invocation::Roll(arguments) => {
            run_in_actix(arguments.execute(own_cluster::destinations_of))
        }
        Invocation::Image(arguments) => run_in_actix(arguments.execute()),
        Invocation::Recover(arguments) => run_if_usable(arguments.check(), arguments.execute()),
        Invocation::Backup(arguments) => run_in_actix(arguments.execute()),
        Invocation::Compose(arguments) => run_in_actix(async {
            let outcome = arguments.execute().await;
            outcome.map_err(|error| match error.downcast_ref() {
                Some(kagero_compose::ExitedWith(code)) => AlreadyReported(*code).into(),
                None => error,
            })
        }),
        Invocation::Batch(arguments) => run_in_actix(async {
            arguments.execute().await.map_err(|error| match error {
                BatchError::Failed(error) => error,
                BatchError::Usage(error) => {
                    print_stderr(format_args!("error: {error:#}"));
                    AlreadyReported(EXIT_USAGE).into()
                }
            })
        }),
        #[cfg(target_os = "linux")]
        Invocation::Doctor(doctor) => doctor.execute(&arguments),
        #[cfg(target_os = "linux")]
        Invocation::Saved(node) => run_in_actix(saved::execute(*node)),
        #[cfg(target_os = "linux")]
        Invocation::Folder(arguments) => run_in_actix(arguments.execute()),
        #[cfg(target_os = "linux")]
        Invocation::Reset(arguments) => arguments.execute(),
        #[cfg(target_os = "linux")]
        Invocation::Uninstall(arguments) => run_in_actix(arguments.execute()),
        Invocation::Completion { shell } => {
            // Written to memory first, because `generate` panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Invocation::command(), "kagero", &mut script);
            print(String::from_utf8_lossy(&script));
            ExitCode::SUCCESS
        }
        Invocation::Tunnel(arguments) => run_in_actix(arguments.execute()),
        Invocation::Version => {
            print(concat!(
                "kagero ",
                env!("CARGO_PKG_VERSION"),
                " (commit ",
                env!("KAGERO_BUILD_COMMIT"),
                ")\n"
            ));
            ExitCode::SUCCESS
        }
        #[cfg(target_os = "linux")]
        Invocation::Pause => {
            pause::pause();
            ExitCode::SUCCESS
        }
        #[cfg(target_os = "linux")]
        Invocation::Helper(arguments) => exit_code(arguments.execute()),
        #[cfg(target_os = "linux")]
        Invocation::Web { port } => run_in_actix(async move { Ok(web::web(port).await?) }),
    }
}

/// Prints the help to standard output, or an error to standard error.
fn report_usage(error: &clap::Error) -> ExitCode {
    // A closed pipe is not an error.
    let _ = error.print();
    u8::try_from(error.exit_code()).unwrap_or(EXIT_USAGE).into()
}

/// Runs a command inside an actix system. Prints the error if the command fails.
///
/// The command is spawned as a separate task, which is polled only when it can make progress. A future that is passed
/// directly to `block_on` would be polled whenever any task is woken.
fn run_in_actix(command: impl Future<Output = anyhow::Result<()>> + 'static) -> ExitCode {
    run_boxed(Box::pin(command))
}

fn run_boxed(command: LocalBoxFuture<'static, anyhow::Result<()>>) -> ExitCode {
    let command = async {
        let join_result = kagero_transport::task::spawn(command).await;
        join_result.unwrap_or_else(|join_error| std::panic::resume_unwind(join_error.into_panic()))
    };
    #[cfg(target_os = "linux")]
    let system = actix_rt::System::with_tokio_rt(|| {
        kagero_interfaces::lanes::runtime().expect("creating the tokio runtime should succeed")
    });
    #[cfg(not(target_os = "linux"))]
    let system = actix_rt::System::new();
    timers::align(); // long timers then fire together, so the process wakes up less often
    exit_code(system.block_on(command))
}

/// Runs a command, unless the check of its arguments has found a problem.
fn run_if_usable(
    check: Result<(), String>,
    command: impl Future<Output = anyhow::Result<()>> + 'static,
) -> ExitCode {
    match check {
        Ok(()) => run_in_actix(command),
        Err(problem) => refuse(problem),
    }
}

/// Runs a command that needs the secret of the chosen cluster.
fn with_secret<F: Future<Output = anyhow::Result<()>> + 'static>(
    cluster: &ClusterChoice,
    command: impl FnOnce(SecretSource) -> F,
) -> ExitCode {
    match own_cluster::secret_of(cluster) {
        Ok((secret, _)) => run_in_actix(command(secret)),
        Err(error) => refuse(error),
    }
}

/// Reports bad usage that clap cannot see.
fn refuse(problem: impl Display) -> ExitCode {
    print_stderr(format_args!("error: {problem:#}"));
    EXIT_USAGE.into()
}

/// The error for a child process that failed with this exit code. The child has printed its own error message.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
struct AlreadyReported(u8);

/// Converts a command's result to an exit code, and prints the error if there is one.
fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(AlreadyReported(code)) = error.downcast_ref() {
                return (*code).into();
            }
            print_stderr(format_args!("error: {error:#}"));
            EXIT_FAILED.into()
        }
    }
}

/// The name of a container runtime, as it is written after `--runtime`.
#[cfg(target_os = "linux")]
fn runtime_name(runtime: RuntimeChoice) -> String {
    let value = clap::ValueEnum::to_possible_value(&runtime);
    value
        .expect("every runtime has a name")
        .get_name()
        .to_owned()
}

/// Whether standard error is a terminal that may show colours: <https://no-color.org>.
#[cfg(target_os = "linux")]
fn should_use_colour() -> bool {
    let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal() && !is_disabled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Invocation::command().debug_assert();
        Cli::command().debug_assert();
    }
}
