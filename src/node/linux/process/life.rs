//! The lifecycle of a container's process, from its start until its exit is saved.
//!
//! The parent of every such process is the node's "keeper": a separate process that collects exit codes, even while no
//! agent is running.

use std::fs;
use std::io;
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use kagero_agent::{ContainerSpec, EXIT_CODE_UNKNOWN};
use kagero_containers::{PlainCommand, PlainProcesses};
use kagero_interfaces::runtime::StartError;
use kagero_interfaces::volumes::run_blocking;
use rustix::process::Signal;
use tokio::io::AsyncReadExt;

use super::cgroup::Cgroups;
use super::proc::Process;
use super::refusals::refuse_supplementary_groups;
use super::state::{ContainerDirectory, MessageLocation, SavedContainer, SavedExit, save};
use super::user::parse_user;
use super::{ProcessRuntime, log};
use crate::image_user;

/// How often a process is polled after the keeper has died. Without the keeper, nothing reports the process's exit.
const ORPHAN_POLL_INTERVAL: Duration = Duration::from_millis(500);

impl ProcessRuntime {
    /// Builds the command that runs a container's command line.
    pub(super) fn build_command(
        &self,
        directory: &ContainerDirectory,
        spec: &ContainerSpec,
    ) -> Result<PlainCommand, StartError> {
        // There is no image, so by default a container runs as the same user as the agent.
        let own_uid = rustix::process::geteuid().to_string();
        let user = image_user::user(spec, &own_uid)?;
        let user = user.as_deref().map(parse_user).transpose()?;
        if let Some((_, gid)) = user {
            refuse_supplementary_groups(&spec.groups, gid)?;
        }
        let root = directory.root();
        let default_env = [
            ("PATH", std::env::var("PATH").unwrap_or_default()),
            ("HOSTNAME", spec.pod.name.clone()),
            ("CONTAINER_SANDBOX_MOUNT_POINT", root.display().to_string()),
        ];
        let default_env = default_env.map(|(name, value)| (name.to_owned(), value));
        Ok(PlainCommand {
            argv: self.command_line(spec)?,
            env: default_env.into_iter().chain(spec.env.clone()).collect(),
            working_dir: spec.working_dir.as_ref().map_or(root, PathBuf::from),
            user,
            cgroups: self.cgroups.dirs(&directory.id),
        })
    }

    /// Creates a container's files and its cgroup, and returns its log file. The container's state is saved before the
    /// process starts, so the container is found again even if the agent is killed and restarted.
    pub(super) async fn prepare(
        &self,
        directory: &ContainerDirectory,
        spec: &ContainerSpec,
        command: &PlainCommand,
    ) -> io::Result<fs::File> {
        let message = MessageLocation::of(&self.volumes, directory, spec);
        if let Some(location) = &message {
            location.create_file(self.dirs_mode)?;
        }
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(directory.log_file())?;
        if let Some((uid, gid)) = command.user {
            // The container's user must own the default working directory and the log.
            for path in [directory.root(), directory.log_file()] {
                chown(path, Some(uid), gid)?;
            }
        }
        let saved = SavedContainer {
            pod: spec.pod.clone(),
            name: spec.name.clone(),
            attempt: spec.attempt,
            sandbox_id: spec.sandbox_id.clone(),
            spec_hash: spec.spec_hash.clone(),
            image: spec.image.clone(),
            message,
            message_from_log: spec.message_from_log,
        };
        save(&directory.env_file(), &command.env)?;
        save(&directory.state_file(), &saved)?;
        // Creating a cgroup may block: the kernel has one lock for all cgroups, and each start of a process holds that
        // lock for some milliseconds.
        let (cgroups, id, limits) = (self.cgroups, directory.id.clone(), spec.limits);
        run_blocking(move || cgroups.create(&id, &limits)).await?;
        Ok(log)
    }

    /// Asks the keeper to start a prepared container. Returns the start time.
    pub(super) async fn start(
        &self,
        directory: &ContainerDirectory,
        command: PlainCommand,
        log: fs::File,
    ) -> io::Result<Timestamp> {
        let (keeper, keeper_file) = (self.keeper.clone(), directory.keeper_file());
        run_blocking(move || keeper.start(&keeper_file, &command, &log)).await?;
        let started = directory.started().ok_or(io::ErrorKind::NotFound)?;
        self.supervise(directory, started.process);
        Ok(started.started_at)
    }

    /// Waits in the background for a process to exit, and saves the exit. Does nothing if a task already waits for this
    /// process.
    pub(super) fn supervise(&self, directory: &ContainerDirectory, process: Process) {
        let supervision = Rc::clone(&self.supervision);
        if directory.has_saved_exit()
            || !supervision
                .supervised
                .borrow_mut()
                .insert(directory.id.clone())
        {
            return;
        }
        let (directory, keeper) = (directory.clone(), self.keeper.clone());
        let (clock, cgroups) = (Rc::clone(&self.clock), self.cgroups);
        kagero_interfaces::task::spawn(async move {
            let process_exit = async {
                // An error means that no keeper is running: either the process has already exited, or the keeper was
                // killed.
                let _ = wait_until_reaped(keeper, directory.keeper_file()).await;
                process.wait_for_exit(ORPHAN_POLL_INTERVAL).await;
            };
            log::trim_until(&directory, process_exit).await;
            // A container ends when its main process exits, so kill the remaining child processes.
            process.signal(Signal::KILL);
            cgroups.kill(&directory.id);
            // The log may have grown a lot since the last check.
            log::trim_in_background(directory.log_file()).await;
            // If saving fails, it is tried again when the containers are next listed.
            let saved = save(
                &directory.exit_file(),
                &read_exit(&directory, cgroups, clock.wall_time()),
            );
            if saved.is_err() {
                tokio::time::sleep(ORPHAN_POLL_INTERVAL).await;
            }
            supervision.supervised.borrow_mut().remove(&directory.id);
            supervision.changed.send_modify(|count| *count += 1);
        });
    }

    /// Waits until the exit of a process is saved.
    pub(super) async fn wait_for_saved_exit(
        &self,
        directory: &ContainerDirectory,
        process: Process,
    ) {
        self.supervise(directory, process);
        let mut changed = self.supervision.changed.subscribe();
        while self.supervision.supervised.borrow().contains(&directory.id)
            && changed.changed().await.is_ok()
        {}
    }
}

/// Waits until the keeper has collected the process's exit code. The keeper then closes the socket.
async fn wait_until_reaped(keeper: PlainProcesses, keeper_file: PathBuf) -> io::Result<()> {
    let socket = UnixStream::from(run_blocking(move || keeper.wait(&keeper_file)).await?);
    socket.set_nonblocking(true)?;
    let mut socket = tokio::net::UnixStream::from_std(socket)?;
    socket.read_to_end(&mut Vec::new()).await.map(drop)
}

/// Reads how a process has exited. The exit code is unknown if the keeper died before the process did.
fn read_exit(directory: &ContainerDirectory, cgroups: Cgroups, now: Timestamp) -> SavedExit {
    let Some((code, finished_at)) = PlainProcesses::exit_record(&directory.keeper_file()) else {
        return SavedExit {
            code: EXIT_CODE_UNKNOWN,
            finished_at: now,
            reason: Some("ContainerStatusUnknown".to_owned()),
        };
    };
    let cgroup = cgroups.of(&directory.id);
    let is_oom_killed = code != 0 && cgroup.is_some_and(|cgroup| cgroup.had_oom_kill());
    SavedExit {
        code,
        finished_at,
        reason: is_oom_killed.then(|| "OOMKilled".to_owned()),
    }
}
