//! Inspects and stops processes of the host. Their state and resource usage are read from `/proc`.
//!
//! Pids are reused, so a process is identified by its pid and its start time. The exit of a process is detected by
//! polling, because waiting on a pidfd needs `unsafe` with the current version of tokio.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::time::Duration;

use kagero_agent::Usage;
use procfs::FromRead;
use procfs::process::{Stat, Status};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};

/// Clock ticks per second in `/proc/<pid>/stat`: 100 on all current Linux systems (`getconf CLK_TCK`).
const TICKS_PER_SECOND: u64 = 100;
/// The length of a tick in nanoseconds.
const NANOS_PER_TICK: u64 = 1_000_000_000 / TICKS_PER_SECOND;

/// How often `stop` checks whether the process has ended. Each check is a short read of `/proc`.
pub(super) const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A process, identified by its pid and its start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Process {
    /// The pid, which is also the id of its process group.
    pub(super) pid: i32,
    /// The start time, in clock ticks since boot.
    pub(super) start_ticks: u64,
}

fn stat(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// The pids of all processes in the process groups of these leaders.
pub(super) fn members_of_groups(leaders: &[Process]) -> io::Result<BTreeSet<i32>> {
    let alive = leaders.iter().filter(|leader| leader.is_alive());
    let groups: Vec<i32> = alive.map(|leader| leader.pid).collect();
    let entries = fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_member = |pid: &i32| stat(*pid).is_some_and(|stat| groups.contains(&stat.pgrp));
    Ok(pids.filter(is_member).collect())
}

impl Process {
    fn stat(self) -> Option<Stat> {
        stat(self.pid).filter(|stat| stat.starttime == self.start_ticks)
    }

    /// Whether the process is running. A zombie does not count as running.
    pub(super) fn is_alive(self) -> bool {
        self.stat()
            .is_some_and(|stat| !matches!(stat.state, 'Z' | 'X'))
    }

    /// The CPU time of the process and of its exited children, and the resident memory of the process alone. Running
    /// children can only be measured with a cgroup.
    pub(super) fn usage(self) -> Option<Usage> {
        let stat = self.stat()?;
        let status = Status::from_file(format!("/proc/{}/status", self.pid)).ok()?;
        let ticks = (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime);
        Some(Usage {
            cpu_nanos: ticks * NANOS_PER_TICK,
            memory_bytes: status.vmrss? * 1_024,
        })
    }

    /// Sends a signal to the process group. This also works if the process has exited and only its children remain.
    ///
    /// No signal is sent if another process has the pid now. In that case the group is already empty, because the
    /// kernel does not reuse a group's id while any member lives.
    pub(super) fn signal(self, signal: Signal) {
        let is_pid_reused = stat(self.pid).is_some_and(|stat| stat.starttime != self.start_ticks);
        if !is_pid_reused && let Some(pid) = Pid::from_raw(self.pid) {
            // An error means that the group is empty.
            let _ = kill_process_group(pid, signal);
        }
    }

    /// Waits until the process has ended. Checks once per `poll_interval`.
    pub(super) async fn wait_for_exit(self, poll_interval: Duration) {
        while self.is_alive() {
            tokio::time::sleep(poll_interval).await;
        }
    }

    /// Sends SIGTERM to the process group. Sends SIGKILL to the group once the process has exited or `grace` has
    /// passed.
    pub(super) async fn stop(self, grace: Duration) {
        if !grace.is_zero() {
            self.signal(Signal::TERM);
            // A timeout is not an error: SIGKILL follows for the rest of the group in both cases.
            let _ = tokio::time::timeout(grace, self.wait_for_exit(STOP_POLL_INTERVAL)).await;
        }
        self.signal(Signal::KILL);
        self.wait_for_exit(STOP_POLL_INTERVAL).await;
    }
}
