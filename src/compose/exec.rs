//! `kagero compose exec`

use clap::Args;

use crate::instances::Instance;
use crate::namespace::Namespace;
use crate::{ExitedWith, session};

/// The flags that `exec` and `run` share.
#[derive(Args, Debug)]
pub struct Process {
    /// Set a variable, or pass one of yours on; may be repeated
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run as this user
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Run in this folder
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Use no terminal [default: one if your input and output are one]
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Whether the command gets your input
    #[arg(short, long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    interactive: bool,
    /// Has no effect: see --no-tty
    #[arg(short, long)]
    tty: bool,
}

impl Process {
    /// A variable that has no value on this machine stays unset.
    pub fn variables(&self) -> impl Iterator<Item = (&str, String)> {
        self.env
            .iter()
            .filter_map(|item| match item.split_once('=') {
                Some((name, value)) => Some((name, value.to_owned())),
                None => Some((item.as_str(), std::env::var(item).ok()?)),
            })
    }

    /// Runs the command in a pod's container. Any exit code but 0 is an [`ExitedWith`].
    pub async fn run(
        &self,
        namespace: &Namespace,
        place: (&str, &str),
        command: &[String],
    ) -> anyhow::Result<()> {
        let client = &namespace.client;
        match session::run_interactively(client, place, command, self.interactive, !self.no_tty)
            .await?
        {
            0 => Ok(()),
            code => Err(ExitedWith(u8::try_from(code).unwrap_or(u8::MAX)).into()),
        }
    }
}

#[derive(Args, Debug)]
pub struct ExecArgs {
    #[command(flatten)]
    process: Process,
    /// Which of the service's containers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    index: u16,
    /// The service, and then the program with its arguments
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 2.., trailing_var_arg = true)]
    words: Vec<String>,
}

pub async fn execute(namespace: &Namespace, arguments: &ExecArgs) -> anyhow::Result<()> {
    let (process, [key, command @ ..]) = (&arguments.process, &arguments.words[..]) else {
        unreachable!("clap asks for two words");
    };
    let instance = Instance::running(namespace, key, arguments.index).await?;
    let path = instance.pod_path(namespace);
    let command = wrapped(
        process,
        command.strip_prefix(&["--".to_owned()]).unwrap_or(command),
    );
    process
        .run(namespace, (&path, instance.service()), &command)
        .await
}

/// The API's `exec` has no user, folder or variables, so the image's own programs set them.
fn wrapped(process: &Process, command: &[String]) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(user) = process.user.as_deref().filter(|user| *user != "0") {
        words.extend(
            [
                "su",
                "-s",
                "/bin/sh",
                "-c",
                r#"exec "$@""#,
                "--",
                user,
                "sh",
            ]
            .map(str::to_owned),
        );
    }
    if let Some(folder) = &process.workdir {
        words.extend(["sh", "-c", r#"cd -- "$0" && exec "$@""#, folder].map(str::to_owned));
    }
    let variables = process
        .variables()
        .map(|(name, value)| format!("{name}={value}"));
    let variables = variables.collect::<Vec<_>>();
    if !variables.is_empty() {
        words.push("env".to_owned());
    }
    [&words, &variables, command].concat()
}
