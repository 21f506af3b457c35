//! Identifies processes by pid and start time, because pids are reused.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
use serde::{Deserialize, Serialize};

/// One process of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    /// Its pid on the host.
    pub(crate) pid: i32,
    /// When it started, in clock ticks since boot.
    pub(crate) start_ticks: u64,
}

/// Reads a process's start time, which is the 22nd field of `/proc/<pid>/stat` (proc_pid_stat(5)). The second field is
/// the command's name and may contain any character. So the text is split only after that name, where the start time
/// has the index 19.
fn start_ticks(pid: i32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(") ")?;
    rest.split(' ').nth(19)?.parse().ok()
}

/// The exit code as shells report it: 128 plus the number of the signal, if one has ended the process.
pub(crate) fn exit_code(status: ExitStatus) -> i32 {
    let by_signal = status.signal().map(|signal| 128 + signal);
    status.code().or(by_signal).unwrap_or(255)
}

/// Sets this process's `oom_score_adj`. Lowering the score needs `CAP_SYS_RESOURCE`. Without that capability, the score
/// stays unchanged.
pub(crate) fn set_oom_score(score: i32) -> io::Result<()> {
    match fs::write("/proc/self/oom_score_adj", score.to_string()) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        written => written,
    }
}

/// Kills each child process of a thread that a signal has stopped and that has the given command line. `thread` is the
/// thread's path in `/proc`.
pub(crate) fn kill_stopped_children(thread: &Path, command_line: &[u8]) {
    let children = fs::read_to_string(thread.join("children")).unwrap_or_default();
    for child in children.split_whitespace() {
        let read = |name: &str| fs::read(format!("/proc/{child}/{name}")).unwrap_or_default();
        // In `stat`, the state follows the command's name. `T` means stopped.
        let is_stopped = String::from_utf8_lossy(&read("stat")).contains(") T ");
        if is_stopped
            && read("cmdline") == command_line
            && let Some(pid) = child.parse::<i32>().ok().and_then(Pid::from_raw)
        {
            // Ignore the error: the process may have ended already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

impl Process {
    /// The process that has this pid now.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let start_ticks = start_ticks(pid)?;
        Some(Self { pid, start_ticks })
    }

    /// Whether the process is still running. A zombie counts as ended.
    pub(crate) fn is_running(self) -> bool {
        let Ok(pidfd) = self.open() else {
            return false;
        };
        let mut poll_fds = [PollFd::new(&pidfd, PollFlags::IN)];
        // A pidfd can be read once its process has ended.
        rustix::event::poll(&mut poll_fds, Some(&Timespec::default())) == Ok(0)
    }

    /// Opens a pidfd of the process. Fails if the process no longer exists.
    pub(crate) fn open(self) -> io::Result<OwnedFd> {
        let not_found = || io::Error::from(io::ErrorKind::NotFound);
        let pid = Pid::from_raw(self.pid).ok_or_else(not_found)?;
        let pidfd = pidfd_open(pid, PidfdFlags::empty()).map_err(|_| not_found())?;
        // Check the start time after opening the pidfd. A match then proves that the pidfd is not for a later process.
        if start_ticks(self.pid) == Some(self.start_ticks) {
            Ok(pidfd)
        } else {
            Err(not_found())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_stopped_child_with_the_given_command_line_is_killed() {
        let thread = fs::canonicalize("/proc/thread-self").unwrap();
        let start = |seconds: &str| Command::new("sleep").arg(seconds).spawn().unwrap();
        let [
            mut stopped_child,
            mut other_command_child,
            mut running_child,
        ] = ["100", "101", "100"].map(start);
        for child in [&stopped_child, &other_command_child] {
            kill_process(Pid::from_child(child), Signal::STOP).unwrap();
        }
        // The stop signal takes effect after a delay, so repeat the call until the child has been killed.
        while stopped_child.try_wait().unwrap().is_none() {
            kill_stopped_children(&thread, b"sleep\x00100\x00");
        }
        for child in [&mut other_command_child, &mut running_child] {
            assert!(child.try_wait().unwrap().is_none());
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}
