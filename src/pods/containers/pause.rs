//! The pause process: process 1 of a pod whose containers see each other's processes (`shareProcessNamespace`).
//!
//! The kernel kills everything in a pid namespace when the namespace's first process ends. So the first process must
//! outlive every container of the pod. The pause process only waits. A container with `SYS_PTRACE` could take control
//! of it, so it has almost no rights: an empty root directory, little memory, no open files, no capabilities, and the
//! default seccomp profile.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};

use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount,
};
use rustix::process::{Resource, Rlimit, Signal, pidfd_send_signal, setrlimit};
use rustix::thread::{CapabilitySet, CapabilitySets, UnshareFlags};

use crate::bundle;
use crate::helper;
use crate::inside::take_parent_connection;
use crate::processes::Process;
use crate::seccomp;
use crate::wire::Wire;

/// The file that identifies the pause process. It is in the directory of the pod's *sandbox*, the set of namespaces
/// that the pod's containers share.
const PROCESS_FILE: &str = "pause.json";
/// The limit of the pause process's address space, in bytes.
const MEMORY_MAX: u64 = 64 << 20;
/// The name that `ps` shows in the pod's containers.
const PROCESS_NAME: &str = "pause";

/// Starts the pause process. Must be called by the process that created the sandbox's namespaces. Returns once the
/// pause process has dropped its rights.
pub(crate) fn start() -> io::Result<Child> {
    let (connection, remote_end) = Wire::pair()?;
    let mut command = helper::pause_command();
    command
        .arg0(PROCESS_NAME)
        .stdin(OwnedFd::from(remote_end))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut child = command.spawn()?;
    // `command` still holds the other end of the connection. Close it, or `receive` would not notice the child's exit.
    drop(command);
    let failure = match connection.receive::<Result<(), String>>()? {
        Some((Ok(()), _)) => return Ok(child),
        Some((Err(failure), _)) => failure,
        None => "it ended at once".to_owned(),
    };
    child.kill()?;
    child.wait()?;
    Err(io::Error::other(format!(
        "the pause process did not start: {failure}"
    )))
}

/// Becomes the pause process. Returns only if it cannot report that it has started.
pub(crate) fn run_pause() -> io::Result<()> {
    let connection = take_parent_connection()?;
    let result = drop_rights().map_err(|error| error.to_string());
    connection.send(&result, &[])?;
    drop(connection);
    loop {
        std::thread::park();
    }
}

fn drop_rights() -> io::Result<()> {
    rustix::process::setsid()?;
    // Orphaned processes become children of this process. Let the kernel reap them, so that no zombies remain.
    kagero_system_calls::auto_reap_children()?;
    rustix::thread::set_name(c"pause")?;
    kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWNS)?;
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    mount_change("/", private)?;
    // Make an empty tmpfs the root directory. Any mount point would work. `/proc` is used because it exists on every
    // host.
    mount(PROCESS_NAME, "/proc", "tmpfs", MountFlags::RDONLY, None)?;
    std::env::set_current_dir("/proc")?;
    rustix::process::pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")?;
    let empty_set = CapabilitySet::empty();
    let no_capabilities = CapabilitySets {
        effective: empty_set,
        permitted: empty_set,
        inheritable: empty_set,
    };
    rustix::thread::set_no_new_privs(true)?;
    rustix::thread::set_capabilities(None, no_capabilities)?;
    let memory_limit = Rlimit {
        current: Some(MEMORY_MAX),
        maximum: Some(MEMORY_MAX),
    };
    setrlimit(Resource::As, memory_limit)?;
    let filter = seccomp::compile(&seccomp::default_profile(&[])).map_err(io::Error::other)?;
    kagero_system_calls::filter_system_calls(&filter)
}

/// Records the pause process in the sandbox's directory.
pub(crate) fn record(directory: &Path, pid: i32) -> io::Result<()> {
    let process = Process::of(pid).ok_or(io::ErrorKind::NotFound)?;
    bundle::write(directory, PROCESS_FILE, &process)
}

/// Whether the pause process of a sandbox runs.
pub(crate) fn is_alive(directory: &Path) -> bool {
    let process = bundle::read::<Process>(directory, PROCESS_FILE);
    process.is_ok_and(|process| process.is_some_and(Process::is_running))
}

/// Kills the pause process of a sandbox, and with it all other processes in its pid namespace. Succeeds if there is no
/// pause process.
pub(crate) fn kill(directory: &Path) -> io::Result<()> {
    let Some(process) = bundle::read::<Process>(directory, PROCESS_FILE)? else {
        return Ok(());
    };
    match process.open() {
        Ok(pidfd) => match pidfd_send_signal(pidfd, Signal::KILL) {
            Err(rustix::io::Errno::SRCH) => Ok(()),
            sent => Ok(sent?),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
