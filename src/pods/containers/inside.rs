//! Kagero's own OCI runtime. This code runs in the container's first process, which the *keeper* (the parent process
//! of all containers) starts. The process enters the cgroup and the namespaces, mounts the root file system, drops its
//! rights, and then executes the container's command.
//!
//! The order matters for security: all mounts are made before any program of the image runs. Each mount point is looked
//! up below the container's root, and is held open until the mount is made, so that it cannot be replaced in between.

mod cgroups;
mod confine;
pub(crate) mod copy;
mod dev;
mod enter;
mod hooks;
mod mounts;
mod root;
mod terminal;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Mode, OFlags};
use rustix::process::DumpableBehavior;
use rustix::thread::{UnshareFlags, move_into_link_name_space};
use serde::{Deserialize, Serialize};

use crate::bundle::{self, Plan};
use crate::cgroup::Cgroup;
use crate::oci::{Config, NamespaceKind};
use crate::processes::set_oom_score;
use crate::wire::Wire;

pub(crate) use dev::open_null_input;
pub(crate) use enter::{ExecReport, ExecRequest, exec_in_container};
pub(crate) use root::{attach, clone_tree, open_path, read_image_file};

/// Why a container's command does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Failure {
    /// The command does not exist or cannot be executed, or the container's own paths do not fit together.
    #[error("{0}")]
    Command(String),
    /// A step before executing the command failed.
    #[error("{0}")]
    Setup(String),
}

/// Messages from the container's first process to the keeper. If the connection closes before a `Failed` message, the
/// command was executed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The container has a terminal. The file descriptor of its master side is attached to this message.
    Terminal,
    /// The command will not run.
    Failed(Failure),
}

/// Adds the name of the failed operation to an error.
trait Context<T> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Failure>;
}

impl<T, E: std::fmt::Display> Context<T> for Result<T, E> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Failure> {
        self.map_err(|error| Failure::Setup(format!("{}: {error}", operation())))
    }
}

/// Returns the connection to the parent process, which this process got as its standard input. Replaces standard input
/// with `/dev/null`, so that the command does not inherit the connection.
pub(crate) fn take_parent_connection() -> io::Result<Wire> {
    kagero_system_calls::close_other_files_on_exec()?;
    // Until exec, keep the container's processes from tracing this process or opening its files (CVE-2019-5736).
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    // Duplicate the file descriptor to a number of at least 3, which is above standard input, output and error.
    let connection = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?;
    let dev_null = rustix::fs::open("/dev/null", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::stdio::dup2_stdin(&dev_null)?;
    Ok(connection.into())
}

/// Sets up the container in `directory`, and replaces this process with the container's command. Returns only on failure.
pub(crate) fn become_container(directory: &Path) -> io::Error {
    let connection = match take_parent_connection() {
        Ok(connection) => connection,
        Err(error) => return error,
    };
    let Err(failure) = set_up_and_execute(directory, &connection);
    match connection.send(&Report::Failed(failure.clone()), &[]) {
        Ok(()) => io::Error::other(failure.to_string()),
        Err(error) => error,
    }
}

fn set_up_and_execute(
    directory: &Path,
    connection: &Wire,
) -> Result<std::convert::Infallible, Failure> {
    let (config, plan) = bundle::read_config_and_plan(directory)
        .context(|| format!("cannot read {}", directory.display()))?;
    // Process groups reach across pid namespaces: in the keeper's group, `kill 0` would end all containers.
    rustix::process::setsid().context(|| "cannot start a session".to_owned())?;
    confine::reset_inherited_settings(&config)?;
    set_oom_score(config.process.oom_score_adj)
        .context(|| "cannot set the score for memory shortage".to_owned())?;
    Cgroup::at(&config.linux.cgroups_path)
        .enter()
        .context(|| "cannot enter the cgroup".to_owned())?;
    let input = if plan.stdin {
        fs::File::open(directory.join(bundle::STDIN)).map(OwnedFd::from)
    } else {
        open_null_input()
    };
    let input = input.context(|| "cannot open standard input".to_owned())?;
    rustix::stdio::dup2_stdin(input).context(|| "cannot take standard input".to_owned())?;
    confine::set_app_armor_profile(&config)?;
    let user_namespace = enter_namespaces(&config)?;
    let root = root::mount(directory, &plan, user_namespace.as_ref())?;
    mounts::mount_all(&root, &config, &plan, user_namespace.as_ref())?;
    mounts::pivot_root(&root)?;
    set_hostname_and_sysctls(&config)?;
    confine::enter_working_directory(&config.process.cwd)?;
    if config.process.terminal {
        terminal::make_controlling(
            config.process.user.uid + plan.root_user,
            plan.root_user,
            connection,
        )?;
    } else {
        let stdio = [
            rustix::stdio::stdin(),
            rustix::stdio::stdout(),
            rustix::stdio::stderr(),
        ];
        confine::chown_pipes(stdio, &config, &plan)?;
    }
    if let Some(user_namespace) = &user_namespace {
        move_into_link_name_space(user_namespace.as_fd(), None)
            .context(|| "cannot enter the user namespace".to_owned())?;
        let capabilities = &config.process.capabilities.bounding;
        if capabilities.iter().any(|name| name == "CAP_SYS_ADMIN") {
            // Only the owner of a mount namespace can mount in it. In this copy, the kernel locks the existing mounts.
            kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWNS)
                .context(|| "cannot make the user's mount namespace".to_owned())?;
        }
    }
    confine::confine(&config)?;
    let mut command = build_command(&config.process.args, &config.process.env);
    let error = command.exec();
    Err(exec_failure(&config.process.args[0], &error))
}

/// Joins the existing namespaces and creates the others. Returns the user namespace without joining it, because the
/// caller must join it last.
fn enter_namespaces(config: &Config) -> Result<Option<OwnedFd>, Failure> {
    let mut user_namespace = None;
    let mut unshare_flags = UnshareFlags::empty();
    for namespace in &config.linux.namespaces {
        let flag = match namespace.kind {
            // The keeper has set up the pid namespace, because a process cannot change its own pid namespace.
            NamespaceKind::Pid => continue,
            NamespaceKind::User => UnshareFlags::NEWUSER,
            NamespaceKind::Network => UnshareFlags::NEWNET,
            NamespaceKind::Ipc => UnshareFlags::NEWIPC,
            NamespaceKind::Uts => UnshareFlags::NEWUTS,
            NamespaceKind::Mount => UnshareFlags::NEWNS,
            NamespaceKind::Cgroup => UnshareFlags::NEWCGROUP,
        };
        let Some(path) = &namespace.path else {
            unshare_flags |= flag;
            continue;
        };
        let file: OwnedFd = fs::File::open(path)
            .context(|| format!("cannot open the namespace {}", path.display()))?
            .into();
        if namespace.kind == NamespaceKind::User {
            user_namespace = Some(file);
        } else {
            move_into_link_name_space(file.as_fd(), None)
                .context(|| format!("cannot enter the namespace {}", path.display()))?;
        }
    }
    if !unshare_flags.contains(UnshareFlags::NEWNS) || unshare_flags.contains(UnshareFlags::NEWUSER)
    {
        return Err(Failure::Setup(
            "a container needs a new mount namespace, and cannot create a user namespace"
                .to_owned(),
        ));
    }
    kagero_system_calls::enter_new_namespaces(unshare_flags)
        .context(|| "cannot make namespaces".to_owned())?;
    if unshare_flags.contains(UnshareFlags::NEWNET) {
        crate::loopback::bring_up().context(|| "cannot bring up loopback".to_owned())?;
    }
    Ok(user_namespace)
}

/// Sets the host name and the sysctls in the container's own namespaces. Then makes paths such as `/proc/sys`
/// read-only.
fn set_hostname_and_sysctls(config: &Config) -> Result<(), Failure> {
    if let Some(hostname) = &config.hostname {
        rustix::system::sethostname(hostname.as_bytes())
            .context(|| format!("cannot set the host name {hostname:?}"))?;
    }
    for (name, value) in &config.linux.sysctl {
        let file = format!("/proc/sys/{}", name.replace('.', "/"));
        fs::write(file, value).context(|| format!("cannot set sysctl {name} = {value}"))?;
    }
    mounts::protect_readonly_paths(config)
}

/// Builds a command whose environment has only the variables in `env`.
fn build_command(args: &[String], env: &[String]) -> Command {
    let mut command = Command::new(&args[0]);
    command.args(&args[1..]).env_clear();
    command.envs(env.iter().filter_map(|variable| variable.split_once('=')));
    command
}

/// The error for a command that cannot be executed, with the same text as in runc.
fn exec_failure(program: &str, error: &io::Error) -> Failure {
    const ENOEXEC: i32 = 8;
    let reason = if error.kind() == io::ErrorKind::NotFound && !program.contains('/') {
        "executable file not found in $PATH".to_owned()
    } else {
        match error.raw_os_error() {
            Some(ENOEXEC) => {
                "exec format error: built for another processor, or a script without \"#!\""
                    .to_owned()
            }
            _ => error.to_string(),
        }
    };
    Failure::Command(format!("exec: {program:?}: {reason}"))
}

/// Mounts the container's root file system in `directory`, the container's OCI bundle. Then replaces this process with
/// an external OCI runtime.
pub(crate) fn become_external_runtime(directory: &Path, command: &[OsString]) -> io::Error {
    let mount_root = || -> Result<(), Failure> {
        let plan: Plan = bundle::read(directory, bundle::PLAN)
            .context(|| "cannot read the plan".to_owned())?
            .unwrap_or_default();
        kagero_system_calls::close_other_files_on_exec()
            .context(|| "cannot close files".to_owned())?;
        kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWNS)
            .context(|| "cannot make namespaces".to_owned())?;
        rustix::process::umask(Mode::from(confine::UMASK));
        root::mount(directory, &plan, None).map(drop)
    };
    match mount_root() {
        Ok(()) => Command::new(&command[0]).args(&command[1..]).exec(),
        Err(failure) => io::Error::other(failure.to_string()),
    }
}
