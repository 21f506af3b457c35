//! The *fence*: a process that kills the containers of pods at their deadlines. It needs neither the node's process nor
//! the keeper, which may be of an older release. It runs only while a deadline is set.
//!
//! The node writes the deadlines to a file in its run directory, which is in memory. The fence holds a lock on that
//! file's directory, so the node sees whether it must start one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::bundle::{self, StartRecord};
use crate::cgroup::{self, Cgroup};
use crate::helper::FENCE;
use crate::keeper::CONTAINERS_DIR;
use crate::oci::Config;
use crate::processes::{Process, set_oom_score};

const ORDERS_FILE: &str = "orders.json";
/// The fence polls, because a long sleep would not count the time in which the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a pod is killed, to catch a start that was under way. There is an end, because a node that has gone back to
/// an older release never lifts the deadline.
const KILLS_PER_DEADLINE: u32 = 20;
/// The kernel never kills the fence for lack of memory.
const OOM_SCORE: i32 = -1_000;

/// Times since the boot, by the pod's UID.
type Deadlines = BTreeMap<String, Duration>;

/// Where the fence finds the processes of a pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FencedPods {
    /// Containers whose ids begin with `UID.`.
    Containers {
        /// [`Settings::state`](crate::Settings).
        state: PathBuf,
        /// [`Settings::cgroup`](crate::Settings).
        cgroup: String,
    },
    /// Plain processes.
    Plain {
        /// Each has the directory `UID/containers/NAME/kept` below this one.
        pods: PathBuf,
        /// Each may have the cgroup `UID.NAME` below this one.
        cgroup: String,
    },
}

/// The content of [`ORDERS_FILE`]. A running fence also reads what the next release writes.
#[derive(Serialize, Deserialize)]
struct Orders {
    boot: String,
    pods: FencedPods,
    deadlines: Deadlines,
}

/// The node's side of its fence.
#[derive(Debug)]
pub struct FenceProcess {
    directory: PathBuf,
    helper: Vec<OsString>,
    pods: FencedPods,
    child: Option<Child>,
}

impl FenceProcess {
    /// Touches nothing yet. `helper` is as in [`Settings`](crate::Settings).
    pub fn new(directory: PathBuf, helper: Vec<OsString>, pods: FencedPods) -> Self {
        Self {
            directory,
            helper,
            pods,
            child: None,
        }
    }

    /// The deadlines that were set last in this boot.
    pub fn deadlines(&self) -> io::Result<Deadlines> {
        let orders = read_orders(&self.directory)?;
        Ok(orders.map_or_default(|orders| orders.deadlines))
    }

    /// Replaces the deadlines, and starts the fence if it is needed. Also fails if the last fence has failed.
    pub fn set(&mut self, deadlines: &Deadlines) -> io::Result<()> {
        if deadlines.is_empty() {
            return self.lift();
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let orders = Orders {
            boot: boot_id()?,
            pods: self.pods.clone(),
            deadlines: deadlines.clone(),
        };
        bundle::write(&self.directory, ORDERS_FILE, &orders)?;
        let lock = File::open(&self.directory)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => return Ok(()),
            locked => locked?,
        }
        let mut command = Command::new(&self.helper[0]);
        command
            .args(&self.helper[1..])
            .arg(FENCE)
            .arg(std::path::absolute(&self.directory)?);
        // The lock passes to the fence with its standard input.
        command
            .env_clear()
            .stdin(lock)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        // The last fence has ended, unless somebody has removed its directory.
        let mut last = self.child.replace(command.spawn()?);
        last.iter_mut().try_for_each(Child::kill)?;
        match last.map(Child::wait_with_output).transpose()? {
            Some(output) if !output.status.success() => {
                let text = String::from_utf8_lossy(&output.stderr);
                Err(io::Error::other(format!(
                    "its process ended with {} {}",
                    output.status,
                    text.trim()
                )))
            }
            _ => Ok(()),
        }
    }

    fn lift(&mut self) -> io::Result<()> {
        // A fence of the node's last process ends by itself. With a new directory, the next one need not wait for that.
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }
}

fn boot_id() -> io::Result<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id")
}

fn read_orders(directory: &Path) -> io::Result<Option<Orders>> {
    let boot = boot_id()?;
    Ok(bundle::read::<Orders>(directory, ORDERS_FILE)?.filter(|orders| orders.boot == boot))
}

/// Runs the fence until no deadline is left.
pub(crate) fn run(directory: &Path) -> io::Result<()> {
    rustix::process::setsid()?;
    set_oom_score(OOM_SCORE)?;
    let mut latest = read_orders(directory)?;
    if let Some(FencedPods::Containers { cgroup, .. }) = latest.as_ref().map(|orders| &orders.pods)
    {
        cgroup::leave_service_cgroup(cgroup)?;
    }
    let mut kills = BTreeMap::<(String, Duration), u32>::new();
    while let Some(orders) = &latest {
        let now = Duration::try_from(clock_gettime(ClockId::Boottime)).map_err(io::Error::other)?;
        kills.retain(|(uid, deadline), _| orders.deadlines.get(uid) == Some(deadline));
        for (uid, deadline) in &orders.deadlines {
            let count = kills.entry((uid.clone(), *deadline)).or_default();
            if now >= *deadline && *count < KILLS_PER_DEADLINE && orders.pods.kill(uid) {
                *count += 1;
            }
        }
        if kills.values().all(|count| *count == KILLS_PER_DEADLINE) {
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
        // While the file cannot be read, the last deadlines hold.
        latest = read_orders(directory).unwrap_or(latest);
    }
    Ok(())
}

impl FencedPods {
    /// Sends SIGKILL, which also ends a process that SIGSTOP has frozen. Returns false if a record could not be read.
    fn kill(&self, uid: &str) -> bool {
        let parent = match self {
            Self::Containers { state, .. } => state.join(CONTAINERS_DIR),
            Self::Plain { pods, .. } => pods.join(uid).join(CONTAINERS_DIR),
        };
        let entries = match fs::read_dir(parent) {
            Ok(entries) => entries,
            Err(error) => return error.kind() == io::ErrorKind::NotFound,
        };
        let results = entries.map(|entry| self.kill_container(uid, &entry?.path()));
        results.filter(Result::is_err).count() == 0
    }

    fn kill_container(&self, uid: &str, directory: &Path) -> io::Result<()> {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        match self {
            Self::Containers { .. } => {
                if name.starts_with(&format!("{uid}."))
                    && let Some(config) = bundle::read::<Config>(directory, bundle::CONFIG)?
                {
                    Cgroup::at(&config.linux.cgroups_path).kill();
                }
            }
            Self::Plain { cgroup, .. } => {
                Cgroup::at(&format!("{cgroup}/{uid}.{name}")).kill();
                // Once the node has noted the exit, the group is empty, and its id may be another's.
                if !directory.join("exit.json").exists()
                    && let Some(StartRecord { process, .. }) =
                        bundle::read(&directory.join("kept"), bundle::PROCESS)?
                    && Process::of(process.pid).is_none_or(|present| present == process)
                    && let Some(group) = Pid::from_raw(process.pid)
                {
                    // An error means that the group is empty.
                    let _ = kill_process_group(group, Signal::KILL);
                }
            }
        }
        Ok(())
    }
}
