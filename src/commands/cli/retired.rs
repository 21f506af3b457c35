//! The released command line, which cannot grow. It still parses the released commands into their released arguments.
//! The program itself uses [`Invocation`].

use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use kagero_client::secret_source::SecretSource;
use kagero_client::{backup, evict, recover, revoke, roll, rotate, seal, status};

use super::image;
use super::invocation::{Invocation, SecretAction};
use super::issue::{
    parse_allowed_label, parse_node_pattern, parse_servers, parse_token_name, parse_validity,
};
#[cfg(target_os = "linux")]
use super::{demo, dev, doctor, helper, reset, run, uninstall};

/// Runs containers on short-lived machines, with the Kubernetes API and an in-memory control plane.
#[derive(Debug, Parser)]
#[command(name = "kagero", version)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// All commands and flags of the program, for its reference.
    #[doc(hidden)]
    pub fn of_program() -> clap::Command {
        Invocation::command()
    }
}

/// Gives the commands the descriptions of their successors.
fn described_by<Successor: Subcommand>() -> impl Fn(clap::Command) -> clap::Command {
    let successors = Successor::augment_subcommands(clap::Command::new("kagero"));
    move |command| {
        let successor = successors.find_subcommand(command.get_name());
        match successor.and_then(clap::Command::get_about) {
            Some(about) => command.about(about.clone()),
            None => command,
        }
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
#[command(mut_subcommands = described_by::<Invocation>())]
pub enum Command {
    /// `run`
    #[cfg(target_os = "linux")]
    Run(Box<run::RunArgs>),
    /// `dev`
    #[cfg(target_os = "linux")]
    Dev(dev::DevArgs),
    /// `demo`
    #[cfg(target_os = "linux")]
    Demo(demo::DemoArgs),
    /// `secret`
    Secret {
        /// What to do with the secret instead.
        #[command(subcommand)]
        command: Option<SecretCommand>,
    },
    /// `seal`
    Seal(seal::SealArgs),
    /// `kubeconfig`
    Kubeconfig(KubeconfigArgs),
    /// `token`
    Token(TokenArgs),
    /// `revoke`
    Revoke(revoke::RevokeArgs),
    /// `status`
    Status(status::StatusArgs),
    /// `ui`
    Ui(kagero_ui::UiArgs),
    /// `tenant`
    Tenant(kagero_tenant::TenantArgs),
    /// `evict`
    Evict(evict::EvictArgs),
    /// `roll`
    Roll(roll::RollArgs),
    /// `image`
    Image(image::ImageArgs),
    /// `recover`
    Recover(recover::RecoverArgs),
    /// `backup`
    Backup(backup::BackupArgs),
    /// `compose`
    Compose(Box<kagero_compose::ComposeArgs>),
    /// `batch`
    Batch(kagero_batch::BatchArgs),
    /// `doctor`
    #[cfg(target_os = "linux")]
    #[command(mut_args = doctor::hide_node_option)]
    Doctor(Box<doctor::DoctorArgs>),
    /// `reset`
    #[cfg(target_os = "linux")]
    Reset(reset::ResetArgs),
    /// `uninstall`
    #[cfg(target_os = "linux")]
    Uninstall(uninstall::UninstallArgs),
    /// `completion`
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// `version`
    Version,
    /// `pause`
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Pause,
    /// `helper`
    #[cfg(target_os = "linux")]
    #[command(hide = true)]
    Helper(helper::inside::HelperArgs),
    /// `web`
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
#[command(mut_subcommands = described_by::<SecretAction>())]
pub enum SecretCommand {
    /// `rotate`
    Rotate(rotate::RotateArgs),
}

/// Arguments of `kagero token`.
#[derive(Args, Debug)]
pub struct TokenArgs {
    /// Name of the token
    #[arg(value_name = "NAME", value_parser = parse_token_name)]
    pub name: String,
    /// Node names allowed to join
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',', required = true, value_parser = parse_node_pattern)]
    pub nodes: Vec<String>,
    /// Labels to set on these nodes
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_allowed_label)]
    pub labels: Vec<(String, String)>,
    /// Let these nodes serve Ingresses
    #[arg(long)]
    pub serve_ingresses: bool,
    /// How long nodes can join
    #[arg(long = "for", value_name = "TIME", value_parser = parse_validity)]
    pub validity: Option<Duration>,
    /// File or vault with the cluster's secret
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: SecretSource,
}

/// Arguments of `kagero kubeconfig`.
#[derive(Args, Debug)]
pub struct KubeconfigArgs {
    /// User name
    #[arg(value_name = "USER")]
    pub user: Option<String>,
    /// File or vault with the cluster's secret
    #[arg(long, env = "KAGERO_SECRET", value_name = "FILE")]
    pub secret: SecretSource,
    /// The cluster's API
    #[arg(long, value_name = "HOST[:PORT],…", value_parser = parse_servers)]
    pub server: String,
    /// Group of the user
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Validity period
    #[arg(long = "for", value_name = "TIME", default_value = "1y", value_parser = parse_validity)]
    pub validity: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_parser_reads_released_commands_and_refuses_what_it_cannot_hold() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(|cli| cli.command);
        let Ok(Command::Roll(roll)) = parse("kagero roll true --api a:1") else {
            panic!("`roll` is not parsed");
        };
        assert_eq!(roll.api.as_deref(), Some("a:1"));
        assert!(parse("kagero backup restore -n a --claim b").is_err());
        let help = Cli::command().render_help().to_string();
        assert!(help.contains("Run one node"), "{help}");
    }
}
