//! `kagero compose exec`

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::{Value, json};

use crate::instances::Instance;
use crate::namespace::Namespace;
use crate::program::Compose;
use crate::{ExitedWith, Options, one_off, session};

/// Runs its arguments as the `USER[:GROUP]` in `$0`, each a name or a number. `su` takes only a user's name. The
/// function keeps its variables from the command.
const AS_USER: &str = r#"look_up() {
  wanted=${1%%:*} group=${1#"${1%%:*}"} found=- user=${1%%:*} own=0
  while IFS=: read -r name _ id gid _; do
    [ "$wanted" = "$name" ] || [ "$wanted" = "$id" ] || continue
    found=$name user=$id own=$gid
    break
  done </etc/passwd
  group=${group#:}
  while IFS=: read -r name _ id _; do [ "$group" != "$name" ] || group=$id; done </etc/group
  [ "${group:=$own}" = "$own" ] || found=-
  echo "$found $user $group"
}
set -- $(look_up "$0" 2>/dev/null) "$@"
[ "$2:$3" != "$(id -u):$(id -g)" ] || { shift 3; exec "$@"; }
[ "$1" = - ] || exec su -s /bin/sh -c 'shift 3; exec "$@"' -- "$1" sh "$@"
setpriv --reuid "$2" --regid "$3" --clear-groups true 2>/dev/null &&
  exec setpriv --reuid "$2" --regid "$3" --clear-groups sh -c 'shift 3; exec "$@"' sh "$@"
echo "cannot become $0: that is no user of /etc/passwd with its own group, and setpriv fails; use: kagero compose run --user" >&2
exit 126"#;

pub type Variables = BTreeMap<String, String>;

/// The flags that `exec` and `run` share.
#[derive(Args, Debug)]
pub struct Process {
    /// Set a variable, or pass on one of yours or of .env; may be repeated
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run as this user, by name or number
    #[arg(short, long, value_name = "USER[:GROUP]")]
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
    /// `look_up` gets the names that have no value here, in order to try `.env`. One that has none there stays unset.
    pub fn variables(
        &self,
        look_up: impl FnOnce(Value) -> anyhow::Result<Variables>,
    ) -> anyhow::Result<Variables> {
        let (mut variables, mut unknown) = (Variables::new(), BTreeSet::new());
        for item in &self.env {
            if let Some((name, value)) = item.split_once('=') {
                variables.insert(name.to_owned(), value.to_owned());
            } else if let Ok(value) = std::env::var(item) {
                variables.insert(item.clone(), value);
            } else {
                unknown.insert(item);
            }
        }
        if !unknown.is_empty() {
            variables.extend(look_up(json!({"environment": unknown}))?);
        }
        Ok(variables)
    }

    /// Runs the command in a pod's container. Any exit code but 0 is an [`ExitedWith`].
    pub async fn run(
        &self,
        namespace: &Namespace,
        place: (&str, &str),
        command: &[String],
    ) -> anyhow::Result<()> {
        let client = &namespace.client;
        let ended =
            session::run_interactively(client, place, command, self.interactive, !self.no_tty);
        ExitedWith::result(ended.await?.into())
    }
}

#[derive(Args, Debug)]
pub struct ExecArgs {
    #[command(flatten)]
    process: Process,
    /// Which of the service's containers [default: the first, or else one of `run`]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    index: Option<u16>,
    /// The service, and then the program with its arguments
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 2.., trailing_var_arg = true)]
    words: Vec<String>,
}

pub async fn execute(
    options: &Options,
    namespace: &Namespace,
    arguments: &ExecArgs,
) -> anyhow::Result<()> {
    let (process, [key, command @ ..]) = (&arguments.process, &arguments.words[..]) else {
        unreachable!("clap asks for two words");
    };
    let instance = match Instance::running(namespace, key, arguments.index.unwrap_or(1)).await {
        Err(error) if arguments.index.is_none() => {
            one_off::running(namespace, key).await?.ok_or(error)?
        }
        instance => instance?,
    };
    let variables = process.variables(|keys| {
        // With nothing but -p, the command needs no Compose.
        let has_files = !options.files.is_empty() || !options.env_files.is_empty();
        if options.project_name.is_some() && !has_files {
            return Ok(Variables::new());
        }
        Compose::find(options)?.environment(&namespace.project, keys)
    })?;
    let command = command.strip_prefix(&["--".to_owned()]).unwrap_or(command);
    let (path, command) = (
        instance.pod_path(namespace),
        wrapped(process, &variables, command),
    );
    process
        .run(namespace, (&path, instance.service()), &command)
        .await
}

/// The API's `exec` has no user, folder or variables, so the image's own programs set them.
fn wrapped(process: &Process, variables: &Variables, command: &[String]) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(user) = process.user.as_deref().filter(|user| *user != "0") {
        words.extend(["sh", "-c", AS_USER, user].map(str::to_owned));
    }
    if let Some(folder) = &process.workdir {
        words.extend(["sh", "-c", r#"cd -- "$0" && exec "$@""#, folder].map(str::to_owned));
    }
    if !variables.is_empty() {
        words.push("env".to_owned());
    }
    words.extend(variables.iter().map(|(name, it)| format!("{name}={it}")));
    [&words, command].concat()
}
