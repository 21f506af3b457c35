//! Brings a step's files to its machine, and lets `install.sh` put them in place.

use anyhow::{Context, ensure};
use kagero_client::output::print_stderr;

use crate::machine::{Machine, Process, Restoring};
use crate::plan::{Action, Step, UNIT};
use crate::programs::Program;
use crate::settings;

pub const INSTALLED_PROGRAM: &str = "/usr/local/bin/kagero";
const STAGED_PROGRAM: &str = "./kagero";
const INSTALLER: &str = include_str!("../../../deploy/install.sh");

/// `$1` is `--restart` or `--no-start`, `$2` says whether the variables change, `$3` what is being restored, and `$4`
/// whether the process then needs no restart for its files. The marks come first: from then on, the next run knows that the process may be older than its files.
const INSTALL: &str = r#"if [ "$1" = --restart ] && systemctl is-active --quiet kagero; then
  systemctl show --value -p InvocationID kagero >/run/kagero/stale-process
fi
mkdir -p -m 0700 /etc/kagero
if [ -n "$3" ]; then
  echo "$3" >/etc/kagero/restoring.new
  sync /etc/kagero/restoring.new
  mv /etc/kagero/restoring.new /etc/kagero/restoring
else
  rm -f /etc/kagero/restoring
fi
sync /etc/kagero
if [ "$2" = true ]; then
  install -m 0600 environment /etc/kagero/environment.new
  sync /etc/kagero/environment.new
  mv /etc/kagero/environment.new /etc/kagero/environment
  sync /etc/kagero
fi
sh install.sh --config config.yaml --no-doctor "$1" || { journalctl -u kagero -n 5 --no-pager -o cat; exit 1; }
if [ "$4" = true ] && systemctl is-active --quiet kagero; then
  sum=$(cat /etc/kagero/config.yaml /etc/kagero/environment 2>/dev/null | sha256sum)
  echo "$(systemctl show --value -p InvocationID kagero) $sum" >/run/kagero/settings-in-force
fi"#;

/// Copies all that the step needs into the shell's own folder, where `trial.yaml` has its settings with the
/// secret in that folder, unless a vault has it. Returns the path of the program.
pub async fn stage(
    machine: &mut Machine,
    step: &Step,
    secret: &str,
    program: &Program,
) -> anyhow::Result<&'static str> {
    stage_settings(machine, step).await?;
    let shell = &mut machine.shell;
    shell.put("kagero.service", UNIT.as_bytes()).await?;
    let mut trial = step.settings.clone();
    if machine.facts.vault().is_none() {
        shell.put("secret", secret.as_bytes()).await?;
        trial.insert("secret".to_owned(), "secret".into());
    }
    let trial = settings::render(&trial);
    shell.put("trial.yaml", trial.as_bytes()).await?;
    if machine.facts.program == program.sum {
        return Ok(INSTALLED_PROGRAM);
    }
    if machine.has_program {
        return Ok(STAGED_PROGRAM);
    }
    print_stderr(format_args!(
        "{}: sending the binary ({} MB)",
        machine.facts.destination,
        program.content.len() / 1_000_000
    ));
    shell.put("kagero", &program.content).await?;
    let sum = shell.run("sha256sum kagero", &[]).await?;
    ensure!(
        sum.starts_with(&program.sum),
        "the binary has arrived damaged: repeat the command"
    );
    let trial = shell.run("chmod 755 kagero; ./kagero version", &[]).await;
    trial.context("the binary does not run there. Use a release's archive, with --programs")?;
    machine.has_program = true;
    Ok(STAGED_PROGRAM)
}

/// Gives the machine the step's files once more, and leaves its process alone.
pub async fn rewrite(machine: &mut Machine, step: &mut Step) -> anyhow::Result<()> {
    step.action = Action::Rewrite;
    let staged = stage_settings(machine, step).await;
    staged.context(machine.facts.destination.clone())?;
    carry_out(machine, step).await
}

async fn stage_settings(machine: &mut Machine, step: &Step) -> anyhow::Result<()> {
    let shell = &mut machine.shell;
    shell.put("install.sh", INSTALLER.as_bytes()).await?;
    shell
        .put("config.yaml", settings::render(&step.settings).as_bytes())
        .await?;
    shell
        .put(
            "environment",
            kagero_client::keys_file::render(&step.environment).as_bytes(),
        )
        .await
}

/// Installs what is staged, and starts or restarts the node unless the step only rewrites its settings.
pub async fn carry_out(machine: &mut Machine, step: &Step) -> anyhow::Result<()> {
    let (flag, doing) = match step.action {
        Action::Nothing => return Ok(()),
        Action::Rewrite => ("--no-start", "writing the settings"),
        Action::Start => ("--restart", "installing"),
        Action::Restart => ("--restart", "restarting"),
    };
    let destination = &machine.facts.destination;
    print_stderr(format_args!("{destination}: {doing}"));
    let has_new_variables = (step.environment != machine.facts.environment).to_string();
    let is_current = step.action != Action::Rewrite || machine.facts.process == Process::Current;
    machine
        .shell
        .change(
            INSTALL,
            &[
                flag,
                &has_new_variables,
                step.restoring.map_or("", Restoring::word),
                &is_current.to_string(),
            ],
        )
        .await
        .context(destination.clone())?;
    if is_current {
        machine.facts.process = Process::Current;
    }
    Ok(())
}
