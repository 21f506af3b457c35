//! The child process that reads and writes one repository in restic's format. `rustic_core` has the format's types. It
//! cuts all files alike and needs much memory for many pieces, so the rest is done here.
//!
//! | module | purpose |
//! |---|---|
//! | `wire`, `backend` | the pipes to the node, and the repository's files behind them |
//! | `setup`, `sealing` | its key and settings; encryption |
//! | `index`, `repository` | where its blobs are; checked access to its versions |
//! | `walk`, `live`, `stamp` | reads a pod's folder, and decides what is unchanged |
//! | `capture`, `held`, `directories` | the steps of a backup; what is set aside while the pod is frozen, and what need not be |
//! | `pieces`, `writer`, `packer` | cuts files; stores directories; fills packs |
//! | `export`, `headers`, `verify` | turns a version into a packed folder, or checks that it could |
//! | `prune` | removes versions |
//!
//! Any error ends the process.

mod backend;
mod capture;
mod directories;
mod export;
mod headers;
mod held;
mod index;
mod live;
mod packer;
mod pieces;
mod prune;
mod repository;
mod sealing;
mod setup;
mod stamp;
mod verify;
mod walk;
pub mod wire;
mod writer;

use std::ffi::OsString;
use std::process::ExitCode;

use rustix::process::{Resource, Signal, getrlimit, set_parent_process_death_signal, setrlimit};
pub use stamp::stamp;

use capture::Capture;
use repository::Opened;
use wire::{Job, Message, Outcome, Result, Trouble};

/// The first argument of the process.
pub const SUBCOMMAND: &str = "backup-engine";

/// Does the jobs that arrive on the standard input, if the command line asks for that.
pub fn run_if_asked(arguments: &[OsString]) -> Option<ExitCode> {
    if arguments.get(1)? != SUBCOMMAND {
        return None;
    }
    // Another thread would wait forever for one that has panicked.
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
        Job::Finish(folder) => return capture.finish(password, &folder),
        Job::Verify { id, bytes_max } => {
            let bytes = verify::verify(&Opened::new(password)?, id.parse()?, bytes_max)?;
            return Ok(Outcome { id, bytes });
        }
        Job::UploadAhead(folder) => capture.upload_ahead(password, &folder)?,
        Job::Hold(folder) => capture.hold(&folder)?,
        Job::Read(id) => export::export(&Opened::new(password)?, id.parse()?)?,
        Job::Prune(kept) => prune::prune(password, &kept)?,
    }
    Ok(Outcome::default())
}

/// Keeps the process from burdening the machine. A sandbox may refuse any of this, which is no reason to have no backup.
fn confine() {
    // If the node has ended already, the closed pipes end this process.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // Each large file that is held stays open.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    let _ = setrlimit(Resource::Nofile, files);
}
