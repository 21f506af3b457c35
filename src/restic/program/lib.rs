//! The child process that reads and writes one repository in restic's format, with `rustic_core`.
//!
//! | module | purpose |
//! |---|---|
//! | `wire`, `backend` | the pipes to the node, and the repository's files behind them |
//! | `setup`, `repository` | its key and settings; checked access to its versions; verifying and pruning |
//! | `walk`, `live`, `source` | reads a pod's folder, and hands it to rustic |
//! | `capture`, `held`, `directories` | the steps of a backup; what is set aside while the pod is frozen, and what need not be |
//! | `export` | turns a version into a packed folder |
//!
//! Any error ends the process, because rustic would skip a file that it cannot read, and report success.

mod backend;
mod capture;
mod directories;
mod export;
mod held;
mod live;
mod repository;
mod setup;
mod source;
mod walk;
pub mod wire;

use std::ffi::OsString;
use std::process::ExitCode;

use rustix::process::{Resource, Signal, getrlimit, set_parent_process_death_signal, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
pub use walk::stamp;

use capture::Capture;
use repository::Opened;
use wire::{Job, Message, Outcome, Result, Trouble};

/// The first argument of the process.
pub const SUBCOMMAND: &str = "backup-engine";
/// rustic starts threads, with their buffers, for each processor that it may use.
const PROCESSORS_MAX: usize = 2;

/// Does the jobs that arrive on the standard input, if the command line asks for that.
pub fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    if arguments.get(1)? != SUBCOMMAND {
        return None;
    }
    // rustic's other threads would wait forever for one that has panicked.
    std::panic::set_hook(Box::new(|panic| {
        wire::fail(Trouble::Machine(format!("`kagero {SUBCOMMAND}` {panic}")))
    }));
    confine();
    let mut capture = Capture::default();
    loop {
        let (password, job) = wire::next_job();
        let is_pruning = matches!(job, Job::Prune(_));
        match run(&password, job, &mut capture) {
            Ok(outcome) => wire::tell(&Message::Ended(Ok(outcome)), &[]),
            Err(Trouble::Damaged(_)) if !is_pruning && backend::was_pruned() => {
                wire::fail(Trouble::Pruned)
            }
            Err(trouble) => wire::fail(trouble),
        }
    }
}

fn run(password: &str, job: Job, capture: &mut Capture) -> Result<Outcome> {
    match job {
        Job::UploadAhead(folder) => return capture.upload_ahead(password, &folder),
        Job::Finish(folder) => return capture.finish(password, &folder),
        Job::Verify { id, bytes_max } => {
            let bytes = Opened::new(password)?.verify(&id, bytes_max)?;
            return Ok(Outcome { id, bytes });
        }
        Job::Hold(folder) => capture.hold(&folder)?,
        Job::Read(id) => export::export(&Opened::new(password)?, &id)?,
        Job::Prune(kept) => repository::prune(password, &kept)?,
    }
    Ok(Outcome::default())
}

/// Keeps the process from burdening the machine. A sandbox may refuse any of this, which is no reason to have no backup.
fn confine() {
    // If the node has ended already, the closed pipes end this process.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    if let Ok(allowed) = sched_getaffinity(None) {
        let (mut chosen, current) = (CpuSet::new(), sched_getcpu());
        let all = (0..CpuSet::MAX_CPU).map(|step| (current + step) % CpuSet::MAX_CPU);
        for processor in all.filter(|one| allowed.is_set(*one)).take(PROCESSORS_MAX) {
            chosen.set(processor);
        }
        let _ = sched_setaffinity(None, &chosen);
    }
    // Each large file that is held stays open.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    let _ = setrlimit(Resource::Nofile, files);
}
