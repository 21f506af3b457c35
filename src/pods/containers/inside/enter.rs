//! Runs an additional command in a running container (`kubectl exec`), with the same rights as the container's first
//! process. This code runs in a separate *helper process*, which is started by the node's process.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;

use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use rustix::thread::{
    ThreadNameSpaceType, move_into_thread_name_spaces, set_thread_res_gid, set_thread_res_uid,
};
use serde::{Deserialize, Serialize};

use super::{
    Context, Failure, build_command, confine, exec_failure, take_parent_connection, terminal,
};
use crate::bundle::{self, StartRecord};
use crate::cgroup::Cgroup;
use crate::oci::{Config, NamespaceKind};
use crate::processes::{exit_code, set_oom_score};
use crate::wire::Wire;

/// The command to run. It is sent as a file because it may exceed the size limit of a message on the socket ([`Wire`]).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExecRequest {
    pub(crate) args: Vec<String>,
    /// Environment variables in addition to the container's.
    pub(crate) env: Vec<(String, String)>,
    pub(crate) terminal: bool,
}

/// The reports about the command that the helper process sends to the node's process. The first report is `Started` or
/// `Failed`. `Ended` follows `Started`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ExecReport {
    /// The command is running. If it has a terminal, the file descriptor of the master side is attached to this
    /// message.
    Started,
    /// The command could not be started.
    Failed(Failure),
    /// The command has ended with this exit code, or 128 + signal number if a signal ended it.
    Ended(i32),
}

/// Reads a command from the socket on standard input, runs it in the container and waits until it ends.
pub(crate) fn exec_in_container(directory: &Path) -> io::Result<()> {
    let connection = take_parent_connection()?;
    let Some(((), files)) = connection.receive()? else {
        return Ok(());
    };
    match start(directory, files, &connection) {
        Ok(mut child) => connection.send(&ExecReport::Ended(exit_code(child.wait()?)), &[]),
        Err(failure) => connection.send(&ExecReport::Failed(failure), &[]),
    }
}

/// Enters the container and starts the command. The first of `files` contains the [`ExecRequest`]. The others are the
/// command's standard input, output and error.
fn start(
    directory: &Path,
    files: Vec<OwnedFd>,
    connection: &Wire,
) -> Result<std::process::Child, Failure> {
    let mut files = files.into_iter();
    let request_file = files.next().ok_or_else(|| missing("no command"))?;
    let request: ExecRequest = serde_json::from_reader(std::fs::File::from(request_file))
        .context(|| "cannot read the command".to_owned())?;
    let (mut config, plan) = bundle::read_config_and_plan(directory)
        .context(|| format!("cannot read {}", directory.display()))?;
    override_environment(&mut config, &request.env);
    confine::reset_inherited_settings(&config)?;
    confine::chown_pipes(files.as_slice().iter().map(AsFd::as_fd), &config, &plan)?;
    confine::set_app_armor_profile(&config)?;
    enter_container(directory, &config)?;
    confine::enter_working_directory(&config.process.cwd)?;

    let mut command = build_command(&request.args, &config.process.env);
    let mut terminal_master = None;
    if request.terminal {
        // This process has already entered the user namespace, if there is one. So root's id is 0 here.
        let opened = terminal::open(config.process.user.uid, 0);
        let (master, slave) = opened.context(|| "cannot make a terminal".to_owned())?;
        let clone_slave = || {
            slave
                .try_clone()
                .context(|| "cannot copy the terminal".to_owned())
        };
        command
            .stdin(clone_slave()?)
            .stdout(clone_slave()?)
            .stderr(clone_slave()?);
        kagero_system_calls::give_terminal(&mut command);
        terminal_master = Some(master);
    } else {
        let mut next_file = || files.next().ok_or_else(|| missing("no standard files"));
        command
            .stdin(next_file()?)
            .stdout(next_file()?)
            .stderr(next_file()?);
        // In the process group of the node, `kill 0` would end the node.
        kagero_system_calls::give_session(&mut command);
    }
    kagero_system_calls::kill_on_parent_exit(&mut command);
    confine::confine(&config)?;
    let child = command
        .spawn()
        .map_err(|error| exec_failure(&request.args[0], &error))?;
    // Close our copies of the command's output files: the reader gets end of file only when all copies are closed.
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let terminal_master: Vec<_> = terminal_master.iter().map(AsFd::as_fd).collect();
    connection
        .send(&ExecReport::Started, &terminal_master)
        .context(|| "nobody waits for the command".to_owned())?;
    Ok(child)
}

fn missing(message: &str) -> Failure {
    Failure::Setup(message.to_owned())
}

fn override_environment(config: &mut Config, extra_env: &[(String, String)]) {
    for (name, value) in extra_env {
        let prefix = format!("{name}=");
        config
            .process
            .env
            .retain(|variable| !variable.starts_with(&prefix));
        config.process.env.push(format!("{prefix}{value}"));
    }
}

/// Enters the cgroup and all namespaces of the container's first process.
fn enter_container(directory: &Path, config: &Config) -> Result<(), Failure> {
    let start_record: Option<StartRecord> = bundle::read(directory, bundle::PROCESS)
        .context(|| "cannot read the container's process".to_owned())?;
    let process = start_record.and_then(|record| record.process.open().ok());
    let process = process.ok_or_else(|| missing("the container does not run"))?;
    Cgroup::at(&config.linux.cgroups_path)
        .enter()
        .context(|| "cannot enter the cgroup".to_owned())?;
    set_oom_score(config.process.oom_score_adj)
        .context(|| "cannot set the score for memory shortage".to_owned())?;
    let mut namespaces = ThreadNameSpaceType::MOUNT
        | ThreadNameSpaceType::PROCESS_ID
        | ThreadNameSpaceType::NETWORK
        | ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION
        | ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME
        | ThreadNameSpaceType::CONTROL_GROUP;
    if config.namespace(NamespaceKind::User).is_some() {
        namespaces |= ThreadNameSpaceType::USER;
    }
    let enter = || -> Result<(), Errno> {
        move_into_thread_name_spaces(process.as_fd(), namespaces)?;
        if namespaces.contains(ThreadNameSpaceType::USER) {
            // Become the root user of the user namespace. The host's root user has no id there, and would not be
            // allowed to change the owner of the command's terminal.
            set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
            set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
        }
        Ok(())
    };
    enter().context(|| "cannot enter the container".to_owned())
}
