//! The command line: `run`, `dev`, `demo`, `secret`, `kubeconfig`, `token`, `revoke`, `status`, `evict`, `image`, `recover`, `backup`, `doctor`
//! and some small commands.
//!
//! `run` starts a node in this process. Most other commands start `kagero run` as child processes, or send HTTP
//! requests to a node like any other client. `kubeconfig`, `token`, `image` and `secret` (except `image push` and `secret rotate`)
//! contact no node. On other systems than Linux, the commands that run a node or work on its machine are left out.

mod backup_tasks;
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
mod help;
#[cfg(target_os = "linux")]
mod helper;
#[cfg(target_os = "linux")]
mod identity;
mod image;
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
#[cfg(target_os = "linux")]
pub mod run;
mod settings;
#[cfg(target_os = "linux")]
mod signals;
mod tenant;
#[cfg(target_os = "linux")]
mod uninstall;
mod unlisted;
#[cfg(target_os = "linux")]
pub mod web;

use std::ffi::OsString;
use std::future::Future;
#[cfg(target_os = "linux")]
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use futures::future::LocalBoxFuture;
use kagero_batch::BatchError;
use kagero_client::output::{print, print_stderr};
use kagero_client::{backup, evict, recover, revoke, roll, rotate, seal, status};
use kagero_io::timers;

pub use kagero_settings::choices::RuntimeChoice;

pub use crate::offered::cli::{access, client, secret_source};

/// Exit code of a command that failed.
const EXIT_FAILED: u8 = 1;
/// Exit code after an invalid command line or configuration.
const EXIT_USAGE: u8 = 2;

const EXAMPLES: &str = "Examples:
  kagero demo                      see a cluster lose its leader and carry on
  kagero dev                       a cluster on this machine, until Ctrl-C
  kagero up root@a root@b root@c   a cluster on three servers
  kagero run --name n1 --listen 127.0.0.1:7443 --api 127.0.0.1:6443 --init
  kagero status -o json
  kagero completion bash > /etc/bash_completion.d/kagero

Exit codes: 0 done, 1 failed, 2 bad usage or configuration.";

/// Runs containers on short-lived machines, with the Kubernetes API and an in-memory control plane.
#[derive(Debug, Parser)]
#[command(name = "kagero", version, after_help = EXAMPLES)]
#[command(subcommand_required = true, arg_required_else_help = true)]
#[command(subcommands = unlisted::commands())]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one node
    #[cfg(target_os = "linux")]
    #[command(after_help = run::EXAMPLES)]
    Run(Box<run::RunArgs>),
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
        command: Option<SecretCommand>,
    },
    /// Encrypt Secrets with the cluster secret, so that they can live in a repository
    #[command(after_help = seal::EXAMPLES)]
    Seal(seal::SealArgs),
    /// Generate a kubeconfig from the cluster secret
    #[command(after_help = issue::KUBECONFIG_EXAMPLES)]
    Kubeconfig(issue::KubeconfigArgs),
    /// Generate a token that lets machines join as workers without the cluster secret
    #[command(after_help = issue::TOKEN_EXAMPLES)]
    Token(issue::TokenArgs),
    /// Revoke the access of a user, a join token or a worker
    #[command(after_help = revoke::EXAMPLES)]
    Revoke(revoke::RevokeArgs),
    /// Show a cluster's problems, members, nodes and pods
    #[command(after_help = status::EXAMPLES, arg = status::check_flag())]
    Status(status::StatusArgs),
    /// Show a cluster live in the browser
    #[command(after_help = kagero_ui::EXAMPLES)]
    Ui(kagero_ui::UiArgs),
    /// Give each tenant a cluster of its own, whose control plane runs in pods of this one
    #[command(after_help = kagero_tenant::EXAMPLES)]
    Tenant(kagero_tenant::TenantArgs),
    /// Announce that a node's machine will be removed
    #[command(after_help = evict::EXAMPLES)]
    Evict(evict::EvictArgs),
    /// Run a command, such as an upgrade, for one node at a time without losing quorum
    #[command(after_help = roll::EXAMPLES)]
    Roll(roll::RollArgs),
    /// Push an image to the cluster; import, pull, list and remove images of --runtime kagero on this machine
    #[command(after_help = image::EXAMPLES)]
    Image(image::ImageArgs),
    /// Recover a cluster that has permanently lost a majority of its voters
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
    /// Save, list and verify backups, and restore deleted objects and lost volumes from them
    #[command(after_help = backup::EXAMPLES)]
    #[command(mut_subcommand("restore", backup::command_line::extend_restore))]
    #[command(subcommands = backup::command_line::subcommands())]
    Backup(backup::BackupArgs),
    /// Run a Compose or Swarm stack file on the cluster
    #[command(after_help = kagero_compose::EXAMPLES)]
    Compose(Box<kagero_compose::ComposeArgs>),
    /// Run a local program for many cases on the cluster, and compare the scores
    #[command(after_help = kagero_batch::EXAMPLES)]
    Batch(kagero_batch::BatchArgs),
    /// Check whether this machine can be a node, and print how to mend it; also takes all options of `run`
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
    /// Print the version, and the commit that the program was built from
    Version,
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
pub enum SecretCommand {
    /// Replace the secret of a running cluster without restarts
    #[command(after_help = rotate::EXAMPLES)]
    Rotate(rotate::RotateArgs),
}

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
    if let Some(code) = unlisted::run_if_asked(&arguments) {
        return code;
    }
    if let Some(code) = backup_tasks::run_if_asked(&arguments) {
        return code;
    }
    let cli = match settings::parse(arguments.clone())
        .or_else(|error| own_cluster::parse(&arguments, error))
    {
        Ok(cli) => cli,
        #[cfg(target_os = "linux")]
        Err(error) if arguments.get(1).is_some_and(|command| command == "doctor") => {
            return doctor::execute_without_settings(&arguments, error);
        }
        Err(settings::SettingsError::Usage(error)) => return report_usage(&error),
        Err(error) => {
            print_stderr(format_args!("error: {error}"));
            return EXIT_USAGE.into();
        }
    };
    match cli.command {
        #[cfg(target_os = "linux")]
        Command::Run(_) => match settings::parse_run(arguments) {
            Ok(run) => run.execute(),
            Err(error) => exit_code(Err(error.into())),
        },
        #[cfg(target_os = "linux")]
        Command::Dev(arguments) => run_in_actix(arguments.execute()),
        #[cfg(target_os = "linux")]
        Command::Demo(arguments) => run_if_usable(arguments.check(), arguments.execute()),
        Command::Secret { command: None } => {
            issue::print_new_secret();
            ExitCode::SUCCESS
        }
        Command::Secret {
            command: Some(SecretCommand::Rotate(arguments)),
        } => run_in_actix(arguments.execute()),
        Command::Seal(arguments) => run_in_actix(arguments.execute()),
        Command::Kubeconfig(arguments) => run_in_actix(arguments.execute()),
        Command::Token(arguments) => run_in_actix(arguments.execute()),
        Command::Revoke(arguments) => run_in_actix(arguments.execute()),
        Command::Status(arguments) => run_in_actix(arguments.execute()),
        Command::Ui(arguments) => run_in_actix(arguments.execute()),
        Command::Tenant(arguments) => run_in_actix(arguments.execute(&tenant::ThisProgram)),
        Command::Evict(arguments) => run_in_actix(arguments.execute()),
        Command::Roll(arguments) => run_in_actix(arguments.execute()),
        Command::Image(arguments) => run_in_actix(arguments.execute()),
        Command::Recover(arguments) => run_if_usable(arguments.check(), arguments.execute()),
        Command::Backup(arguments) => run_in_actix(arguments.execute()),
        Command::Compose(arguments) => run_in_actix(async {
            let outcome = arguments.execute().await;
            outcome.map_err(|error| match error.downcast_ref() {
                Some(kagero_compose::ExitedWith(code)) => AlreadyReported(*code).into(),
                None => error,
            })
        }),
        Command::Batch(arguments) => run_in_actix(async {
            arguments.execute().await.map_err(|error| match error {
                BatchError::Failed(error) => error,
                BatchError::Usage(error) => {
                    print_stderr(format_args!("error: {error:#}"));
                    AlreadyReported(EXIT_USAGE).into()
                }
            })
        }),
        #[cfg(target_os = "linux")]
        Command::Doctor(doctor) => doctor.execute(&arguments),
        #[cfg(target_os = "linux")]
        Command::Reset(arguments) => arguments.execute(),
        #[cfg(target_os = "linux")]
        Command::Uninstall(arguments) => run_in_actix(arguments.execute()),
        Command::Completion { shell } => {
            // Written to memory first, because `generate` panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "kagero", &mut script);
            print(String::from_utf8_lossy(&script));
            ExitCode::SUCCESS
        }
        Command::Version => {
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
        Command::Pause => {
            pause::pause();
            ExitCode::SUCCESS
        }
        #[cfg(target_os = "linux")]
        Command::Helper(arguments) => exit_code(arguments.execute()),
        #[cfg(target_os = "linux")]
        Command::Web { port } => run_in_actix(async move { Ok(web::web(port).await?) }),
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
        let join_result = kagero_io::task::spawn(command).await;
        join_result.unwrap_or_else(|join_error| std::panic::resume_unwind(join_error.into_panic()))
    };
    #[cfg(target_os = "linux")]
    let system = actix_rt::System::with_tokio_rt(|| {
        kagero_env::lanes::runtime().expect("creating the tokio runtime should succeed")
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
        Err(problem) => {
            print_stderr(format_args!("error: {problem}"));
            EXIT_USAGE.into()
        }
    }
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
        Cli::command().debug_assert();
    }
}
