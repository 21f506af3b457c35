//! [`Freezer`]: freezes the processes of containers with SIGSTOP, and thaws them with SIGCONT.
//!
//! Signals work with every version of cgroups, without root, and for containers that an older release has started. A
//! stopped process can also still be killed. A process can arrange to be woken, but that spoils only its own backup.
//!
//! Each process is noted in a file before it is stopped. If the node's process dies, the next one thaws them.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kagero_interfaces::runtime::{FreezeError, Frozen, FrozenContainers};
use kagero_interfaces::volumes::run_blocking;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

/// The file in the run directory with the pids of the stopped processes, one on each line. After a reboot it may name
/// other processes, which a SIGCONT does not harm.
const FILE_NAME: &str = "frozen";
/// How long a process may take to stop. It first ends its system call, which may be an `fsync` on a slow disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Freezes one group of containers at a time.
#[derive(Debug)]
pub(crate) struct Freezer {
    file: PathBuf,
    pub(crate) containers: FrozenContainers,
}

impl Freezer {
    /// Also thaws the processes that an earlier process of this node has left frozen.
    pub(crate) fn open(run_dir: &Path) -> Self {
        let file = run_dir.join(FILE_NAME);
        let noted = fs::read_to_string(&file).unwrap_or_default();
        let pids: Vec<i32> = noted.lines().filter_map(|line| line.parse().ok()).collect();
        if !pids.is_empty() {
            tracing::warn!("thawing the containers that an interrupted backup has left frozen");
        }
        drop(Stopped {
            file: file.clone(),
            pids,
        });
        let containers = FrozenContainers::default();
        Self { file, containers }
    }

    /// Stops the containers `ids`, whose current processes `find_pids` returns, and waits until all their threads rest.
    pub(crate) async fn freeze(
        &self,
        ids: &[String],
        find_pids: impl Fn() -> io::Result<BTreeSet<i32>> + Send + Sync + 'static,
    ) -> Result<Frozen, FreezeError> {
        let mark = self.containers.mark(ids.to_vec());
        let mut stopped = Stopped {
            file: self.file.clone(),
            pids: Vec::new(),
        };
        let find_pids = Arc::new(find_pids);
        let stopping = async {
            // A process may fork until it rests. So the search is complete only if all rested before it began.
            loop {
                let (find_pids, known) = (Arc::clone(&find_pids), stopped.pids.clone());
                let look = move || (known.into_iter().all(rests), find_pids());
                let (all_rest, found) = run_blocking(look).await;
                if !stopped.add(&found?)? && all_rest {
                    return Ok::<_, io::Error>(());
                }
                sleep(STOP_POLL_INTERVAL).await;
            }
        };
        let result = timeout(STOP_TIMEOUT, stopping).await.map_err(|_| {
            let seconds = STOP_TIMEOUT.as_secs();
            FreezeError(format!("a process did not stop within {seconds} s"))
        })?;
        result.map_err(|error| FreezeError(error.to_string()))?;
        Ok(Frozen::new(move || drop((stopped, mark))))
    }
}

/// Processes that are stopped until this is dropped.
struct Stopped {
    file: PathBuf,
    /// Parents mostly come before their children. A parent is stopped first and continued last, so that it does not
    /// notice that its child was stopped.
    pids: Vec<i32>,
}

impl Stopped {
    /// Stops those of `pids` that are new. Returns whether there were any.
    fn add(&mut self, pids: &BTreeSet<i32>) -> io::Result<bool> {
        let known: BTreeSet<i32> = self.pids.iter().copied().collect();
        let new: Vec<i32> = pids.difference(&known).copied().collect();
        if new.is_empty() {
            return Ok(false);
        }
        let lines: Vec<String> = new.iter().map(|pid| format!("{pid}\n")).collect();
        let mut options = OpenOptions::new();
        let mut file = options.create(true).append(true).open(&self.file)?;
        file.write_all(lines.concat().as_bytes())?;
        self.pids.extend(&new);
        for pid in new {
            signal(pid, Signal::STOP)?;
        }
        Ok(true)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for pid in self.pids.iter().rev() {
            if let Err(error) = signal(*pid, Signal::CONT) {
                tracing::error!(pid, %error, "cannot thaw a process; send it SIGCONT");
            }
        }
        // If the file stays, the next start only repeats the signals.
        let _ = fs::remove_file(&self.file);
    }
}

/// Succeeds if the process has ended.
fn signal(pid: i32, signal: Signal) -> io::Result<()> {
    match Pid::from_raw(pid.max(0)).map(|pid| kill_process(pid, signal)) {
        Some(Err(error)) if error != Errno::SRCH => Err(error.into()),
        _ => Ok(()),
    }
}

/// Whether every thread of a process is stopped or has ended (proc_pid_stat(5)).
fn rests(pid: i32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    threads.into_iter().flatten().flatten().all(|thread| {
        let stat = fs::read(thread.path().join("stat")).unwrap_or_default();
        let stat = String::from_utf8_lossy(&stat);
        let fields = stat.rsplit_once(") ");
        fields.is_none_or(|(_, fields)| fields.starts_with(['T', 't', 'Z', 'X']))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn a_process_is_thawed_by_the_guard_or_by_the_next_process_of_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let pid = child.id() as i32;
        let freezer = Freezer::open(dir.path());
        let freeze = || freezer.freeze(&[], move || Ok([pid].into()));

        let frozen = freeze().await.unwrap();
        assert!(rests(pid));
        drop(frozen);
        assert!(!rests(pid));

        std::mem::forget(freeze().await.unwrap());
        assert!(rests(pid));
        Freezer::open(dir.path());
        assert!(!rests(pid));
        assert!(!dir.path().join(FILE_NAME).exists());
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
