//! Runs `exec` commands for a container. A command gets the user, working directory and cgroup of the container's main
//! process, and the environment with which the container was started.
//!
//! That environment is saved in a file. The copy in `/proc` is empty while a process executes another program, and some
//! programs overwrite it to change the title that `ps` shows.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use kagero_containers::PlainCommand;
use kagero_interfaces::exec::{Exec, ExecError, ExecSpec};
use procfs::ProcResult;

use super::ProcessRuntime;
use super::proc::Process;
use super::state::{ContainerDirectory, load};
use crate::native::exec::{connect_command, engine_error, start_error, terminal_variables};

impl ProcessRuntime {
    /// Starts a command, and returns its input and output.
    pub(super) async fn exec_command(
        &self,
        main_process: Process,
        directory: &ContainerDirectory,
        spec: &ExecSpec,
    ) -> Result<Exec, ExecError> {
        if spec.command.is_empty() {
            return Err(ExecError::Command("no command is given".to_owned()));
        }
        let (id, env_file) = (&directory.id, directory.env_file());
        let (processes, cgroups) = (self.keeper.clone(), self.cgroups.dirs(id));
        let owned_spec = spec.clone();
        let started = self.exec_limiter.start(id, move || {
            let command = command_like(main_process, &env_file, &owned_spec, cgroups)
                .map_err(engine_error)?;
            processes
                .exec(&command, owned_spec.stdin, owned_spec.terminal)
                .map_err(start_error)
        });
        connect_command(started.await?, spec).map_err(engine_error)
    }
}

/// Describes a command that has the user and directory of a running process, and the environment in `env_file`.
fn command_like(
    process: Process,
    env_file: &Path,
    spec: &ExecSpec,
    cgroups: Vec<PathBuf>,
) -> ProcResult<PlainCommand> {
    let process = procfs::process::Process::new(process.pid)?;
    // Older versions did not save the environment.
    let mut env = load(env_file).map_or_else(|| current_env(&process), Ok)?;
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

/// The environment that a process has now, with this process's `PATH` as a default.
fn current_env(process: &procfs::process::Process) -> ProcResult<Vec<(String, String)>> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let inherited = process.environ()?.into_iter();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut env = vec![("PATH".to_owned(), path)];
    env.extend(inherited.map(|(name, value)| (text(name), text(value))));
    Ok(env)
}
