//! The descendants of a slot, as `/proc` shows them (proc(5)): what they use, and their end.
//!
//! A process may end at any moment, so a file that cannot be read is no error.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::time::{Instant, sleep};

use crate::protocol::Usage;

/// `USER_HZ`, which is the same on all architectures that nodes have.
const TICKS_PER_SECOND: f64 = 100.0;
const REAP_INTERVAL: Duration = Duration::from_millis(1);
/// A killed process needs time to free its memory. One of another user cannot be killed at all.
const REAP_TIME_MAX: Duration = Duration::from_secs(60);
/// Between these, the pause is a quarter of the case's age.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(10);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// Before this age only the first process is sampled, because the search for others would slow short cases down.
const SEARCH_AGE_MIN: Duration = Duration::from_millis(25);
/// What is needed of a file in `/proc` comes early.
const FILE_BYTES_MAX: usize = 4 << 10;
/// Positions in `stat`, after the process's name.
const PARENT_FIELD: usize = 1;
const CHILDREN_TIME_FIELDS: [usize; 2] = [13, 14];

/// Kills and reaps all descendants. The children of a killed child become this process's own.
pub async fn end_all() -> io::Result<()> {
    let deadline = Instant::now() + REAP_TIME_MAX;
    loop {
        match wait(WaitOptions::NOHANG) {
            Err(Errno::CHILD) => return Ok(()),
            Err(error) => return Err(error.into()),
            Ok(Some(_)) => continue,
            Ok(None) => {}
        }
        if Instant::now() > deadline {
            return Err(io::Error::other(
                "a process of a case cannot be killed; does it run as another user?",
            ));
        }
        // Not every kernel lists a process's children.
        let is_child =
            |pid: &i32| field(&stat(pid), PARENT_FIELD) == Some(std::process::id().into());
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        for child in all.filter(is_child).filter_map(Pid::from_raw) {
            match kill_process(child, Signal::KILL) {
                Ok(()) | Err(Errno::SRCH | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
        sleep(REAP_INTERVAL).await;
    }
}

/// The processor time of all descendants that were reaped so far, in ticks.
pub fn reaped_ticks() -> Option<u64> {
    static STAT: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/stat").ok());
    let mut bytes = [0; FILE_BYTES_MAX];
    let length = STAT.as_ref()?.read_at(&mut bytes, 0).ok()?;
    let stat = String::from_utf8_lossy(&bytes[..length]);
    let fields = CHILDREN_TIME_FIELDS.into_iter();
    fields.map(|position| field(&stat, position)).sum()
}

pub fn seconds_since(ticks: Option<u64>) -> Option<f64> {
    let before = ticks?;
    Some(reaped_ticks()?.checked_sub(before)? as f64 / TICKS_PER_SECOND)
}

/// Samples what the kernel forgets when a process ends: the peak of its memory, and its wait for a processor.
pub async fn follow(first: u32, usage: &mut Usage) -> Infallible {
    let (began, mut threads, mut searched) = (Instant::now(), BTreeSet::from([first]), first);
    loop {
        sleep((began.elapsed() / 4).clamp(SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX)).await;
        if began.elapsed() >= SEARCH_AGE_MIN {
            searched = add_new(&mut threads, searched);
        }
        let mut together = None;
        threads.retain(|id| {
            let status = read(&format!("/proc/{id}/status"));
            if entry(&status, "Tgid:") == Some(u64::from(*id))
                && let Some(present) = entry(&status, "VmRSS:")
            {
                *together.get_or_insert(0) += present << 10;
                let peak = entry(&status, "VmHWM:").map(|peak| peak << 10);
                usage.memory_bytes = usage.memory_bytes.max(peak).max(together);
            }
            let times = read(&format!("/proc/{id}/schedstat"));
            if let Some(Ok(nanoseconds)) = times.split(' ').nth(1).map(str::parse::<u64>) {
                let waited = usage.waited_seconds.get_or_insert(0.0);
                *waited = waited.max((nanoseconds / 100_000) as f64 / 1e4);
            }
            !status.is_empty()
        });
    }
}

/// Adds the descendants' threads whose ids were given out after `searched`. Returns the newest id.
fn add_new(threads: &mut BTreeSet<u32>, searched: u32) -> u32 {
    let load = read("/proc/loadavg");
    let newest = load
        .split_whitespace()
        .last()
        .and_then(|id| id.parse().ok());
    let newest = newest.unwrap_or(searched);
    // The ids begin again at their limit.
    let from = if newest < searched { 0 } else { searched };
    for id in from + 1..=newest {
        let parent = field(&stat(&id), PARENT_FIELD).map(|parent| parent as u32);
        if parent.is_some_and(|parent| parent == std::process::id() || threads.contains(&parent)) {
            threads.insert(id);
        }
    }
    newest
}

fn entry(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

fn stat(process: &dyn std::fmt::Display) -> String {
    read(&format!("/proc/{process}/stat"))
}

fn field(stat: &str, position: usize) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').nth(position)?.parse().ok()
}

/// One call reads all of such a file, where `fs::read` makes seven. A process's name need not be UTF-8.
fn read(path: &str) -> String {
    let mut bytes = [0; FILE_BYTES_MAX];
    let length = File::open(path).and_then(|mut file| file.read(&mut bytes));
    String::from_utf8_lossy(&bytes[..length.unwrap_or(0)]).into_owned()
}
