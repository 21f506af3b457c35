//! Runs `exec` commands for a container. A command gets the user, working directory, environment and cgroup of the
//! container's main process.
//!
//! The environment is read from `/proc`, because the runtime does not save it. Some programs overwrite their
//! environment's memory, to change the title that `ps` shows. In such a container, `exec` commands get only a part of
//! the environment.

use std::ffi::OsString;
use std::path::PathBuf;

use kagero_containers::PlainCommand;
use procfs::ProcResult;

use super::ProcessRuntime;
use super::proc::Process;
use crate::env::exec::{Exec, ExecError, ExecSpec};
use crate::env::native::exec::{connect_command, engine_error, start_error, terminal_variables};

impl ProcessRuntime {
    /// Starts a command, and returns its input and output.
    pub(super) async fn exec_command(
        &self,
        main_process: Process,
        id: &str,
        spec: &ExecSpec,
    ) -> Result<Exec, ExecError> {
        if spec.command.is_empty() {
            return Err(ExecError::Command("no command is given".to_owned()));
        }
        let (processes, cgroups) = (self.keeper.clone(), self.cgroups.dirs(id));
        let owned_spec = spec.clone();
        let started = self.exec_limiter.start(id, move || {
            let command = command_like(main_process, &owned_spec, cgroups).map_err(engine_error)?;
            processes
                .exec(&command, owned_spec.stdin, owned_spec.terminal)
                .map_err(start_error)
        });
        connect_command(started.await?, spec).map_err(engine_error)
    }
}

/// Describes a command that has the user, directory and environment of a running process.
fn command_like(
    process: Process,
    spec: &ExecSpec,
    cgroups: Vec<PathBuf>,
) -> ProcResult<PlainCommand> {
    let process = procfs::process::Process::new(process.pid)?;
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let inherited = process.environ()?.into_iter();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut env = vec![("PATH".to_owned(), path)];
    env.extend(inherited.map(|(name, value)| (text(name), text(value))));
    env.extend(terminal_variables(spec.terminal));
    let user = if rustix::process::geteuid().is_root() {
        let status = process.status()?;
        Some((status.euid, Some(status.egid)))
    } else {
        None
    };
    Ok(PlainCommand {
        argv: spec.command.clone(),
        env,
        working_dir: process.cwd()?,
        user,
        cgroups,
    })
}
