//! [`run_helper`]: the entry point of all helper processes.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use crate::helper::{
    CONTAINER, EXEC, KEEPER, KEEPER_LOG, PAUSE, PLAIN, RUNTIME, SANDBOX, START_KEEPER,
    arguments_before,
};
use crate::{inside, keeper, pause, plain, sandbox};

/// Runs a helper process. `words` are the arguments that follow [`Settings::helper`](crate::Settings).
///
/// It must be called before the program opens files or starts threads.
pub fn run_helper(words: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = words.collect();
    let (Some(word), Some(directory)) = (words.first(), words.get(1).map(Path::new)) else {
        eprintln!("this command is for Kagero itself");
        return ExitCode::from(2);
    };
    let third = words.get(2).map_or(OsStr::new(""), OsString::as_os_str);
    let done = match word.to_str() {
        Some(START_KEEPER) => start_keeper(directory, third),
        Some(KEEPER) => keeper::run(directory, &third.to_string_lossy()),
        Some(CONTAINER) => Err(inside::become_container(directory)),
        Some(RUNTIME) => Err(inside::become_runtime(directory, &words[2..])),
        Some(PLAIN) => plain::become_process(directory),
        Some(EXEC) => inside::enter(directory),
        Some(SANDBOX) => sandbox::hold_namespaces(&third.to_string_lossy()),
        Some(PAUSE) => pause::run_pause(),
        _ => Err(io::Error::other(format!(
            "no such helper: {}",
            word.display()
        ))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", word.display());
            ExitCode::FAILURE
        }
    }
}

/// Starts the keeper with the same leading arguments as this process.
///
/// The keeper does not inherit the agent's standard output and error: a program that reads them to their end would wait
/// for the keeper.
fn start_keeper(state: &Path, cgroup: &OsStr) -> io::Result<()> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let log = File::options()
        .create(true)
        .append(true)
        .open(state.join(KEEPER_LOG))?;
    let mut keeper = Command::new(&words[0]);
    let before = arguments_before(&words, START_KEEPER);
    keeper.args(before).arg(KEEPER).arg(state).arg(cgroup);
    keeper.current_dir("/").stdout(Stdio::null());
    keeper.stderr(log).spawn().map(drop)
}
